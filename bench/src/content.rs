//! The bytes from which the loads cut their values.

use std::io::Write as _;

use crate::keys::Rng;

/// What values consist of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Content {
    /// Bytes that do not compress.
    Random,
    /// Text that, at ten kilobytes, compresses like the pod in Kubernetes' own benchmarks.
    Objects,
}

const WORDS: &str = "annotations apiVersion args cluster command conditions config container \
    controller cpu default deployment env failure field generation host image index io key \
    kubernetes labels last limits liveness manager memory metadata mount name namespace node \
    operation owner path period pod policy port probe protocol readiness ref replicas requests \
    resources restart secret security service source spec status threshold time type value volume";

/// The number of different fields, the words of each, and the share of them that has a random id. These
/// three set the ratios. With Zstandard at level 1 it is 3.1, as for that pod; with LZ4 it is 2.0 instead of 2.5.
const FIELDS: u64 = 300;
const FIELD_WORDS: u64 = 6;
const ID_SHARE: f64 = 0.45;

impl Content {
    /// Returns the name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Content::Random => "random",
            Content::Objects => "objects",
        }
    }

    /// Returns bytes of which all sections of the same length compress about equally well.
    pub fn bytes(self, length: usize, seed: u64) -> Vec<u8> {
        let mut random = Rng::new(seed);
        match self {
            Content::Random => (0..length).map(|_| random.next_u64() as u8).collect(),
            Content::Objects => objects(length, &mut random),
        }
    }
}

fn objects(length: usize, random: &mut Rng) -> Vec<u8> {
    let words = Vec::from_iter(WORDS.split_whitespace());
    let mut field = |_| {
        let word = |_| words[random.below(words.len() as u64) as usize];
        Vec::from_iter((0..FIELD_WORDS).map(word)).join(".")
    };
    let fields = Vec::from_iter((0..FIELDS).map(&mut field));
    let mut text = Vec::with_capacity(length);
    while text.len() < length {
        let field = &fields[random.below(FIELDS) as usize];
        let written = if random.unit() < ID_SHARE {
            write!(text, "\"{field}\":\"{:016x}\",", random.next_u64())
        } else {
            write!(text, "\"{field}\":{{}},")
        };
        written.expect("a vector takes all bytes");
    }
    text.truncate(length);
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use flate2::{Compression, write::DeflateEncoder};

    fn ratio(value: &[u8]) -> f64 {
        let mut encoder = DeflateEncoder::new(Vec::new(), Compression::default());
        encoder.write_all(value).unwrap();
        value.len() as f64 / encoder.finish().unwrap().len() as f64
    }

    #[test]
    fn each_section_compresses_as_its_content_says() {
        for (content, expected) in [(Content::Random, 0.99..1.0), (Content::Objects, 3.1..3.7)] {
            let bytes = content.bytes(200_000, 7);
            assert_eq!(bytes.len(), 200_000);
            for ratio in bytes.chunks(10_000).map(ratio) {
                assert!(expected.contains(&ratio), "{content:?}: {ratio}");
            }
        }
    }
}
