//! What a read keeps from one attempt to the next.
//!
//! A read may start over without another barrier: it then sees a newer root, which still contains every write that it
//! had to see.

use crate::access::identity::Caller;
use crate::requests::parked::Work;
use quoin_node_base::loading::PageWait;
use std::rc::Rc;

/// The call of a read.
#[derive(Debug)]
pub struct ReadCall {
    /// The client's number for the request.
    pub number: u64,
    /// Whether the response is a stream of messages.
    pub streamed: bool,
    pub since_ns: u64,
    /// How long the client waits, in milliseconds; 0 if it has not said.
    pub timeout_ms: u16,
    pub caller: Option<Rc<Caller>>,
    pub pages: PageWait,
    /// The memory that was reserved for this attempt, because an earlier one had too little.
    pub reserved: usize,
    /// The most bytes that the response may have in this attempt.
    pub budget: usize,
}

/// All that a read needs to start over.
#[derive(Debug)]
pub struct SavedRead {
    pub call: ReadCall,
    pub work: Work,
    pub body: Vec<u8>,
}
