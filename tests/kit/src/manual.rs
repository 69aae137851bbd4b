//! Follows the manual on machines that run the Debian package, and checks what a procedure leaves behind.
//!
//! The commands and the configuration come from the pages. Only what a test may not touch is replaced: each machine
//! has loopback addresses and a directory of its own, and [`Machines`] plays the part of systemd.

use crate::programs::{self, root};
use crate::server::ask;
use crate::{PATIENCE, Process, free_address, wait_for, wait_until};
use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};

/// The members of the manual's cluster, on the machines 10.0.0.1 to 10.0.0.3.
pub const NAMES: [&str; 3] = ["a", "b", "c"];

/// The number of machines. The last three are spares.
const MACHINES: usize = 6;

/// The text of a page in docs/operating from one heading to the next.
pub struct Section(String);

impl Section {
    /// Reads the section with this heading.
    #[track_caller]
    pub fn of(page: &str, heading: &str) -> Section {
        let text = fs::read_to_string(root().join("docs/operating").join(page)).expect(page);
        let (_, rest) = text.split_once(&format!("# {heading}\n")).expect(heading);
        Section(rest.split("\n##").next().unwrap_or(rest).to_owned())
    }

    /// Returns all its code blocks in a language, so that a test cannot miss a new one.
    #[track_caller]
    pub fn blocks<const N: usize>(&self, language: &str) -> [&str; N] {
        let fence = format!("```{language}\n");
        let blocks = self.0.split(&fence).skip(1);
        let blocks = Vec::from_iter(blocks.filter_map(|rest| rest.split("```").next()));
        blocks.try_into().expect("the test knows every block")
    }

    /// Returns a command or a setting, after a check that the text has it.
    #[track_caller]
    pub fn code<'c>(&self, code: &'c str) -> &'c str {
        assert!(
            self.0.contains(&format!("`{code}`")),
            "no `{code}` in: {}",
            self.0
        );
        code
    }
}

/// Adapts what the manual shows for the first machine to another one.
pub fn for_member(at: usize, text: &str) -> String {
    let adapt = |line: &str| {
        if line.contains("a=http") {
            return line.to_owned();
        }
        line.replace("10.0.0.1:", &format!("10.0.0.{}:", at + 1))
            .replace("name: a", &format!("name: {}", NAMES[at]))
            .replace("--name a", &format!("--name {}", NAMES[at]))
    };
    Vec::from_iter(text.lines().map(adapt)).join("\n")
}

/// One machine with the package.
struct Machine {
    /// The lines of /etc/quoin/quoin.yml.
    settings: BTreeMap<String, String>,
    program: PathBuf,
    server: Option<Process>,
}

/// The machines on which a test runs the commands of the manual.
pub struct Machines {
    machines: Vec<Machine>,
    /// What stands for the ports 2379 and 2380.
    ports: [u16; 2],
    /// The command line that runs each shell, if any.
    pub wrapper: Vec<String>,
    /// Runs before each script, but not before a server.
    pub exports: String,
    /// The working directory of all machines. Their /var/lib are below `lib`.
    pub dir: tempfile::TempDir,
}

impl Default for Machines {
    /// Returns machines that have the package's configuration, and run nothing.
    fn default() -> Machines {
        let machine = |_| Machine {
            settings: BTreeMap::new(),
            program: programs::quoin(),
            server: None,
        };
        let mut machines = Machines {
            machines: (0..MACHINES).map(machine).collect(),
            ports: [(); 2].map(|()| free_address().port()),
            wrapper: Vec::new(),
            exports: String::new(),
            dir: tempfile::tempdir().expect("a temporary directory"),
        };
        fs::create_dir(machines.dir.path().join("lib")).expect("a directory");
        let packaged =
            fs::read_to_string(root().join("tools/package.d/quoin.yml")).expect("the file");
        (0..MACHINES).for_each(|at| machines.configure(at, &packaged));
        machines
    }
}

impl Machines {
    /// Returns the manual's cluster, with the key that [`Machines::assert_recovered`] expects.
    pub fn cluster() -> Machines {
        Machines::default().bootstrapped().with_key()
    }

    /// Follows "On three machines".
    pub fn bootstrapped(mut self) -> Machines {
        let section = Section::of("clusters.md", "On three machines");
        let ([settings], [start]) = (section.blocks("yaml"), section.blocks("sh"));
        for at in 0..3 {
            self.configure(at, &for_member(at, settings));
            self.follow(at, "mkdir -p /var/lib/quoin");
            self.follow(at, start);
        }
        for at in 0..3 {
            self.retry(at, section.code("quoinctl endpoint health"));
            self.unset(at, "initial-advertise-peer-urls");
            self.unset(at, "initial-cluster");
            self.configure(at, section.code("initial-cluster-state: existing"));
        }
        self
    }

