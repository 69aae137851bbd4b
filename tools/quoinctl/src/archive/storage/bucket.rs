//! Blocking calls to a bucket of S3. The archive relies on these properties:
//!
//! - A write with `If-None-Match: *` fails with 412 if the name exists, or with 409 in a race. Every file is
//!   written this way. The archiver tests the condition on its first lock record, and refuses a server that
//!   ignores it. If a server refuses it at the end of a multipart upload, the archiver looks for the name
//!   instead.
//! - A listing includes every completely written file. Of two archivers that write lock records at once, at
//!   least one sees the other's.
//! - A write that has failed may have succeeded. The file is read back. If it has the same bytes, the write
//!   counts; if it is missing, it is sent again. After a persistent error, the archiver starts over from the
//!   bucket's contents.
//! - A request that deletes several files gets 200 even if they stay. Each file's error is checked. Unless it
//!   is transient, it is treated as a refusal, like 403.
//! - Buckets with Object Lock demand checksums, and some servers refuse them. Writes include a checksum once
//!   the server has required one.
//! - A listing has at most 1000 names per page, and is not atomic. A reader lists again until the missing
//!   files are the same.
//! - A listing can begin after a name. The archiver uses that to skip old delete markers. A server that
//!   ignores `start-after` is only slower.
//! - An upload has at most 10 000 parts, each but the last of at least 5 MiB. Parts have 8 MiB, and more
//!   above 78 GiB. Files are staged under `TMPDIR`, not in memory.
//! - Unfinished uploads are billed. The id of each upload is recorded, so that the next archiver can abort
//!   it.
//!
//! `object_store` retries requests that were not sent or got 408, 429 or a 5xx, and interrupted reads, for up
//! to 40 seconds. A persistent error never counts as damage. If the prefix can still be listed, the file is
//! unreadable; otherwise the bucket is unavailable.

use super::failure::{BAD_CERTIFICATE, demands_checksum, io_error, is_lasting};
use super::settings::Settings;
use super::uptime::uptime;
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, future, stream};
use hyper::header::{HeaderMap, HeaderValue, IF_NONE_MATCH};
use object_store::aws::AmazonS3;
use object_store::list::{PaginatedListOptions, PaginatedListStore as _};
use object_store::multipart::{MultipartStore as _, PartId};
use object_store::path::Path as Key;
use object_store::{
    ClientOptions, Error, MultipartId, ObjectStore as _, ObjectStoreExt as _, PutMode,
};
use quoin_transport::sync::lock;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::sync::Mutex;
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};

/// The bytes of one request. S3 demands at least 5 MiB for each part of an upload but the last.
const PART_BYTES: u64 = 8 << 20;
/// S3 accepts no more parts, so those of a very large file are longer.
const PARTS_MAX: u64 = 10_000;
/// The bytes of the requests that a transfer has under way, unless one is longer.
const TRANSFER_BYTES: u64 = 3 * PART_BYTES;
/// A file above this size gets a client of its own, whose time limit allows a slow link.
const QUICK_BYTES: u64 = 1 << 20;
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(300);
/// The most bytes that are read of the id of an upload.
const UPLOAD_ID_BYTES: u64 = 4096;
/// How often a write is sent while it fails and leaves no file.
const WRITE_ATTEMPTS: u32 = 4;
/// How many of the last bytes of a large file are compared to recognize an upload whose response
/// was lost. They contain the file's checksum, so the rest need not be read.
const TAIL_BYTES: u64 = 4096;

/// A callback that gets the offset of each part of a transfer before that part begins. If it
/// returns an error, the transfer ends.
pub type Report<'r> = dyn Fn(u64) -> io::Result<()> + 'r;

