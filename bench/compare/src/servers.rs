//! Starts, observes and stops the compared servers. A server starts with an empty directory or with
//! saved data.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use super::disk;
use super::launch::Launch;
use super::load::DataSet;
use super::loop_volume::LoopVolume;
use super::page_cache::MappedFiles;
use super::placement;
use super::tools::load_tool::ToolResult;
use super::tools::ours;
use quoin_bench::background::while_running;
use quoin_bench::dialer::Dialer;
use quoin_bench::gateway;
use quoin_bench::memory::anonymous_bytes;
use quoin_bench::options::{Options, Stop, Target};
use quoin_bench::threads::{self, ThreadTimes, Threads};

/// The longest wait for an HTTP response.
const HTTP_TIMEOUT: Duration = Duration::from_secs(60);

/// The interval at which a server's memory is read.
const MEMORY_INTERVAL: Duration = Duration::from_millis(5);

/// The pause after which quoin has written a checkpoint with the last change, if nothing else is
/// written.
const CHECKPOINT_PAUSE: Duration = Duration::from_secs(8);

/// A running server; killed when this is dropped.
#[derive(Debug)]
pub struct Server {
    /// The other members of its cluster, if there are any; this server was the leader when they
    /// started.
    pub followers: Vec<Server>,
    launch: Launch,
    child: Child,
}

impl Server {
    /// Starts the members of a cluster, and waits until each one serves. Returns the leader.
    pub fn start(members: Vec<Launch>) -> Result<Server, String> {
        let members: Result<Vec<Server>, String> = members.into_iter().map(Server::spawn).collect();
        let cluster = Server::join(members?)?;
        let mut members = Vec::from_iter(cluster.members());
        members.sort_by_key(|member| member.launch.member);
        let processes = Vec::from_iter(members.iter().map(|member| member.process()));
        let leader = members[placement::choose_leader(&processes)?].address();
        cluster.hand_over(leader)
    }

    /// Moves the leadership to the member at this address, unless it leads; returns the leader.
    fn hand_over(self, address: SocketAddr) -> Result<Server, String> {
        let Some(next) = self.followers.iter().find(|it| it.address() == address) else {
            return Ok(self);
        };
        let request = json!({"targetID": next.status()?["header"]["member_id"]});
        self.call("maintenance/transfer-leadership", &request)?;
        self.into_leader()
    }

    /// Waits until all members of this one's cluster serve; returns the one that leads.
    fn into_leader(mut self) -> Result<Server, String> {
        let mut members = std::mem::take(&mut self.followers);
        members.push(self);
        Server::join(members)
    }

    /// Waits until all members serve; returns the leader with the others as its followers.
    fn join(mut members: Vec<Server>) -> Result<Server, String> {
        for member in &mut members {
            member.wait_until_ready()?;
        }
        members.sort_by_key(|member| member.launch.member);
        let mut leader = 0;
        if members.len() > 1 {
            let statuses: Result<Vec<Value>, String> = members.iter().map(Server::status).collect();
            let leads = |status: &Value| status["leader"] == status["header"]["member_id"];
            leader = statuses?.iter().position(leads).ok_or("no member leads")?;
        }
        let mut server = members.remove(leader);
        server.followers = members;
        Ok(server)
    }

    /// Starts a server without waiting until it serves.
    pub fn spawn(launch: Launch) -> Result<Server, String> {
        Ok(Server {
            child: start_process(&launch)?,
            followers: Vec::new(),
            launch,
        })
    }

    /// Kills the server, and starts it again on the same data. Returns the time from the new start
    /// until it accepted a write.
    pub fn kill_and_resume(&mut self) -> Result<Duration, String> {
        self.kill();
        let begin = Instant::now();
        self.resume()?;
        self.wait_until_ready()?;
        Ok(begin.elapsed())
    }

    /// Starts this member again after it was killed; returns the leader of its cluster once all
    /// members serve.
    pub fn rejoin(mut self) -> Result<Server, String> {
        self.resume()?;
        self.into_leader()
    }

    /// Starts this member again after it was killed, without waiting until it serves.
    pub fn resume(&mut self) -> Result<(), String> {
        self.child = start_process(&self.launch)?;
        Ok(())
    }

    /// Shuts all members down once they have applied every write, so that the next start has
    /// nothing to recover.
    pub fn stop(self) -> Result<(), String> {
        self.members()
            .try_for_each(|member| member.read().map(drop))?;
        self.terminate()
    }

