//! State of the volume as a whole: its configuration, feature level, time, policy and barrier.

pub(crate) mod clock;
pub(crate) mod holds;
pub(crate) mod rates;
pub(crate) mod replica;
pub(crate) mod tenure;
