//! Shows what etcd's client libraries and its gRPC proxy make of each difference from etcd on a stream.
//! None may lose an event silently, hang, or call a handler wrongly.

mod application;
mod locks;
mod shared_proxy;
mod users;
mod watches;
