//! The decoded fields of a header block.

/// What a field adds to the size of a list, besides its name and value (RFC 9113, 6.5.2).
const FIELD_OVERHEAD_BYTES: usize = 32;

/// The fields of the last header block, in their order. Nothing about them has been checked. Sessions can share one
/// value, which then allocates no memory for each request.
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
