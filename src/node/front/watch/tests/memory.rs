//! The memory for an idle watch.

use super::store::config;
use crate::watch::Watches;
use quoin_protocol::api::WatchCreate;

#[test]
fn an_idle_watch_takes_little_memory() {
    const COUNT: usize = 1 << 17;
    let mut watches = Watches::new(config());
    let streams: Vec<_> = (0..16u32).map(|owner| watches.open(owner, None)).collect();
    for number in 0..COUNT {
        let key = format!("/registry/pods/{number:08}");
        let create = WatchCreate {
            key: key.as_bytes(),
            start_revision: 1,
            ..WatchCreate::default()
        };
        let stream = streams[number % streams.len()];
        watches.create(stream, &create, 0, 0).unwrap();
    }
    // The allocator adds a header and rounding to each key.
    let bytes = (watches.memory() + COUNT * 16) / COUNT;
    assert!(bytes <= 150, "{bytes} bytes each");
    for stream in streams {
        watches.close(stream);
    }
    // Removal takes several turns of bounded length.
    assert!(!watches.is_empty());
    while watches.has_work() {
        watches.registry().begin_turn();
    }
    assert!(watches.is_empty());
}
