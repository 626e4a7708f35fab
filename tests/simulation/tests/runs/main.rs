//! Runs of the whole simulation.

mod cache_groups;
mod overload;
mod recovery;
mod sabotage;
mod seeds;
