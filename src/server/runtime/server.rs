//! The life of a server, from its start to its stop.

use crate::config::{Config, Url};
use crate::data_dir::fence;
use crate::logger;
use crate::runtime::channels::messages::{LifecycleEvent, WorkerInput};
use crate::runtime::machine::clock::Clock;
use crate::runtime::machine::cores::pinning;
use crate::runtime::machine::memory;
use crate::runtime::machine::os;
use crate::runtime::network::listen::Listener;
use crate::runtime::observability::maintenance::RECEIVED_VARIABLE;
use crate::runtime::observability::notify;
use crate::runtime::peers::RECENT_PEERS_VARIABLE;
use crate::runtime::startup::exposure::Exposure;
use crate::runtime::startup::threads::{self, RunningThreads};
use crate::runtime::startup::{self, OpenedServer, Volume};
use crate::runtime::temporary::{self, TemporaryServer};
use crate::version::VERSION;
use quoin_data::start_error::StartError;
use quoin_etcd::ids::MemberId;
use quoin_replica::messages::ReplicaInput;
use quoin_state::limits;
use std::time::{Duration, Instant};

/// How long clients may take to read their last responses when the server stops.
const STOP_CLIENTS_MS: u64 = 5_000;

/// The pause before another attempt to record that the member is fenced.
const FENCE_RETRY: Duration = Duration::from_secs(5);

/// Runs a server until it is asked to stop. An error means that it never served a client.
pub fn serve(mut config: Config) -> Result<(), StartError> {
    let clock = Clock::start();
    os::ignore_file_size_signal();
    notify::limit_start();
    crate::log_info!("quoin {VERSION} starts as member '{}'", config.name);
    for notice in &config.notices {
        logger::log(
            notice.level,
            concat!(file!(), ":", line!()),
            format_args!("{}", notice.text),
        );
    }
    // This is dropped last, and then deletes the data.
    let temporary = if config.is_temporary {
        Some(TemporaryServer::create(&mut config)?)
    } else {
        None
    };
    let OpenedServer {
        node,
        cpu_layout,
        executors,
        listeners,
        volume,
    } = startup::open(&config, clock)?;
    // Probes and operators have to reach a member that catches up, however long that takes.
    let own = node
        .front
        .members
        .iter()
        .find(|member| member.id == MemberId(node.front.member_id));
    let serves_at_once = node.front.has_no_store || own.is_some_and(|own| own.is_learner);
    let exposure = Exposure::new(&config, &listeners, node.tree.clone());
    let tree = node.tree.clone();
    let threads = threads::start(node, cpu_layout, executors, clock)?;
    if let Some(temporary) = &temporary {
        temporary.watch_parent(threads.event_sender.clone())?;
    }
    let url_to_print = temporary.is_some().then(|| listeners[0].url.clone());
    threads.serve(listeners, &exposure, serves_at_once, url_to_print)?;
    if temporary.is_some() {
        // The log thread would end the process with an error if it found its files missing.
        threads.log_gate.close();
    }
    if let Volume::Real(directories) = &volume
        && directories.needs_stop_record()
    {
        threads.log_gate.close();
        let open_tree = threads.local.has_store().then_some(&tree);
        if let Err(error) = directories.record_stop(open_tree, memory::stop_record_bytes_max()) {
            crate::log_warn!(
                "a copy of the directory 'member' starts only together with --wal-dir, because the \
                 end of the log could not be recorded: {error}"
            );
        }
    }
    Ok(())
}

