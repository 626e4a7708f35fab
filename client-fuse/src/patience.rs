//! Waiting for the kernel with a limit: what touches a mounted file system may never come back.

use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;

/// A file system that has not answered by then is taken to hang.
pub(crate) const PROBE_LIMIT: Duration = Duration::from_secs(3);

/// Whether the connection of a file's FUSE mount has ended, or ends during the call. `None` if it hangs.
pub(crate) fn is_disconnected(path: &Path) -> Option<bool> {
    let path = path.to_owned();
    // Not stat(2): the kernel answers that by itself for a second more.
    let space = within(PROBE_LIMIT, move || nix::sys::statvfs::statvfs(&path))?;
    Some(matches!(space, Err(nix::Error::ENOTCONN | nix::Error::ECONNABORTED)))
}

/// Runs `work` on a thread of its own and waits so long for it. None: it has not come back; the thread is left to its fate.
///
/// A new thread is in the mount namespace of the one that starts it.
pub(crate) fn within<T: Send + 'static>(limit: Duration, work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    let (sender, receiver) = mpsc::sync_channel(1);
    spawn("holdfast-probe", move || sender.send(work()))?;
    receiver.recv_timeout(limit).ok()
}

/// As [`within`], for an async task: blocks no thread of its runtime.
pub(crate) async fn within_async<T: Send + 'static>(
    limit: Duration,
    work: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    let (sender, receiver) = tokio::sync::oneshot::channel();
    spawn("holdfast-unmount", move || sender.send(work()))?;
    tokio::time::timeout(limit, receiver).await.ok()?.ok()
}

/// The result is dropped: nobody listens any more if the limit has passed.
pub(crate) fn spawn<T: Send + 'static>(name: &str, work: impl FnOnce() -> T + Send + 'static) -> Option<()> {
    std::thread::Builder::new().name(name.into()).spawn(work).ok().map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_comes_back_in_time_is_returned_and_what_hangs_is_left() {
        assert_eq!(within(Duration::from_secs(10), || 7), Some(7));
        let (_keep, forever) = mpsc::channel::<()>();
        assert_eq!(within(Duration::from_millis(20), move || forever.recv().is_ok()), None);
    }
}
