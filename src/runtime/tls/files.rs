//! Reads certificates, keys and revocation lists. Each error names the file, and says what to do.

use super::certificate::parse;
use rustls::pki_types::pem::{self, PemObject as _};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use std::collections::BTreeSet;
use std::fs::File;
use std::io::Read as _;
use std::path::Path;

/// A larger file was probably named by mistake.
const FILE_BYTES_MAX: u64 = 16 << 20;

fn read(path: &Path) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    let read =
        File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
    read.map_err(|error| format!("{} cannot be read: {error}", path.display()))?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(format!("{} is longer than 16 MiB", path.display()));
    }
    // Editors on Windows begin a file with a byte order mark.
    Ok(bytes
        .strip_prefix(b"\xef\xbb\xbf")
        .unwrap_or(&bytes)
        .to_vec())
}

fn damaged(path: &Path, error: &pem::Error) -> String {
    let what = match error {
        pem::Error::MissingSectionEnd { .. } => "a block has no END line",
        _ => "a block is not valid PEM",
    };
    format!(
        "{} is incomplete or damaged: {what}; write it again",
        path.display()
    )
}

/// Reads all certificates of a file, at least one. Other blocks and other text are ignored.
pub fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let bytes = read(path)?;
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&bytes).collect();
    let found = found.map_err(|error| damaged(path, &error))?;
    if found.is_empty() {
        return Err(format!(
            "{} contains no certificate: it needs a block that begins with \
             -----BEGIN CERTIFICATE-----",
            path.display()
        ));
    }
    match found.iter().position(|der| parse(der).is_err()) {
        Some(at) => Err(format!(
            "certificate {} in {} is damaged; write the file again",
            at + 1,
            path.display()
        )),
        None => Ok(found),
    }
}

/// Reads the first private key of a file.
pub fn key(path: &Path) -> Result<PrivateKeyDer<'static>, String> {
    let bytes = read(path)?;
    PrivateKeyDer::from_pem_slice(&bytes).map_err(|error| match error {
        _ if String::from_utf8_lossy(&bytes).contains("ENCRYPTED") => format!(
            "the key in {0} has a password: remove it with 'openssl pkey -in {0} -out NEW'",
            path.display()
        ),
        pem::Error::NoItemsFound => format!(
            "{} contains no key: it needs a block whose first line ends with PRIVATE KEY-----",
            path.display()
        ),
        error => damaged(path, &error),
    })
}

/// Reads the serial numbers of all revocation lists in a file, which is PEM or DER.
pub fn revoked_serials(path: &Path) -> Result<BTreeSet<Vec<u8>>, String> {
    let bytes = read(path)?;
    let lists: Result<Vec<_>, _> = CertificateRevocationListDer::pem_slice_iter(&bytes).collect();
    let mut lists = lists.map_err(|error| damaged(path, &error))?;
    if lists.is_empty() {
        lists.push(bytes.into());
    }
    let mut serials = BTreeSet::new();
    for list in &lists {
        let (_, list) = x509_parser::parse_x509_crl(list).map_err(|_| {
            format!(
                "{} contains no revocation list, or a damaged one; write it again",
                path.display()
            )
        })?;
        serials.extend(
            list.iter_revoked_certificates()
                .map(|revoked| revoked.serial().to_bytes_be()),
        );
    }
    Ok(serials)
}
