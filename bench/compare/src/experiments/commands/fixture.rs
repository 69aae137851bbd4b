//! The filled servers of all sides for one store.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use super::source::{Source, Store, describe};
use crate::figure::Sample;
use crate::load::Side;
use crate::servers::remove;
use crate::setup::Setup;

/// Measures a command on one side, and checks its result.
pub type Measure = fn(&Fixture, Side) -> Result<Sample, String>;

/// The servers that have a store; killed when this is dropped. [`Setup::clean`] removes their files.
pub struct Fixture {
    setup: Setup,
    store: Store,
    directory: PathBuf,
    /// Contains the files of the current measurement.
    scratch: PathBuf,
    sources: BTreeMap<Side, OnceCell<Result<Source, String>>>,
}

impl Fixture {
    /// Returns a fixture that has started no server yet.
    pub fn new(setup: &Setup, store: Store) -> Fixture {
        let directory = setup.data.join(format!("commands/{}", store.data.keys));
        let sides = [Side::Quoin, Side::Release, Side::Etcd];
        Fixture {
            setup: setup.clone(),
            store,
            scratch: directory.join("scratch"),
            directory,
            sources: sides.map(|side| (side, OnceCell::new())).into(),
        }
    }

    /// Runs a measurement with an empty directory for its files.
    pub fn measure(&self, side: Side, measure: Measure) -> Result<Sample, String> {
        remove(&self.scratch)?;
        fs::create_dir_all(&self.scratch).map_err(|error| describe(&self.scratch, error))?;
        measure(self, side)
    }

    /// Returns the server of a side, with its files in the page cache. The first call fills it.
    pub fn source(&self, side: Side) -> Result<&Source, String> {
        let source = self.sources[&side].get_or_init(|| {
            let target = side.target().expect("these rows compare servers");
            let directory = self.directory.join(side.name());
            let setup = self.setup.of(side).0;
            Source::start(setup, target, self.store, &directory, &self.scratch)
        });
        let source = source.as_ref().map_err(String::clone)?;
        source.warm_up()?;
        Ok(source)
    }
}
