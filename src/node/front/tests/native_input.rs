//! The input of native clients: frames that cannot be decoded, damaged bytes, and bytes that arrive
//! in pieces.

use super::*;
use proptest::prelude::*;

/// Returns a frame with this kind, flags and body.
pub(super) fn frame(kind: u8, flags: u8, id: u8, body: &[u8]) -> Vec<u8> {
    let mut frame = vec![0; wire::FRAME_HEADER_BYTES];
    frame[4] = body.len() as u8;
    (frame[8], frame[9], frame[12]) = (kind, flags, id);
    frame.extend_from_slice(body);
    let crc = crc32fast::hash(&frame[4..]);
    frame[..4].copy_from_slice(&crc.to_le_bytes());
    frame
}

#[test]
fn what_this_version_cannot_decode_is_refused_and_the_connection_stays_open() {
    let mut bench = Bench::new();
    let mut client = bench.connect();
    client.send(&mut bench);
    let put = wire::Kind::Put.number();
    let frames = [
        frame(0x0f, 0, 1, b"a request of the future"),
        frame(put, 1, 2, b""),
        frame(put, 0, 3, b"short"),
    ];
    for split in [0, 7, 30] {
        let bytes = frames.concat();
        let (first, rest) = bytes.split_at(split);
        bench.front.at(bench.now_ns).received(client.id, first);
        bench.front.at(bench.now_ns).received(client.id, rest);
        client.get(b"key", 4);
        client.send(&mut bench);
        let unimplemented = format!("{:?}", Some(Error::Unimplemented));
        let expected = [
            (1, unimplemented.clone()),
            (2, unimplemented),
            (3, "None".to_owned()),
            (4, "range []".to_owned()),
        ];
        assert_eq!(client.take(&mut bench), expected);
    }
    assert_eq!(bench.front.socket_action(client.id), SocketAction::Open);
    assert_eq!(bench.front.take_notices(), []);
}

#[test]
fn bytes_that_no_rule_allows_are_answered_and_end_the_connection() {
    let mut bench = Bench::new();
    let mut client = bench.connect();
    client.put(b"key", 1);
    let mut bytes = client.raw.to_send().to_vec();
    let good = bytes.clone();
    let last = bytes.len() - 1;
    bytes[last] ^= 1;
    bytes.splice(0..0, good.iter().copied());
    bytes.drain(good.len()..good.len() + wire::CLIENT_PREAMBLE_BYTES);
    // One valid put, an invalid one, and more bytes that are not processed.
    bytes.extend_from_slice(&good[wire::CLIENT_PREAMBLE_BYTES..]);
    bench.front.at(bench.now_ns).received(client.id, &bytes);
    client.raw.sent(good.len());
    let batches = bench.batches();
    assert_eq!(Bench::waiters(&batches).len(), 1);
    assert_eq!(
        bench.front.socket_action(client.id),
        SocketAction::Open,
        "one waits"
    );
    bench.answer(&batches);
    let responses = client.take(&mut bench);
    assert_eq!(responses.len(), 1, "{responses:?}");
    assert!(responses[0].1.contains("checksum"), "{responses:?}");
    assert_eq!(
        bench.front.socket_action(client.id),
        SocketAction::CloseWrite
    );
    bench.front.input_ended(client.id);
    assert_eq!(bench.front.socket_action(client.id), SocketAction::Close);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// The result does not depend on how the network splits a stream.
    #[test]
    fn pieces_make_no_difference(
        cuts in proptest::collection::vec(1_usize..400, 1..200),
        noise in proptest::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..2),
    ) {
        let stream = || {
            let mut raw = Connection::new(Options::default());
            for id in 1..=30 {
                let value = vec![b'v'; (id as usize * 37) % 900];
                let put = PutRequest::new(b"key", &value);
                raw.request(&Request::Put(put), id).unwrap();
                raw.ping(1_000 + id);
            }
            let mut bytes = raw.to_send().to_vec();
            for (at, xor) in &noise {
                let at = at.index(bytes.len());
                bytes[at] ^= xor;
            }
            bytes
        };
        let serve = |pieces: Vec<Vec<u8>>| {
            let mut bench = Bench::new();
            let id = bench.front.at(0).connect(None).unwrap();
            for piece in pieces {
                bench.front.at(0).received(id, &piece);
            }
            let batches = bench.batches();
            let bodies: Vec<Vec<u8>> = batches
                .iter()
                .flat_map(|batch| {
                    let batch = Batch::decode(&batch.bytes).unwrap();
                    batch.commands().map(|c| c.body.to_vec()).collect::<Vec<_>>()
                })
                .collect();
            (bodies, bench.front.output(id).to_vec(), bench.front.socket_action(id))
        };
        let bytes = stream();
        let whole = serve(vec![bytes.clone()]);
        let mut pieces = Vec::new();
        let mut rest = &bytes[..];
        for cut in cuts.iter().cycle() {
            if rest.is_empty() {
                break;
            }
            let (piece, more) = rest.split_at((*cut).min(rest.len()));
            pieces.push(piece.to_vec());
            rest = more;
        }
        prop_assert_eq!(whole, serve(pieces));
    }
}