/// The names that a list asks for. In a bucket with versions, a narrow filter makes the list
/// faster, because the server need not step over the delete markers of other names.
#[derive(Debug, Clone, Copy)]
pub enum NameFilter<'n> {
    /// Those that begin with this text.
    Prefix(&'n str),
    /// Those that sort after this text.
    After(&'n str),
}

impl NameFilter<'_> {
    fn matches(self, name: &str) -> bool {
        match self {
            NameFilter::Prefix(prefix) => name.starts_with(prefix),
            NameFilter::After(start) => name > start,
        }
    }
}

/// What a client is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Purpose {
    Quick,
    /// Its time limit allows a slow link, and a list that has to skip many removed files.
    Transfer,
    /// It sends `If-None-Match`, for which the crate has no option at the end of an upload.
    Completion,
}

/// The clients for each purpose. Each is built at its first use, because building one reads all CAs
/// of the system.
#[derive(Debug, Default)]
struct Clients {
    built: BTreeMap<Purpose, AmazonS3>,
    /// Some servers refuse checksums, so only those that demand them get them.
    sends_checksums: bool,
}

/// A client of one bucket, which threads can share.
#[derive(Debug)]
pub struct Bucket {
    settings: Settings,
    clients: Mutex<Clients>,
    /// The [`uptime`] from which another process may hold the lease, so that this one must no
    /// longer create or remove files. `None` until this process first takes the lease; nothing is
    /// refused then.
    fence: Mutex<Option<Duration>>,
    runtime: Runtime,
}

fn parse_key(text: &str) -> io::Result<Key> {
    Key::parse(text).map_err(io::Error::other)
}

fn parts(bytes: u64, part_bytes: u64) -> impl Iterator<Item = Range<u64>> {
    (0..bytes)
        .step_by(part_bytes as usize)
        .map(move |at| at..bytes.min(at + part_bytes))
}

/// Reads a part of a file.
pub fn read_range(file: &File, range: Range<u64>) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; (range.end - range.start) as usize];
    file.read_exact_at(&mut bytes, range.start).map(|()| bytes)
}

/// Returns a number that differs from those of other calls and processes.
pub fn random() -> u64 {
    RandomState::new().hash_one(0)
}

impl Bucket {
    /// Reads the settings from the environment; sends nothing.
    pub fn open(name: &str, prefix: &str) -> io::Result<Bucket> {
        let bucket = Bucket {
            settings: Settings::read(name).map_err(io::Error::other)?,
            clients: Mutex::default(),
            fence: Mutex::new(None),
            runtime: Builder::new_current_thread().enable_all().build()?,
        };
        parse_key(prefix)?;
        bucket.client(Purpose::Quick)?;
        Ok(bucket)
    }

    fn client(&self, purpose: Purpose) -> io::Result<AmazonS3> {
        let mut clients = lock(&self.clients);
        if let Some(client) = clients.built.get(&purpose) {
            return Ok(client.clone());
        }
        let with_long_timeout = ClientOptions::new().with_timeout(TRANSFER_TIMEOUT);
        let options = match purpose {
            Purpose::Quick => ClientOptions::new(),
            Purpose::Transfer => with_long_timeout,
            Purpose::Completion => {
                let condition = (IF_NONE_MATCH, HeaderValue::from_static("*"));
                with_long_timeout.with_default_headers(HeaderMap::from_iter([condition]))
            }
        };
        let client = self.settings.client(options, clients.sends_checksums)?;
        clients.built.insert(purpose, client.clone());
        Ok(client)
    }

    /// Returns a client for a file of this size.
    fn client_for(&self, bytes: u64) -> io::Result<AmazonS3> {
        self.client(match bytes {
            ..=QUICK_BYTES => Purpose::Quick,
            _ => Purpose::Transfer,
        })
    }

    fn call<T>(&self, call: impl Future<Output = Result<T, Error>>) -> io::Result<T> {
        let result = self.runtime.block_on(call).map_err(io_error);
        if result
            .as_ref()
            .is_err_and(|error| error.to_string().contains(BAD_CERTIFICATE))
        {
            // The server's certificate may have been renewed together with the files of the CAs. A
            // client reads these files only when it is built, so all clients are dropped, and the
            // next call builds a new one.
            lock(&self.clients).built.clear();
        }
        result
    }

