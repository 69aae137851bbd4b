//! `/quoin/overview`. The front permits it to those who may call `Status`.

use super::body::{Body, JSON, build_response, error_response};
use super::exchange::Exchange;
use super::token::read_token;
use super::user::refusal;
use crate::runtime::async_io::timer::sleep;
use crate::runtime::observability::overview_page;
use crate::runtime::observability::reports::ROUND;
use http::Response;
use http::request::Parts;
use quoin_etcd::{Code, Method, Status};
use std::rc::Rc;
use std::time::{Duration, Instant};

/// The pause between two looks at the reports. The threads that receive them do not wake workers.
const PAUSE: Duration = Duration::from_millis(10);

/// Answers a request for the page.
pub async fn respond(exchange: &Rc<Exchange>, head: &Parts) -> Response<Body> {
    let token = read_token(&head.headers);
    let context = &exchange.handle.context;
    if let Some(response) = refusal(exchange, token.credentials(), Method::Status).await {
        return response;
    }
    let user = exchange
        .handle
        .with_http(|http| http.user(token.credentials()));
    let reports = &context.metrics.reports;
    let began = Instant::now();
    reports.request();
    while reports.is_pending() && began.elapsed() < ROUND {
        sleep(PAUSE).await;
    }
    let (own, cluster) = {
        let front = context.front();
        (front.member_metrics(), front.members_and_alarms())
    };
    let user = user.filter(|_| own.is_auth_enabled).unwrap_or_default();
    match cluster {
        Ok((members, alarms)) => {
            let text = overview_page::text(&context.metrics, &own, &members, &alarms, &user);
            build_response(200, JSON, text)
        }
        Err(failure) => {
            let text = format!("quoin: the members cannot be read: {failure}");
            error_response(&Status::new(Code::DataLoss, text))
        }
    }
}
