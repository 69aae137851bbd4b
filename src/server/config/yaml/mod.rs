//! YAML as etcd reads it. That is YAML 1.1, whereas the parser implements YAML 1.2.
//!
//! `encoding` turns a file into text, and `spacing` adds the white space that only YAML 1.2 requires.
//! `document` builds the tree and resolves merge keys, and `scalar` finds the types of the values.

mod document;
mod encoding;
mod scalar;
mod spacing;

pub use document::{Document, Entry, Node};
pub use encoding::read_file;
