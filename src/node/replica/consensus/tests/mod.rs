//! Tests with several members in one thread, which also delivers their messages.

mod net;

mod recovery;
mod replay;

mod rules;

mod blocked;
mod chaos;

mod first_election;
mod internals;
mod membership;

mod back_pressure;

mod slow_disks;

mod priority;

mod read_quorum;

mod divergence;