    /// Writes the key that [`Machines::assert_recovered`] expects, and waits until all members have it.
    pub fn with_key(self) -> Machines {
        self.retry(0, "quoinctl put key kept");
        self.assert_value("key", "kept");
        self
    }

    /// Adds lines to a machine's configuration file, in place of those with the same keys.
    pub fn configure(&mut self, at: usize, yaml: &str) {
        let lines = yaml
            .lines()
            .map(str::trim)
            .filter(|line| !line.starts_with('#'));
        for (key, value) in lines.filter_map(|line| line.split_once(": ")) {
            let settings = &mut self.machines[at].settings;
            settings.insert(key.to_owned(), value.to_owned());
        }
    }

    /// Removes a line from a machine's configuration file.
    pub fn unset(&mut self, at: usize, key: &str) {
        self.machines[at].settings.remove(key).expect(key);
    }

    /// Copies a configuration file to another machine, with that machine's addresses.
    pub fn copy_settings(&mut self, from: usize, to: usize) {
        let [old, new] = [from, to].map(|at| format!("10.0.0.{}:", at + 1));
        let settings = self.machines[from].settings.iter();
        let settings = settings.map(|(key, value)| (key.clone(), value.replace(&old, &new)));
        self.machines[to].settings = settings.collect();
    }

    /// Sets the server that a machine runs from its next start on.
    pub fn install(&mut self, at: usize, program: PathBuf) {
        self.machines[at].program = program;
    }

    /// Returns what stands for /var/lib/quoin on a machine.
    pub fn data_dir(&self, at: usize) -> PathBuf {
        self.localize(at, "/var/lib/quoin").into()
    }

    /// Replaces the addresses and paths of the manual by those of the test, as a machine sees them.
    pub fn localize(&self, at: usize, text: &str) -> String {
        let dir = self.dir.path().display();
        let mut text = text
            .replace("127.0.0.1:", &format!("127.0.2.{}:", at + 1))
            .replace("10.0.0.", "127.0.1.")
            .replace("/var/lib", &format!("{dir}/lib/{at}"))
            .replace("/backup/quoin", &format!("{dir}/archive"))
            .replace("sudo ", "")
            .replace("chown -R quoin:", "chown -R $(id -un):");
        for (usual, port) in [":2379", ":2380"].into_iter().zip(self.ports) {
            let mut parts = text.split(usual);
            let first = parts.next().unwrap_or_default().to_owned();
            text = parts.fold(first, |done, part| {
                // One of the test's own ports may begin with these digits.
                if part.starts_with(|next: char| next.is_ascii_digit()) {
                    format!("{done}{usual}{part}")
                } else {
                    format!("{done}:{port}{part}")
                }
            });
        }
        text
    }

    fn shell(&self, at: usize, script: &str) -> Command {
        let mut words = self
            .wrapper
            .iter()
            .map(String::as_str)
            .chain(["bash", "-ec"]);
        let mut command = Command::new(words.next().expect("a program"));
        let (dir, script) = (self.dir.path().display(), self.localize(at, script));
        command.args(words).arg(format!("cd {dir}\n{script}"));
        let programs = programs::quoinctl().with_file_name("");
        command.env("PATH", format!("{}:{}", programs.display(), env!("PATH")));
        command.env("QUOINCTL_ENDPOINTS", self.localize(at, "127.0.0.1:2379"));
        for step in ["DIAL", "COMMAND"] {
            command.env(
                format!("ETCDCTL_{step}_TIMEOUT"),
                format!("{}s", PATIENCE.as_secs()),
            );
        }
        command.stdin(Stdio::null());
        command
    }

    /// Runs a script on a machine.
    pub fn attempt(&self, at: usize, script: &str) -> Output {
        let script = format!("{}\n{script}", self.exports);
        self.shell(at, &script).output().expect("a shell")
    }

    /// Starts a command that runs until it is stopped.
    pub fn spawn(&self, at: usize, command: &str) -> Process {
        Process::start(&mut self.shell(at, &format!("exec {}", command.trim())))
    }

    /// Runs a script until it succeeds; returns its output.
    #[track_caller]
    pub fn retry(&self, at: usize, script: &str) -> String {
        wait_for(script, || match self.attempt(at, script) {
            output if output.status.success() => {
                Ok(String::from_utf8_lossy(&output.stdout).into_owned())
            }
            output => Err(output),
        })
    }

