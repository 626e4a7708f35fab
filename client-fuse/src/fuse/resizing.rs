//! Files whose size a call is changing.
//!
//! The kernel shows each answer to a GETATTR to its caller, and does not keep one that another has overtaken. If it then still believes
//! an older size, a file grows and shrinks again before the write returns. So what was lent is dropped before such a change,
//! and nothing is lent during it.

use holdfast_common::InodeId;
use parking_lot::Mutex;

/// An entry for each call that is under way.
#[derive(Debug, Default)]
pub(super) struct Resizing(Mutex<Vec<InodeId>>);

/// One such call, until it is dropped.
pub(super) struct Resize<'a> {
    all: &'a Resizing,
    inode: InodeId,
}

impl Resizing {
    pub(super) fn begin(&self, inode: InodeId) -> Resize<'_> {
        self.0.lock().push(inode);
        Resize { all: self, inode }
    }

    /// The result of `lend`, if the size is at rest. No change begins meanwhile.
    pub(super) fn unless_under_way<T>(&self, inode: InodeId, lend: impl FnOnce() -> Option<T>) -> Option<T> {
        let under_way = self.0.lock();
        if under_way.contains(&inode) { None } else { lend() }
    }
}

impl Drop for Resize<'_> {
    fn drop(&mut self) {
        let mut under_way = self.all.0.lock();
        if let Some(index) = under_way.iter().position(|inode| *inode == self.inode) {
            under_way.swap_remove(index);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_not_lent_until_the_last_change_of_its_size_has_ended() {
        let resizing = Resizing::default();
        let lent = || [7, 8].map(|inode| resizing.unless_under_way(InodeId(inode), || Some(())).is_some());
        let (first, second) = (resizing.begin(InodeId(7)), resizing.begin(InodeId(7)));
        drop(first);
        assert_eq!(lent(), [false, true]);
        drop(second);
        assert_eq!(lent(), [true, true]);
    }
}
