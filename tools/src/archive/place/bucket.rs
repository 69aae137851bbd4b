//! Blocking calls to a bucket of S3. docs/internals/decisions/archive.md lists what they rely on.

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, future, stream};
use hyper::header::{HeaderMap, HeaderValue, IF_NONE_MATCH};
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Setting};
use object_store::multipart::MultipartStore as _;
use object_store::path::Path as Key;
use object_store::{
    Certificate, ClientOptions, Error, ObjectStore as _, ObjectStoreExt as _, PutMode, RetryConfig,
    UpdateVersion,
};
use quoin_transport::sync::lock;
use std::env;
use std::fs::File;
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::sync::{Mutex, OnceLock};
use std::time::{Duration, Instant};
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

/// Is told how many bytes a transfer has begun; an error ends it.
pub type Report<'r> = dyn Fn(u64) -> io::Result<()> + 'r;

/// A client of one bucket, which threads can share.
#[derive(Debug)]
pub struct Bucket {
    store: AmazonS3,
    name: String,
    /// Each client reads the authorities of the system, so these are built when they are needed.
    patient: OnceLock<AmazonS3>,
    exclusive: OnceLock<AmazonS3>,
    /// If a lock was taken: the time from which another process may have it.
    fence: Mutex<Option<Instant>>,
    runtime: Runtime,
}

fn io_error(error: Error) -> io::Error {
    let kind = match error {
        Error::NotFound { .. } => ErrorKind::NotFound,
        Error::AlreadyExists { .. } | Error::Precondition { .. } => ErrorKind::AlreadyExists,
        Error::PermissionDenied { .. } | Error::Unauthenticated { .. } => {
            ErrorKind::PermissionDenied
        }
        _ => ErrorKind::Other,
    };
    // The crate's own text has the URL and the times of all attempts, and often lacks the cause.
    let causes = std::iter::successors(Some(&error as &dyn std::error::Error), |it| it.source());
    let cause = causes.last().map(ToString::to_string).unwrap_or_default();
    let element = |name| Some(cause.split_once(name)?.1.split_once('<')?.0);
    match (element("<Code>"), element("<Message>")) {
        (Some(code), Some(message)) => io::Error::new(kind, format!("{code}: {message}")),
        _ => io::Error::new(kind, cause),
    }
}

fn client(bucket: &str, options: ClientOptions) -> io::Result<AmazonS3> {
    // Plain HTTP is used only if the endpoint names it.
    let mut options = options.with_allow_http(true);
    if let Some(path) = env::var_os("AWS_CA_BUNDLE").filter(|it| !it.is_empty()) {
        let read = std::fs::read(path)
            .and_then(|pem| Certificate::from_pem_bundle(&pem).map_err(io_error));
        let authorities =
            read.map_err(|error| io::Error::other(format!("AWS_CA_BUNDLE: {error}")))?;
        options = authorities
            .into_iter()
            .fold(options, ClientOptions::with_root_certificate);
    }
    let mut retry = RetryConfig {
        retry_timeout: Duration::from_secs(40),
        ..RetryConfig::default()
    };
    retry.backoff.max_backoff = Duration::from_secs(2);
    let mut builder = AmazonS3Builder::new()
        .with_client_options(options)
        .with_retry(retry);
    for (name, value) in env::vars_os() {
        if let (Some(name), Some(value)) = (name.to_str(), value.to_str())
            && name.starts_with("AWS_")
            && !value.is_empty()
            && let Ok(setting) = name.to_ascii_lowercase().parse()
        {
            check_setting(setting, value)
                .map_err(|form| io::Error::other(format!("{name} must be {form}")))?;
            builder = builder.with_config(setting, value);
        }
    }
    check_credentials(&builder)?;
    builder.with_bucket_name(bucket).build().map_err(io_error)
}

fn built_once(
    cell: &OnceLock<AmazonS3>,
    build: impl FnOnce() -> io::Result<AmazonS3>,
) -> io::Result<AmazonS3> {
    let store = cell.get().cloned().map_or_else(build, Ok)?;
    Ok(cell.get_or_init(|| store).clone())
}

