//! A member's report about itself, for the overview of the cluster. Its body is a protobuf message.

use super::connectivity::Connectivity;
use quoin_etcd::cluster::text;
use quoin_etcd::pb::{Fields, put_bool, put_bytes, put_i64, put_message, put_u64};

/// The longest body. Each member keeps the last report of every other one.
const BODY_BYTES_MAX: usize = 64 << 10;

/// More files with certificates than a member can have.
const CERTIFICATES_MAX: usize = 16;

/// The state of a member.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Report {
    /// The release of quoin.
    pub version: String,
    /// The index of the newest entry that is known to be committed.
    pub committed: u64,
    /// The index of the newest applied entry.
    pub applied: u64,
    /// The revision of the store.
    pub revision: i64,
    /// The bytes in use, to which the quota applies.
    pub used_bytes: u64,
    /// The size of the store.
    pub file_bytes: u64,
    /// The quota; 0 if there is none.
    pub quota_bytes: u64,
    /// The free space on the file system of the data directory.
    pub disk_free_bytes: u64,
    /// The size of that file system; 0 if it is unknown.
    pub disk_bytes: u64,
    /// The disk space that the files of the store take.
    pub disk_usage_bytes: u64,
    /// The free space on the file system of `--wal-dir`.
    pub log_disk_free_bytes: u64,
    /// The size of that file system; 0 if it is unknown, or the flag is not set.
    pub log_disk_bytes: u64,
    /// Whether the disk has no space for more data.
    pub disk_full: bool,
    /// Whether the tree file is damaged.
    pub damaged: bool,
    /// Whether the audit log cannot be written.
    pub audit_failing: bool,
    /// Whether the member can catch up only with a snapshot.
    pub needs_snapshot: bool,
    /// The snapshot that the member is receiving.
    pub transfer: Option<Transfer>,
    /// Each file with certificates, and when the first of them expires, in seconds since 1970.
    pub certificates: Vec<(String, i64)>,
    /// The value of `--leader-priority`.
    pub leader_priority: i32,
    /// Its connections; `None` if it does not report them.
    pub connectivity: Option<Connectivity>,
}

/// The progress of a snapshot that a member receives.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Transfer {
    /// The bytes that have arrived.
    pub received_bytes: u64,
    /// The length that the sender has announced.
    pub total_bytes: u64,
}

impl Report {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        put_bytes(out, 1, self.version.as_bytes());
        put_u64(out, 2, self.committed);
        put_u64(out, 3, self.applied);
        put_i64(out, 4, self.revision);
        put_u64(out, 5, self.used_bytes);
        put_u64(out, 6, self.file_bytes);
        put_u64(out, 7, self.quota_bytes);
        put_u64(out, 8, self.disk_free_bytes);
        put_u64(out, 9, self.disk_bytes);
        put_bool(out, 10, self.disk_full);
        put_bool(out, 11, self.damaged);
        put_bool(out, 12, self.audit_failing);
        put_bool(out, 13, self.needs_snapshot);
        if let Some(transfer) = self.transfer {
            put_message(out, 14, |out| {
                put_u64(out, 1, transfer.received_bytes);
                put_u64(out, 2, transfer.total_bytes);
            });
        }
        for (file, expires) in &self.certificates {
            put_message(out, 15, |out| {
                put_bytes(out, 1, file.as_bytes());
                put_i64(out, 2, *expires);
            });
        }
        put_i64(out, 16, self.leader_priority.into());
        put_u64(out, 17, self.disk_usage_bytes);
        put_u64(out, 18, self.log_disk_free_bytes);
        put_u64(out, 19, self.log_disk_bytes);
        if let Some(connectivity) = &self.connectivity {
            put_message(out, 20, |out| connectivity.encode(out));
        }
    }

    /// Decodes a body. Later releases may add fields.
    pub(super) fn decode(body: &[u8]) -> Option<Report> {
        if body.len() > BODY_BYTES_MAX {
            return None;
        }
        let mut report = Report::default();
        let mut fields = Fields::of(body);
        while let Some((field, value)) = fields.field().ok()? {
            match field {
                1 => report.version = text(value).ok()?,
                2 => report.committed = value.number()?,
                3 => report.applied = value.number()?,
                4 => report.revision = value.number()? as i64,
                5 => report.used_bytes = value.number()?,
                6 => report.file_bytes = value.number()?,
                7 => report.quota_bytes = value.number()?,
                8 => report.disk_free_bytes = value.number()?,
                9 => report.disk_bytes = value.number()?,
                10 => report.disk_full = value.number()? != 0,
                11 => report.damaged = value.number()? != 0,
                12 => report.audit_failing = value.number()? != 0,
                13 => report.needs_snapshot = value.number()? != 0,
                14 => report.transfer = Some(decode_transfer(value.bytes()?)?),
                15 if report.certificates.len() < CERTIFICATES_MAX => {
                    report
                        .certificates
                        .push(decode_certificate(value.bytes()?)?);
                }
                16 => report.leader_priority = value.number()? as i32,
                17 => report.disk_usage_bytes = value.number()?,
                18 => report.log_disk_free_bytes = value.number()?,
                19 => report.log_disk_bytes = value.number()?,
                20 => report.connectivity = Some(Connectivity::decode(value.bytes()?)?),
                _ => {}
            }
        }
        Some(report)
    }
}

