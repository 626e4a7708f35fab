//! Tests of the core by subject: sequences of inputs, and the effects that must come.

mod admission;
mod bench;
mod chunks;
mod deadlines;
mod deferred;
mod flush;
mod handover;
mod inline;
mod leases;
mod merging;
mod operations;
mod overload;
mod random;
mod reading;
mod reclaiming;
mod storage;
mod upkeep;