/// Refuses values with which the crate would panic when it signs a request.
fn check_setting(setting: Setting, value: &str) -> Result<(), &'static str> {
    let is_url = |url: hyper::Uri| {
        let has_port = url
            .authority()
            .is_some_and(|it| !it.as_str().ends_with(it.host()));
        matches!(url.scheme_str(), Some("http" | "https")) && has_port == url.port_u16().is_some()
    };
    match setting {
        Setting::Endpoint | Setting::S3Endpoint if !value.parse().is_ok_and(is_url) => {
            Err("a URL such as https://host:9000")
        }
        Setting::Region | Setting::DefaultRegion if !is_name(value) => {
            Err("a name such as us-east-1")
        }
        Setting::AccessKeyId | Setting::SecretAccessKey | Setting::Token
            if value.contains(char::is_control) =>
        {
            Err("a single line")
        }
        _ => Ok(()),
    }
}

fn is_name(text: &str) -> bool {
    !text.is_empty()
        && text
            .chars()
            .all(|it| it.is_ascii_alphanumeric() || "-._".contains(it))
}

/// Without credentials, the crate takes those of the machine, even if the user has asked for others.
fn check_credentials(builder: &AmazonS3Builder) -> io::Result<()> {
    use Setting::{
        AccessKeyId, ContainerCredentialsFullUri, ContainerCredentialsRelativeUri, SkipSignature,
        WebIdentityTokenFile,
    };
    let has = |setting| {
        builder
            .get_config_value(&setting)
            .is_some_and(|it| it != "false")
    };
    let sources = [
        WebIdentityTokenFile,
        ContainerCredentialsRelativeUri,
        ContainerCredentialsFullUri,
        SkipSignature,
    ];
    let variable = |name| env::var(name).unwrap_or_default();
    let names_file = ["AWS_PROFILE", "AWS_SHARED_CREDENTIALS_FILE"]
        .into_iter()
        .any(|it| !variable(it).is_empty());
    let has_no_role = variable("AWS_EC2_METADATA_DISABLED").eq_ignore_ascii_case("true")
        && !sources.into_iter().any(has);
    match !has(AccessKeyId) && (names_file || has_no_role) {
        true => Err(io::Error::other(
            "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY; the files in ~/.aws and their profiles are not read",
        )),
        false => Ok(()),
    }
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
        if !is_name(name) {
            return Err(io::Error::other(
                "write s3://BUCKET/FOLDER, and name a server with AWS_ENDPOINT_URL",
            ));
        }
        parse_key(prefix)?;
        Ok(Bucket {
            store: client(name, ClientOptions::new())?,
            name: name.to_owned(),
            patient: OnceLock::new(),
            exclusive: OnceLock::new(),
            fence: Mutex::new(None),
            runtime: Builder::new_current_thread().enable_all().build()?,
        })
    }

    /// Returns a client for a file of this size.
    fn store_for(&self, bytes: u64) -> io::Result<AmazonS3> {
        match bytes {
            ..=QUICK_BYTES => Ok(self.store.clone()),
            _ => built_once(&self.patient, || {
                client(
                    &self.name,
                    ClientOptions::new().with_timeout(TRANSFER_TIMEOUT),
                )
            }),
        }
    }

    /// Returns a client that sends `If-None-Match`, for which the crate has no option at the end of an upload.
    fn exclusive(&self) -> io::Result<AmazonS3> {
        let headers = HeaderMap::from_iter([(IF_NONE_MATCH, HeaderValue::from_static("*"))]);
        let options = ClientOptions::new()
            .with_timeout(TRANSFER_TIMEOUT)
            .with_default_headers(headers);
        built_once(&self.exclusive, || client(&self.name, options))
    }

    fn call<T>(&self, call: impl Future<Output = Result<T, Error>>) -> io::Result<T> {
        self.runtime.block_on(call).map_err(io_error)
    }

    /// Lets files be created and removed only until this time.
    pub fn set_fence(&self, until: Instant) {
        *lock(&self.fence) = Some(until);
    }

    /// Fails if that time has passed.
    pub fn check_fence(&self) -> io::Result<()> {
        match *lock(&self.fence) {
            Some(until) if until <= Instant::now() => {
                Err(io::Error::other("the lock was not renewed in time"))
            }
            _ => Ok(()),
        }
    }

    /// Returns the names of the files and folders in a folder.
    pub fn names(&self, folder: &str) -> io::Result<Vec<String>> {
        let found = self.call(self.store.list_with_delimiter(Some(&parse_key(folder)?)))?;
        let keys = found
            .objects
            .iter()
            .map(|it| &it.location)
            .chain(&found.common_prefixes);
        Ok(keys.filter_map(Key::filename).map(str::to_owned).collect())
    }

    /// Visits the name and the length of each file below a folder, a page of the list at a time.
    pub fn each_file(&self, folder: &str, mut visit: impl FnMut(&str, u64)) -> io::Result<()> {
        let folder = parse_key(folder)?;
        self.call(self.store.list(Some(&folder)).try_for_each(|file| {
            visit(
                file.location
                    .as_ref()
                    .get(folder.as_ref().len() + 1..)
                    .unwrap_or_default(),
                file.size,
            );
            future::ok(())
        }))
    }

    /// Reads a part of a file.
    pub fn read(&self, key: &str, range: Range<u64>) -> io::Result<Bytes> {
        self.call(self.store.get_range(&parse_key(key)?, range))
    }

    /// Returns a file and its version. One that is longer than `bytes_max` counts as empty.
    pub fn read_small(&self, key: &str, bytes_max: u64) -> io::Result<(Bytes, UpdateVersion)> {
        let found = self.call(self.store.get(&parse_key(key)?))?;
        let version = UpdateVersion {
            e_tag: found.meta.e_tag.clone(),
            version: None,
        };
        let bytes = (found.meta.size <= bytes_max).then(|| self.call(found.bytes()));
        Ok((bytes.transpose()?.unwrap_or_default(), version))
    }

    /// Copies the first bytes of a file.
    pub fn download(
        &self,
        key: &str,
        bytes: u64,
        into: &File,
        report: &Report<'_>,
    ) -> io::Result<()> {
        let (key, store) = (&parse_key(key)?, &self.store_for(bytes)?);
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

    /// Writes a file if it has this version, or without one, if it does not exist. Ignores the fence.
    pub fn replace(
        &self,
        key: &str,
        version: Option<UpdateVersion>,
        bytes: Vec<u8>,
    ) -> io::Result<()> {
        let mode = version.map_or(PutMode::Create, PutMode::Update);
        self.call(self.store_for(bytes.len() as u64)?.put_opts(
            &parse_key(key)?,
            bytes.into(),
            mode.into(),
        ))
        .map(drop)
    }

    /// Writes a short file, unless its name is taken. After an error, it may exist nevertheless.
    pub fn create(&self, key: &str, bytes: Vec<u8>) -> io::Result<()> {
        self.check_fence()
            .and_then(|()| self.replace(key, None, bytes))
    }

    /// Like [`Bucket::create`], for any length.
    pub fn upload(&self, name: &str, file: &File, report: &Report<'_>) -> io::Result<()> {
        let (key, bytes) = (&parse_key(name)?, file.metadata()?.len());
        if bytes <= PART_BYTES {
            return self.create(name, read_range(file, 0..bytes)?);
        }
        // Parts are billed until their upload ends. With this note, the next process can abort it.
        let (id, note) = (
            &self.call(self.store.create_multipart(key))?,
            format!("{name}.{:x}.part", random()),
        );
        let part_bytes = PART_BYTES.max(bytes.div_ceil(PARTS_MAX));
        let uploads =
            stream::iter(parts(bytes, part_bytes).enumerate()).map(async |(number, range)| {
                report(range.start)?;
                let part = read_range(file, range)?.into();
                self.store_for(bytes)?
                    .put_part(key, id, number, part)
                    .await
                    .map_err(io_error)
            });
        let uploads = uploads.buffered((TRANSFER_BYTES / part_bytes).max(1) as usize);
        let completed = self.create(&note, id.clone().into()).and_then(|()| {
            let parts = self.runtime.block_on(uploads.try_collect())?;
            self.check_fence()?;
            self.call(self.exclusive()?.complete_multipart(key, id, parts))
        });
        if completed.is_ok() || self.call(self.store.abort_multipart(key, id)).is_ok() {
            // A note that stays does no harm.
            let _ = self.remove([note]);
        }
        completed.map(drop)
    }

    /// Aborts the upload of which [`Bucket::upload`] has left a note.
    pub fn abort(&self, note: &str) -> io::Result<()> {
        let id = String::from_utf8_lossy(&self.read_small(note, UPLOAD_ID_BYTES)?.0).into_owned();
        let key = parse_key(note.rsplitn(3, '.').last().unwrap_or(note))?;
        self.check_fence()?;
        // The upload may be complete, or the note may be the copy of an unfinished local file.
        if !id.is_empty() {
            let _ = self.call(self.store.abort_multipart(&key, &id));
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
        let removals = self.store.delete_stream(stream::iter(keys).map(Ok).boxed());
        let removals =
            removals.filter(|it| future::ready(!matches!(it, Err(Error::NotFound { .. }))));
        self.call(removals.try_for_each(|_| future::ok(())))
    }
}
