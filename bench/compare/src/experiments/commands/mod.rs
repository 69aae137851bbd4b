//! The commands of `quoinctl` that read or write a whole store, beside etcd's tools or a floor.
//!
//! Filling a store takes longer than most commands, so all chosen rows of a store share one filled server for
//! each side, in all rounds. No command changes that server; those that write get a new one. A time includes
//! the start of the command's process. The inputs are in the page cache, and the disk has no unwritten data.
//! Afterwards, each measurement checks the command's result. The memory limit of a row applies to `quoinctl`, too.
//!
//! The rows are named `commands-STORE-COMMAND`, and any leading words select them, such as `commands-pods-restore`.
//! The rows `tenfold-STORE-COMMAND` compare a store with ten times the keys to the usual one.

pub mod archives;
pub mod backups;
pub mod directories;
pub mod fixture;
pub mod reads;
pub mod restores;
pub mod source;
pub mod writes;

use crate::figure::{Figure, Sample};
use crate::load::{DataSet, Side};
use crate::setup::Setup;
use fixture::{Fixture, Measure};
use quoin_bench::content::Content;
use source::Store;

/// The name that selects all rows with the usual stores.
pub const GROUP: &str = "commands";

/// The name that selects the rows with ten times the data.
pub const TENFOLD_GROUP: &str = "tenfold";

/// Shows the fixed costs of a command. Its values are random, because generating text would take longer than
/// writing them, and so would raise a floor.
pub const HUNDRED: Store = Store {
    name: "hundred",
    data: DataSet::new(100, 256),
    content: Content::Random,
};

/// Large values, which the server compresses.
pub const PODS: Store = Store {
    name: "pods",
    data: DataSet::new(50_000, 10_000),
    content: Content::Objects,
};

/// Many small values.
pub const MILLION: Store = Store {
    name: "million",
    data: DataSet::new(1_000_000, 256),
    content: Content::Objects,
};

/// All stores, in the order in which they are measured.
pub const STORES: [Store; 3] = [HUNDRED, PODS, MILLION];

/// A command on a store, and what it is compared with.
#[derive(Debug, Clone, Copy)]
pub struct Case {
    pub store: Store,
    pub measure: Measure,
    pub reference: Reference,
}

/// What a command is compared with.
#[derive(Debug, Clone, Copy)]
pub enum Reference {
    /// This measurement on etcd, which is the closest that etcd's tools offer.
    Etcd(Measure),
    /// This measurement on the same side, which does only a part of the command's work.
    Floor(Measure),
    /// The same command of the last release.
    Release,
    /// The command runs on ten times the data, and is compared with ten times its usual duration.
    Tenfold,
}

/// The servers of one store in both sizes. Each is filled when a command first needs it.
pub struct Fixtures {
    usual: Fixture,
    tenfold: Fixture,
}

impl Fixtures {
    pub fn new(setup: &Setup, store: Store) -> Fixtures {
        let data = DataSet::new(10 * store.data.keys, store.data.value_size);
        Fixtures {
            usual: Fixture::new(setup, store),
            tenfold: Fixture::new(setup, Store { data, ..store }),
        }
    }

    /// Measures one round of one side.
    pub fn measure(&self, side: Side, case: Case) -> Result<Sample, String> {
        let seconds = |sample: &Sample| sample.figures[&Figure::Seconds];
        let (mut sample, reference_seconds) = match case.reference {
            Reference::Etcd(theirs) if side == Side::Etcd => {
                return self.usual.measure(side, theirs);
            }
            Reference::Etcd(_) | Reference::Release => {
                return self.usual.measure(side, case.measure);
            }
            Reference::Floor(floor) => {
                let mut sample = self.usual.measure(side, case.measure)?;
                let floor = self.usual.measure(side, floor)?;
                sample.load += &format!("; the floor is {}", floor.load);
                (sample, seconds(&floor))
            }
            Reference::Tenfold => {
                let usual = self.usual.measure(side, case.measure)?;
                let sample = self.tenfold.measure(side, case.measure)?;
                (sample, 10.0 * seconds(&usual))
            }
        };
        sample
            .undisturbed
            .insert(Figure::Seconds, reference_seconds);
        Ok(sample)
    }
}
