//! The health of the member, for load balancers and Kubernetes.

use super::body::{Body, PLAIN, build_response};
use super::exchange::Exchange;
use http::Response;
use quoin_etcd::http::{self as pages, Check};
use quoin_etcd::timeout::NO_DEADLINE_NS;
use quoin_etcd::{MemberStatus, Method};
use quoin_front::Credentials;
use std::rc::Rc;

/// The reason of a member whose writes wait for silent lanes.
const BLOCKED: &str = "writes do not reach the other members";

/// Answers `/health`.
pub async fn respond(exchange: &Rc<Exchange>, query: Option<&str>) -> Response<Body> {
    let member_status = member_status(exchange);
    let counts = |name| !pages::query(query, "exclude").any(|alarm| alarm == name);
    let serializable = pages::query(query, "serializable").any(|value| value == "true");
    let reason = if member_status.is_corrupt && counts("CORRUPT") {
        Some("ALARM CORRUPT".to_owned())
    } else if member_status.is_out_of_space && counts("NOSPACE") {
        Some("ALARM NOSPACE".to_owned())
    } else if member_status.leader == 0 && !serializable {
        Some("RAFT NO LEADER".to_owned())
    } else if are_writes_blocked(exchange) && !serializable {
        Some(BLOCKED.to_owned())
    } else {
        let read = read(exchange, serializable).await;
        read.err().map(|reason| format!("RANGE ERROR:{reason}"))
    };
    let counters = &exchange.handle.context.counters;
    let code = match reason {
        None => {
            counters.healthy.add(1);
            200
        }
        Some(_) => {
            counters.unhealthy.add(1);
            503
        }
    };
    build_response(code, PLAIN, pages::health(reason.as_deref()))
}

/// Answers `/livez` and `/readyz`, and the paths of single checks.
pub async fn respond_to_checks(
    exchange: &Rc<Exchange>,
    checks: &[Check],
    is_liveness: bool,
    query: Option<&str>,
) -> Response<Body> {
    let mut results = Vec::with_capacity(checks.len());
    for check in checks {
        if pages::query(query, "exclude").any(|name| name == check.name()) {
            continue;
        }
        let result = match check {
            Check::SerializableRead if is_liveness && is_waiting(exchange) => Ok(()),
            Check::SerializableRead => read(exchange, true).await,
            Check::LinearizableRead if are_writes_blocked(exchange) => Err(BLOCKED.to_owned()),
            Check::LinearizableRead => match exchange.handle.context.metrics.membership.waiting() {
                None => read(exchange, false).await,
                Some(waiting) => Err(waiting.detail),
            },
            Check::NonLearner if member_status(exchange).is_learner => {
                Err("server is a learner".to_owned())
            }
            Check::DataCorruption if member_status(exchange).is_corrupt => {
                Err("alarm activated: CORRUPT".to_owned())
            }
            // Without an alarm, the check for corruption passes: other damage ends the process or
            // makes reads fail.
            Check::DataCorruption | Check::NonLearner => Ok(()),
        };
        let counters =
            &exchange.handle.context.counters.checks[*check as usize][usize::from(is_liveness)];
        counters[usize::from(result.is_err())].add(1);
        results.push((*check, result));
    }
    let verbose = pages::query(query, "verbose").next().is_some();
    let (healthy, text) = pages::format_checks(&results, verbose);
    build_response(if healthy { 200 } else { 503 }, PLAIN, text)
}

/// Returns whether the member waits for a snapshot or for other servers, which a restart would only interrupt.
fn is_waiting(exchange: &Exchange) -> bool {
    let status = member_status(exchange);
    status.has_no_store || status.is_detached
}

/// Reads may succeed meanwhile, because heartbeats confirm them.
fn are_writes_blocked(exchange: &Exchange) -> bool {
    exchange.handle.context.metrics.replica().are_writes_blocked
}

pub fn member_status(exchange: &Exchange) -> MemberStatus {
    let front = exchange.handle.context.front();
    front.member_metrics().member_status
}

/// Checks that a read succeeds: of this member's state if `serializable`, and of the newest state
/// otherwise.
async fn read(exchange: &Rc<Exchange>, serializable: bool) -> Result<(), String> {
    // A range request for one key: field 1 is the key, 3 the limit, 8 omits the values.
    let mut message = b"\x0a\x06health\x18\x01\x40\x01".to_vec();
    if serializable {
        // Field 7: serializable.
        message.extend_from_slice(&[0x38, 1]);
    }
    match exchange
        .call(Credentials::Server, Method::Range, &message, NO_DEADLINE_NS)
        .await
    {
        Ok(_) => Ok(()),
        Err(status) => Err(status.message.into_owned()),
    }
}