impl RunningThreads {
    /// Serves clients until a signal asks the server to stop. Clients that connect before the server
    /// is ready wait, because they might treat the first errors as final. They wait only for a while:
    /// the last member of a cluster is never ready, but its data and metrics are needed most. If
    /// another member leads, the fronts accept no gRPC clients until this one is ready.
    fn serve(
        &self,
        listeners: Vec<Listener>,
        exposure: &Exposure,
        serves_at_once: bool,
        mut url_to_print: Option<Url>,
    ) -> Result<(), StartError> {
        let limit = Duration::from_millis(limits::START_CLIENTS_MS);
        let started = Instant::now();
        let services: Vec<String> = listeners.iter().map(Listener::describe).collect();
        announce_dashboard(&listeners);
        let mut listeners = Some(listeners);
        if serves_at_once {
            self.accept_clients(&mut listeners);
        }
        let mut arrived = Vec::new();
        loop {
            let left = listeners
                .is_some()
                .then(|| limit.saturating_sub(started.elapsed()));
            if !self.take_events(&mut arrived, left) {
                self.warn_not_ready(limit, &services);
                self.accept_clients(&mut listeners);
            }
            for event in arrived.drain(..) {
                match event {
                    LifecycleEvent::Ready => {
                        self.accept_clients(&mut listeners);
                        announce_ready(&services, exposure);
                        if let Some(url) = url_to_print.take() {
                            temporary::print_url(&url, &self.event_sender);
                        }
                    }
                    LifecycleEvent::Waiting => self.accept_clients(&mut listeners),
                    LifecycleEvent::Signal(signal) => {
                        crate::log_info!("received signal {signal}: stopping");
                        notify::send_state(notify::STOPPING);
                        self.stop_or_abort(signal);
                        return Ok(());
                    }
                    LifecycleEvent::Orphaned => {
                        self.stop_or_abort(libc::SIGTERM);
                        return Ok(());
                    }
                    LifecycleEvent::Removed => {
                        crate::log_warn!(
                            "the member has been permanently removed from the cluster: stopping; \
                             its data directory is of no further use"
                        );
                        notify::send_state(notify::STOPPING);
                        self.abandon_writes();
                        self.stop_or_abort(libc::SIGTERM);
                        return Ok(());
                    }
                    LifecycleEvent::LeftBehind => {
                        self.abandon_writes();
                        return self.restart();
                    }
                    LifecycleEvent::Restart => return self.restart(),
                    LifecycleEvent::Damaged(what) => return self.repair(&what),
                    LifecycleEvent::Fenced(what) => return self.leave_fenced(&what),
                    LifecycleEvent::FrontStopped | LifecycleEvent::Drained => {}
                }
            }
        }
    }

    fn warn_not_ready(&self, waited: Duration, services: &[String]) {
        let reason = if self.local.directories.takes_part() {
            "has no leader or is still applying its log (quoin explain 'The majority is lost')"
        } else {
            "waits for other initial members (quoin explain 'A new cluster does not start')"
        };
        crate::log_warn!(
            "the server is not ready after {} s, because it {reason}; it now serves {}, but only what \
             needs no leader, and no gRPC clients if another member leads",
            waited.as_secs(),
            services.join(", ")
        );
    }

    /// Accepts connections from now on, unless the server already does.
    fn accept_clients(&self, listeners: &mut Option<Vec<Listener>>) {
        if let Some(listeners) = listeners.take() {
            self.fronts[0].send(WorkerInput::Listen(listeners));
        }
    }

    /// Lets the stop that follows wait for no quorum.
    fn abandon_writes(&self) {
        self.replica
            .send(WorkerInput::Replica(ReplicaInput::Abandon));
    }

    /// Stops, and begins again unless a signal has arrived meanwhile.
    fn restart(&self) -> Result<(), StartError> {
        match self.stop() {
            Stop::Signalled(_) | Stop::Done(true) | Stop::Late(true) => Ok(()),
            Stop::Late(false) | Stop::Done(false) => self.run_again(),
        }
    }

    /// Begins again without the damaged store, if another member can send a copy.
    fn repair(&self, what: &str) -> Result<(), StartError> {
        let has_others = self.local.cluster_file.get().members.len() > 1;
        if !has_others
            || self
                .local
                .cluster_file
                .update(|cluster_file| cluster_file.is_damaged = true)
                .is_err()
        {
            logger::fatal(format_args!(
                "the server cannot continue: {what}; if that is in the key tree or the journal, \
                 'quoinctl data rebuild DIR' repairs it (quoin explain 'The data is damaged')"
            ));
        }
        crate::log_error!("the store is damaged: {what} (quoin explain 'The data is damaged')");
        self.run_again()
    }

    /// Ends a member that is fenced. One that manages itself begins again.
    fn leave_fenced(&self, what: &str) -> Result<(), StartError> {
        if !self.manages_itself {
            logger::fatal(format_args!("the server cannot continue: {what}"));
        }
        crate::log_error!("this member is fenced: {what}");
        self.run_again()
    }

    /// Waits for events; returns whether any came. A fence is recorded here, because an event before it may end
    /// the process.
    fn take_events(&self, arrived: &mut Vec<LifecycleEvent>, limit: Option<Duration>) -> bool {
        let has_events = self.events.wait_take(arrived, limit);
        let is_fence = |event: &LifecycleEvent| matches!(event, LifecycleEvent::Fenced(_));
        if arrived.iter().any(is_fence) {
            self.record_fence();
        }
        has_events
    }

    /// Tries until the record is durable, because the next process would vote without it.
    fn record_fence(&self) {
        while let Err(error) = fence::set(&*self.disk) {
            crate::log_error!(
                "this member must never vote again, and cannot record that: {error}; do not start it again \
                 on this data directory (quoin explain 'A member has lost its data')"
            );
            std::thread::sleep(FENCE_RETRY);
        }
    }

