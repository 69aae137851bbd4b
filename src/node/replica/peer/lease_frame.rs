//! Forwarded lease requests and their responses as bytes; see [`frame`](super::frame).
//! `docs/reference/peer-protocol.md` describes them.

use crate::peer::message::{ForwardedLeaseResponses, PeerBody};
use quoin_node_base::messages::{
    FrontId, LeaseRequests, LeaseResponses, LeaseTtlReply, LeaseTtlRequest, Renewal, RenewalReply,
};
use quoin_node_base::waiters::WaiterId;
use quoin_state::command::Incarnation;

/// The value of a field that has no use.
const RESERVED: u64 = 0;

fn put(out: &mut Vec<u8>, numbers: &[u64]) {
    for number in numbers {
        out.extend_from_slice(&number.to_le_bytes());
    }
}

/// Appends requests of this `incarnation` of a member to `out`.
pub fn encode_requests(incarnation: Incarnation, requests: &LeaseRequests, out: &mut Vec<u8>) {
    put(out, &[incarnation.boot, u64::from(requests.front.0)]);
    put(out, &[requests.keep_alives.len() as u64]);
    for Renewal { waiter, id } in &requests.keep_alives {
        put(out, &[waiter.0, *id as u64]);
    }
    put(out, &[requests.times.len() as u64]);
    for request in &requests.times {
        put(out, &[request.waiter.0, request.id as u64, RESERVED]);
    }
}

/// Appends responses to `out`.
pub fn encode_responses(forwarded: &ForwardedLeaseResponses, out: &mut Vec<u8>) {
    let responses = &forwarded.responses;
    let front = u64::from(forwarded.front.0);
    put(out, &[forwarded.incarnation.boot, front, forwarded.applied]);
    put(out, &[responses.revision as u64]);
    put(out, &[responses.renewed.len() as u64]);
    for RenewalReply { waiter, id, ttl } in &responses.renewed {
        put(out, &[waiter.0, *id as u64, *ttl as u64]);
    }
    put(out, &[responses.times.len() as u64]);
    for LeaseTtlReply { request, ttl } in &responses.times {
        put(
            out,
            &[request.waiter.0, request.id as u64, RESERVED, *ttl as u64],
        );
    }
    put(out, &[RESERVED]);
}

/// Reads the fields of a message in order.
struct Fields<'b> {
    rest: &'b [u8],
}

impl Fields<'_> {
    fn number(&mut self) -> Option<u64> {
        let (number, rest) = self.rest.split_first_chunk()?;
        self.rest = rest;
        Some(u64::from_le_bytes(*number))
    }

    fn signed(&mut self) -> Option<i64> {
        self.number().map(u64::cast_signed)
    }

    fn waiter(&mut self) -> Option<WaiterId> {
        self.number().map(WaiterId)
    }

    fn front(&mut self) -> Option<FrontId> {
        u16::try_from(self.number()?).ok().map(FrontId)
    }

    /// Reads a list. Memory is allocated only for items that the message really contains.
    fn list<T>(&mut self, item: impl Fn(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let mut list = Vec::new();
        for _ in 0..self.number()? {
            list.push(item(self)?);
        }
        Some(list)
    }

    fn renewal(&mut self) -> Option<Renewal> {
        Some(Renewal {
            waiter: self.waiter()?,
            id: self.signed()?,
        })
    }

    fn renewal_reply(&mut self) -> Option<RenewalReply> {
        Some(RenewalReply {
            waiter: self.waiter()?,
            id: self.signed()?,
            ttl: self.signed()?,
        })
    }

    fn time_reply(&mut self) -> Option<LeaseTtlReply> {
        Some(LeaseTtlReply {
            request: self.time_request()?,
            ttl: self.signed()?,
        })
    }

    fn time_request(&mut self) -> Option<LeaseTtlRequest> {
        let waiter = self.waiter()?;
        let id = self.signed()?;
        self.reserved()?;
        Some(LeaseTtlRequest { waiter, id })
    }

    fn reserved(&mut self) -> Option<()> {
        (self.number()? == RESERVED).then_some(())
    }
}

/// Decodes requests of the member `from`; `None` if the bytes are malformed.
pub fn decode_requests(from: u64, bytes: &[u8]) -> Option<PeerBody> {
    let mut fields = Fields { rest: bytes };
    let incarnation = Incarnation {
        member: from,
        boot: fields.number()?,
    };
    let requests = LeaseRequests {
        front: fields.front()?,
        keep_alives: fields.list(Fields::renewal)?,
        times: fields.list(Fields::time_request)?,
        lists: Vec::new(),
    };
    fields
        .rest
        .is_empty()
        .then_some(PeerBody::LeaseRequests(incarnation, requests))
}

/// Decodes responses to the member `to`; `None` if the bytes are malformed.
pub fn decode_responses(to: u64, bytes: &[u8]) -> Option<PeerBody> {
    let mut fields = Fields { rest: bytes };
    let incarnation = Incarnation {
        member: to,
        boot: fields.number()?,
    };
    let front = fields.front()?;
    let applied = fields.number()?;
    let responses = LeaseResponses {
        revision: fields.signed()?,
        renewed: fields.list(Fields::renewal_reply)?,
        times: fields.list(Fields::time_reply)?,
        ..LeaseResponses::default()
    };
    fields.reserved()?;
    let forwarded = ForwardedLeaseResponses {
        incarnation,
        front,
        applied,
        responses,
    };
    fields
        .rest
        .is_empty()
        .then_some(PeerBody::LeaseResponses(forwarded))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const INCARNATION: Incarnation = Incarnation { member: 1, boot: 9 };

    fn time_request() -> LeaseTtlRequest {
        LeaseTtlRequest {
            waiter: WaiterId(3),
            id: -4,
        }
    }

    #[test]
    fn requests_and_responses_survive_the_connection() {
        let requests = LeaseRequests {
            front: FrontId(5),
            keep_alives: vec![
                Renewal {
                    waiter: WaiterId(1),
                    id: 7,
                },
                Renewal {
                    waiter: WaiterId(2),
                    id: -8,
                },
            ],
            times: vec![time_request()],
            lists: Vec::new(),
        };
        let mut bytes = Vec::new();
        encode_requests(INCARNATION, &requests, &mut bytes);
        let decode = |bytes: &[u8]| decode_requests(1, bytes);
        assert_eq!(
            format!("{:?}", decode(&bytes)),
            format!("{:?}", Some(PeerBody::LeaseRequests(INCARNATION, requests)))
        );
        assert!((0..bytes.len()).all(|length| decode(&bytes[..length]).is_none()));

        let responses = ForwardedLeaseResponses {
            incarnation: INCARNATION,
            front: FrontId(5),
            applied: 11,
            responses: LeaseResponses {
                revision: 12,
                renewed: vec![RenewalReply {
                    waiter: WaiterId(1),
                    id: 7,
                    ttl: 0,
                }],
                times: vec![LeaseTtlReply {
                    request: time_request(),
                    ttl: -1,
                }],
                ..LeaseResponses::default()
            },
        };
        let mut bytes = Vec::new();
        encode_responses(&responses, &mut bytes);
        let decode = |bytes: &[u8]| decode_responses(1, bytes);
        assert_eq!(
            format!("{:?}", decode(&bytes)),
            format!("{:?}", Some(PeerBody::LeaseResponses(responses)))
        );
        assert!((0..bytes.len()).all(|length| decode(&bytes[..length]).is_none()));
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            decode_requests(1, &bytes);
            decode_responses(1, &bytes);
        }
    }
}
