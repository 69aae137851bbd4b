//! Writes archives directly, in the layout of `rkyv::to_bytes`.

/// Appends one struct of an archive, with `N` bytes, to the output. The fields are given in order.
/// The elements of a vector must already be in the output; its field points back to them.
pub(super) struct StructWriter<'o, const N: usize> {
    out: &'o mut Vec<u8>,
    end: usize,
}

impl<'o, const N: usize> StructWriter<'o, N> {
    /// Begins a struct at the end of `out`.
    #[inline]
    pub fn append_to(out: &'o mut Vec<u8>) -> Self {
        out.reserve(N);
        let end = out.len() + N;
        StructWriter { out, end }
    }

    #[inline]
    fn field<const B: usize>(self, field: [u8; B]) -> Self {
        self.out.extend_from_slice(&field);
        self
    }

    /// Adds a vector whose `len` elements begin at position `target` of the output, before this
    /// struct. In a body of more than 2 GiB the offset wraps around. This does no harm, because
    /// such a body is refused when its frame is completed.
    #[inline]
    pub fn vec(self, target: usize, len: usize) -> Self {
        let back = self.out.len().wrapping_sub(target) as u32;
        // Writes both numbers at once, as a single integer.
        let field = u64::from(back.wrapping_neg()) | u64::from(len as u32) << 32;
        self.u64(field)
    }

    #[inline]
    pub fn i64(self, number: i64) -> Self {
        self.field(number.to_le_bytes())
    }

    #[inline]
    pub fn u64(self, number: u64) -> Self {
        self.field(number.to_le_bytes())
    }

    #[inline]
    pub fn u32(self, number: u32) -> Self {
        self.field(number.to_le_bytes())
    }

    #[inline]
    pub fn u16(self, number: u16) -> Self {
        self.field(number.to_le_bytes())
    }

    #[inline]
    pub fn u8(self, number: u8) -> Self {
        self.field([number])
    }

    /// Completes the struct.
    #[inline]
    pub fn done(self) {
        debug_assert_eq!(self.out.len(), self.end, "every field is given");
    }
}

/// Packs options into one byte; each is given with its bit.
pub(super) fn pack<const N: usize>(options: [(bool, u8); N]) -> u8 {
    let bits = options.map(|(set, bit)| if set { bit } else { 0 });
    bits.into_iter().fold(0, |packed, bit| packed | bit)
}

/// Adds up lengths without overflow: several fields may borrow the same bytes, so the sum could
/// exceed the address space.
pub(super) fn sum(parts: &[usize]) -> usize {
    parts
        .iter()
        .fold(0, |total, part| total.saturating_add(*part))
}
