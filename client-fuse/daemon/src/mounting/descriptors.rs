//! The file descriptors that pass between the processes of a mount. Other releases know them by these names.

use std::io;
use std::os::fd::{AsFd, OwnedFd};

use anyhow::{Context as _, Result};

/// A name may occur several times.
#[derive(Default)]
pub(crate) struct Descriptors(pub(crate) Vec<(String, OwnedFd)>);

impl Descriptors {
    pub(crate) const FUSE: &str = "fuse";
    /// The reservation of the client key.
    pub(crate) const KEY: &str = "key";
    /// The listeners for flush requests.
    pub(crate) const FLUSH: &str = "flush";
    /// The file that `umount` waits for.
    pub(crate) const LOCK: &str = "lock";
    pub(crate) const METRICS: &str = "metrics";
    pub(crate) const LEDGER: &str = "ledger";
    /// A file whose length is the number of workers that were started.
    pub(crate) const GENERATIONS: &str = "generations";
    /// A socket pair. A keeper and its workers keep one end open, so the other shows when all have exited.
    pub(crate) const WORKERS: &str = "workers";
    pub(crate) const HEARTBEAT: &str = "heartbeat";
    pub(crate) const MOUNT_STATE: &str = "mount_state";
    pub(crate) const CLIENT_STATE: &str = "client_state";
    pub(crate) const LOG: &str = "log";
    pub(crate) const BINARY: &str = "binary";

    pub(crate) fn one(name: &str, descriptor: impl AsFd) -> io::Result<Self> {
        let mut one = Self::default();
        one.add(name, [descriptor]).map(|()| one)
    }

    /// Adds duplicates.
    pub(crate) fn add(&mut self, name: &str, descriptors: impl IntoIterator<Item = impl AsFd>) -> io::Result<()> {
        for descriptor in descriptors {
            self.0.push((name.to_owned(), descriptor.as_fd().try_clone_to_owned()?));
        }
        Ok(())
    }

    pub(crate) fn add_all(&mut self, other: &Self) -> io::Result<()> {
        other.0.iter().try_for_each(|(name, descriptor)| self.add(name, [descriptor]))
    }

    pub(crate) fn named(&self, name: &str) -> impl Iterator<Item = &OwnedFd> {
        self.0.iter().filter(move |(other, _)| other == name).map(|(_, descriptor)| descriptor)
    }

    pub(crate) fn take_all(&mut self, name: &str) -> Vec<OwnedFd> {
        self.0.extract_if(.., |(other, _)| other == name).map(|(_, descriptor)| descriptor).collect()
    }

    pub(crate) fn take<T: From<OwnedFd>>(&mut self, name: &str) -> Result<T> {
        self.take_all(name).pop().map(T::from).with_context(|| format!("the descriptor '{name}' is missing"))
    }
}
