//! quoin's native protocol.

use quoin_protocol::api::{
    AddRequest, Compare, CompareResult, CompareTarget, DeleteRangeRequest, LeaseGrantRequest,
    LeaseKeepAliveRequest, PutRequest, RangeRequest, Request, RequestOp, TxnRequest,
};
use quoin_protocol::wire::{
    self, Decoded, Features, FrameDecoder, HelloStatus, Reply, SERVER_PREAMBLE_BYTES,
    client_preamble, read_server_preamble,
};
use quoin_transport::BlockingStream;

use super::renewal::Renewal;
use super::stream::{Codec, OnResponse};
use super::tickets::Tickets;
use crate::login::{LOGIN_ID, log_in, negotiate};
use crate::options::{Options, Workload};
use crate::stored_keys::ModRevisions;
use crate::workload::Op;

/// The state of one connection.
#[derive(Debug)]
pub struct NativeCodec {
    decoder: FrameDecoder,
    in_flight_max: usize,
    /// Whether a read may find nothing; this is the same for all reads of a load.
    may_be_empty: bool,
    /// `None` without a user.
    renewal: Option<Renewal>,
    /// `None` without a session.
    tickets: Option<Tickets>,
    /// For each update in flight, by its id: where its revision is recorded.
    updates: Vec<Option<(ModRevisions, u64)>>,
}

impl Default for NativeCodec {
    fn default() -> NativeCodec {
        NativeCodec {
            decoder: FrameDecoder::replies(usize::MAX),
            in_flight_max: usize::MAX,
            may_be_empty: false,
            renewal: None,
            tickets: None,
            updates: Vec::new(),
        }
    }
}

/// Returns the request for an operation of a load.
#[inline]
pub fn request<'a>(op: &Op<'a>) -> Request<'a> {
    match *op {
        Op::Put { key, value, lease } => Request::Put(PutRequest {
            lease,
            ..PutRequest::new(key, value)
        }),
        Op::Delete { key } => Request::DeleteRange(DeleteRangeRequest::new(key, b"")),
        Op::Grant { id, ttl } => Request::LeaseGrant(LeaseGrantRequest { ttl, id }),
        Op::KeepAlive { id } => Request::LeaseKeepAlive(LeaseKeepAliveRequest { id }),
        Op::Get { key, serializable } => Request::Range(RangeRequest {
            serializable,
            ..RangeRequest::new(key, b"")
        }),
        Op::Range {
            key,
            end,
            limit,
            keys_only,
            serializable,
            ..
        } => Request::Range(RangeRequest {
            limit: i64::try_from(limit).unwrap_or(i64::MAX),
            serializable,
            keys_only,
            ..RangeRequest::new(key, end)
        }),
        Op::Txn { key, value } => Request::Txn(TxnRequest {
            compare: vec![Compare {
                key,
                range_end: b"",
                result: CompareResult::Greater,
                target: CompareTarget::Version(-1),
            }],
            success: vec![
                RequestOp::Put(PutRequest::new(key, value)),
                RequestOp::Range(RangeRequest::new(key, b"")),
            ],
            failure: Vec::new(),
        }),
        Op::Update(update) => Request::Txn(TxnRequest {
            compare: vec![Compare {
                key: update.key,
                range_end: b"",
                result: CompareResult::Equal,
                target: CompareTarget::Mod(update.revision),
            }],
            success: vec![RequestOp::Put(PutRequest::new(update.key, update.value))],
            failure: vec![RequestOp::Range(RangeRequest::new(update.key, b""))],
        }),
        Op::Add { key } => Request::Add(AddRequest::new(key, 1)),
    }
}

impl NativeCodec {
    fn encode_op(&mut self, id: u32, op: &Op<'_>, out: &mut Vec<u8>) -> Result<(), String> {
        match *op {
            Op::Range { may_be_empty, .. } => self.may_be_empty = may_be_empty,
            Op::Update(update) => {
                let slot = id as usize;
                self.updates.resize(self.updates.len().max(slot + 1), None);
                self.updates[slot] = Some((update.revisions.clone(), update.number));
            }
            _ => {}
        }
        // Id 0 stands for the whole connection.
        let id = self
            .tickets
            .as_mut()
            .map_or(u64::from(id) + 1, |tickets| tickets.issue(id, out));
        wire::encode_request(&request(op), id, out)
            .map_err(|error| format!("the request cannot be encoded: {error}"))
    }
}

