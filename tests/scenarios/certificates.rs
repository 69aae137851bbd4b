//! Gives a member and the clients mTLS, and takes the steps of "Rotate the CA" in docs/operating/security.md.

use quoin_testkit::pki::{Authority, Files, MUTUAL};
use quoin_testkit::{Cluster, Server};

/// The files of the member and of all clients, which share one CA bundle.
pub struct Certificates {
    files: Files,
    new_ca: Authority,
}

impl Certificates {
    /// Restarts a member with TLS. Its address also stays open without TLS, for the test's own requests.
    pub fn install(cluster: &mut Cluster, member: usize) -> Certificates {
        let files = Files::new();
        files.write_identity("client-", &files.authority.issue("client"));
        let address = cluster.addresses[member].clients;
        let urls = format!("--listen-client-urls=http://{address},https://{address}");
        let mut command = cluster.command(member);
        command.current_dir(files.dir.path());
        command.arg(urls).args(MUTUAL.split(' '));
        cluster.stop(member);
        cluster.restart_as(member, &mut command);
        let new_ca = Authority::new("new authority");
        Certificates { files, new_ca }
    }

    /// Returns the arguments of a driver.
    pub fn files_of_clients(&self) -> [String; 3] {
        ["ca", "client-cert", "client-key"].map(|name| self.files.path(name).display().to_string())
    }

    /// Changes the files, and waits until the member has reloaded them.
    pub fn step(&self, step: &[&str], member: &Server) {
        let Certificates { files, new_ca } = self;
        match step {
            ["get", "a", "second", "CA"] => {
                files.write("ca", format!("{}{}", files.authority.pem, new_ca.pem));
            }
            ["are", "replaced"] => {
                files.write_identity("client-", &new_ca.issue("client"));
                files.write_identity("", &new_ca.issue("server"));
            }
            ["lose", "the", "first", "CA"] => files.write("ca", &new_ca.pem),
            _ => panic!("unknown step"),
        }
        member.wait_for_log("reloaded the certificates");
    }
}
