//! Inspects HTTP/2 frames before the codec receives them: detects incomplete frames, counts the
//! work that they cause, and joins the frames of a header block, which `hpack` rewrites.

use super::hpack::HeaderFilter;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const HEAD_BYTES: usize = 9;
/// The longest frame that a client may send unless the server allows longer ones.
const FRAME_BYTES_MAX: usize = 16 << 10;
/// The most bytes of the frames of one header block. The codec would end the connection at about this size, too.
const BLOCK_BYTES_MAX: usize = 4 * FRAME_BYTES_MAX;
/// Index 0 is an error, for which the codec ends the connection.
const INVALID_BLOCK: &[u8] = &[0x80];

const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const CONTINUATION: u8 = 9;

const ACK: u8 = 1;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;
const PADDED: u8 = 8;
const PRIORITY: u8 = 0x20;

/// The header of a frame.
#[derive(Debug, Clone, Copy)]
struct Head {
    length: usize,
    kind: u8,
    flags: u8,
    stream: u32,
}

impl Head {
    fn decode(bytes: &[u8; HEAD_BYTES]) -> Head {
        let [high, middle, low, kind, flags, stream @ ..] = *bytes;
        let length = u32::from_be_bytes([0, high, middle, low]) as usize;
        Head {
            length,
            kind,
            flags,
            stream: u32::from_be_bytes(stream) & (u32::MAX >> 1),
        }
    }

    fn encode(self) -> [u8; HEAD_BYTES] {
        let [_, high, middle, low] = (self.length as u32).to_be_bytes();
        let mut bytes = [high, middle, low, self.kind, self.flags, 0, 0, 0, 0];
        bytes[5..].copy_from_slice(&self.stream.to_be_bytes());
        bytes
    }
}

/// What has arrived of a header block.
#[derive(Debug)]
struct HeaderBlock {
    first: Head,
    fragments: Vec<u8>,
    frame_bytes: usize,
}

/// The state of one connection's incoming frames.
#[derive(Debug)]
pub struct FrameInspector {
    /// The number of bytes still missing from the current frame or from the preface.
    rest: usize,
    /// The header block that continues in the next frame.
    open_block: Option<HeaderBlock>,
    filter: HeaderFilter,
    /// The number of frames that have begun.
    frame_count: u64,
}

impl Default for FrameInspector {
    fn default() -> FrameInspector {
        FrameInspector {
            rest: PREFACE.len(),
            open_block: None,
            filter: HeaderFilter::default(),
            frame_count: 0,
        }
    }
}

impl FrameInspector {
    /// Inspects received bytes, calls `pass` with the input for the codec, and returns how many bytes it has used. The
    /// rest is an incomplete frame header or an incomplete frame of a header block, or exceeds the limit `frames`; the
    /// caller passes it in again, followed by the bytes that arrive next.
    ///
    /// Each frame reduces `frames` by one, and by two if it begins a call. A change of settings
    /// causes work for every open stream, so it uses up the whole limit.
    pub fn inspect(
        &mut self,
        bytes: &[u8],
        frames: &mut usize,
        mut pass: impl FnMut(&[u8]),
    ) -> usize {
        let mut at = 0;
        loop {
            let here = self.rest.min(bytes.len() - at);
            pass(&bytes[at..at + here]);
            at += here;
            self.rest -= here;
            let Some((head, left)) = bytes[at..].split_first_chunk().filter(|_| *frames > 0) else {
                return at;
            };
            let head = Head::decode(head);
            // The codec refuses a longer frame.
            if (head.kind == HEADERS || self.open_block.is_some()) && head.length <= FRAME_BYTES_MAX
            {
                let Some(payload) = left.get(..head.length) else {
                    return at;
                };
                at += HEAD_BYTES + head.length;
                if self.add_to_block(head, payload, &mut pass).is_none() {
                    pass_block(head, INVALID_BLOCK, &mut pass);
                }
            } else {
                self.rest = HEAD_BYTES + head.length;
            }
            *frames = match head.kind {
                SETTINGS if head.flags & ACK == 0 => 0,
                HEADERS => frames.saturating_sub(2),
                _ => *frames - 1,
            };
            self.frame_count += 1;
        }
    }

    /// Takes a frame of a header block, and passes the block on after the last one. Returns `None` for an error of the
    /// connection.
    fn add_to_block(
        &mut self,
        head: Head,
        payload: &[u8],
        pass: &mut impl FnMut(&[u8]),
    ) -> Option<()> {
        let is_last = head.flags & END_HEADERS != 0;
        let Some(mut block) = self.open_block.take() else {
            let fragment = first_fragment(payload, head.flags)?;
            if is_last {
                pass_block(head, &self.filter.rewrite(fragment)?, pass);
            } else {
                self.open_block = Some(HeaderBlock {
                    first: head,
                    fragments: fragment.to_vec(),
                    frame_bytes: HEAD_BYTES + head.length,
                });
            }
            return Some(());
        };
        block.frame_bytes += HEAD_BYTES + head.length;
        if head.kind != CONTINUATION
            || head.stream != block.first.stream
            || block.frame_bytes > BLOCK_BYTES_MAX
        {
            return None;
        }
        block.fragments.extend_from_slice(payload);
        if is_last {
            pass_block(block.first, &self.filter.rewrite(&block.fragments)?, pass);
        } else {
            self.open_block = Some(block);
        }
        Some(())
    }

