//! Lets the servers on one machine choose different cores, also in separate containers.
//!
//! Pods on one node share no directory and no network namespace, so they see neither each other's lock files
//! nor their abstract sockets. But all processes of a namespace share the inode of its file in
//! `/proc/self/ns`, and any of them can take a read lock on it. So a server locks a byte for each core that
//! it pins a thread to, in both `time` and `user`, and avoids the bytes that others have locked in either.
//! This *core lock* is released when the process exits or calls `exec`.
//!
//! One file would not be enough: Docker can give each container a time namespace, and Kubernetes each pod a
//! user namespace. A random core alone would need no lock, but two of three servers on eight cores would
//! collide in a third of all starts. It remains the fallback.

use super::placement::CoreUse;
use super::topology::Cpu;
use crate::runtime::machine::os;
use std::fs::File;
use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::thread;
use std::time::Duration;

/// How many servers can lock the same core for the same use.
pub(super) const LOCKS_PER_CORE: usize = 16;
/// How often a server tries a lock that another one tries at the same moment.
const ATTEMPTS_PER_LOCK: usize = 8;
/// The longest pause between those attempts, each of which takes a few microseconds.
const BACK_OFF_MAX_US: usize = 2_000;
/// The files on which servers lock a byte for each core that they use, each with the inode number that
/// Linux gives it outside of containers. All processes of a namespace share its file, and need no
/// privilege to lock it. A container usually has a namespace of its own for at most one of the two:
/// Docker creates the first, and Kubernetes the second for `hostUsers: false`.
const LOCK_FILES: [(&str, u64); 2] = [
    ("/proc/self/ns/time", 0xEFFF_FFFA),
    ("/proc/self/ns/user", 0xEFFF_FFFD),
];

/// A server's core locks. They end when the value is dropped, at the latest when the process ends
/// or runs another program.
#[derive(Debug)]
pub struct CoreLocks {
    pub(super) files: Vec<File>,
    /// Whether one of the files is that of the whole machine.
    pub(super) sees_machine: bool,
}

impl CoreLocks {
    /// Opens the files, and locks nothing yet.
    pub fn open() -> CoreLocks {
        let mut files = Vec::new();
        let mut sees_machine = false;
        for (path, inode) in LOCK_FILES {
            if let Ok(file) = File::open(path) {
                sees_machine |= file.metadata().is_ok_and(|it| it.ino() == inode);
                files.push(file);
            }
        }
        CoreLocks {
            files,
            sees_machine,
        }
    }

    /// Locks the first candidate that no other server uses, or else one that few use for the same purpose.
    ///
    /// If the locks give no answer, the replica's core is random. The other threads follow that core.
    pub fn acquire(&self, purpose: CoreUse, candidates: &[Cpu]) -> Cpu {
        let fallback = match purpose {
            CoreUse::Replica => random_below(candidates.len()),
            CoreUse::Log | CoreUse::Other => 0,
        };
        let mut ordered = candidates.to_vec();
        if !self.sees_machine {
            ordered.rotate_left(fallback);
        }
        let has = |cpu: &Cpu, other| self.is_taken(first_byte(other, cpu)).unwrap_or(false);
        let uses = [CoreUse::Replica, CoreUse::Log, CoreUse::Other];
        // A lock names only the core, but a replica usually runs on its first CPU.
        let runs_replica = |cpu: &Cpu| cpu.id == cpu.core && has(cpu, CoreUse::Replica);
        ordered.sort_by_cached_key(|cpu| (uses.map(|other| has(cpu, other)), runs_replica(cpu)));
        // A front rather shares a core with other fronts than with a thread that all writes of a server wait for.
        // Of those, the replica is the busier one, so its core is the last choice.
        if purpose == CoreUse::Other {
            let harm = |cpu: &Cpu| (has(cpu, CoreUse::Replica), has(cpu, CoreUse::Log));
            let least = harm(&ordered[0]);
            ordered.retain(|cpu| harm(cpu) <= least);
        }
        let locked = self.take_any(purpose, &ordered).ok().flatten();
        locked.unwrap_or(candidates[fallback])
    }

    /// Locks the first of the candidates with the fewest locks for this purpose.
    fn take_any(&self, purpose: CoreUse, candidates: &[Cpu]) -> io::Result<Option<Cpu>> {
        for number in 0..LOCKS_PER_CORE {
            for cpu in candidates {
                if self.take(first_byte(purpose, cpu) + number)? {
                    return Ok(Some(*cpu));
                }
            }
        }
        Ok(None)
    }

    /// Locks a byte in all files, unless another server has locked it in one of them.
    fn take(&self, byte: usize) -> io::Result<bool> {
        for _ in 0..ATTEMPTS_PER_LOCK {
            if self.is_taken(byte)? {
                break;
            }
            // The files are read-only, so they allow only shared locks. Of two servers that lock a byte at
            // the same time, at least one sees the other's lock afterwards.
            let mut files = self.files.iter();
            files.try_for_each(|file| os::lock_byte(file, byte))?;
            if !self.is_taken(byte)? {
                return Ok(!self.files.is_empty());
            }
            let mut files = self.files.iter();
            files.try_for_each(|file| os::unlock_byte(file, byte))?;
            // Both may have withdrawn. Without a random back-off, they can collide on every byte.
            thread::sleep(Duration::from_micros(random_below(BACK_OFF_MAX_US) as u64));
        }
        Ok(false)
    }

    fn is_taken(&self, byte: usize) -> io::Result<bool> {
        let mut files = self.files.iter();
        files.try_fold(false, |is_taken, file| {
            Ok(is_taken || os::is_byte_locked_by_others(file, byte)?)
        })
    }
}

fn random_below(bound: usize) -> usize {
    RandomState::new().hash_one(0) as usize % bound
}

/// Returns the byte of the first lock on a CPU's physical core. Those for replicas are the same in all
/// releases.
fn first_byte(purpose: CoreUse, cpu: &Cpu) -> usize {
    (purpose as usize * os::CORES_MAX + cpu.core) * LOCKS_PER_CORE
}
