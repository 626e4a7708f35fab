//! Runs background work in rounds: the pauses, retries, cancellation, logging and duty reports (decision 10).

use std::convert::Infallible;
use std::fmt::Display;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::task::Poll;
use std::time::Duration;

use backon::Retryable;
use futures::FutureExt;
use holdfast_common::Backoff;
use holdfast_proto::duties::Key;

use crate::{Duties, EVENT_TARGET, Stop};

/// The result of an attempt that did not fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// A success, which ends a failure.
    Done,
    /// No work is left, which also ends a failure.
    Idle,
    /// The duty's state stays, for example because another process does the work.
    Unchanged,
}

impl Duties {
    /// Runs `work` once and records the result; a panic is a failure. Logs each new error, and the recovery. False after a failure.
    pub async fn attempt<E: Display>(
        &self,
        key: Key,
        remedy: &str,
        work: impl Future<Output = Result<Outcome, E>>,
    ) -> bool {
        let (before, mut work) = (self.error_of(&key), Box::pin(work));
        let result =
            std::future::poll_fn(|context| match catch_unwind(AssertUnwindSafe(|| work.as_mut().poll(context))) {
                Ok(polled) => polled.map_err(|error| format!("{error:#}")),
                Err(_) => Poll::Ready(Err("internal error; see the process's standard error".to_owned())),
            });
        let result = result.await;
        match &result {
            Ok(Outcome::Done) => self.succeeded(key.clone()),
            Ok(Outcome::Idle) => self.idle(key.clone()),
            Ok(Outcome::Unchanged) => {}
            Err(error) => self.failed(key.clone(), error, remedy),
        }
        match (&result, self.error_of(&key)) {
            // A full duty log records nothing.
            (Err(error), now) if now.is_none() || now != before => {
                tracing::error!("{key} failed, and keeps trying: {error}")
            }
            (Ok(Outcome::Done | Outcome::Idle), _) if before.is_some() => {
                tracing::info!(target: EVENT_TARGET, "{key} works again")
            }
            _ => {}
        }
        result.is_ok()
    }
}

/// Paces a loop of the form `while periodic.next_round().await { periodic.run(..).await }`. A round may run several duties.
#[derive(Debug)]
pub struct Periodic {
    duties: Duties,
    stop: Stop,
    interval: Duration,
    retries: Backoff,
    /// What is left of `retries` during consecutive failures.
    backoff: Backoff,
    has_failed: bool,
    /// Replaces the interval once.
    pause: Option<Duration>,
}

impl Periodic {
    /// The first round begins at once, and each other one `interval` after the end of the last.
    #[must_use]
    pub fn new(duties: &Duties, interval: Duration) -> Self {
        let (duties, retries, pause) = (duties.clone(), Backoff::new(interval, interval), Some(Duration::ZERO));
        Self { duties, stop: Stop::default(), interval, retries, backoff: retries, has_failed: false, pause }
    }

    /// Sets the pauses after rounds with a failure.
    #[must_use]
    pub fn retrying(self, retries: Backoff) -> Self {
        Self { retries, backoff: retries, ..self }
    }

    /// The stop ends a pause, and cancels [`Self::run`].
    #[must_use]
    pub fn until(self, stop: &Stop) -> Self {
        Self { stop: stop.clone(), ..self }
    }

    /// Sets the pause before the next round only. `None` leaves it to the interval and the retries.
    pub fn set_pause(&mut self, pause: Option<Duration>) {
        self.pause = pause;
    }

    fn take_pause(&mut self) -> Duration {
        let regular = if std::mem::take(&mut self.has_failed) {
            self.backoff.next_pause()
        } else {
            self.backoff = self.retries;
            self.interval
        };
        self.pause.take().unwrap_or(regular)
    }

    /// Waits for the next round; false after the stop. Drop the future to begin the round early.
    pub async fn next_round(&mut self) -> bool {
        let pause = self.take_pause();
        self.stop.cancels(tokio::time::sleep(pause)).await.is_some()
    }

    /// See [`Duties::attempt`].
    pub async fn run<E: Display>(
        &mut self,
        key: impl Into<Key>,
        remedy: &str,
        work: impl Future<Output = Result<Outcome, E>>,
    ) {
        self.has_failed |=
            self.stop.cancels(self.duties.attempt(key.into(), remedy, Box::pin(work))).await == Some(false);
    }
}

/// Repeats `query` until its value `is_done` or the pauses end, and returns the last value. An error ends it at once.
pub async fn poll_until<T, E, F: Future<Output = Result<T, E>>>(
    pauses: impl backon::Backoff,
    mut query: impl FnMut() -> F,
    is_done: impl Fn(&T) -> bool,
) -> Result<T, E> {
    let attempt = || query().map(Err::<Infallible, _>);
    let Err(last) = attempt.retry(pauses).when(|found| found.as_ref().is_ok_and(|value| !is_done(value))).await;
    last
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use holdfast_proto::duties::Duty;

    use super::*;

    const WORK: Duty = Duty::new("work", "work");

    #[tokio::test]
    async fn failures_are_reported_and_retried_with_growing_pauses_until_they_end() {
        let duties = Duties::default();
        let mut periodic = Periodic::new(&duties, Duration::from_millis(60)).retrying(Backoff::from_ms(1, 3));
        assert_eq!(periodic.take_pause(), Duration::ZERO);
        for (result, pause_ms, is_failing) in [
            (Err("full"), 1, true),
            (Err("full"), 2, true),
            (Err("full"), 3, true),
            (Ok(Outcome::Done), 60, false),
            (Err("full"), 1, true),
            (Ok(Outcome::Unchanged), 60, true),
            (Ok(Outcome::Idle), 60, false),
        ] {
            periodic.run(WORK, "", ready(result)).await;
            assert_eq!((periodic.take_pause().as_millis(), duties.is_failing(WORK)), (pause_ms, is_failing));
        }
    }

    #[tokio::test]
    async fn polling_ends_with_the_wanted_value_an_error_or_the_last_pause() {
        for (answers, expected) in
            [([Ok(1), Ok(9), Ok(3)], Ok(9)), ([Ok(1), Err("down"), Ok(9)], Err("down")), ([Ok(1), Ok(2), Ok(3)], Ok(3))]
        {
            let mut answers = answers.into_iter();
            let query = || ready(answers.next().unwrap());
            assert_eq!(poll_until(Backoff::LOCAL.take(2), query, |value| *value == 9).await, expected);
        }
    }

    #[tokio::test]
    async fn a_panic_is_a_failure() {
        let duties = Duties::default();
        assert!(!duties.attempt::<&str>(WORK.into(), "", async { panic!("a broken invariant") }).await);
        assert!(duties.is_failing(WORK));
    }

    #[tokio::test]
    async fn a_stop_cancels_the_work_and_the_pause_without_a_report() {
        let (duties, (running, stop)) = (Duties::default(), Stop::channel());
        let mut periodic = Periodic::new(&duties, Duration::MAX).until(&stop);
        assert!(periodic.next_round().await && !stop.is_requested());
        tokio::join!(periodic.run::<&str>(WORK, "", pending()), async { drop(running) });
        assert!(!periodic.next_round().await && stop.is_requested() && duties.reports().is_empty());
    }
}
