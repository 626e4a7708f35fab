//! Finishes what a thread has just received on that thread (decision 35).
//!
//! Within a burst, small frames and woken [work](crate::begin) are collected instead of being passed to tasks. At its end the thread
//! polls that work, and then writes each connection's frames with one system call.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::sync::Arc;

/// Work that one burst polls. More goes to the runtime, whose other threads can help.
const RESUMED_MAX: usize = 16;

/// Work that has waited, and can go on.
pub(crate) trait Resume {
    fn resume(self: Arc<Self>);
}

/// A connection whose waiting frames this thread has to write.
pub(crate) trait Flush {
    fn flush(&self);
}

#[derive(Default)]
struct Burst {
    is_open: bool,
    resumable_count: usize,
    woken: VecDeque<Arc<dyn Resume>>,
    unflushed: Vec<Arc<dyn Flush>>,
}

thread_local! {
    static BURST: RefCell<Burst> = RefCell::default();
}

/// Runs `receive`, and then the work that it wakes. The caller must hold no lock that such work could take.
pub fn burst<T>(receive: impl FnOnce() -> T) -> T {
    within(RESUMED_MAX, receive)
}

/// A burst that collects only frames.
pub(crate) fn gather<T>(send: impl FnOnce() -> T) -> T {
    within(0, send)
}

fn within<T>(resumable_count: usize, run: impl FnOnce() -> T) -> T {
    let is_outermost = BURST.with_borrow_mut(|burst| {
        let was_open = std::mem::replace(&mut burst.is_open, true);
        if !was_open {
            burst.resumable_count = resumable_count;
        }
        !was_open
    });
    let _ending = is_outermost.then(|| Ending);
    run()
}

/// Ends the burst, also after a panic.
struct Ending;

impl Drop for Ending {
    fn drop(&mut self) {
        while let Some(woken) = BURST.with_borrow_mut(|burst| burst.woken.pop_front()) {
            woken.resume();
        }
        BURST.with_borrow_mut(|burst| (burst.is_open, burst.resumable_count) = (false, 0));
        while let Some(outbox) = BURST.with_borrow_mut(|burst| burst.unflushed.pop()) {
            outbox.flush();
        }
    }
}

/// False if this thread is in no burst, or that has enough work.
pub(crate) fn resume_later(work: impl FnOnce() -> Arc<dyn Resume>) -> bool {
    let add = |burst: &mut Burst| {
        burst.resumable_count = burst.resumable_count.checked_sub(1)?;
        burst.woken.push_back(work());
        Some(())
    };
    // A thread that is ending has no burst.
    BURST.try_with(|burst| add(&mut burst.borrow_mut()).is_some()).unwrap_or(false)
}

/// False if this thread is in no burst.
pub(crate) fn flush_later(outbox: impl FnOnce() -> Arc<dyn Flush>) -> bool {
    let add = |burst: &mut Burst| burst.is_open.then(|| burst.unflushed.push(outbox())).is_some();
    BURST.try_with(|burst| add(&mut burst.borrow_mut())).unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::begin;
    use std::sync::mpsc;
    use std::time::Duration;
    use tokio::sync::oneshot;

    impl Flush for mpsc::Sender<()> {
        fn flush(&self) {
            self.send(()).unwrap();
        }
    }

    #[test]
    fn a_burst_finishes_a_bounded_amount_of_work_on_its_own_thread() {
        let (runtime, (sender, ended)) = (tokio::runtime::Runtime::new().unwrap(), mpsc::channel());
        let here = std::thread::current().id();
        let waiting = |_| {
            let ((wake, woken), sender) = (oneshot::channel(), sender.clone());
            begin(runtime.handle(), "test", async move {
                let () = woken.await.unwrap();
                sender.send(std::thread::current().id() == here).unwrap();
            });
            wake
        };
        let wakes = Vec::from_iter((0..RESUMED_MAX + 2).map(waiting));
        burst(|| wakes.into_iter().for_each(|wake| wake.send(()).unwrap()));
        let are_here = (0..RESUMED_MAX + 2).map(|_| ended.recv_timeout(Duration::from_secs(60)).unwrap());
        assert_eq!(are_here.filter(|is_here| *is_here).count(), RESUMED_MAX);
    }

    #[test]
    fn frames_are_written_when_the_outermost_burst_ends_even_by_a_panic() {
        let (sender, flushed) = mpsc::channel();
        let queue = || flush_later(|| Arc::new(sender.clone()));
        let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            burst(|| std::panic::panic_any((gather(queue), flushed.try_iter().count())))
        }));
        assert_eq!(outcome.unwrap_err().downcast_ref(), Some(&(true, 0_usize)));
        assert_eq!((flushed.try_iter().count(), queue()), (1, false));
    }
}
