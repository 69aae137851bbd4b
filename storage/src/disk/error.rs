//! The errors of a disk.
#![forbid(unsafe_code)]

use std::fmt;
use std::io;

/// Why a disk operation failed, and on which file.
#[derive(Debug)]
pub struct DiskError {
    /// The file, or the directory for calls that concern no single file.
    pub file: String,
    /// The call: "write", "sync", "read", ...
    pub call: &'static str,
    /// The byte offset, for calls that are given an offset.
    pub offset: Option<u64>,
    /// The kind of failure.
    pub kind: DiskErrorKind,
}

/// Kinds of failure that callers handle differently.
#[derive(Debug)]
pub enum DiskErrorKind {
    /// The file system is full; nothing was changed.
    NoSpace,
    /// The file system supports neither direct I/O nor dropping a file from the page cache.
    NoDirectIo,
    /// The process lacks this many bytes of addresses for the map of a file.
    AddressSpace(u64),
    /// The file would exceed the size limit of the process or of the file system.
    FileLimit,
    /// Any other error of the operating system.
    Io(io::Error),
    /// An earlier write or sync of this file failed, so it refuses further calls.
    Poisoned,
    /// A file that is larger or smaller than the format allows.
    BadSize(u64),
}

impl DiskError {
    pub(super) fn new(
        file: &str,
        call: &'static str,
        offset: Option<u64>,
        kind: DiskErrorKind,
    ) -> DiskError {
        DiskError {
            file: file.to_owned(),
            call,
            offset,
            kind,
        }
    }

    /// Converts an error of the operating system to the kinds that callers handle differently.
    pub(super) fn from_io(
        file: &str,
        call: &'static str,
        offset: Option<u64>,
        error: io::Error,
    ) -> DiskError {
        let kind = match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => DiskErrorKind::NoSpace,
            io::ErrorKind::FileTooLarge => DiskErrorKind::FileLimit,
            _ => DiskErrorKind::Io(error),
        };
        DiskError::new(file, call, offset, kind)
    }

    /// Returns whether the system does not offer the call, so that neither the disk nor the data is
    /// at fault.
    pub fn is_unsupported(&self) -> bool {
        let DiskErrorKind::Io(error) = &self.kind else {
            return false;
        };
        // For these calls, the same errors usually have to do with the name or its permissions.
        let takes_name = ["open", "create", "rename", "remove"].contains(&self.call);
        let is_about_name = matches!(error.raw_os_error(), Some(libc::EPERM | libc::EINVAL));
        // `mmap` has an error of its own for a file system without maps.
        let has_no_maps = self.call == "map" && error.raw_os_error() == Some(libc::ENODEV);
        has_no_maps || is_unsupported(error) && !(takes_name && is_about_name)
    }

    /// Returns whether the device cannot deliver or store these bytes, while others may be fine.
    ///
    /// The page cache reports that as `EIO`, and so do file systems with checksums of their own. Direct
    /// I/O passes on the device's reason: `ENODATA` for a fault of the medium, and `EILSEQ` for a failed
    /// check of integrity.
    pub fn is_bad_sector(&self) -> bool {
        matches!(&self.kind, DiskErrorKind::Io(error)
            if matches!(error.raw_os_error(), Some(libc::EIO | libc::ENODATA | libc::EILSEQ)))
    }

    /// Returns whether the file does not exist.
    pub(crate) fn is_not_found(&self) -> bool {
        matches!(&self.kind, DiskErrorKind::Io(error) if error.kind() == io::ErrorKind::NotFound)
    }
}

/// Returns whether this is how a kernel, a file system or a sandbox answers a call or a flag that it
/// does not offer.
pub fn is_unsupported(error: &io::Error) -> bool {
    matches!(
        error.raw_os_error(),
        Some(libc::ENOSYS | libc::EOPNOTSUPP | libc::EINVAL | libc::EPERM | libc::ENOLCK)
    )
}

/// Refuses a call on a file if an earlier write or sync of the file has failed.
pub(super) fn check_poisoned(
    name: &str,
    call: &'static str,
    poisoned: bool,
) -> Result<(), DiskError> {
    if poisoned {
        Err(DiskError::new(name, call, None, DiskErrorKind::Poisoned))
    } else {
        Ok(())
    }
}

impl fmt::Display for DiskError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {}", self.call, self.file)?;
        if let Some(offset) = self.offset {
            write!(f, " at byte {offset}")?;
        }
        match &self.kind {
            DiskErrorKind::NoSpace => f.write_str(": no space left on the file system"),
            DiskErrorKind::FileLimit => f.write_str(
                ": the file would exceed the limit of this process (ulimit -f) or of the file system",
            ),
            DiskErrorKind::NoDirectIo => f.write_str(
                ": the file system supports neither direct I/O (O_DIRECT) nor dropping cached data \
                 (fadvise)",
            ),
            DiskErrorKind::AddressSpace(bytes) => write!(
                f,
                ": the process has too little address space for a map of {} MiB: raise the limit \
                 with 'ulimit -v' or LimitAS, or use a kernel with more address bits",
                bytes.div_ceil(1 << 20)
            ),
            DiskErrorKind::Io(e) if self.is_unsupported() => write!(
                f,
                ": the file system or a sandbox does not support this call: {e}"
            ),
            DiskErrorKind::Io(e) => write!(f, ": {e}"),
            DiskErrorKind::Poisoned => f.write_str(": refused, an earlier write or sync failed"),
            DiskErrorKind::BadSize(len) => write!(f, ": unexpected size of {len} bytes"),
        }
    }
}

impl std::error::Error for DiskError {}
