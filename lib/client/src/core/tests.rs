//! Tests of the core by subject: sequences of inputs, and the effects that must come.

pub(crate) mod bench;
mod random;
