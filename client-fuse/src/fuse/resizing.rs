//! Files whose size a call is changing.
//!
//! The kernel shows each answer to a GETATTR to its caller, and does not keep one that another has overtaken. If it then still believes
//! an older size, a file grows and shrinks again before the write returns. So what was lent is dropped before such a change,
//! and nothing is lent during it.

use holdfast_client::kernel::DIGESTION;
use holdfast_common::InodeId;
use holdfast_metrics::serial::Mutex;
use std::collections::HashMap;
use std::time::Instant;

/// Files that the kernel knows, and that were not lent since a change of their size began.
#[derive(Debug, Default)]
pub(super) struct Resizing(Mutex<HashMap<InodeId, Resized>>);

#[derive(Debug, Default)]
struct Resized {
    /// Calls that are under way.
    calls_count: u32,
    /// Time at which the last direct write was answered.
    written: Option<Instant>,
}

/// One call that changes a size, until it is dropped.
pub(super) struct Resize<'a> {
    all: &'a Resizing,
    inode: InodeId,
    is_direct: bool,
}

impl Resizing {
    /// `take_back` drops what was lent.
    pub(super) fn begin(&self, inode: InodeId, take_back: impl FnOnce()) -> Resize<'_> {
        let mut all = self.0.lock();
        if !all.contains_key(&inode) {
            take_back();
        }
        all.entry(inode).or_default().calls_count += 1;
        Resize { all: self, inode, is_direct: false }
    }

    /// The result of `lend`, if the size is at rest. No change begins meanwhile.
    pub(super) fn unless_under_way<T>(&self, inode: InodeId, lend: impl FnOnce() -> Option<T>) -> Option<T> {
        let mut all = self.0.lock();
        let is_under_way =
            |file: &Resized| file.calls_count > 0 || file.written.is_some_and(|at| at.elapsed() < DIGESTION);
        if all.get(&inode).is_some_and(is_under_way) {
            return None;
        }
        all.remove(&inode);
        lend()
    }

    pub(super) fn forget(&self, inode: InodeId) {
        self.0.lock().remove(&inode);
    }
}

impl Resize<'_> {
    /// A direct write counts until the kernel has taken in its answer. It is the one change during which the kernel keeps attributes, and
    /// the kernel calls them valid a moment before it sets their size.
    pub(super) fn of_direct_write(mut self) -> Self {
        self.is_direct = true;
        self
    }
}

impl Drop for Resize<'_> {
    fn drop(&mut self) {
        self.all.0.lock().entry(self.inode).and_modify(|file| {
            file.calls_count = file.calls_count.saturating_sub(1);
            file.written = self.is_direct.then(Instant::now).or(file.written);
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: InodeId = InodeId(7);

    fn lend(resizing: &Resizing, inode: InodeId) -> bool {
        resizing.unless_under_way(inode, || Some(())).is_some()
    }

    #[test]
    fn a_file_is_not_lent_until_the_last_change_of_its_size_has_ended() {
        let resizing = Resizing::default();
        let [first, second] = [(); 2].map(|()| resizing.begin(FILE, || {}));
        drop(first);
        assert_eq!([FILE, InodeId(8)].map(|inode| lend(&resizing, inode)), [false, true]);
        drop(second);
        assert!(lend(&resizing, FILE));
    }

    #[test]
    fn after_a_direct_write_a_file_is_lent_only_when_the_kernel_has_had_its_time() {
        let (resizing, began) = (Resizing::default(), Instant::now());
        drop(resizing.begin(FILE, || {}).of_direct_write());
        while !lend(&resizing, FILE) {
            std::thread::yield_now();
        }
        assert!(began.elapsed() >= DIGESTION);
    }

    #[test]
    fn each_loan_is_taken_back_once() {
        let (resizing, mut taken_count) = (Resizing::default(), 0);
        for (is_lent_before, wanted_count) in [(true, 1), (false, 1), (true, 2)] {
            assert!(!is_lent_before || lend(&resizing, FILE));
            drop(resizing.begin(FILE, || taken_count += 1));
            assert_eq!(taken_count, wanted_count);
        }
    }
}
