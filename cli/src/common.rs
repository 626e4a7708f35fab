//! Shared parts of the commands: addresses, connections, prompts and output.

pub(crate) mod admin;
pub(crate) mod backups;
pub(crate) mod confirm;
pub(crate) mod disks;
pub(crate) mod job;
pub(crate) mod keys;
pub(crate) mod lag;
pub(crate) mod layout;
pub(crate) mod lists;
pub(crate) mod location;
pub(crate) mod matches;
pub(crate) mod mounts;
pub(crate) mod objects;
pub(crate) mod output;
pub(crate) mod own;
pub(crate) mod owners;
pub(crate) mod place;
pub(crate) mod progress;
pub(crate) mod survival;
pub(crate) mod trees;
pub(crate) mod values;
pub(crate) mod version;
