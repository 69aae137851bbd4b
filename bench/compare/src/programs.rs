//! Finds the programs of the compared servers and their load tools.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use quoin_bench::options::Target;

/// The available programs.
#[derive(Debug, Clone)]
pub struct Programs {
    pub quoin: Option<PathBuf>,
    /// The server of release 0.10.0.
    pub quoin_0_10: Option<PathBuf>,
    pub etcd: Option<PathBuf>,
    /// etcd's own load tool.
    pub benchmark: Option<PathBuf>,
    /// A load tool for HTTP/2.
    pub h2load: Option<PathBuf>,
    /// The command lines of quoin and etcd.
    pub quoinctl: Option<PathBuf>,
    pub etcdctl: Option<PathBuf>,
    /// etcd's tool for backups and data directories.
    pub etcdutl: Option<PathBuf>,
    /// An S3 server.
    pub minio: Option<PathBuf>,
    pub redis: Option<PathBuf>,
    /// Redis' own load tool.
    pub redis_benchmark: Option<PathBuf>,
    /// The programs in `bench/clients`.
    pub go_load: Option<PathBuf>,
    pub deployed_load: Option<PathBuf>,
    pub python_load: Option<PathBuf>,
    pub c_load: Option<PathBuf>,
}

impl Programs {
    /// Searches `directory`, the directory of this program, and the PATH.
    pub fn find(directory: &Path) -> Programs {
        let beside = std::env::current_exe()
            .ok()
            .and_then(|exe| Some(exe.parent()?.to_path_buf()));
        let path = std::env::var_os("PATH").unwrap_or_default();
        let places: Vec<PathBuf> = [directory.to_path_buf()]
            .into_iter()
            .chain(beside)
            .chain(std::env::split_paths(&path))
            .collect();
        let find = |name: &str| {
            places
                .iter()
                .map(|place| place.join(name))
                .find(|file| file.is_file())
        };
        Programs {
            quoin: find("quoin"),
            quoin_0_10: find("quoin-0.10.0"),
            etcd: find("etcd"),
            // The name is so common that only our own build is used.
            benchmark: Some(directory.join("benchmark")).filter(|file| file.is_file()),
            h2load: find("h2load"),
            quoinctl: find("quoinctl"),
            etcdctl: find("etcdctl"),
            etcdutl: find("etcdutl"),
            minio: find("minio"),
            redis: find("redis-server"),
            redis_benchmark: find("redis-benchmark"),
            go_load: find("quoin-go-load"),
            deployed_load: find("quoin-deployed-load"),
            python_load: find("quoin-python-load"),
            c_load: find("quoin-c-load"),
        }
    }

    /// Returns the same programs, but with another quoin and the `quoinctl` in its directory.
    pub fn with_quoin(&self, quoin: &Path) -> Programs {
        Programs {
            quoin: Some(quoin.to_path_buf()),
            quoinctl: Some(quoin.with_file_name("quoinctl")).filter(|file| file.is_file()),
            ..self.clone()
        }
    }

    /// Returns the program of a server.
    pub fn server(&self, target: Target) -> Result<&Path, String> {
        let program = match target {
            Target::Quoin => self.quoin.as_deref(),
            Target::Etcd => self.etcd.as_deref(),
            Target::Redis => self.redis.as_deref(),
        };
        program.ok_or_else(|| format!("{} is missing", target.name()))
    }

    /// Returns the command line of etcd, or else that of quoin.
    pub fn client(&self, target: Target) -> Result<&Path, String> {
        let (name, program) = match target {
            Target::Etcd => ("etcdctl", &self.etcdctl),
            _ => ("quoinctl", &self.quoinctl),
        };
        program
            .as_deref()
            .ok_or_else(|| format!("{name} is missing"))
    }

    /// Returns the program that works on the backups and data directories of etcd, or else of quoin.
    pub fn utility(&self, target: Target) -> Result<&Path, String> {
        match target {
            Target::Etcd => self.etcdutl.as_deref().ok_or("etcdutl is missing".into()),
            _ => self.client(target),
        }
    }
}

/// Returns the first line of a program's version output.
pub fn version(program: &Path) -> String {
    let output = Command::new(program)
        .arg("--version")
        .stdin(Stdio::null())
        .output();
    let text = output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned());
    match text.as_deref().map(|text| text.lines().next()) {
        Ok(Some(line)) => line.trim().to_string(),
        _ => "version unknown".to_string(),
    }
}