fn decode_transfer(message: &[u8]) -> Option<Transfer> {
    let mut transfer = Transfer::default();
    let mut fields = Fields::of(message);
    while let Some((field, value)) = fields.field().ok()? {
        match field {
            1 => transfer.received_bytes = value.number()?,
            2 => transfer.total_bytes = value.number()?,
            _ => {}
        }
    }
    Some(transfer)
}

fn decode_certificate(message: &[u8]) -> Option<(String, i64)> {
    let mut file = String::new();
    let mut expires = 0;
    let mut fields = Fields::of(message);
    while let Some((field, value)) = fields.field().ok()? {
        match field {
            1 => file = text(value).ok()?,
            2 => expires = value.number()? as i64,
            _ => {}
        }
    }
    Some((file, expires))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer::member_frame::Opening;
    use quoin_etcd::ids::MemberId;

    const BYTES: &[u8] =
        b"\x0a\x01v\x10\x02\x18\x03\x20\x04\x28\x05\x30\x06\x38\x07\x40\x08\x48\x09\
        \x50\x01\x58\x01\x60\x01\x68\x01\x72\x04\x08\x0a\x10\x0b\x7a\x05\x0a\x01f\x10\x0c\
        \x80\x01\xfe\xff\xff\xff\xff\xff\xff\xff\xff\x01\x88\x01\x0d\x90\x01\x0e\x98\x01\x0f\
        \xa2\x01\x07\x08\x10\x10\x11\x1a\x01u";

    #[test]
    fn a_report_has_these_bytes() {
        let report = Opening::Report(Box::new(Report {
            version: "v".into(),
            committed: 2,
            applied: 3,
            revision: 4,
            used_bytes: 5,
            file_bytes: 6,
            quota_bytes: 7,
            disk_free_bytes: 8,
            disk_bytes: 9,
            disk_full: true,
            damaged: true,
            audit_failing: true,
            needs_snapshot: true,
            transfer: Some(Transfer {
                received_bytes: 10,
                total_bytes: 11,
            }),
            certificates: vec![("f".into(), 12)],
            leader_priority: -2,
            disk_usage_bytes: 13,
            log_disk_free_bytes: 14,
            log_disk_bytes: 15,
            connectivity: Some(Connectivity {
                reachable: vec![MemberId(16)],
                unreachable: vec![MemberId(17)],
                unlisted_urls: vec!["u".into()],
            }),
        }));
        let mut body = Vec::new();
        assert_eq!((report.encode_body(&mut body), &body[..]), (17, BYTES));
        // A field of a later release.
        body.extend_from_slice(b"\xa8\x01\x01");
        assert_eq!(Opening::decode(17, &body), Some(report));
    }

    #[test]
    fn a_report_without_connectivity_differs_from_one_without_faults() {
        for connectivity in [None, Some(Connectivity::default())] {
            let report = Report {
                connectivity,
                ..Report::default()
            };
            let mut body = Vec::new();
            report.encode(&mut body);
            assert_eq!(Report::decode(&body), Some(report));
        }
    }

    #[test]
    fn a_cut_or_long_report_is_refused_and_certificates_are_limited() {
        assert_eq!(Report::decode(&BYTES[..BYTES.len() - 1]), None);
        assert_eq!(Report::decode(&BYTES.repeat(BODY_BYTES_MAX / 16)), None);
        let many = Report::decode(&BYTES.repeat(100)).unwrap();
        assert_eq!(many.certificates.len(), CERTIFICATES_MAX);
    }
}
