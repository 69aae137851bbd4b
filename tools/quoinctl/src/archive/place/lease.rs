//! The lock of an archive in a bucket: small files, of which none is ever rewritten.
//!
//! An archiver writes a *claim*, and then lists the folder. It has the lease unless it finds a claim of
//! another one that still counts, so of two that begin at once, at least one gives way. It renews the
//! lease with further claims. A claim counts for its length from when it was first seen, so no clocks are
//! compared.

use super::bucket::{Bucket, Fence, random};
use super::failure::is_lasting;
use super::files::Place;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Write as _};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

/// The length of a claim while the store is busy, in intervals, and its bounds.
const BUSY_INTERVALS: u32 = 15;
const BUSY_MIN: Duration = Duration::from_secs(4);
const BUSY_MAX: Duration = Duration::from_secs(60);
/// The length while the store is idle. With two pauses of a standby, it stays below five minutes.
const IDLE: Duration = Duration::from_secs(240);
/// A standby looks so often during the length of a claim.
const LOOKS_PER_CLAIM: u32 = 16;
/// So many outdated claims are removed with one request.
const OUTDATED_MAX: usize = 8;
/// The longest pause of an archiver that has given way to one that began at the same time.
const GIVE_WAY_MS: u64 = 500;
/// The one file that archivers of release 0.4.0 rewrite. They know no claims, so others give way to them.
const OLD_LOCK: &str = "lock";

/// Who has the lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Holder {
    ThisProcess,
    /// Another process that is known to run.
    Running,
    /// Another process that may have ended. Then the lock is free after this time.
    Unknown(Duration),
}

/// What the name of a claim says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Claim {
    /// A random number of the process.
    holder: u64,
    /// Only the highest of a holder counts.
    number: u64,
    length: Duration,
}

impl Claim {
    fn name(self) -> String {
        let millis = self.length.as_millis();
        format!("lease-{:016x}-{}-{millis}", self.holder, self.number)
    }

    fn parse(name: &str) -> Option<Claim> {
        let (holder, rest) = name.strip_prefix("lease-")?.split_once('-')?;
        let (number, millis) = rest.split_once('-')?;
        let claim = Claim {
            holder: u64::from_str_radix(holder, 16).ok()?,
            number: number.parse().ok()?,
            length: Duration::from_millis(millis.parse().ok()?),
        };
        (claim.length <= IDLE && claim.name() == name).then_some(claim)
    }
}

/// Another archiver that has left a claim.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Rival {
    Claimant(u64),
    OldRelease,
}

/// The newest claim of a rival.
struct Sighting {
    /// Changes with each renewal.
    text: Bytes,
    length: Duration,
    since: Instant,
    /// Whether this process has seen an earlier claim of that rival.
    is_renewal: bool,
}

impl Sighting {
    fn new(text: Bytes, length: Duration) -> Sighting {
        Sighting {
            text,
            length,
            since: Instant::now(),
            is_renewal: false,
        }
    }

    /// Returns `None` if the claim no longer counted when a look began at this time.
    fn holder(&self, looked: Instant) -> Option<Holder> {
        let age = looked.saturating_duration_since(self.since);
        if age >= self.length {
            None
        } else if self.is_renewal && age < self.length * 2 / 3 {
            Some(Holder::Running)
        } else {
            Some(Holder::Unknown(self.length - age))
        }
    }
}

/// The lease of an archive, whether this process has it or not.
pub struct Lease {
    dir: Place,
    bucket: Arc<Bucket>,
    busy_length: Duration,
    /// The last claim that this process has tried to write.
    own: Claim,
    /// While it has the lease: when it began to write the claim that is in force, and its length.
    term: Option<(Instant, Duration)>,
    rivals: BTreeMap<Rival, Sighting>,
    /// When the last look began, and the claims and locks that it found.
    looked: Instant,
    found: Vec<String>,
    /// A standby sends no request before this time.
    next_look: Instant,
    /// Where claims cannot be removed, all are long, so that there are few.
    can_remove: bool,
    is_probed: bool,
    warnings: Vec<String>,
}

impl Lease {
    /// Prepares the lease of an archiver that writes a file in each `interval`.
    pub fn new(dir: &Place, bucket: Arc<Bucket>, interval: Duration) -> Lease {
        Lease {
            dir: dir.clone(),
            bucket,
            busy_length: (interval.saturating_mul(BUSY_INTERVALS)).clamp(BUSY_MIN, BUSY_MAX),
            own: Claim {
                holder: random(),
                number: 0,
                length: Duration::ZERO,
            },
            term: None,
            rivals: BTreeMap::new(),
            looked: Instant::now(),
            found: Vec::new(),
            next_look: Instant::now(),
            can_remove: true,
            is_probed: false,
            warnings: Vec::new(),
        }
    }

