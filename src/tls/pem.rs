//! Reads certificates, keys and revocation lists. Each error names the file, and says what to do.

use super::certificate::parse;
use crate::pem::{Block, Damage, blocks};
use rustls::Error;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use std::collections::BTreeSet;
use std::fmt;
use std::fs::{self, File};
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use x509_parser::parse_x509_crl;

/// A larger file was probably named by mistake.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// The labels of blocks with certificates in formats that are not read.
const OTHER_CERTIFICATES: [&str; 5] = [
    "TRUSTED CERTIFICATE",
    "X509 CERTIFICATE",
    "X.509 CERTIFICATE",
    "PKCS7",
    "CMS",
];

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
        Ok(bytes)
    }

    fn damaged(&self, what: impl fmt::Display) -> String {
        format!("{self} is incomplete or damaged: {what}; write it again")
    }

    /// Decodes the blocks of one kind, in their order.
    fn decode<T: PemObject>(&self, blocks: &[Block]) -> impl Iterator<Item = Result<T, String>> {
        blocks.iter().filter_map(move |block| {
            let decoded = T::pem_slice_iter(&block.text()).next()?;
            let what = format!("the block at line {} is not valid PEM", block.line);
            Some(decoded.map_err(|_| self.damaged(what)))
        })
    }

    /// Reads all certificates, at least one. Keys and other text are ignored.
    pub fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, String> {
        let blocks = blocks(&self.read()?).map_err(|damage| self.damaged(damage))?;
        let is_foreign = |block: &&Block| OTHER_CERTIFICATES.contains(&&*block.label);
        if let Some(Block { label, line, .. }) = blocks.iter().find(is_foreign) {
            return Err(format!(
                "the block {label} at line {line} of {self} is not supported: remove it, or convert \
                 it with 'openssl x509' or 'openssl pkcs7 -print_certs'"
            ));
        }
        let found: Vec<CertificateDer<'static>> = self.decode(&blocks).collect::<Result<_, _>>()?;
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
        let blocks = blocks(&bytes).map_err(|damage| self.damaged(damage))?;
        match self.decode(&blocks).next() {
            Some(Ok(key)) => Ok(key),
            _ if String::from_utf8_lossy(&bytes).contains("ENCRYPTED") => Err(format!(
                "the key in {self} has a password: remove it with 'openssl pkey -in {self} -out NEW'"
            )),
            Some(Err(error)) => Err(error),
            None => Err(format!(
                "{self} contains no key: it needs a block whose first line ends with PRIVATE KEY-----"
            )),
        }
    }

    /// Reads the serial numbers of all revocation lists, which are PEM or DER.
    pub fn revoked_serials(&self) -> Result<BTreeSet<Vec<u8>>, String> {
        let bytes = self.read()?;
        let unusable =
            || format!("{self} contains no revocation list, or a damaged one; write it again");
        let (mut lists, mut rest) = (Vec::new(), &bytes[..]);
        while let Ok((after, list)) = parse_x509_crl(rest) {
            lists.push(list);
            rest = after;
        }
        let blocks = blocks(rest).map_err(|damage| match damage {
            Damage::Binary(_) => unusable(),
            _ => self.damaged(damage),
        })?;
        let decoded: Vec<CertificateRevocationListDer<'static>> =
            self.decode(&blocks).collect::<Result<_, _>>()?;
        for der in &decoded {
            lists.push(parse_x509_crl(der).map_err(|_| unusable())?.1);
        }
        let revoked = lists.iter().flat_map(|it| it.iter_revoked_certificates());
        let serials = revoked.map(|it| it.serial().to_bytes_be()).collect();
        match lists.is_empty() {
            true => Err(unusable()),
            false => Ok(serials),
        }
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
