//! Runs of the whole simulation.

mod overload;
mod recovery;
mod sabotage;
mod seeds;