    /// See [`super::Lock::has_file`].
    pub fn has_file(name: &str) -> bool {
        name == OLD_LOCK || Claim::parse(name).is_some()
    }

    /// See [`super::Lock::hold`].
    pub fn hold(&mut self, is_idle: bool) -> io::Result<Holder> {
        let Some((began, held)) = self.term else {
            return self.take();
        };
        let (length, pause) = if is_idle || !self.can_remove {
            (IDLE, IDLE / 2)
        } else {
            (self.busy_length, self.busy_length / 4)
        };
        if began.elapsed() >= pause.min(held / 2) {
            // A renewal that fails is tried again, until the fence ends the term.
            let _ = self.renew(length);
        }
        if self.bucket.check_fence().is_err() {
            self.term = None;
            return Ok(self.rival().unwrap_or(Holder::Unknown(Duration::ZERO)));
        }
        Ok(Holder::ThisProcess)
    }

    /// See [`super::Lock::look_again`].
    pub fn look_again(&mut self) {
        self.next_look = Instant::now();
    }

    /// See [`super::Lock::take_warnings`].
    pub fn take_warnings(&mut self) -> Vec<String> {
        std::mem::take(&mut self.warnings)
    }

    fn take(&mut self) -> io::Result<Holder> {
        if Instant::now() >= self.next_look || self.rival().is_none() {
            self.look()?;
        }
        if let Some(holder) = self.rival() {
            return Ok(holder);
        }
        let began = Instant::now();
        self.write_claim(self.busy_length)?;
        self.look()?;
        if let Some(holder) = self.rival() {
            self.write_claim(Duration::ZERO)?;
            thread::sleep(Duration::from_millis(random() % GIVE_WAY_MS));
            self.look_again();
            return Ok(holder);
        }
        self.begin_term(began);
        if !self.is_probed {
            self.probe().inspect_err(|_| self.term = None)?;
            self.is_probed = true;
        }
        Ok(Holder::ThisProcess)
    }

    fn renew(&mut self, length: Duration) -> io::Result<()> {
        self.bucket.check_fence()?;
        let began = Instant::now();
        // A shorter claim replaces the last one, even if the response to its write is lost.
        self.bucket.shorten_fence(fence_after(began, length));
        self.write_claim(length)?;
        self.look()?;
        // Whoever else has written a claim during the term has seen one of this process, and given way.
        self.bucket.check_fence()?;
        if self.counts(Rival::OldRelease) {
            self.bucket.shorten_fence(began);
            return self.write_claim(Duration::ZERO);
        }
        self.begin_term(began);
        if self.outdated().count() >= OUTDATED_MAX {
            self.remove_outdated()?;
        }
        Ok(())
    }

    fn begin_term(&mut self, began: Instant) {
        self.term = Some((began, self.own.length));
        let abandoned = self.rivals.get(&Rival::OldRelease);
        self.bucket.set_fence(Fence {
            until: fence_after(began, self.own.length),
            old_lock: self.key(OLD_LOCK),
            abandoned: abandoned.map(|it| it.text.clone()).unwrap_or_default(),
        });
    }

    fn key(&self, name: &str) -> String {
        self.dir.join(name).key().to_owned()
    }

    /// One without a length gives up the lease.
    fn write_claim(&mut self, length: Duration) -> io::Result<()> {
        self.own.number += 1;
        self.own.length = length;
        // Some servers treat empty files differently, and the first claim is a probe, too.
        let name = self.own.name();
        self.bucket.put(&self.key(&name), &name.clone().into())
    }

    /// Lists the claims, and notes which are new.
    fn look(&mut self) -> io::Result<()> {
        let began = Instant::now();
        let mut names = self.bucket.names(self.dir.key())?;
        names.retain(|name| Lease::has_file(name));
        let mut claims = Vec::from_iter(names.iter().filter_map(|name| Claim::parse(name)));
        claims.retain(|claim| claim.holder != self.own.holder);
        claims.sort_by_key(|claim| claim.number);

        let mut rivals = BTreeMap::new();
        for claim in claims {
            let sighting = Sighting::new(claim.name().into(), claim.length);
            rivals.insert(Rival::Claimant(claim.holder), sighting);
        }
        if names.iter().any(|name| name == OLD_LOCK) {
            let text = self.bucket.read_old_lock(&self.key(OLD_LOCK))?;
            let length = old_length(&text);
            rivals.insert(Rival::OldRelease, Sighting::new(text, length));
        }
        for (rival, sighting) in &mut rivals {
            match self.rivals.remove(rival) {
                Some(known) if known.text == sighting.text => *sighting = known,
                known => sighting.is_renewal = known.is_some(),
            }
        }
        (self.rivals, self.found, self.looked) = (rivals, names, began);
        let counting = self.rivals.values().filter(|it| it.holder(began).is_some());
        let shortest = counting.map(|it| it.length).min();
        self.next_look = began + shortest.unwrap_or_default() / LOOKS_PER_CLAIM;
        Ok(())
    }