    /// Lets files be created and removed only before this [`uptime`].
    pub fn set_fence(&self, until: Duration) {
        *lock(&self.fence) = Some(until);
    }

    /// Moves the fence to this time, if that is earlier.
    pub fn shorten_fence(&self, until: Duration) {
        if let Some(fence) = &mut *lock(&self.fence) {
            *fence = until.min(*fence);
        }
    }

    /// Fails if the time of the fence has passed.
    pub fn check_fence(&self) -> io::Result<()> {
        if lock(&self.fence).is_some_and(|until| until <= uptime()) {
            return Err(io::Error::other("this archiver no longer holds the lock"));
        }
        Ok(())
    }

    /// Returns the names of the files and directories in a directory.
    pub fn names(&self, directory: &str) -> io::Result<Vec<String>> {
        self.names_matching(directory, NameFilter::Prefix(""))
    }

    /// Like [`Bucket::names`], for some of them.
    pub fn names_matching(
        &self,
        directory: &str,
        filter: NameFilter<'_>,
    ) -> io::Result<Vec<String>> {
        let directory = parse_key(directory)?;
        let client = self.client(Purpose::Quick)?;
        let mut prefix = String::from_iter(directory.parts().map(|it| format!("{}/", it.as_ref())));
        let mut options = PaginatedListOptions {
            delimiter: Some("/".into()),
            ..PaginatedListOptions::default()
        };
        match filter {
            // Directory buckets do not support these filters, so all names are listed, and filtered
            // below. They have no versions either, so there are no delete markers to avoid.
            _ if self.settings.is_directory_bucket() => {}
            NameFilter::Prefix(start) => prefix += start,
            NameFilter::After(start) => options.offset = Some(format!("{prefix}{start}")),
        }
        let prefix = Some(prefix.as_str()).filter(|it| !it.is_empty());
        let mut names = BTreeSet::new();
        loop {
            let page = self.call(client.list_paginated(prefix, options.clone()))?;
            let files = page.result.objects.iter().map(|it| &it.location);
            // The web consoles of providers create a directory as an empty object with its name.
            // That object is no file in the directory, so it is left out.
            let files = files.filter(|key| **key != directory);
            let keys = files.chain(&page.result.common_prefixes);
            names.extend(keys.filter_map(Key::filename).map(str::to_owned));
            options.page_token = page.page_token.filter(|it| !it.is_empty());
            if options.page_token.is_none() {
                return Ok(names.into_iter().filter(|it| filter.matches(it)).collect());
            }
        }
    }

    /// Visits the name and the length of each file below a directory whose name sorts after a text,
    /// a page of the list at a time.
    pub fn each_file(
        &self,
        directory: &str,
        after: &str,
        mut visit: impl FnMut(&str, u64),
    ) -> io::Result<()> {
        let directory = parse_key(directory)?;
        let client = self.client(Purpose::Transfer)?;
        let files = match after {
            "" => client.list(Some(&directory)),
            _ => client.list_with_offset(
                Some(&directory),
                &parse_key(&format!("{directory}/{after}"))?,
            ),
        };
        self.call(files.try_for_each(|file| {
            visit(
                file.location
                    .as_ref()
                    .get(directory.as_ref().len() + 1..)
                    .unwrap_or_default(),
                file.size,
            );
            future::ok(())
        }))
    }

    /// Reads a part of a file.
    pub fn read(&self, key: &str, range: Range<u64>) -> io::Result<Bytes> {
        self.call(
            self.client(Purpose::Quick)?
                .get_range(&parse_key(key)?, range),
        )
    }