impl Codec for NativeCodec {
    const NAME: &'static str = "quoin";

    fn handshake_bytes(&self) -> Vec<u8> {
        client_preamble().to_vec()
    }

    fn read_handshake(&mut self, input: &[u8]) -> Result<Option<usize>, String> {
        let hello = read_server_preamble(input).map_err(|error| {
            format!("this is not a quoin server, or one of another version: {error}")
        })?;
        let Some(hello) = hello else { return Ok(None) };
        if hello.status != HelloStatus::Accepted {
            return Err(format!(
                "the server refused the connection: {}",
                hello.status
            ));
        }
        self.in_flight_max = hello.in_flight_max as usize;
        Ok(Some(SERVER_PREAMBLE_BYTES))
    }

    fn in_flight_max(&self) -> usize {
        self.in_flight_max
    }

    fn prepare(&mut self, stream: &BlockingStream, options: &Options) -> Result<(), String> {
        let dialer = &options.dialer;
        self.renewal = log_in(stream, dialer.account.as_ref())?.map(Renewal::new);
        if options.workload == Workload::Add {
            // This replaces the features of a login, whose token may have to be renewed.
            negotiate(stream, Features::ATOMIC_OPS.union(Features::LOGIN))?;
        }
        self.tickets = dialer
            .has_sessions
            .then(|| Tickets::open(stream))
            .transpose()?;
        Ok(())
    }

    fn has_pending(&self) -> bool {
        self.renewal.as_ref().is_some_and(Renewal::has_refused)
    }

    fn send_pending(&mut self, out: &mut Vec<u8>) -> Result<(), String> {
        self.renewal
            .as_mut()
            .map_or(Ok(()), |renewal| renewal.repeat_refused(out))
    }

    fn encode(&mut self, id: u32, op: &Op<'_>, out: &mut Vec<u8>) -> Result<(), String> {
        let start = out.len();
        self.encode_op(id, op, out)?;
        if let Some(renewal) = &mut self.renewal {
            renewal.record_request(id as usize, &out[start..]);
        }
        Ok(())
    }

    fn decode(&mut self, input: &[u8], done: OnResponse<'_>) -> Result<usize, String> {
        let mut at = 0;
        let malformed = |error| format!("the reply is malformed: {error}");
        loop {
            let (frame, consumed) = match self.decoder.decode(&input[at..]).map_err(malformed)? {
                Decoded::NeedMore { .. } => return Ok(at),
                Decoded::Frame {
                    frame: wire::Frame { id: LOGIN_ID, .. },
                    consumed,
                }
                | Decoded::Unsupported {
                    id: LOGIN_ID,
                    consumed,
                    ..
                } => {
                    let renewal = self
                        .renewal
                        .as_mut()
                        .ok_or("a response to a login that was not sent")?;
                    renewal.record_login(&input[at..][..consumed]);
                    at += consumed;
                    continue;
                }
                Decoded::Frame { frame, consumed } => (frame, consumed),
                Decoded::Unsupported { what, .. } => return Err(malformed(what)),
            };
            at += consumed;
            let (header, reply) = wire::decode_reply(&frame).map_err(malformed)?;
            let outcome = match reply {
                Reply::Refused(refusal) if frame.id == 0 => {
                    return Err(format!("closed by the server: {}", refusal.message));
                }
                Reply::Refused(refusal) => match &mut self.renewal {
                    Some(renewal) => {
                        match renewal.record_refusal((frame.id - 1) as usize, &refusal) {
                            Some(failure) => Err(failure),
                            None => continue,
                        }
                    }
                    None => Err(refusal.message.to_string().into()),
                },
                Reply::GoingAway { .. } => continue,
                Reply::Range { kvs, .. } if kvs.is_empty() && !self.may_be_empty => {
                    Err("key not found".into())
                }
                Reply::LeaseKeepAlive(kept) if kept.ttl <= 0 => {
                    Err("the lease does not exist".into())
                }
                Reply::Txn {
                    succeeded: false, ..
                } => Err("the condition did not hold".into()),
                _ => Ok(()),
            };
            // An id of more than 32 bits is invalid. It is replaced by the largest slot, which is
            // never used.
            let id = self.tickets.as_mut().and_then(|it| it.redeem(frame.id));
            let id = id.or(u32::try_from(frame.id - 1).ok()).unwrap_or(u32::MAX);
            if let Some((revisions, number)) =
                self.updates.get_mut(id as usize).and_then(Option::take)
            {
                revisions.set(number, header.revision);
            }
            done(id, outcome);
        }
    }
}