    /// Returns the holder, if the last look has found a claim of another one that counts.
    fn rival(&self) -> Option<Holder> {
        let holders = self.rivals.values().filter_map(|it| it.holder(self.looked));
        holders.max_by_key(|holder| match holder {
            Holder::Unknown(left) => *left,
            _ => Duration::MAX,
        })
    }

    fn counts(&self, rival: Rival) -> bool {
        let sighting = self.rivals.get(&rival);
        sighting.is_some_and(|it| it.holder(self.looked).is_some())
    }

    /// Returns the names from the last look that no longer count.
    fn outdated(&self) -> impl Iterator<Item = &String> {
        self.found.iter().filter(|name| match Claim::parse(name) {
            Some(claim) if claim.holder == self.own.holder => claim.number < self.own.number,
            Some(claim) => !self.counts(Rival::Claimant(claim.holder)),
            None => !self.counts(Rival::OldRelease),
        })
    }

    fn remove_outdated(&mut self) -> io::Result<()> {
        let removed = (self.bucket).remove(self.outdated().map(|name| self.key(name)));
        self.can_remove = !removed.as_ref().is_err_and(is_lasting);
        removed
    }

    /// Tries each kind of call that the archiver will need. Fails only for those without which nothing
    /// can be saved.
    fn probe(&mut self) -> io::Result<()> {
        let claim = self.key(&self.own.name());
        self.bucket.read(&claim, 0..1)?;
        match self.bucket.put_once(&claim, "probe".into()) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            Err(error) => return Err(error),
            Ok(()) => {
                let why = "the server ignores If-None-Match, so files could be overwritten; archive into a folder, and copy that";
                return Err(io::Error::new(ErrorKind::Unsupported, why));
            }
        }
        // No claim has this number, so the file counts as an outdated one.
        let upload = Claim {
            number: 0,
            ..self.own
        };
        if let Err(error) = self.probe_upload(&upload.name()) {
            let warning = format!("snapshots of more than 8 MiB cannot be saved: {error}");
            self.warnings.push(warning);
        }
        self.found.push(upload.name());
        if let Err(error) = self.remove_outdated() {
            let warning = format!("old files can be neither merged nor deleted: {error}");
            self.warnings.push(warning);
        }
        Ok(())
    }

    fn probe_upload(&self, name: &str) -> io::Result<()> {
        let mut file = tempfile::tempfile()?;
        file.write_all(name.as_bytes())?;
        (self.bucket).upload_in_parts(&self.key(name), &file, &|_| Ok(()))
    }
}

impl Drop for Lease {
    /// If this fails, the next archiver waits for the end of the lease.
    fn drop(&mut self) {
        if self.own.length.is_zero() || self.looked.elapsed() > self.own.length {
            return;
        }
        let is_own = |name: &&String| {
            Claim::parse(name).is_some_and(|claim| claim.holder == self.own.holder)
        };
        let own = Vec::from_iter(self.found.iter().filter(is_own).map(|name| self.key(name)));
        // Without the last claim in the list, the bucket is out, or refuses claims.
        if own.contains(&self.key(&self.own.name()))
            && self
                .bucket
                .remove(own)
                .is_err_and(|error| is_lasting(&error))
        {
            let _ = self.write_claim(Duration::ZERO);
        }
    }
}

/// Returns until when a claim lets its holder write. The rest is for clocks that run at different rates.
fn fence_after(began: Instant, length: Duration) -> Instant {
    began + length * 9 / 10
}

/// Returns how long a text in the lock of release 0.4.0 counts.
fn old_length(text: &[u8]) -> Duration {
    if text.is_empty() {
        return Duration::ZERO;
    }
    let text = String::from_utf8_lossy(text);
    let millis = text.split(' ').nth(1).and_then(|it| it.parse().ok());
    millis.map_or(BUSY_MAX, Duration::from_millis).min(BUSY_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_has_this_name() {
        let claim = Claim {
            holder: 0xab,
            number: 7,
            length: Duration::from_secs(15),
        };
        let name = "lease-00000000000000ab-7-15000";
        assert_eq!((&*claim.name(), Claim::parse(name)), (name, Some(claim)));
        for other in ["lease-ab-7-15000", "lease-00000000000000ab-7-999999999"] {
            assert_eq!(Claim::parse(other), None);
        }
    }
}
