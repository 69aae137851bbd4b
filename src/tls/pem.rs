//! Reads certificates, keys and revocation lists. Each error names the file, and says what to do.

use super::certificate::parse;
use rustls::Error;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::{self, PemObject as _};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use std::collections::BTreeSet;
use std::fmt;
use std::fs::{self, File};
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// A larger file was probably named by mistake.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// Where PEM blocks come from.
#[derive(Clone, PartialEq, Eq)]
pub enum Source {
    /// A file.
    File(PathBuf),
    /// The memory of the program.
    Text(Vec<u8>),
}

impl Source {
    /// Returns the path of a file.
    pub fn path(&self) -> Option<&Path> {
        match self {
            Source::File(path) => Some(path),
            Source::Text(_) => None,
        }
    }

    fn read(&self) -> Result<Vec<u8>, String> {
        let mut bytes = Vec::new();
        match self {
            Source::Text(text) => bytes.clone_from(text),
            Source::File(path) => {
                let file = File::open(path);
                let read =
                    file.and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
                read.map_err(|error| format!("{self} cannot be read: {error}"))?;
            }
        }
        if bytes.len() as u64 > FILE_BYTES_MAX {
            return Err(format!("{self} is longer than 16 MiB"));
        }
        // Editors on Windows begin a file with a byte order mark.
        let text = bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(&bytes);
        Ok(text.to_vec())
    }

    fn damaged(&self, error: &pem::Error) -> String {
        let what = match error {
            pem::Error::MissingSectionEnd { .. } => "a block has no END line",
            _ => "a block is not valid PEM",
        };
        format!("{self} is incomplete or damaged: {what}; write it again")
    }

    /// Reads all certificates, at least one. Other blocks and other text are ignored.
    pub fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, String> {
        let bytes = self.read()?;
        let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&bytes).collect();
        let found = found.map_err(|error| self.damaged(&error))?;
        if found.is_empty() {
            return Err(format!(
                "{self} contains no certificate: it needs a block that begins with \
                 -----BEGIN CERTIFICATE-----"
            ));
        }
        match found.iter().position(|der| parse(der).is_err()) {
            Some(at) => Err(format!(
                "certificate {} in {self} is damaged; write the file again",
                at + 1
            )),
            None => Ok(found),
        }
    }

    /// Reads the first private key.
    pub fn key(&self) -> Result<PrivateKeyDer<'static>, String> {
        let bytes = self.read()?;
        PrivateKeyDer::from_pem_slice(&bytes).map_err(|error| match error {
            _ if String::from_utf8_lossy(&bytes).contains("ENCRYPTED") => format!(
                "the key in {self} has a password: remove it with 'openssl pkey -in {self} -out NEW'"
            ),
            pem::Error::NoItemsFound => format!(
                "{self} contains no key: it needs a block whose first line ends with PRIVATE KEY-----"
            ),
            error => self.damaged(&error),
        })
    }

    /// Reads the serial numbers of all revocation lists, which are PEM or DER.
    pub fn revoked_serials(&self) -> Result<BTreeSet<Vec<u8>>, String> {
        let bytes = self.read()?;
        let lists = CertificateRevocationListDer::pem_slice_iter(&bytes);
        let lists: Result<Vec<_>, _> = lists.collect();
        let mut lists = lists.map_err(|error| self.damaged(&error))?;
        if lists.is_empty() {
            lists.push(bytes.into());
        }
        let mut serials = BTreeSet::new();
        for list in &lists {
            let (_, list) = x509_parser::parse_x509_crl(list).map_err(|_| {
                format!("{self} contains no revocation list, or a damaged one; write it again")
            })?;
            let revoked = list.iter_revoked_certificates();
            serials.extend(revoked.map(|revoked| revoked.serial().to_bytes_be()));
        }
        Ok(serials)
    }
}

impl From<&PathBuf> for Source {
    fn from(path: &PathBuf) -> Source {
        Source::File(path.clone())
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Source::File(path) => fmt::Display::fmt(&path.display(), f),
            Source::Text(_) => f.write_str("the given text"),
        }
    }
}

/// Hides the text, which may be a key.
impl fmt::Debug for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Reads a certificate with its intermediates, and its key.
pub fn identity(
    cert: &Source,
    key: &Source,
    provider: &CryptoProvider,
) -> Result<CertifiedKey, String> {
    let read = CertifiedKey::from_der(cert.certificates()?, key.key()?, provider);
    read.map_err(|error| match error {
        Error::InconsistentKeys(_) => format!(
            "the key in {key} does not belong to the first certificate in {cert}: name the \
             matching key, and put its certificate before the intermediates"
        ),
        Error::InvalidCertificate(_) => format!(
            "the certificate in {cert} is not supported ({error}): issue it again as X.509 version \
             3, with subject alternative names"
        ),
        _ => format!(
            "the key in {key} is not supported: use RSA of 2048 to 8192 bits, ECDSA with P-256, \
             P-384 or P-521, or Ed25519"
        ),
    })
}

/// For each file its inode, size and time of change; `None` while it is missing.
pub type FileStamps = Vec<Option<(u64, u64, i64, i64)>>;

/// Follows symbolic links, so that it notices when Kubernetes points one to new files.
pub fn stamps(paths: impl Iterator<Item = impl AsRef<Path>>) -> FileStamps {
    let found = paths.map(|path| fs::metadata(path).ok());
    found
        .map(|file| file.map(|it| (it.ino(), it.size(), it.ctime(), it.ctime_nsec())))
        .collect()
}
