//! The user and the program of a request, for rate limits and `holdfast top`.

use crate::proc::number_in;
use holdfast_client::Caller;
use holdfast_fuse::Call;
use holdfast_proto::activity::Source;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::fs;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A read of `/proc` takes a thousandth of this. A file server's thread changes its user between requests, so it is short.
const VALIDITY: Duration = Duration::from_millis(20);

/// By thread, and by the user that the request names.
type Known = HashMap<(u32, Option<u32>), Arc<Caller>>;

/// The recent callers, and the time at which they are all forgotten.
#[derive(Default)]
pub(super) struct Sources(Mutex<(Known, Option<Instant>)>);

fn source_of(thread: u32, uid: Option<u32>) -> Source {
    let status = fs::read(format!("/proc/{thread}/status")).unwrap_or_default();
    // Threads may have names of their own.
    let name = number_in::<u32>(&status, "Tgid:").and_then(|process| fs::read(format!("/proc/{process}/comm")).ok());
    let program = String::from_utf8_lossy(name.unwrap_or_default().trim_ascii_end()).into_owned();
    Source { uid: uid.or_else(|| super::caller::uid_in(&status)), program, ..Source::default() }
}

impl Sources {
    pub(super) fn of(&self, call: &Call) -> Option<Arc<Caller>> {
        // Nobody waits for these, and they name no thread.
        if matches!(call.operation(), "release" | "releasedir") {
            return None;
        }
        let key @ (thread, uid) = (call.thread(), call.ids().map(|(uid, _)| uid));
        Some(self.known(key).unwrap_or_else(|| {
            let caller = Arc::new(Caller { source: source_of(thread, uid), directory: None });
            self.0.lock().0.insert(key, Arc::clone(&caller));
            caller
        }))
    }

    fn known(&self, key: (u32, Option<u32>)) -> Option<Arc<Caller>> {
        let ((known, until), now) = (&mut *self.0.lock(), Instant::now());
        if until.is_none_or(|it| it <= now) {
            known.clear();
            *until = Some(now + VALIDITY);
        }
        known.get(&key).cloned()
    }
}
