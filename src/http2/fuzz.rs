//! The entry point for fuzzers: a server that does whatever its input says, to a client that sends anything.

use crate::frame::{ErrorCode, FRAME_BYTES_MAX, StreamId, take_frame};
use crate::{Event, Fields, Session, Settings};

const SETTINGS: Settings = Settings {
    streams_max: 20,
    list_bytes_max: 2_000,
};
/// The preface of a client, and its empty settings.
const GREETING: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
/// The bytes of the input that choose the server's actions, which are used in turn.
const CHOICES: usize = 16;
static BODY: [u8; 20_000] = [7; 20_000];

/// Runs a session. The first byte is the size of the pieces in which the client's frames arrive, the next 16 choose
/// what the server does after each frame, and the rest are the frames.
///
/// # Panics
/// If the size of the pieces changes the output, or the output does not consist of whole frames.
pub fn fuzz_session(bytes: &[u8]) {
    let Some(([size, choices @ ..], frames)) = bytes.split_first_chunk::<{ 1 + CHOICES }>() else {
        return;
    };
    let input = [GREETING, frames].concat();
    let output = run(&input, input.len(), choices);
    assert_eq!(run(&input, usize::from(*size).max(1), choices), output);
    let mut rest = &output[..];
    while let Some((_, payload)) = take_frame(&mut rest) {
        assert!(payload.len() <= FRAME_BYTES_MAX);
    }
    assert!(rest.is_empty());
}

fn run(input: &[u8], piece_bytes: usize, choices: &[u8]) -> Vec<u8> {
    let (mut session, mut fields) = (Session::new(SETTINGS), Fields::default());
    let mut choices = choices.iter().cycle();
    let (mut kept, mut last_stream) = (Vec::new(), StreamId(1));
    for piece in input.chunks(piece_bytes) {
        kept.extend_from_slice(piece);
        let mut rest = &kept[..];
        while let Some(event) = session.receive(&mut rest, &mut fields) {
            match event {
                Event::Headers { stream, .. } => {
                    let text = fields.iter().map(|(name, value)| name.len() + value.len());
                    assert!(text.sum::<usize>() <= SETTINGS.list_bytes_max as usize);
                    last_stream = stream;
                }
                Event::Data { stream, .. } | Event::WindowOpened(stream) => last_stream = stream,
                Event::Ping(payload) => session.send_pong(payload),
                Event::Reset(_) | Event::WindowsOpened | Event::Pong(_) | Event::Handled => {}
            }
            for choice in choices.by_ref().take(2) {
                act(&mut session, last_stream, *choice, &fields);
            }
        }
        if session.has_ended() {
            break;
        }
        assert!(session.missing_bytes(rest) > 0);
        kept = rest.to_vec();
    }
    std::mem::take(session.output_mut())
}

fn act(session: &mut Session, stream: StreamId, choice: u8, fields: &Fields) {
    let (size, ends) = (usize::from(choice >> 5).pow(5), choice & 16 != 0);
    match choice & 15 {
        0 | 1 => session.send_headers(stream, &[(b":status", b"200")], ends),
        2 => session.send_headers(stream, &Vec::from_iter(fields.iter()), ends),
        3..=5 => {
            let sent = session.send_data(stream, &BODY[..size], ends);
            assert!(sent.unwrap_or(0) <= size);
        }
        6 => session.open_window(stream, size),
        7 => session.open_connection_window(size),
        8 => session.reset(stream, ErrorCode::Cancel),
        9 if ends => session.announce_shutdown(),
        10 if ends => session.shut_down(),
        _ => {}
    }
}
