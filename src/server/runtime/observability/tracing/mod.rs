//! Distributed tracing. Workers put the sampled requests into a `queue`, and the thread of the `exporter`
//! sends their `spans` to a collector of OpenTelemetry. Nothing waits for that thread.

pub mod exporter;
pub mod queue;
pub mod spans;
