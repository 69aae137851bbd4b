//! Answers a server that asks for this one's status. If that server is empty, and the cluster wants
//! a member at its URLs, a member also asks the leader to admit it.

use super::connection::{read_opening, send_opening};
use super::failure::PeerFailure;
use super::links::Links;
use super::questions::ask;
use super::stream::PeerStream;
use quoin_etcd::Member;
use quoin_etcd::cluster::MemberRequest;
use quoin_node_base::messages::FrontMessage;
use quoin_replica::peer::frame::Hello;
use quoin_replica::peer::member_frame::Opening;
use quoin_replica::peer::server_status::ServerStatus;
use std::time::Instant;

/// Which other servers this one admits to its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AdmissionPolicy {
    /// It is a member without `--initial-cluster-state=auto`, and admits only those that the operator has added.
    Plain,
    /// It is a member with that setting, and also lets an empty server replace a member.
    SelfManaging,
    /// It has no store, and only says so.
    Waiting,
}

/// Reads and records the status with which a server asks.
pub fn receive_question(
    links: &Links,
    stream: &PeerStream,
) -> Result<Box<ServerStatus>, PeerFailure> {
    let local = &links.local;
    let deadline = Instant::now() + local.limits.introduction;
    let Opening::ServerStatus(requester) = read_opening(stream, deadline)? else {
        return Err(PeerFailure::Unexpected);
    };
    local.responder.asked_by(&requester);
    Ok(requester)
}

/// Reads the status of the server to which this one has sent `hello`, and sends its own.
pub fn answer(
    links: &Links,
    stream: &PeerStream,
    hello: &Hello,
    admission: AdmissionPolicy,
) -> Result<(), PeerFailure> {
    let local = &links.local;
    let requester = receive_question(links, stream)?;
    let send = |status| send_opening(stream, hello, &Opening::ServerStatus(Box::new(status)));
    if admission == AdmissionPolicy::Waiting {
        return Ok(local.responder.published().empty.map_or(Ok(()), send)?);
    }
    // This server sends no status until it has read its list, because it would name itself by the
    // URLs in its store. If the volumes were restored under other addresses, the requester would
    // take that for proof that the stored URLs still lead here, and would not notice the move.
    if admission == AdmissionPolicy::SelfManaging && local.responder.published().server.is_none() {
        return Ok(());
    }
    let mut view = local.view(links.process.log_status().leader);
    // A member that is starting has no connections yet, so its question counts as a sign of life,
    // and keeps an empty server from replacing it. The question of a fenced member does not count:
    // that member can never vote again, and has to be replaced.
    if local.directory_of(requester.server.id) == requester.server.directory
        && requester.view().is_some_and(|it| !it.is_fenced)
    {
        local.responder.heard(requester.server.id);
    }
    let wanted = view.roster.place_of(&requester.server).cloned();
    let wanted = wanted.filter(|_| view.leader.is_some());
    let (Some(wanted), Some(empty), Some(directory)) =
        (wanted, requester.empty(), requester.server.directory)
    else {
        return Ok(send(local.status(view))?);
    };
    let responder = &local.responder;
    let mut offer = responder.offer(&view.roster, &wanted, directory, empty.has_old_data);
    if admission == AdmissionPolicy::Plain
        && matches!(offer.request, Some(MemberRequest::Replace(_)))
    {
        offer.request = None;
        offer.notice = format!(
            "members lack --initial-cluster-state=auto; give them that setting, or run 'quoinctl member \
             replace {:x}'",
            wanted.id
        );
    }
    view.notice = offer.notice;
    let own = local.status(view);
    send(own.clone())?;
    if let Some(request) = offer.request {
        let miss = find_at(&wanted, &requester, &own, links).err();
        if miss.is_none() {
            let waiter = None;
            links
                .process
                .pass_on(FrontMessage::ChangeMembers { waiter, request });
        }
        local.responder.dialled(wanted.id, miss);
    }
    Ok(())
}

/// Checks that the URLs which the operator has named lead to the server that asks. A certificate of a
/// member is not enough to get a place, and with it the data.
fn find_at(
    wanted: &Member,
    requester: &ServerStatus,
    own: &ServerStatus,
    links: &Links,
) -> Result<(), String> {
    let urls = wanted.peer_urls.join(",");
    match ask(wanted, own, links.local.connector()) {
        Ok(found)
            if found.empty().is_some() && found.server.directory == requester.server.directory =>
        {
            Ok(())
        }
        Ok(_) => Err(format!(
            "another process responds at {urls}, so two processes have this name or these URLs; stop one"
        )),
        Err(failure) => Err(format!("a member cannot reach it at {urls}: {failure}")),
    }
}
