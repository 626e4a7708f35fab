//! Sends changes of the cluster's health to a webhook. Each volume manager's process watches, and that of the leader sends.

mod ledger;
mod messages;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Result;
use futures::future::BoxFuture;
use holdfast_admin::Admin;
use holdfast_admin::cluster::is_led_by;
use holdfast_admin::health::Status;
use holdfast_control::{Duties, Outcome, Periodic, Stop};
use holdfast_proto::duties::Duty;
use holdfast_security::{Keyring, now_s};

use self::ledger::Ledger;
use crate::alert_target::AlertTarget;
use crate::duties::serve_on_thread;
use crate::roles::keyring_in;
use crate::service::{Context, Service};

const WEBHOOK: Duty = Duty::new("webhook", "the webhook for alerts").tolerating_ms(30_000);
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Alertmanager resolves an alert that is not repeated within five minutes.
const REPETITION: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub(crate) struct Alerter {
    volmgr: String,
    directory: PathBuf,
    target: AlertTarget,
    duties: Duties,
}

impl Service for Alerter {
    fn title(&self) -> String {
        format!("alerts at {}", self.volmgr)
    }

    fn keyring(&self) -> Result<Keyring> {
        keyring_in(&self.directory)
    }

    fn serve<'a>(&'a self, context: &'a Context) -> BoxFuture<'a, Result<()>> {
        let this = self.clone();
        Box::pin(serve_on_thread(self, (&self.duties, &self.volmgr), context, async move |stop| {
            this.repeat(&stop).await
        }))
    }
}

impl Alerter {
    /// `directory` is that of a volume manager.
    pub(crate) fn new(volmgr: &str, directory: &Path, target: AlertTarget) -> Self {
        Self { volmgr: volmgr.to_owned(), directory: directory.to_owned(), target, duties: Duties::default() }
    }

    async fn repeat(&self, stop: &Stop) {
        let mut periodic = Periodic::new(&self.duties, POLL_INTERVAL).until(stop);
        periodic.set_pause(Some(POLL_INTERVAL));
        let (start, mut ledger, mut cluster) = (Instant::now(), Ledger::default(), String::new());
        let repetition = self.target.is_alertmanager.then_some(REPETITION);
        while periodic.next_round().await {
            let Some(status) = stop.cancels(Box::pin(self.status())).await else { break };
            let status = status.ok();
            status.iter().for_each(|it| cluster.clone_from(&it.cluster.cluster));
            // Without a leader, each one that is left sends.
            let sends = status.as_ref().is_none_or(|it| is_led_by(&it.cluster, [self.volmgr.as_str()]));
            ledger.observe(start.elapsed(), status.map(|it| it.problems), sends);
            let Some(news) = ledger.news(repetition) else {
                self.duties.idle(WEBHOOK);
                continue;
            };
            let body = match self.target.is_alertmanager {
                true => messages::for_alertmanager(&cluster, &news, now_s()),
                false => messages::for_slack(&cluster, &news),
            };
            let posting = async {
                self.target.webhook.post("application/json", body.to_string()).await?;
                ledger.delivered();
                anyhow::Ok(Outcome::Done)
            };
            periodic.run(WEBHOOK, "check the receiver, and 'webhook' in [volmgr]", Box::pin(posting)).await;
        }
    }

    async fn status(&self) -> Result<Status> {
        Ok(Status::query(&Admin::connect(&self.volmgr, &self.keyring()?).await?).await?)
    }
}
