//! `/quoin/overview`: the state of all members, for the dashboard.

use super::metrics::Metrics;
use crate::runtime::machine::clock::unix_ms;
use quoin_etcd::Member;
use quoin_etcd::http::MemberMetrics;
use quoin_etcd::ids::MemberId;
use quoin_protocol::api::{Alarm, AlarmKind};
use quoin_replica::peer::connectivity::Diagnosis;
use quoin_replica::peer::report::Report;
use quoin_transport::sync::lock;
use serde_json::{Value, json};
use std::sync::atomic::Ordering;

/// Returns the page. Ids are strings, because JavaScript's numbers cannot hold them.
pub fn text(
    metrics: &Metrics,
    own: &MemberMetrics,
    members: &[Member],
    alarms: &[Alarm],
    user: &str,
) -> String {
    let peers = lock(&metrics.peers).clone();
    let is_connected = |id: u64| {
        let peer = peers.iter().find(|peer| peer.member == id);
        id == own.member_id
            || peer.is_some_and(|peer| peer.is_connected.load(Ordering::Relaxed) != 0)
    };
    // Without a store this member knows no users, so anybody may have asked. It then says only how its
    // snapshot proceeds, as `Status` does.
    let is_unchecked = own.member_status.has_no_store;
    let members = members
        .iter()
        .filter(|member| !is_unchecked || member.id == MemberId(own.member_id));
    let diagnosis = if is_unchecked {
        Diagnosis::default()
    } else {
        lock(&metrics.reports.diagnosis).clone()
    };
    let member = |member: &Member| {
        let mut found = metrics.reports.get(member.id.0);
        if let Some(found) = found.as_mut().filter(|_| is_unchecked) {
            found.certificates.clear();
        }
        json!({
            "id": member.id.0.to_string(),
            "name": member.name,
            "learner": member.is_learner,
            "peer_urls": member.peer_urls,
            "unlisted_peer_urls": diagnosis.unlisted_urls(member.id),
            "client_urls": member.client_urls,
            "connected": is_connected(member.id.0),
            "report": found.as_ref().map(report),
        })
    };
    let failed_links = diagnosis.failed_links.iter();
    let failed_links =
        failed_links.map(|pair| json!(pair.each_ref().map(|it| it.id.0.to_string())));
    let page = json!({
        "member": own.member_id.to_string(),
        "leader": own.member_status.leader.to_string(),
        "auth": own.is_auth_enabled,
        "user": user,
        "now": unix_ms() / 1_000,
        "alarms": Value::from_iter(alarms.iter().map(alarm)),
        "waits_for": metrics.membership.waiting().map(|it| it.detail),
        "failed_links": Value::from_iter(failed_links),
        "members": Value::from_iter(members.map(member)),
    });
    page.to_string()
}

fn alarm(alarm: &Alarm) -> Value {
    let kind = match alarm.kind {
        AlarmKind::NoSpace => "NOSPACE",
        AlarmKind::Corrupt => "CORRUPT",
    };
    json!({"member": alarm.member_id.to_string(), "alarm": kind})
}

fn report(report: &Report) -> Value {
    let transfer = report.transfer.map(|transfer| {
        json!({"received_bytes": transfer.received_bytes, "total_bytes": transfer.total_bytes})
    });
    let certificates = report.certificates.iter();
    let certificates =
        certificates.map(|(file, expires)| json!({"file": file, "expires": expires}));
    json!({
        "version": report.version,
        "committed": report.committed,
        "applied": report.applied,
        "revision": report.revision,
        "used_bytes": report.used_bytes,
        "file_bytes": report.file_bytes,
        "quota_bytes": report.quota_bytes,
        "disk_free_bytes": report.disk_free_bytes,
        "disk_bytes": report.disk_bytes,
        "disk_usage_bytes": report.disk_usage_bytes,
        "log_disk_free_bytes": report.log_disk_free_bytes,
        "log_disk_bytes": report.log_disk_bytes,
        "disk_full": report.disk_full,
        "damaged": report.damaged,
        "audit_failing": report.audit_failing,
        "needs_snapshot": report.needs_snapshot,
        "transfer": transfer,
        "certificates": Value::from_iter(certificates),
        "leader_priority": report.leader_priority,
    })
}
