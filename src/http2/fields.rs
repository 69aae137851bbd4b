//! The decoded fields of a header block.

/// What a field adds to the size of a list, besides its name and value (RFC 9113, 6.5.2).
const FIELD_OVERHEAD_BYTES: usize = 32;

/// The fields of the last header block, in their order. Sessions can share one value, which then allocates no memory
/// for each request.
#[derive(Debug, Default)]
pub struct Fields {
    /// All names and values.
    text: Vec<u8>,
    /// The lengths of each name and its value.
    lengths: Vec<(usize, usize)>,
    list_bytes: usize,
    list_bytes_max: usize,
}

impl Fields {
    /// Begins a list of at most `list_bytes_max`.
    pub(crate) fn begin(&mut self, list_bytes_max: usize) {
        self.text.clear();
        self.lengths.clear();
        (self.list_bytes, self.list_bytes_max) = (0, list_bytes_max);
    }

    /// Adds a field, unless the list is too large. One byte of a block can stand for 4 KiB of it.
    pub(crate) fn push(&mut self, name: &[u8], value: &[u8]) {
        self.list_bytes += name.len() + value.len() + FIELD_OVERHEAD_BYTES;
        if !self.is_too_large() {
            self.text.extend_from_slice(name);
            self.text.extend_from_slice(value);
            self.lengths.push((name.len(), value.len()));
        }
    }

    /// Returns whether the list exceeds the limit of its session, so that fields are missing.
    pub fn is_too_large(&self) -> bool {
        self.list_bytes > self.list_bytes_max
    }

    /// Returns whether all names and values are well-formed, and the pseudo-headers come first (RFC 9113, 8.2 and 8.3).
    pub(crate) fn is_well_formed(&self, mut allows_pseudo: bool) -> bool {
        self.iter().all(|(name, value)| {
            let pseudo = name.strip_prefix(b":").filter(|_| allows_pseudo);
            allows_pseudo = pseudo.is_some();
            is_valid_name(pseudo.unwrap_or(name)) && is_valid_value(value)
        })
    }

    /// Returns the size of the list as HTTP/2 counts it, which allows for the memory that each field takes.
    pub fn list_bytes(&self) -> usize {
        self.list_bytes
    }

    /// Returns the length of all names and values that were kept.
    pub fn text_bytes(&self) -> usize {
        self.text.len()
    }

    /// Returns each name with its value.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let mut rest = &self.text[..];
        self.lengths.iter().map(move |&(name_bytes, value_bytes)| {
            let (field, later) = rest.split_at(name_bytes + value_bytes);
            rest = later;
            field.split_at(name_bytes)
        })
    }

    /// Returns the first value of this name.
    pub fn get(&self, name: &str) -> Option<&[u8]> {
        let (_, value) = self.iter().find(|(it, _)| *it == name.as_bytes())?;
        Some(value)
    }
}

/// Returns whether a name is a token in lower case.
fn is_valid_name(name: &[u8]) -> bool {
    let is_valid = |byte: &u8| {
        matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-') || b"!#$%&'*+.^_`|~".contains(byte)
    };
    !name.is_empty() && name.iter().all(is_valid)
}

/// Returns whether a value has no control character but tabs, so that it cannot forge a line of a log or a header.
fn is_valid_value(value: &[u8]) -> bool {
    // A fold does not stop at the first match, as `any` would, and so lets the compiler check many bytes at once.
    !value.iter().fold(false, |found, byte| {
        found | (byte.is_ascii_control() & (*byte != b'\t'))
    })
}
