//! `/quoin/keep-history`, with which `quoinctl recover --keep` chooses among unrelated histories. It needs the role
//! `root` in this server's own store, and no leader.

use super::body::{Body, JSON, build_response, error_response};
use super::exchange::Exchange;
use super::token::read_token;
use super::user::refusal;
use crate::runtime::async_io::timer::sleep;
use crate::runtime::network::history_choice::HistoryChoice;
use http::Response;
use http::request::Parts;
use quoin_etcd::http::query;
use quoin_etcd::ids::HistoryId;
use quoin_etcd::{Code, Method, Status};
use std::rc::Rc;
use std::sync::mpsc::TryRecvError;
use std::time::{Duration, Instant};

/// The pause between two looks for the answer. The thread that gives it does not wake workers.
const PAUSE: Duration = Duration::from_millis(20);

/// How long the answer may take. It follows a round of questions to the other servers.
const PATIENCE: Duration = Duration::from_secs(60);

/// Answers a request.
pub async fn respond(exchange: &Rc<Exchange>, head: &Parts) -> Response<Body> {
    let token = read_token(&head.headers);
    if let Some(response) = refusal(exchange, token.credentials(), Method::RecoveryAccess).await {
        return response;
    }
    match keep(exchange, head).await {
        Ok(()) => build_response(200, JSON, "{}".to_owned()),
        Err((code, why)) => error_response(&Status::new(code, format!("quoin: {why}"))),
    }
}

async fn keep(exchange: &Exchange, head: &Parts) -> Result<(), (Code, String)> {
    let id = query(head.uri.query(), "id").next().unwrap_or_default();
    let kept: HistoryId = id.parse().map_err(|why| (Code::InvalidArgument, why))?;
    let Some(queue) = &exchange.handle.context.history_choices else {
        let why = "only a server with a store and --initial-cluster-state=auto keeps a history";
        return Err((Code::FailedPrecondition, why.to_owned()));
    };
    let (choice, answer) = HistoryChoice::new(kept);
    // A full queue drops the choice, which ends the wait below.
    drop(queue.try_send(choice));
    let began = Instant::now();
    loop {
        match answer.try_recv() {
            Ok(result) => return result.map_err(|why| (Code::FailedPrecondition, why)),
            Err(TryRecvError::Empty) if began.elapsed() < PATIENCE => sleep(PAUSE).await,
            Err(_) => {
                let why = "the server has not recorded the choice in time; repeat the command";
                return Err((Code::Unavailable, why.to_owned()));
            }
        }
    }
}