    /// Returns a file. One that is longer than `bytes_max` counts as empty.
    pub fn read_small(&self, key: &str, bytes_max: u64) -> io::Result<Bytes> {
        let found = self.call(self.client_for(bytes_max)?.get(&parse_key(key)?))?;
        if found.meta.size > bytes_max {
            return Ok(Bytes::new());
        }
        self.call(found.bytes())
    }

    /// Returns the length of a file; `None` if it does not exist.
    fn length(&self, key: &Key) -> io::Result<Option<u64>> {
        match self.call(self.client(Purpose::Quick)?.head(key)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            found => Ok(Some(found?.size)),
        }
    }

    /// Copies the first bytes of a file.
    pub fn download(
        &self,
        key: &str,
        bytes: u64,
        into: &File,
        report: &Report<'_>,
    ) -> io::Result<()> {
        let key = &parse_key(key)?;
        let store = &self.client_for(bytes)?;
        let copies = stream::iter(parts(bytes, PART_BYTES)).map(async |range| {
            report(range.start)?;
            let part = store.get_range(key, range.clone()).await;
            into.write_all_at(&part.map_err(io_error)?, range.start)
        });
        self.runtime.block_on(
            copies
                .buffered((TRANSFER_BYTES / PART_BYTES) as usize)
                .try_collect(),
        )
    }

    /// Sends one write of a file that must not exist. Ignores the fence.
    pub fn put_once(&self, key: &str, bytes: Bytes) -> io::Result<()> {
        let client = self.client_for(bytes.len() as u64)?;
        let key = parse_key(key)?;
        self.call(client.put_opts(&key, bytes.into(), PutMode::Create.into()))
            .map(drop)
    }

    /// Writes a short file, unless its name is taken by one with other bytes. Ignores the fence. After an
    /// error, the file may exist nevertheless.
    pub fn put(&self, key: &str, bytes: &Bytes) -> io::Result<()> {
        let mut attempts = 0;
        loop {
            attempts += 1;
            let had_checksum = lock(&self.clients).sends_checksums;
            let Err(error) = self.put_once(key, bytes.clone()) else {
                return Ok(());
            };
            if demands_checksum(&error) && !had_checksum {
                *lock(&self.clients) = Clients {
                    built: BTreeMap::new(),
                    sends_checksums: true,
                };
                continue;
            }
            if is_lasting(&error) || error.kind() == ErrorKind::ConnectionRefused {
                return Err(error);
            }
            // The write may have been stored although its response was lost, or was an error.
            match self.read_small(key, bytes.len() as u64) {
                Ok(stored) if stored == bytes => return Ok(()),
                Ok(_) => {
                    let why = "another archiver has written this file";
                    return Err(io::Error::new(ErrorKind::AlreadyExists, why));
                }
                Err(read) if read.kind() == ErrorKind::NotFound && attempts < WRITE_ATTEMPTS => {}
                Err(_) => return Err(error),
            }
        }
    }

    /// Like [`Bucket::put`], within the fence.
    pub fn create(&self, key: &str, bytes: Vec<u8>) -> io::Result<()> {
        self.check_fence()?;
        self.put(key, &bytes.into())
    }

    /// Like [`Bucket::create`], for any length.
    pub fn upload(&self, name: &str, file: &File, report: &Report<'_>) -> io::Result<()> {
        match file.metadata()?.len() {
            bytes @ ..=PART_BYTES => self.create(name, read_range(file, 0..bytes)?),
            _ => self.upload_in_parts(name, file, report),
        }
    }

    /// Uploads a file that is not empty, as S3 demands for large ones.
    pub fn upload_in_parts(&self, name: &str, file: &File, report: &Report<'_>) -> io::Result<()> {
        let key = parse_key(name)?;
        let client = self.client(Purpose::Quick)?;
        let id = self.call(client.create_multipart(&key))?;
        // Parts are billed until their upload ends. With this note, the next process can abort it.
        let note = format!("{name}.{:x}.part", random());
        let completed = self
            .create(&note, id.clone().into())
            .and_then(|()| self.send_parts(&key, &id, file, report))
            .and_then(|parts| self.complete(&key, &id, parts, file));
        if completed.is_ok() || self.call(client.abort_multipart(&key, &id)).is_ok() {
            // An error is ignored. If the note stays, a later archiver tries to abort an upload
            // that has already ended, which does no harm.
            let _ = self.remove([note]);
        }
        completed
    }