#[cfg(test)]
mod tests {
    use quoin_protocol::api::{Error, Header, PutResponse, RangeResponse, Response};
    use quoin_protocol::wire::{Kind, ServerHello, decode_request, encode_error, encode_response};

    use super::*;

    #[test]
    fn requests_are_those_of_the_protocol() {
        let mut native = NativeCodec::default();
        let mut out = Vec::new();
        let ops = [
            Op::Put {
                key: b"k",
                value: b"v",
                lease: 0,
            },
            Op::Get {
                key: b"k",
                serializable: true,
            },
            Op::Range {
                key: b"a",
                end: b"b",
                limit: 7,
                keys_only: false,
                may_be_empty: false,
                serializable: false,
            },
            Op::Txn {
                key: b"k",
                value: b"v",
            },
        ];
        for (id, op) in ops.iter().enumerate() {
            native.encode(id as u32, op, &mut out).unwrap();
        }
        let (mut at, mut kinds) = (0, Vec::new());
        while let Decoded::Frame { frame, consumed } = FrameDecoder::requests(usize::MAX)
            .decode(&out[at..])
            .unwrap()
        {
            at += consumed;
            kinds.push(frame.kind);
            assert_eq!(frame.id, kinds.len() as u64);
            match decode_request(frame.kind, frame.body).unwrap() {
                Request::Put(put) => assert_eq!((put.key, put.value), (&b"k"[..], &b"v"[..])),
                Request::Range(range) if range.serializable => assert_eq!(range.key, b"k"),
                Request::Range(range) => assert_eq!((range.range_end, range.limit), (&b"b"[..], 7)),
                Request::Txn(txn) => assert_eq!((txn.compare.len(), txn.success.len()), (1, 2)),
                other => panic!("{other:?}"),
            }
        }
        assert_eq!(kinds, [Kind::Put, Kind::Range, Kind::Range, Kind::Txn]);
        assert_eq!(at, out.len());
    }

    #[test]
    fn replies_find_their_requests() {
        let header = Header::default();
        let mut bytes = Vec::new();
        let put = Response::Put(PutResponse::default());
        encode_response(&header, &put, 3, &mut bytes).unwrap();
        encode_error(&header, Error::NoSpace, 1, &mut bytes);
        let nothing = Response::Range(RangeResponse::default());
        encode_response(&header, &nothing, 2, &mut bytes).unwrap();
        let mut seen = Vec::new();
        let used = NativeCodec::default()
            .decode(&bytes, &mut |id, end| seen.push((id, end)))
            .unwrap();
        assert_eq!(used, bytes.len());
        assert_eq!(seen[0], (2, Ok(())));
        assert_eq!(seen[1], (0, Err(Error::NoSpace.message().into())));
        assert_eq!(seen[2], (1, Err("key not found".into())));
        let none = NativeCodec::default()
            .decode(&bytes[..5], &mut |_, _| ())
            .unwrap();
        assert_eq!(none, 0);
        bytes[30] ^= 1;
        assert!(
            NativeCodec::default()
                .decode(&bytes, &mut |_, _| ())
                .is_err()
        );
    }

    #[test]
    fn the_welcome_tells_the_limits_or_why_not() {
        let mut hello = ServerHello {
            status: HelloStatus::Accepted,
            frame_bytes_max: 1 << 20,
            in_flight_max: 77,
            cluster_id: 1,
            member_id: 2,
        };
        let mut native = NativeCodec::default();
        let bytes = wire::server_preamble(&hello);
        assert_eq!(native.read_handshake(&bytes[..9]), Ok(None));
        assert_eq!(
            native.read_handshake(&bytes),
            Ok(Some(SERVER_PREAMBLE_BYTES))
        );
        assert_eq!(native.in_flight_max(), 77);
        hello.status = HelloStatus::Busy;
        assert!(
            native
                .read_handshake(&wire::server_preamble(&hello))
                .unwrap_err()
                .contains("too many connections")
        );
        assert!(
            native
                .read_handshake(b"HTTP/1.1 400")
                .unwrap_err()
                .contains("not a quoin server")
        );
    }
}
