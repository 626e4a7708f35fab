//! Runs one operation at a time for each name. An operation continues when its caller times out.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, timeout_at};
use tonic::{Response, Status};

use crate::error::{Error, Result};
use crate::server::Reply;

/// Shorter than the sidecars' default timeout of 10 s, so that they receive the progress.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(8);
const RUNNING_MAX: usize = 512;
const FAILURES_MAX: usize = 512;

#[derive(Default)]
pub(crate) struct Operations {
    /// With their progress, if they report any.
    running: Mutex<BTreeMap<String, String>>,
    /// Of operations that reported progress and outlasted their caller. The retry gets the error; otherwise the user would only see timeouts.
    failures: Mutex<BTreeMap<String, Error>>,
    finished: Notify,
}

struct Turn {
    operations: Arc<Operations>,
    name: String,
}

impl Operations {
    pub(crate) async fn run<T: Send + 'static>(
        self: &Arc<Self>,
        name: &str,
        work: BoxFuture<'static, Result<T>>,
    ) -> Reply<T> {
        let turn = self.wait_for_turn(name).await?;
        if let Some(error) = self.failures.lock().remove(name) {
            return Err(error.into());
        }
        let (sender, receiver) = oneshot::channel();
        tokio::spawn(async move {
            if let Err(Err(error)) = sender.send(work.await) {
                turn.fail_unheard(error);
            }
        });
        Ok(Response::new(receiver.await.map_err(|_| Status::aborted("the operation was interrupted"))??))
    }

    /// Only for the operation that runs under this name.
    pub(crate) fn report(&self, name: &str, progress: &str) {
        self.running.lock().insert(name.to_owned(), format!(": {progress}"));
    }

    async fn wait_for_turn(self: &Arc<Self>, name: &str) -> Result<Turn> {
        let deadline = Instant::now() + QUEUE_TIMEOUT;
        loop {
            let finished = self.finished.notified();
            match self.take_turn(name) {
                Err(_) if Instant::now() < deadline => _ = timeout_at(deadline, finished).await,
                outcome => return outcome,
            }
        }
    }

    fn take_turn(self: &Arc<Self>, name: &str) -> Result<Turn> {
        let (mut running, name) = (self.running.lock(), name.to_owned());
        if let Some(progress) = running.get(&name).cloned() {
            return Err(Error::Pending { name, progress });
        }
        if running.len() >= RUNNING_MAX {
            return Err(Error::Overloaded);
        }
        running.insert(name.clone(), String::new());
        Ok(Turn { operations: Arc::clone(self), name })
    }
}

impl Turn {
    fn fail_unheard(self, error: Error) {
        tracing::warn!(name = self.name, %error, "an operation failed after its caller had gone");
        if self.operations.running.lock().get(&self.name).is_some_and(|progress| !progress.is_empty()) {
            let mut failures = self.operations.failures.lock();
            if failures.len() >= FAILURES_MAX {
                failures.pop_first();
            }
            failures.insert(self.name.clone(), error);
        }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.operations.running.lock().remove(&self.name);
        self.operations.finished.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;

    #[tokio::test]
    async fn an_abandoned_operation_continues_and_its_retry_gets_the_error_once() {
        let (operations, (finish, finished)) = (Arc::<Operations>::default(), oneshot::channel::<Result<()>>());
        let succeed = |name| operations.run(name, async { Ok(()) }.boxed());
        assert!(operations.run("a", finished.map(Result::unwrap).boxed()).now_or_never().is_none());
        operations.report("a", "half");
        assert_eq!(operations.take_turn("a").err().unwrap().to_string(), "an operation on 'a' is in progress: half");
        succeed("b").await.unwrap();
        finish.send(Err(Error::TooSmall)).unwrap();
        assert_eq!(succeed("a").await.unwrap_err().code(), tonic::Code::OutOfRange);
        succeed("a").await.unwrap();
    }
}
