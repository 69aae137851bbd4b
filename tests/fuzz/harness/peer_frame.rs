//! Frames from other members. An input is the kind of a frame, and its body; the harness adds the
//! length and the checksum.

use quoin_etcd::ids::{ClusterId, DirectoryId, MemberId};
use quoin_replica::peer::frame::{Frame, FrameError, HEADER_BYTES, Header, Hello};

const SENDER: Hello = Hello {
    cluster: ClusterId(7),
    from: MemberId(1),
    to: MemberId(2),
    supported_version: 6,
    cluster_version: 6,
    directory: DirectoryId::decode(9),
};

/// Returns for each kind the shortest valid body that repeats one byte, if there is one.
pub fn seeds() -> Vec<Vec<u8>> {
    let shortest = |kind: u8| {
        let bodies = (0..128).flat_map(|length| [0, 1, 3].map(|byte| vec![byte; length]));
        let mut valid = bodies.filter(|body| decode(&sealed(kind, body)).is_ok());
        valid.next().map(|body| [vec![kind], body].concat())
    };
    let seeds: Vec<_> = (1..32).filter_map(shortest).collect();
    assert!(seeds.len() >= 12, "only {} kinds have a seed", seeds.len());
    seeds
}

/// Checks that whatever is decoded can be sent on, and then means the same.
pub fn run(input: &[u8]) -> bool {
    // The header of a frame is input, too.
    let _ = decode(input);
    let Some((&kind, body)) = input.split_first() else {
        return false;
    };
    let Ok(frame) = decode(&sealed(kind, body)) else {
        return false;
    };
    let again = decode(&encode(&frame)).expect("an encoded frame is valid");
    assert_eq!(format!("{again:?}"), format!("{frame:?}"));
    true
}

fn sealed(kind: u8, body: &[u8]) -> Vec<u8> {
    let mut frame = encode(&Frame::Hello(SENDER));
    frame[9] = kind;
    frame.extend_from_slice(body);
    let crc = crc32fast::hash(&frame[8..]);
    frame[..4].copy_from_slice(&(body.len() as u32).to_le_bytes());
    frame[4..8].copy_from_slice(&crc.to_le_bytes());
    frame
}

fn decode(bytes: &[u8]) -> Result<Frame, FrameError> {
    let header = bytes
        .first_chunk::<HEADER_BYTES>()
        .ok_or(FrameError::Malformed)?;
    Header::decode(header)?.frame(bytes.to_vec().into())
}

fn encode(frame: &Frame) -> Vec<u8> {
    let mut out = Vec::new();
    match frame {
        Frame::Hello(hello) => hello.encode(&mut out),
        Frame::Opening(opening) => SENDER.encode_opening(opening, &mut out),
        Frame::Message(message) => message.encode(&mut out),
        Frame::Signal(signal) => signal.encode(&mut out),
    }
    out
}