    /// Sends SIGTERM to each member, and waits until it has ended.
    pub fn terminate(mut self) -> Result<(), String> {
        let followers = self.followers.iter_mut().map(|it| &mut it.child);
        for child in followers.chain([&mut self.child]) {
            let sent = kill_process(Pid::from_child(child), Signal::TERM);
            let ended = sent
                .map_err(std::io::Error::from)
                .and_then(|()| child.wait());
            ended.map_err(|error| format!("cannot stop a server: {error}"))?;
        }
        Ok(())
    }

    /// Sends requests until a write succeeds.
    fn wait_until_ready(&mut self) -> Result<(), String> {
        let begin = Instant::now();
        let limit = Duration::from_secs(60);
        let mut probe = Options::plain(self.target(), self.address());
        probe.stop = Stop::Total(1);
        probe.timeout = Duration::from_secs(2);
        loop {
            let last = match quoin_bench::run::run(&probe) {
                Ok(outcome) if outcome.failed() == 0 => return Ok(()),
                Ok(outcome) => format!("{:?}", outcome.errors),
                Err(error) => error,
            };
            let name = self.target().name();
            if let Ok(Some(status)) = self.child.try_wait() {
                return Err(format!(
                    "{name} exited right after its start ({status}): {}",
                    self.log_tail()
                ));
            }
            if begin.elapsed() > limit {
                return Err(format!(
                    "{name} does not serve {} s after its start: {last}; {}",
                    limit.as_secs(),
                    self.log_tail()
                ));
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// Stops the server and keeps its data, so that others can start on a copy of it.
    pub fn keep(mut self) -> Result<SavedData, String> {
        self.kill();
        let followers = std::mem::take(&mut self.followers).into_iter();
        let followers: Result<Vec<SavedData>, String> = followers.map(Server::keep).collect();
        let template = self.directory().with_extension("loaded");
        remove(&template)?;
        fs::rename(self.directory(), &template)
            .map_err(|error| format!("cannot rename {}: {error}", self.directory().display()))?;
        Ok(SavedData {
            launch: self.launch.clone(),
            followers: followers?,
            template,
        })
    }

    /// Sends an HTTP request, given as "METHOD /path"; returns the body of the response.
    pub fn http_request(&self, request: &str, body: &str) -> Result<String, String> {
        gateway::request(self.address(), request, body, HTTP_TIMEOUT)
    }

    /// Makes a call of the JSON gateway; `method` is the path after "/v3/".
    pub fn call(&self, method: &str, request: &Value) -> Result<Value, String> {
        gateway::call(self.address(), method, request, HTTP_TIMEOUT)
    }

    /// Returns the member's status.
    pub fn status(&self) -> Result<Value, String> {
        self.call("maintenance/status", &json!({}))
    }

    /// Makes a linearizable read of one key.
    pub fn read(&self) -> Result<Value, String> {
        self.call("kv/range", &json!({"key": "AA=="}))
    }

    /// Repeats a request until it succeeds; fails at the deadline, or when this server has ended.
    pub fn retry(
        &mut self,
        pause: Duration,
        deadline: Instant,
        request: impl Fn(&Server) -> Result<Value, String>,
    ) -> Result<(), String> {
        while let Err(error) = request(self) {
            if matches!(self.child.try_wait(), Ok(Some(_))) || Instant::now() > deadline {
                return Err(format!("{error}; {}", self.log_tail()));
            }
            std::thread::sleep(pause);
        }
        Ok(())
    }

    /// Returns a load of puts on this server; see [`ours::puts`].
    pub fn puts(&self, data: DataSet, connections: usize, in_flight: usize) -> Options {
        ours::puts(self.target(), self.address(), data, connections, in_flight)
    }

    /// Returns the newest revision.
    pub fn revision(&self) -> Result<u64, String> {
        let revision = gateway::integer(&self.read()?["header"]["revision"]);
        revision.ok_or_else(|| "the response to a read has no revision".to_owned())
    }

    /// Compacts at the newest revision.
    pub fn compact(&self) -> Result<(), String> {
        let revision = self.revision()?.to_string();
        self.call("kv/compaction", &json!({ "revision": revision }))?;
        Ok(())
    }

    /// Waits for the purge, the flush and a checkpoint.
    pub fn defragment(&self) -> Result<(), String> {
        self.call("maintenance/defragment", &json!({}))?;
        Ok(())
    }

    /// Returns the value of a metric without labels; `None` if the server does not report it yet.
    pub fn metric(&self, name: &str) -> Result<Option<f64>, String> {
        let metrics = self.http_request("GET /metrics", "")?;
        let value = metrics.lines().find_map(|line| {
            let value = line.strip_prefix(name)?.strip_prefix(' ')?;
            value.parse::<f64>().ok()
        });
        Ok(value)
    }

    /// Waits until the server has written all changes to its tree file.
    pub fn wait_for_checkpoints(&self) -> Result<(), String> {
        // etcd writes its file with each commit, quoin with checkpoints.
        let ended = || match self.metric("quoin_checkpoint_duration_seconds_count")? {
            None => self.metric("etcd_disk_backend_commit_duration_seconds_count"),
            checkpoints => Ok(checkpoints),
        };
        let mut before = ended()?;
        loop {
            std::thread::sleep(CHECKPOINT_PAUSE);
            let now = ended()?;
            if now == before {
                return Ok(());
            }
            before = now;
        }
    }

    /// Returns how to start a member that is added to this server.
    pub fn next_member(&self) -> Launch {
        self.launch.next_member()
    }

    pub fn target(&self) -> Target {
        self.launch.target
    }

    /// Returns the id of its process.
    pub fn process(&self) -> u32 {
        self.child.id()
    }

    /// Returns the files of its store that it has mapped.
    pub fn mapped_files(&self) -> Result<MappedFiles, String> {
        MappedFiles::of(self.process(), self.directory())
    }

    /// Returns the address for clients.
    pub fn address(&self) -> SocketAddr {
        self.launch.address
    }

    /// Returns how to connect for a load, and where: with TLS, if the server has it.
    pub fn dialer(&self) -> Result<(Dialer, SocketAddr), String> {
        self.launch.dialer()
    }

    /// Returns the directory of its files.
    pub fn directory(&self) -> &Path {
        &self.launch.directory
    }

    /// Returns its `--data-dir`.
    pub fn data_directory(&self) -> PathBuf {
        self.launch.data_directory()
    }

    /// Returns the volume of its data; fails unless it has one of its own.
    pub fn volume(&self) -> Result<&LoopVolume, String> {
        let volume = self.launch.volume.as_deref();
        volume.ok_or_else(|| "the server has no volume of its own".into())
    }

    /// Waits until the disk is steady. By then the server has finished the work that follows a start
    /// or many writes (a checkpoint, a snapshot, a rewrite), and the kernel that of copied and
    /// removed files. Neither is part of a load's cost.
    pub fn settle(&self) -> Result<(), String> {
        if self.launch.settles_briefly {
            disk::wait_briefly(self.directory())
        } else {
            disk::wait_until_steady(self.directory())
        }
    }

    /// Returns the file with the server's output.
    pub fn log(&self) -> PathBuf {
        self.launch.log()
    }

    /// Returns the last lines of the server's output.
    fn log_tail(&self) -> String {
        let text = fs::read_to_string(self.log()).unwrap_or_default();
        let lines: Vec<&str> = text.lines().rev().take(5).collect();
        lines.into_iter().rev().collect::<Vec<_>>().join("\n")
    }

    /// Returns its anonymous memory in bytes.
    pub fn anonymous_bytes(&self) -> Result<u64, String> {
        anonymous_bytes(self.child.id())
    }

    /// Waits until the server's anonymous memory no longer shrinks; returns it in bytes.
    pub fn settled_memory(&self) -> Result<u64, String> {
        // The server's allocator may keep freed memory for ten seconds.
        let quiet = Duration::from_secs(11);
        let limit = Instant::now() + Duration::from_secs(60);
        let mut least = self.anonymous_bytes()?;
        let mut since = Instant::now();
        while since.elapsed() < quiet && Instant::now() < limit {
            std::thread::sleep(Duration::from_millis(200));
            let now = self.anonymous_bytes()?;
            if now + (1 << 18) < least {
                (least, since) = (now, Instant::now());
            }
        }
        Ok(least)
    }

    /// Runs `body`; returns its result, and the server's largest anonymous memory meanwhile.
    pub fn peak_memory<T>(
        &self,
        body: impl FnOnce() -> Result<T, String>,
    ) -> Result<(T, u64), String> {
        peak_memory(self.process(), body)
    }

    /// Runs a load; returns its result, and the CPU time per request of each thread.
    pub fn time_threads(
        &self,
        load: impl FnOnce() -> Result<ToolResult, String>,
    ) -> Result<(ToolResult, ThreadTimes), String> {
        let before = self.threads()?;
        let found = load()?;
        let times = threads::of_members(&before, &self.threads()?, found.requests);
        Ok((found, times))
    }

    /// Reads the counters of the threads of this server and its followers.
    pub fn threads(&self) -> Result<Vec<Threads>, String> {
        Threads::read_all(&self.members().map(Server::process).collect::<Vec<_>>())
    }

    /// Returns the directory of the certificates of a server with TLS.
    pub fn certificates(&self) -> Option<&Path> {
        self.launch.certificates()
    }

    /// Returns this server and its followers.
    pub fn members(&self) -> impl Iterator<Item = &Server> {
        std::iter::once(self).chain(&self.followers)
    }

    /// Sends SIGKILL, and waits until the process has ended. Its followers keep running.
    pub fn kill(&mut self) {
        // The process may already have ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
    }
}

/// The data of a server that was loaded and stopped; removed when this is dropped.
#[derive(Debug)]
pub struct SavedData {
    launch: Launch,
    followers: Vec<SavedData>,
    template: PathBuf,
}

impl SavedData {
    /// Starts a server, or a cluster, on a copy of the data, and lets it [settle](Server::settle).
    pub fn start(&self) -> Result<Server, String> {
        let members = || std::iter::once(self).chain(&self.followers);
        members().try_for_each(SavedData::copy)?;
        let server = Server::start(members().map(|it| it.launch.clone()).collect())?;
        server.settle()?;
        Ok(server)
    }

    fn copy(&self) -> Result<(), String> {
        copy_directory(&self.template, &self.launch.directory)?;
        disk::drop_from_cache(&self.launch.directory)
    }
}

impl Drop for SavedData {
    fn drop(&mut self) {
        // Errors are ignored, because leftover files only use space.
        for directory in [&self.template, &self.launch.directory] {
            let _ = fs::remove_dir_all(directory);
        }
    }
}

/// Replaces `directory` with a copy of `template`.
pub fn copy_directory(template: &Path, directory: &Path) -> Result<(), String> {
    remove(directory)?;
    // Copies holes as holes, and written zeros as zeros. If the zeros in quoin's log became
    // holes, later writes to the log would have to allocate blocks.
    let copied = Command::new("cp")
        .args(["-a", "--sparse=auto"])
        .args([template, directory])
        .status();
    if !copied.is_ok_and(|status| status.success()) {
        return Err(format!("cp could not copy {}", template.display()));
    }
    // Neither writes nor frees cached data while the server is measured.
    let _ = Command::new("sync").arg("-f").arg(directory).status();
    disk::drop_from_cache(template)
}

/// Starts the process of a server. The memory of quoin is sampled until the process ends.
fn start_process(launch: &Launch) -> Result<Child, String> {
    let child = launch.start()?;
    if launch.target == Target::Quoin {
        let process = child.id();
        let peak = launch.peak_memory.clone();
        std::thread::spawn(move || sample_memory(process, &peak));
    }
    Ok(child)
}

/// Runs `body`; returns its result, and the largest anonymous memory of a process meanwhile.
pub fn peak_memory<T>(
    process: u32,
    body: impl FnOnce() -> Result<T, String>,
) -> Result<(T, u64), String> {
    while_running(
        |ended| {
            let mut peak = anonymous_bytes(process)?;
            while !ended.load(Ordering::Relaxed) {
                std::thread::sleep(MEMORY_INTERVAL);
                peak = peak.max(anonymous_bytes(process)?);
            }
            Ok(peak)
        },
        body,
    )
}

/// Raises `peak` to the largest anonymous memory of a process, until the process ends. The peak that
/// the kernel keeps includes mapped files.
pub fn sample_memory(process: u32, peak: &AtomicU64) {
    // A member that has fetched a snapshot executes itself anew, and may report no memory meanwhile.
    while Path::new(&format!("/proc/{process}")).exists() {
        peak.fetch_max(anonymous_bytes(process).unwrap_or(0), Ordering::Relaxed);
        std::thread::sleep(MEMORY_INTERVAL);
    }
}

/// Removes a directory, if it exists.
pub fn remove(directory: &Path) -> Result<(), String> {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(format!("cannot remove {}: {error}", directory.display()))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::process::Stdio;

    use super::*;

    #[test]
    fn memory_is_sampled_until_the_process_ends() {
        let mut process = Command::new("cat").stdin(Stdio::piped()).spawn().unwrap();
        let (id, peak) = (process.id(), AtomicU64::new(0));
        // The scope ends when the sampling does.
        std::thread::scope(|scope| {
            scope.spawn(|| sample_memory(id, &peak));
            while peak.load(Ordering::Relaxed) == 0 {
                std::thread::yield_now();
            }
            process.wait().unwrap();
        });
    }
}
