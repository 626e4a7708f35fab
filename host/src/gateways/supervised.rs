//! Restarts a configured gateway, and shows in `holdfast status` when it fails or has stopped. It never stops the host: its volume
//! may depend on the host's roles, or may not exist yet.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use futures::future::BoxFuture;
use holdfast_common::Backoff;
use holdfast_control::{Duties, Outcome, Periodic};
use holdfast_proto::duties::{Duty, Severity};
use holdfast_security::Keyring;
use holdfast_serving::Address;
use tracing::Instrument as _;

use crate::duties::publishing;
use crate::roles::keyring_in;
use crate::service::{Context, Service};

const START: Duty = Duty::new("gateway_start", "starting the gateway").tolerating_ms(15_000);
const START_REMEDY: &str = "correct that, or change its configuration and run 'systemctl restart holdfast'";
const STOPPED: Duty = Duty::new("gateway_stopped", "the gateway").tolerating_ms(30_000);
const STOPPED_REMEDY: &str = "if it is still needed, run 'systemctl start holdfast' on that host";
const DIED_REMEDY: &str = "if it is still needed, run 'systemctl start holdfast' on that host; \
    otherwise this counts as a problem for an hour, or until its credential is revoked";
/// A gateway that has failed while serving must last this long before its restart counts as a success.
const PROBATION: Duration = Duration::from_secs(60);

pub(crate) struct Supervised {
    pub(super) gateway: Box<dyn Service>,
    pub(super) volmgr: String,
    /// The directory of one of the host's nodes. Its certificate works even if the gateway's own credential does not.
    pub(crate) node: Option<PathBuf>,
}

impl Service for Supervised {
    fn title(&self) -> String {
        self.gateway.title()
    }

    fn keyring(&self) -> Result<Keyring> {
        self.node.as_deref().map_or_else(|| self.gateway.keyring(), keyring_in)
    }

    fn address(&self) -> Option<Address> {
        self.gateway.address()
    }

    fn serve<'a>(&'a self, context: &'a Context) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            context.settle();
            let (duties, title) = (Duties::default(), self.title());
            let work = Box::pin(self.keep_running(context, &duties)).instrument(tracing::error_span!("gateway", title));
            // A running S3 gateway reports under its plain title.
            publishing(&duties, format!("configured {title}"), &self.volmgr, self, work).await
        })
    }
}

impl Supervised {
    /// Fails only if the gateway's stop does.
    async fn keep_running(&self, Context { stop, json, .. }: &Context, duties: &Duties) -> Result<()> {
        duties.fail_if_silent(STOPPED, "its process has died or cannot reach the volume managers", DIED_REMEDY);
        // The stop must not cancel a round, which has to flush.
        let mut periodic = Periodic::new(duties, Duration::ZERO).retrying(Backoff::BACKGROUND);
        let (mut has_served, mut stopped) = (false, Ok(()));
        while stop.cancels(periodic.next_round()).await.is_some() {
            let context = Context::new(stop.clone(), *json);
            let confirm = async {
                context.settled().await;
                if std::mem::replace(&mut has_served, true) {
                    tokio::time::sleep(PROBATION).await;
                }
                duties.succeeded(START);
                std::future::pending().await
            };
            let round = async {
                let ended: Result<()> =
                    tokio::select! { biased; never = confirm => never, ended = self.gateway.serve(&context) => ended };
                if !stop.is_requested() {
                    return ended.and(Err(anyhow::anyhow!("it stopped by itself")));
                }
                // A start that fails during the stop had nothing to flush.
                if context.is_settled() {
                    stopped = ended;
                }
                Ok(Outcome::Unchanged)
            };
            periodic.run(START, START_REMEDY, round).await;
        }
        duties.fail_if_silent(STOPPED.graded(Severity::Note), "it was stopped", STOPPED_REMEDY);
        stopped
    }
}

#[cfg(test)]
mod tests {
    use holdfast_control::Stop;
    use tokio::sync::watch;

    use super::*;

    /// Counts its starts. It panics after the first, and cannot flush.
    struct Faulty(watch::Sender<u32>);

    impl Service for Faulty {
        fn title(&self) -> String {
            String::new()
        }

        fn keyring(&self) -> Result<Keyring> {
            Ok(Keyring::default())
        }

        fn serve<'a>(&'a self, context: &'a Context) -> BoxFuture<'a, Result<()>> {
            Box::pin(async move {
                context.settle();
                tokio::task::yield_now().await;
                self.0.send_modify(|count| *count += 1);
                assert!(*self.0.borrow() > 1);
                context.stop.requested().await;
                anyhow::bail!("cannot flush")
            })
        }
    }

    /// Fails to start at the moment of the stop.
    struct Unready;

    impl Service for Unready {
        fn title(&self) -> String {
            String::new()
        }

        fn keyring(&self) -> Result<Keyring> {
            Ok(Keyring::default())
        }

        fn serve<'a>(&'a self, context: &'a Context) -> BoxFuture<'a, Result<()>> {
            Box::pin(async move {
                context.stop.requested().await;
                anyhow::bail!("cannot start")
            })
        }
    }

    #[tokio::test]
    async fn a_start_that_fails_during_the_stop_does_not_fail_the_stop() {
        let (running, stop) = Stop::channel();
        let supervised = Supervised { gateway: Box::new(Unready), volmgr: String::new(), node: None };
        let (context, duties) = (Context::new(stop, false), Duties::default());
        let request_stop = async {
            tokio::time::sleep(Duration::from_millis(100)).await;
            drop(running);
        };
        tokio::join!(supervised.keep_running(&context, &duties), request_stop).0.unwrap();
    }

    #[tokio::test]
    async fn a_crashed_gateway_is_restarted_and_stays_reported_and_its_stop_is_awaited() {
        let ((starts, mut seen), (running, stop)) = (watch::channel(0), Stop::channel());
        let supervised = Supervised { gateway: Box::new(Faulty(starts)), volmgr: String::new(), node: None };
        let (context, duties) = (Context::new(stop, false), Duties::default());
        let observe = async {
            seen.wait_for(|count| *count == 2).await.unwrap();
            assert!(duties.is_failing(START));
            drop(running);
        };
        let (stopped, ()) = tokio::join!(supervised.keep_running(&context, &duties), observe);
        assert_eq!(stopped.unwrap_err().to_string(), "cannot flush");
    }
}
