//! The threads that hash and compare passwords, one for each front.

use crate::runtime::channels::messages::WorkerInput;
use crate::runtime::channels::queue::{self, Full, QueueBounds, Receiver, Sender};
use crate::runtime::machine::os;
use crate::runtime::machine::spawn::start_thread;
use quoin_data::start_error::StartError;
use quoin_node::login::passwords::PasswordJob;
use quoin_node::messages::FrontInput;
use std::thread;
use std::time::{Duration, Instant};

/// Starts the thread of the front with this inbox. Returns its queue, which takes one job at a time.
pub fn start(
    worker: Sender<WorkerInput>,
    cores: &[usize],
) -> Result<Sender<PasswordJob>, StartError> {
    let (sender, jobs) = queue::bounded(QueueBounds::items(0, 1));
    start_thread("quoin-password", cores, move || run(&jobs, &worker))?;
    Ok(sender)
}

fn run(jobs: &Receiver<PasswordJob>, worker: &Sender<WorkerInput>) {
    // Anyone who can connect can keep this thread busy.
    os::lower_priority();
    let mut taken = Vec::new();
    loop {
        jobs.wait_take(&mut taken, None);
        for job in taken.drain(..) {
            let began = Instant::now();
            let age_ms = || began.elapsed().as_millis() as u64;
            let mut result = WorkerInput::Front(FrontInput::Password(job.run(age_ms)));
            while let Err(Full(refused)) = worker.try_send(result) {
                result = refused;
                thread::sleep(Duration::from_millis(1));
            }
        }
    }
}
