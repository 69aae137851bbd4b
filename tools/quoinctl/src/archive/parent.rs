//! What a restored store remembers of the archive, so that `undo` finds its past there.

use super::listing::Label;

/// The history from which a store was restored, and the last revision that the two share.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Parent {
    /// It has an id.
    pub label: Label,
    pub revision: i64,
}

impl Parent {
    /// Returns the record for the store; `None` for a history without an id, which could not be found again.
    pub fn encode(self) -> Option<[u8; 24]> {
        let fields = [
            self.label.id?.to_le_bytes(),
            self.label.branch.unwrap_or(0).to_le_bytes(),
            self.revision.to_le_bytes(),
        ];
        fields.as_flattened().try_into().ok()
    }

    /// Reads what [`Parent::encode`] has written.
    pub fn decode(record: &[u8]) -> Option<Parent> {
        let ([id, branch, revision], []) = record.as_chunks() else {
            return None;
        };
        Some(Parent {
            label: Label {
                id: Some(u64::from_le_bytes(*id)),
                branch: Some(u64::from_le_bytes(*branch)).filter(|branch| *branch != 0),
            },
            revision: i64::from_le_bytes(*revision),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_parent_has_these_bytes() {
        let golden = *b"\x02\x01\0\0\0\0\0\0\x07\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0";
        let label = Label {
            id: Some(0x102),
            branch: Some(7),
        };
        let parent = Parent { label, revision: 3 };
        assert_eq!(parent.encode(), Some(golden));
        assert_eq!(Parent::decode(&golden), Some(parent));
        assert_eq!(Parent::decode(&golden[1..]), None);
    }
}
