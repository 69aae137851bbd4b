//! An S3 server on the loopback interface, for the rows of archives.

use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};

use super::quoinctl::Process;
use super::setup::Setup;
use quoin_bench_kit::ports::free_address;

/// Both the user and the password.
const SECRET: &str = "quoin-bench";

/// A running MinIO with one bucket; killed when this is dropped.
pub struct Bucket {
    address: SocketAddr,
    _process: Process,
}

impl Bucket {
    /// Starts the server, with its data in `directory`. Clients have to wait until it listens.
    pub fn start(setup: &Setup, directory: &Path) -> Result<Bucket, String> {
        let address = free_address();
        let data = directory.join("s3");
        std::fs::create_dir_all(data.join("backups"))
            .map_err(|error| format!("{}: {error}", data.display()))?;
        let mut command = Command::new(setup.programs.minio.as_ref().ok_or("minio is missing")?);
        command
            .args(["server", "--quiet", &format!("--address={address}")])
            .arg(data);
        command.envs([
            ("MINIO_ROOT_USER", SECRET),
            ("MINIO_ROOT_PASSWORD", SECRET),
            ("MINIO_UPDATE", "off"),
            ("MINIO_BROWSER", "off"),
        ]);
        let _process = Process::spawn(command.env("HOME", directory).stdout(Stdio::null()))?;
        Ok(Bucket { address, _process })
    }

    /// Adds the address of an archive to a command, which then knows no other server or credentials.
    pub fn add_to(&self, command: &mut Command, scratch: &Path) {
        command
            .arg("s3://backups/quoin")
            .env_clear()
            .env("TMPDIR", scratch);
        command.envs([
            ("AWS_ACCESS_KEY_ID", SECRET),
            ("AWS_SECRET_ACCESS_KEY", SECRET),
        ]);
        let url = format!("http://{}", self.address);
        command.envs([("AWS_ENDPOINT_URL", &url), ("AWS_METADATA_ENDPOINT", &url)]);
    }
}
