//! Rewrites the header blocks (RFC 7541) of a connection, so that the HTTP/2 codec accepts the calls that etcd does.
//!
//! `verdict` names the fields that the codec must not see. They never enter its header table, so `table` translates
//! the client's indexes. All other fields keep their encoding.
//!
//! `h2` resets a request whose `:authority` is no host, and its maintainers keep that check. But gRPC's C
//! core sends its whole target there, such as a list of addresses. grpc-go's server ignores that header, and
//! also `content-length` and most hop-by-hop headers, which services copy into metadata. The price of
//! rewriting is a copy of the names in each client's table.

mod huffman;
mod syntax;
mod table;
#[cfg(test)]
mod tests;
mod verdict;

use std::borrow::Cow;
use syntax::{Text, put_number, take_number};
use table::Table;
use verdict::Verdict;

// The first bits of the representations.
const INDEXED: u8 = 0x80;
const LITERAL_WITH_INDEXING: u8 = 0x40;
const TABLE_SIZE_UPDATE: u8 = 0x20;

/// `:authority: -`, without indexing. No host has this name, so it is on no whitelist.
const NO_AUTHORITY: &[u8] = b"\x01\x01-";
/// Begins a `content-length` without indexing.
const CONTENT_LENGTH: &[u8] = b"\x0f\x0d";

/// Two bytes can make the table copy a long name. The codec ends the connection for so many headers, too.
const NAME_BYTES_MAX: usize = 64 << 10;

/// See the module.
#[derive(Debug, Default)]
pub struct HeaderFilter {
    table: Table,
    /// The bytes of the names that the current block has added to the table.
    name_bytes: usize,
}

impl HeaderFilter {
    /// Returns the block for the codec; `None` if it is not valid HPACK, which has to end the connection.
    pub fn rewrite(&mut self, mut block: &[u8]) -> Option<Vec<u8>> {
        let mut out = Vec::with_capacity(block.len());
        let (mut is_grpc, mut content_length) = (false, None);
        self.name_bytes = 0;
        while !block.is_empty() {
            match self.pass_field(&mut block, &mut out)? {
                Verdict::Pass | Verdict::Drop => {}
                Verdict::GrpcContentType => is_grpc = true,
                Verdict::InvalidAuthority => out.extend_from_slice(NO_AUTHORITY),
                Verdict::ContentLength(length) => {
                    let agrees = content_length.is_none_or(|earlier| earlier == length);
                    content_length = Some(length.filter(|_| agrees));
                }
            }
        }
        if let Some(length) = content_length.filter(|_| !is_grpc) {
            out.extend_from_slice(CONTENT_LENGTH);
            let length = length.map_or_else(|| "invalid".to_owned(), |length| length.to_string());
            Text::plain(length.as_bytes()).put(&mut out);
        }
        Some(out)
    }

    /// Takes the next field or size update from a block, and appends it if it passes.
    fn pass_field(&mut self, block: &mut &[u8], out: &mut Vec<u8>) -> Option<Verdict> {
        match block[0] {
            INDEXED.. => {
                let field = self.table.get(take_number(block, 7)?)?;
                if field.verdict.passes() {
                    put_number(out, INDEXED, 7, field.codec_index.expect("it has passed"));
                }
                Some(field.verdict)
            }
            LITERAL_WITH_INDEXING.. => self.pass_literal(block, 6, out),
            TABLE_SIZE_UPDATE.. => {
                let capacity = take_number(block, 5)?;
                self.table.resize(capacity)?;
                put_number(out, TABLE_SIZE_UPDATE, 5, capacity);
                Some(Verdict::Pass)
            }
            _ => self.pass_literal(block, 4, out),
        }
    }

    fn pass_literal(
        &mut self,
        block: &mut &[u8],
        prefix_bits: u32,
        out: &mut Vec<u8>,
    ) -> Option<Verdict> {
        let pattern = block[0] >> prefix_bits << prefix_bits;
        let (name, codec_index) = match take_number(block, prefix_bits)? {
            0 => (
                Text::take(block)?
                    .decode()
                    .filter(|name| !name.is_empty())?,
                None,
            ),
            index => {
                let field = self.table.get(index)?;
                (Cow::Borrowed(field.name), field.codec_index)
            }
        };
        let value = Text::take(block)?;
        let verdict = Verdict::of(&name, || value.decode())?;
        if verdict.passes() {
            put_number(out, pattern, prefix_bits, codec_index.unwrap_or(0));
            if codec_index.is_none() {
                Text::plain(&name).put(out);
            }
            value.put(out);
        }
        if pattern == LITERAL_WITH_INDEXING {
            self.name_bytes += name.len();
            if self.name_bytes > NAME_BYTES_MAX {
                return None;
            }
            let name = name.into();
            self.table.insert(name, value.decode()?.len(), verdict);
        }
        Some(verdict)
    }
}
