//! Inodes, their names and their extended attributes.

pub(crate) mod ancestry;
