//! The commands of docs/operating/members.md, and those for quorum loss in docs/operating/recovery.md.

use crate::members::id_of;
use crate::workplace::{Workplace, sh_blocks};
use quoin_testkit::{free_address, wait_for};
use std::collections::HashMap;

/// The ids in docs/operating/members.md, and the members for which they stand.
const EXAMPLE_IDS: [(&str, &str); 2] = [("91bc3c398fb3c146", "c"), ("fd422379fda50e48", "replica")];

/// Someone who follows the manual.
struct Reader {
    place: Workplace,
    /// The newest server of each name.
    servers: HashMap<String, usize>,
}

impl Reader {
    /// Runs the commands of a block; returns what the last one has printed.
    fn follow(&mut self, block: &str) -> String {
        let mut said = String::new();
        for line in block.replace("\\\n", " ").lines().map(str::trim) {
            if let Some(flags) = line.strip_prefix("quoin --name ") {
                let name = flags.split(' ').next().expect("a name").to_owned();
                self.servers.insert(name, self.place.serve(line));
            } else if line.starts_with("export ") {
                self.place.exports = line.to_owned();
            } else if !line.is_empty() {
                let line = match EXAMPLE_IDS.iter().find(|(id, _)| line.contains(id)) {
                    Some((id, name)) => line.replace(id, &id_of(&self.place, name)),
                    None => line.to_owned(),
                };
                // A new member may not be ready yet, and a busy machine may cause an election.
                let is_passing = |said: &str| {
                    ["in sync", "leader", "unhealthy"]
                        .iter()
                        .any(|it| said.contains(it))
                };
                said = wait_for(&line, || {
                    let output = self.place.attempt(&line);
                    if output.status.success() {
                        return Ok(String::from_utf8(output.stdout).expect("text"));
                    }
                    assert!(
                        is_passing(&String::from_utf8_lossy(&output.stderr)),
                        "{line}: {output:?}"
                    );
                    Err(output)
                });
            }
        }
        said
    }

    fn lose(&mut self, name: &str) {
        self.place.kill(self.servers[name]);
        self.place.run(&format!("rm -r {name}.etcd"));
    }
}

/// Returns a page whose example ports are replaced by free ones.
fn with_free_ports(page: &str, ports: &[u16]) -> String {
    // Two passes, because a free port may be one of the examples.
    let marked = ports.iter().fold(page.to_owned(), |page, port| {
        page.replace(&format!(":{port}"), &format!(":<{port}>"))
    });
    ports.iter().fold(marked, |page, port| {
        page.replace(&format!("<{port}>"), &free_address().port().to_string())
    })
}

#[test]
fn the_manual_grows_shrinks_repairs_and_recovers_a_cluster() {
    let ports = [12379, 12380, 22379, 22380, 32379, 32380, 42379, 42380];
    let members = include_str!("../../../../../docs/operating/members.md");
    let (members, _) = members
        .split_once("### With the Debian package")
        .expect("the section");
    let recovery = include_str!("../../../../../docs/operating/recovery.md");
    let (quorum_loss, _) = recovery
        .split_once("## Force a new cluster")
        .expect("the section");
    let page = with_free_ports(&[members, quorum_loss].concat(), &ports);
    let blocks = sh_blocks(&page);
    let [
        first,
        second,
        third,
        replica,
        shrink,
        replace,
        recover,
        save,
        force,
        regrow,
    ] = blocks[..]
    else {
        panic!("this test must run every block: {blocks:?}");
    };
    let mut reader = Reader {
        place: Workplace::new(),
        servers: HashMap::new(),
    };
    for block in [first, second, third] {
        reader.follow(block);
    }
    assert_eq!(reader.follow(replica), "greeting\nhello\n");
    reader.follow(shrink);
    reader.place.wait_for_end(reader.servers["replica"]);

    let old = id_of(&reader.place, "c");
    reader.lose("c");
    assert!(reader.follow(replace).contains("ETCD_NAME=\"c\""));
    assert_ne!(id_of(&reader.place, "c"), old);
    let hashes = reader.follow("quoinctl endpoint hashkv --cluster");
    assert_eq!(hashes.lines().count(), 3, "{hashes}");
    reader.place.wait_for(recover, "No recovery is needed");

    reader.lose("b");
    reader.lose("c");
    let advice = reader.follow(recover);
    assert!(advice.contains("only 1 of 3 voters"), "{advice}");
    assert!(advice.contains("Member 'a' ("), "{advice}");
    for block in [save, regrow] {
        let command = block.lines().next().expect("a command").trim();
        assert!(advice.contains(command), "{command}: {advice}");
    }
    reader.follow(save);
    reader.place.kill(reader.servers["a"]);
    reader.follow(force);
    reader.follow(regrow);
    assert_eq!(reader.follow("quoinctl get greeting"), "greeting\nhello\n");
    assert_eq!(reader.follow("quoinctl member list").lines().count(), 2);
}
