//! The harnesses for formats that a fuzzer does not find without valid examples. In each module, `seeds`
//! returns such examples, and `run` checks one input and returns whether the product has accepted it.

pub mod backup;
pub mod certificate_path;
pub mod client_hello;
pub mod peer_frame;

/// Writes the seeds of a target to the directory from which `cargo fuzz` starts.
#[cfg(not(test))]
pub fn add_to_corpus(target: &str, seeds: Vec<Vec<u8>>) {
    let corpus = format!("{}/corpus/{target}", env!("CARGO_MANIFEST_DIR"));
    std::fs::create_dir_all(&corpus).expect("a writable checkout");
    for (number, seed) in seeds.iter().enumerate() {
        std::fs::write(format!("{corpus}/seed-{number}"), seed).expect("a writable checkout");
    }
}