    /// Runs a block of the manual on a machine, once; returns its output.
    #[track_caller]
    pub fn follow(&mut self, at: usize, block: &str) -> String {
        let (mut script, mut said) = (String::new(), String::new());
        for line in block.lines().map(Some).chain([None]) {
            let verb = line.map(|line| line.trim().strip_prefix("sudo systemctl "));
            if let (Some(line), Some(None)) = (line, verb) {
                script += &format!("{line}\n");
                continue;
            }
            let output = self.attempt(at, &std::mem::take(&mut script));
            assert!(output.status.success(), "{block}: {output:?}");
            said += &String::from_utf8_lossy(&output.stdout);
            match verb.flatten().and_then(|rest| rest.split(' ').next()) {
                Some("start") => self.start(at),
                Some("stop" | "disable") => self.stop(at),
                Some(other) => panic!("systemctl {other} is not implemented"),
                None => {}
            }
        }
        said
    }

    /// Starts a machine's server, without waiting for it.
    pub fn start(&mut self, at: usize) {
        let machine = &self.machines[at];
        let lines = machine
            .settings
            .iter()
            .map(|(key, value)| format!("{key}: {value}\n"));
        let file = self.dir.path().join(format!("quoin{at}.yml"));
        fs::write(&file, self.localize(at, &String::from_iter(lines))).expect("a file");
        let (file, program) = (file.display(), machine.program.display());
        let server = self.spawn(
            at,
            &format!("env QUOIN_TEST_SMALL_LOG=1 ETCD_CONFIG_FILE={file} {program}"),
        );
        assert!(
            self.machines[at].server.replace(server).is_none(),
            "it runs already"
        );
    }

    /// Stops a machine's server with SIGTERM, if it runs.
    pub fn stop(&mut self, at: usize) {
        if let Some(mut server) = self.machines[at].server.take() {
            server.terminate();
        }
    }

    /// Stops a machine's server, and starts it again.
    pub fn restart(&mut self, at: usize) {
        self.stop(at);
        self.start(at);
    }

    /// Kills a machine's server.
    pub fn kill(&mut self, at: usize) {
        self.machines[at].server.take().expect("it runs").kill();
    }

    /// Kills a machine's server, and replaces its disk by an empty one.
    pub fn lose_disk(&mut self, at: usize) {
        self.kill(at);
        self.follow(at, "rm -r /var/lib/quoin; mkdir /var/lib/quoin");
    }

    /// Waits until a machine's server has this line in its metrics.
    #[track_caller]
    pub fn wait_for_metric(&self, at: usize, line: impl Fn(&str) -> bool) {
        wait_until("the metric has its value", || {
            self.page(at, "/metrics").lines().any(&line)
        });
    }

    /// Returns a page of a machine's server; empty if that does not respond.
    pub fn page(&self, at: usize, path: &str) -> String {
        let address = self
            .localize(at, "127.0.0.1:2379")
            .parse()
            .expect("an address");
        ask(address, &format!("GET {path} HTTP/1.0\r\n\r\n")).unwrap_or_default()
    }

    /// Returns a machine's server.
    pub fn server(&self, at: usize) -> &Process {
        self.machines[at].server.as_ref().expect("it runs")
    }

    /// Returns the machines whose servers run.
    pub fn running(&self) -> Vec<usize> {
        (0..MACHINES)
            .filter(|at| self.machines[*at].server.is_some())
            .collect()
    }

    /// Asserts that each running server has this value; an empty one stands for a missing key.
    #[track_caller]
    pub fn assert_value(&self, key: &str, value: &str) {
        for at in self.running() {
            let read = self.retry(at, &format!("quoinctl get {key} --print-value-only"));
            assert_eq!(read.trim(), value, "{key} on machine {at}");
        }
    }

    /// Asserts that three members have the key, and accept writes after the loss of any one of them.
    #[track_caller]
    pub fn assert_recovered(&mut self) {
        self.assert_value("key", "kept");
        let members = self.running();
        assert_eq!(members.len(), 3);
        assert_eq!(
            self.retry(members[0], "quoinctl member list")
                .lines()
                .count(),
            3
        );
        for &lost in &members {
            self.kill(lost);
            for at in self.running() {
                self.retry(at, &format!("quoinctl put lost {lost}"));
            }
            self.start(lost);
            self.assert_value("lost", &lost.to_string());
        }
        self.assert_value("key", "kept");
    }
}