    /// Whether a frame, or the headers of a call, are incomplete.
    pub fn has_partial_frame(&self) -> bool {
        self.rest > 0 || self.open_block.is_some()
    }

    /// The number of frames that have begun.
    pub fn frame_count(&self) -> u64 {
        self.frame_count
    }
}

/// Passes on a header block that has begun with the frame `first`, without padding or a priority.
fn pass_block(first: Head, mut block: &[u8], pass: &mut impl FnMut(&[u8])) {
    let (mut kind, mut flags) = (HEADERS, first.flags & END_STREAM);
    while let Some(fragment) = block.split_off(..FRAME_BYTES_MAX) {
        pass(
            &Head {
                length: fragment.len(),
                kind,
                flags,
                ..first
            }
            .encode(),
        );
        pass(fragment);
        (kind, flags) = (CONTINUATION, 0);
    }
    flags |= END_HEADERS;
    pass(
        &Head {
            length: block.len(),
            kind,
            flags,
            ..first
        }
        .encode(),
    );
    pass(block);
}

/// Returns the part of a header block in the payload of a HEADERS frame.
fn first_fragment(payload: &[u8], flags: u8) -> Option<&[u8]> {
    let mut begin = 0;
    let mut end = payload.len();
    if flags & PADDED != 0 {
        end = end.checked_sub(usize::from(*payload.first()?))?;
        begin += 1;
    }
    if flags & PRIORITY != 0 {
        begin += 5;
    }
    payload.get(begin..end)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
        let mut frame = vec![0, 0, payload.len() as u8, kind, flags, 0, 0, 0, 1];
        frame.extend_from_slice(payload);
        frame
    }

    /// Passes the bytes through an inspector in pieces of `size`; returns its output, followed by
    /// the incomplete rest.
    fn passed(bytes: &[u8], size: usize) -> (Vec<u8>, FrameInspector) {
        let mut frames = FrameInspector::default();
        let (mut out, mut held) = (Vec::new(), Vec::new());
        for piece in bytes.chunks(size) {
            held.extend_from_slice(piece);
            let count = frames.inspect(&held, &mut 1_000, |bytes| out.extend_from_slice(bytes));
            held.drain(..count);
        }
        out.extend(held);
        (out, frames)
    }

    #[test]
    fn what_has_begun_and_not_ended_is_known() {
        let whole = [PREFACE, &frame(SETTINGS, 0, &[])].concat();
        let (out, frames) = passed(&whole, 7);
        assert_eq!((out, frames.has_partial_frame()), (whole.clone(), false));
        assert_eq!(frames.frame_count(), 1);
        for (rest, amid) in [
            (frame(6, 0, b"pingping")[..12].to_vec(), true),
            (frame(HEADERS, 0, b"\x83"), true),
            (
                [frame(HEADERS, 0, b"\x83"), frame(CONTINUATION, 0, b"\x86")].concat(),
                true,
            ),
            (
                [
                    frame(HEADERS, 0, b"\x83"),
                    frame(CONTINUATION, END_HEADERS, b""),
                ]
                .concat(),
                false,
            ),
        ] {
            let (_, frames) = passed(&[whole.clone(), rest].concat(), 5);
            assert_eq!(frames.has_partial_frame(), amid);
        }
        assert!(
            FrameInspector::default().has_partial_frame(),
            "the preface is to come"
        );
    }

    #[test]
    fn no_more_frames_go_by_than_are_allowed() {
        let mut bytes = [PREFACE.to_vec(), frame(6, 0, b"pingping").repeat(10)].concat();
        let mut frames = FrameInspector::default();
        let mut allowed = 4;
        let count = frames.inspect(&bytes, &mut allowed, |_| {});
        assert_eq!((count, allowed), (24 + 4 * 17, 0));
        let rest = bytes.split_off(count);
        assert_eq!(frames.inspect(&rest, &mut allowed, |_| {}), 0);
        let settings = [frame(SETTINGS, ACK, &[]), frame(SETTINGS, 0, &[]), rest].concat();
        let mut allowed = 100;
        assert_eq!(frames.inspect(&settings, &mut allowed, |_| {}), 18);
        assert_eq!(allowed, 0);
    }

    #[test]
    fn a_frame_longer_than_allowed_goes_by_for_the_codec_to_refuse() {
        let bytes = [
            PREFACE,
            &[0xff, 0xff, 0xff, HEADERS, END_HEADERS, 0, 0, 0, 1, 7],
        ]
        .concat();
        let mut frames = FrameInspector::default();
        assert_eq!(frames.inspect(&bytes, &mut 9, |_| {}), bytes.len());
        assert!(frames.has_partial_frame());
    }
}
