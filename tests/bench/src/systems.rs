//! The systems under test.

pub(crate) mod ceiling;
pub(crate) mod floor;
pub(crate) mod holdfast;
pub(crate) mod mounted;
pub(crate) mod peer;
pub(crate) mod remote;