    fn send_parts(
        &self,
        key: &Key,
        id: &MultipartId,
        file: &File,
        report: &Report<'_>,
    ) -> io::Result<Vec<PartId>> {
        let bytes = file.metadata()?.len();
        let client = self.client_for(bytes)?;
        let part_bytes = PART_BYTES.max(bytes.div_ceil(PARTS_MAX));
        let uploads =
            stream::iter(parts(bytes, part_bytes).enumerate()).map(async |(number, range)| {
                report(range.start)?;
                let part = read_range(file, range)?.into();
                let sent = client.put_part(key, id, number, part).await;
                sent.map_err(io_error)
            });
        let uploads = uploads.buffered((TRANSFER_BYTES / part_bytes).max(1) as usize);
        self.runtime.block_on(uploads.try_collect())
    }

    /// Gives an upload its name, unless another file has that.
    fn complete(
        &self,
        key: &Key,
        id: &MultipartId,
        parts: Vec<PartId>,
        file: &File,
    ) -> io::Result<()> {
        let complete_with = |purpose| {
            self.check_fence()?;
            let client = self.client(purpose)?;
            self.call(client.complete_multipart(key, id, parts.clone()))
        };
        let Err(error) = complete_with(Purpose::Completion) else {
            return Ok(());
        };
        let bytes = file.metadata()?.len();
        let tail = bytes.saturating_sub(TAIL_BYTES)..bytes;
        match self.length(key)? {
            // Some servers support `If-None-Match` only for single writes. The name was free a
            // moment ago, so the upload is completed without the condition. If two archivers chose
            // this name at once, one file would replace the other, but both would be correct.
            None if error.kind() == ErrorKind::Unsupported => {
                complete_with(Purpose::Transfer).map(drop)
            }
            // The stored file has the length and the last bytes of this one. So the upload was
            // completed, and only the response was lost.
            Some(stored)
                if stored == bytes
                    && self.read(key.as_ref(), tail.clone())? == read_range(file, tail)? =>
            {
                Ok(())
            }
            _ => Err(error),
        }
    }

    /// Aborts the upload of which [`Bucket::upload_in_parts`] has left a note.
    pub fn abort(&self, note: &str) -> io::Result<()> {
        let id = String::from_utf8_lossy(&self.read_small(note, UPLOAD_ID_BYTES)?).into_owned();
        let key = parse_key(note.rsplitn(3, '.').last().unwrap_or(note))?;
        self.check_fence()?;
        // An error is ignored, because there may be nothing to abort. The upload may be complete,
        // or the file may be no note at all, but an unfinished `.part` file that was copied here
        // from an archive in a directory.
        if !id.is_empty() {
            let _ = self.call(self.client(Purpose::Quick)?.abort_multipart(&key, &id));
        }
        Ok(())
    }

    /// Removes those of the files that exist, in any order.
    pub fn remove(&self, keys: impl IntoIterator<Item = String>) -> io::Result<()> {
        let keys: Vec<Key> = keys
            .into_iter()
            .map(|key| parse_key(&key))
            .collect::<Result<_, _>>()?;
        self.check_fence()?;
        let client = self.client(Purpose::Quick)?;
        let removals = client.delete_stream(stream::iter(keys).map(Ok).boxed());
        let mut errors = removals.filter_map(|removal| {
            let error = removal.err().map(io_error);
            future::ready(error.filter(|it| it.kind() != ErrorKind::NotFound))
        });
        self.runtime.block_on(errors.next()).map_or(Ok(()), Err)
    }
}
