//! Prints the commands and variables that use the new certificates.

use super::owner::{MEMBER_NAME, Owner};
use std::io::{self, Write};
use std::path::Path;

/// The certificates in a directory.
pub struct Settings<'s> {
    pub dir: &'s Path,
    /// The members and clients whose certificates were just written.
    pub owners: &'s [Owner],
    /// The other members that have certificates.
    pub others: &'s [Owner],
    /// Whether the CA was just created, so that no cluster can use it yet.
    pub has_new_ca: bool,
}

impl Settings<'_> {
    /// Prints a paragraph for each owner.
    pub fn print(&self, out: &mut dyn Write) -> io::Result<()> {
        let ca_key = self.path("ca.key");
        writeln!(
            out,
            "# Keep {ca_key} off the servers: it can issue certificates."
        )?;
        let named: Vec<&Owner> = self.owners.iter().filter(|it| it.is_member()).collect();
        let renewed = named.iter().copied().filter(|it| !it.is_new);
        let mut cluster: Vec<&Owner> = self.others.iter().chain(renewed).collect();
        // These are initial members only if there are no others and none of them joins later.
        if cluster.is_empty() || self.others.is_empty() && cluster.len() == named.len() {
            if !self.has_new_ca && named.iter().any(|it| it.is_new) {
                writeln!(
                    out,
                    "# The directory has no other members, so these commands bootstrap a \
                     cluster. To join one, run\n# 'quoinctl member add', and use the settings it \
                     prints instead of --initial-cluster."
                )?;
            }
            cluster.clone_from(&named);
            for member in &named {
                writeln!(
                    out,
                    "\n# The member {}. --initial-cluster must list all initial members of a new cluster.",
                    member.name
                )?;
                self.print_start(member, &cluster, "", out)?;
            }
        } else if !named.is_empty() {
            self.print_joining(&named, &mut cluster, out)?;
        }
        for client in self.owners.iter().filter(|it| !it.is_member()) {
            let [ca, cert, key] = self.files(client);
            writeln!(
                out,
                "\n# Settings for quoinctl and etcdctl, with the client certificate '{}'.",
                client.name
            )?;
            if !named.is_empty() {
                writeln!(out, "export ETCDCTL_ENDPOINTS={}", endpoints(&cluster))?;
            }
            writeln!(
                out,
                "export ETCDCTL_CACERT={ca} ETCDCTL_CERT={cert} ETCDCTL_KEY={key}"
            )?;
        }
        Ok(())
    }

    /// Prints the commands for members of a cluster that exists, and adds the new ones to it.
    fn print_joining<'o>(
        &self,
        named: &[&'o Owner],
        cluster: &mut Vec<&'o Owner>,
        out: &mut dyn Write,
    ) -> io::Result<()> {
        let all = cluster.iter().chain(named.iter().filter(|it| it.is_new));
        let all: Vec<String> = all.map(|it| quoted(&it.name)).collect();
        writeln!(
            out,
            "# If the cluster has never run, this prints the commands that bootstrap it:\n#   \
             quoinctl certs --dir {} --renew {}",
            quoted(&self.dir.to_string_lossy()),
            all.join(" ")
        )?;
        for member in named {
            let name = &member.name;
            if member.is_new {
                let [ca, cert, key] = self.files(member);
                writeln!(
                    out,
                    "\n# The member {name} joins the cluster. Add it, with --user root if there are \
                     users. Then start it;\n\
                     # --initial-cluster must be the list that the first command prints.\n\
                     quoinctl member add {name} --peer-urls {} \\\n    --endpoints {} \\\n    \
                     --cacert {ca} --cert {cert} --key {key}",
                    peer_url(member),
                    endpoints(cluster)
                )?;
                cluster.push(member);
            } else {
                writeln!(
                    out,
                    "\n# The member {name}. If it is running, it reloads its files automatically."
                )?;
            }
            self.print_start(member, cluster, " --initial-cluster-state existing", out)?;
        }
        Ok(())
    }

    fn print_start(
        &self,
        member: &Owner,
        cluster: &[&Owner],
        state: &str,
        out: &mut dyn Write,
    ) -> io::Result<()> {
        let cluster = cluster
            .iter()
            .map(|it| format!("{}={}", quoted(&it.name), peer_url(it)));
        let cluster = cluster.collect::<Vec<_>>().join(",");
        let name = &member.name;
        let clients = client_url(member);
        let peers = peer_url(member);
        let [ca, cert, key] = self.files(member);
        writeln!(
            out,
            "quoin --name {name} --initial-cluster {cluster}{state} \\\n    \
             --listen-client-urls {clients} --advertise-client-urls {clients} \\\n    \
             --listen-peer-urls {peers} --initial-advertise-peer-urls {peers} \\\n    \
             --cert-file {cert} --key-file {key} --trusted-ca-file {ca} \\\n    \
             --peer-cert-file {cert} --peer-key-file {key} --peer-trusted-ca-file {ca} \\\n    \
             --client-cert-auth --peer-client-cert-auth --peer-cert-allowed-cn {MEMBER_NAME}"
        )
    }

    /// Returns the paths of the CA's certificate, and of the owner's certificate and key.
    fn files(&self, Owner { name, .. }: &Owner) -> [String; 3] {
        ["ca.crt", &format!("{name}.crt"), &format!("{name}.key")].map(|file| self.path(file))
    }

    fn path(&self, file: &str) -> String {
        quoted(&self.dir.join(file).to_string_lossy())
    }
}

fn endpoints(members: &[&Owner]) -> String {
    let urls: Vec<String> = members.iter().map(|it| client_url(it)).collect();
    urls.join(",")
}

fn client_url(member: &Owner) -> String {
    url(member, member.port)
}

fn peer_url(member: &Owner) -> String {
    url(member, member.port.saturating_add(1))
}

fn url(member: &Owner, port: u16) -> String {
    match member.host() {
        host if host.contains(':') => quoted(&format!("https://[{host}]:{port}")),
        host => format!("https://{host}:{port}"),
    }
}

/// Returns a word as a shell reads it.
fn quoted(word: &str) -> String {
    let is_plain = |it: char| it.is_alphanumeric() || "-_./@".contains(it);
    if word.chars().all(is_plain) {
        word.to_owned()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}
