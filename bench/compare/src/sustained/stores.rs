//! Stores that are filled once; each measurement starts its servers on a copy.

use std::fs;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use crate::launch::{Launch, Mode};
use crate::load::{DataSet, KeySizes};
use crate::servers::{Server, copy_directory, remove};
use crate::setup::Setup;
use quoin_bench::options::Target;
use quoin_bench_kit::ports::free_address;

/// A directory of filled stores.
pub struct Stores<'a> {
    /// The settings of the side that fills them. It is the release, if there is one, because quoin
    /// opens the stores of a release, but not the other way round.
    filler: &'a Setup,
    directory: PathBuf,
    /// The members of a cluster store each other's addresses, so a copy must use the same ports.
    peer_ports: [u16; 3],
    /// Holds a store while it is filled, and afterwards unless it is kept.
    temporary: TempDir,
}

impl<'a> Stores<'a> {
    /// Uses the stores in `kept`, or else a directory that is removed when this is dropped.
    pub fn new(setup: &'a Setup, kept: Option<&Path>) -> Result<Stores<'a>, String> {
        let parent = kept.unwrap_or(&setup.data);
        let temporary =
            fs::create_dir_all(parent).and_then(|()| TempDir::with_prefix_in("filling-", parent));
        let temporary = temporary.map_err(|error| format!("{}: {error}", parent.display()))?;
        Ok(Stores {
            filler: setup.release.as_deref().unwrap_or(setup),
            directory: kept.unwrap_or(temporary.path()).into(),
            peer_ports: [(); 3].map(|()| free_address().port()),
            temporary,
        })
    }

    /// Starts the server or cluster of `setup` on a copy of a data set, which is in the page cache.
    pub fn start(
        &self,
        setup: &Setup,
        target: Target,
        mode: Mode,
        data: DataSet,
    ) -> Result<Server, String> {
        let directory = setup.data.join(target.name());
        copy_directory(&self.filled(target, data)?, &directory)?;
        self.start_in(&directory, setup, target, mode, data)
    }

    /// Returns the directory with a data set, after filling it if it does not exist.
    fn filled(&self, target: Target, data: DataSet) -> Result<PathBuf, String> {
        let mut name = format!("{}-{}x{}", target.name(), data.keys, data.value_size);
        name += match data.key_sizes {
            KeySizes::Short => "",
            KeySizes::Mixed => "-mixed-keys",
            KeySizes::Long => "-long-keys",
        };
        if data.members > 1 {
            name.extend(self.peer_ports.map(|port| format!("-{port}")));
        }
        let filled = self.directory.join(name);
        let new = self.temporary.path().join("new");
        if !filled.exists() {
            eprintln!("filling {}", filled.display());
            remove(&new)?;
            let server = self.start_in(&new, self.filler, target, Mode::Usual, data)?;
            quoin_bench::sustained::fill(&server.puts(data, 1, 1))?;
            server.stop()?;
            fs::rename(new, &filled).map_err(|error| format!("{}: {error}", filled.display()))?;
        }
        Ok(filled)
    }

    fn start_in(
        &self,
        directory: &Path,
        setup: &Setup,
        target: Target,
        mode: Mode,
        data: DataSet,
    ) -> Result<Server, String> {
        let program = setup.programs.server(target)?;
        let mut members = Launch::members(
            target,
            program,
            directory,
            mode,
            data.members,
            &setup.peak_memory,
        );
        for member in &mut members {
            member.peer_ports = self.peer_ports[..data.members].into();
        }
        Server::start(members)
    }
}