    /// Replaces this process by a new one, unless a signal has asked it to stop. This is the main
    /// thread, whose cores the new process inherits. A service manager notices nothing.
    fn run_again(&self) -> Result<(), StartError> {
        crate::log_info!("the server starts again");
        notify::clear_status();
        os::reset_stop_signals();
        let mut arrived = Vec::new();
        logger::flush();
        self.take_events(&mut arrived, Some(Duration::from_millis(5)));
        if arrived
            .iter()
            .any(|event| matches!(event, LifecycleEvent::Signal(_)))
        {
            return Ok(());
        }
        pinning::release_this_thread();
        let error = os::run_again([
            (RECEIVED_VARIABLE, self.metrics.snapshots_received.encode()),
            (
                RECENT_PEERS_VARIABLE,
                self.local.responder.recent_peers.encode(),
            ),
        ]);
        Err(StartError::system("the server cannot restart itself")(
            error,
        ))
    }

    /// Stops. Ends the process instead if that takes too long or a second signal arrives.
    fn stop_or_abort(&self, signal: i32) {
        match self.stop() {
            Stop::Done(_) => {}
            Stop::Signalled(signal) => {
                let what =
                    format_args!("a second signal arrived, so the process exits immediately");
                logger::abort_shutdown(signal, what)
            }
            Stop::Late(_) => logger::abort_shutdown(
                signal,
                format_args!(
                    "the shutdown took longer than {} s, so the process exits now; the log contains \
                     all acknowledged writes",
                    limits::STOP_DEADLINE_MS / 1_000
                ),
            ),
        }
    }

    /// Answers the waiting requests, and writes a checkpoint.
    fn stop(&self) -> Stop {
        let started = Instant::now();
        for front in &self.fronts {
            front.send(WorkerInput::Stop);
        }
        let mut serving_fronts = self.fronts.len();
        let mut is_draining = false;
        let mut arrived = Vec::new();
        let mut had_signal = false;
        let mut is_drained = false;
        loop {
            let limit_ms = if is_draining {
                limits::STOP_DEADLINE_MS
            } else {
                STOP_CLIENTS_MS
            };
            let left = Duration::from_millis(limit_ms).saturating_sub(started.elapsed());
            if is_draining && is_drained {
                self.audit.iter().for_each(|audit| audit.close());
                self.metrics.settings.traces.flush();
                crate::log_info!("stopped after {} ms", started.elapsed().as_millis());
                return Stop::Done(had_signal);
            }
            if is_draining && left.is_zero() {
                return Stop::Late(had_signal);
            }
            if !is_draining && (serving_fronts == 0 || left.is_zero()) {
                if serving_fronts > 0 {
                    crate::log_warn!(
                        "the server stops waiting for clients that have not read their responses"
                    );
                }
                self.replica.send(WorkerInput::Replica(ReplicaInput::Drain));
                is_draining = true;
                continue;
            }
            self.take_events(&mut arrived, Some(left));
            for event in arrived.drain(..) {
                let is_repetition =
                    started.elapsed() >= Duration::from_millis(limits::STOP_REPEAT_MS);
                match event {
                    LifecycleEvent::Signal(signal) if is_repetition => {
                        return Stop::Signalled(signal);
                    }
                    LifecycleEvent::Signal(_) => had_signal = true,
                    LifecycleEvent::FrontStopped => serving_fronts -= 1,
                    LifecycleEvent::Drained => is_drained = true,
                    LifecycleEvent::Fenced(what) => {
                        crate::log_error!("this member is fenced: {what}");
                        return Stop::Done(had_signal);
                    }
                    LifecycleEvent::Damaged(what) if self.local.cluster_file.has_had_others() => {
                        crate::log_error!("the store is damaged: {what}");
                        return Stop::Done(had_signal);
                    }
                    LifecycleEvent::Damaged(what) => {
                        logger::fatal(format_args!("the server cannot continue: {what}"))
                    }
                    _ => {}
                }
            }
        }
    }
}

/// Logs the addresses of the dashboard. This precedes the lines of `announce_ready`, because the page
/// also shows why a server is not ready.
fn announce_dashboard(listeners: &[Listener]) {
    for url in listeners.iter().flat_map(|each| &each.dashboard_url) {
        crate::log_info!("the dashboard is at {url}");
    }
}

/// Reports to the log and to the service manager that the server is ready.
fn announce_ready(services: &[String], exposure: &Exposure) {
    exposure.warn();
    for service in services {
        crate::log_info!("ready to serve {service}");
    }
    notify::send_state(notify::READY);
}

/// How a stop has ended.
enum Stop {
    /// The replica has nothing left to do. The flag says whether a signal has arrived meanwhile.
    Done(bool),
    /// The time is up. The flag is the same.
    Late(bool),
    /// This signal has arrived long after the stop began, so somebody is impatient.
    Signalled(i32),
}
