//! Describes one field of a message.

/// The type of a field.
#[derive(Debug, Clone, Copy)]
pub enum FieldType {
    /// `bytes`: base64.
    Bytes,
    /// `string`.
    Text,
    /// `int64`: a string, because many JSON parsers read numbers as floating point, which has fewer
    /// digits.
    Int64,
    /// `uint64`: a string as well.
    Uint64,
    /// `uint32`: a number.
    Uint32,
    /// `bool`.
    Bool,
    /// An enum: the names of its values, starting at 0.
    Enum(&'static [&'static str]),
    /// A message.
    Message(&'static [Field]),
}

/// A field: its number, its name in etcd's `.proto` files, and its type.
#[derive(Debug, Clone, Copy)]
pub struct Field {
    /// The number.
    pub number: u32,
    /// The name.
    pub name: &'static str,
    /// The type.
    pub kind: FieldType,
    /// Whether the field is repeated.
    pub repeated: bool,
    /// Whether the field is `optional`, so that 0 differs from its absence.
    pub optional: bool,
    /// The name of the oneof that contains the field, if any: a message has at most one of its
    /// fields.
    pub oneof: Option<&'static str>,
}

pub const fn field(number: u32, name: &'static str, kind: FieldType) -> Field {
    Field {
        number,
        name,
        kind,
        repeated: false,
        optional: false,
        oneof: None,
    }
}

pub const fn oneof(number: u32, name: &'static str, kind: FieldType, of: &'static str) -> Field {
    Field {
        oneof: Some(of),
        ..field(number, name, kind)
    }
}

pub const fn repeated(number: u32, name: &'static str, kind: FieldType) -> Field {
    Field {
        repeated: true,
        ..field(number, name, kind)
    }
}

pub const fn optional(number: u32, name: &'static str, kind: FieldType) -> Field {
    Field {
        optional: true,
        ..field(number, name, kind)
    }
}
