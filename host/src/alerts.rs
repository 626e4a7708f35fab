//! Sends changes of the cluster's health to a webhook. Each volume manager's process watches, and that of the leader sends.

mod ledger;
mod messages;

use std::time::{Duration, Instant};

use holdfast_admin::cluster::is_led_by;
use holdfast_admin::health::Status;
use holdfast_control::{Outcome, Stop};
use holdfast_proto::duties::Duty;
use holdfast_security::now_s;

use self::ledger::Ledger;
use crate::alert_target::AlertTarget;
use crate::volmgr_job::Job;

const WEBHOOK: Duty = Duty::new("webhook", "the webhook for alerts").tolerating_ms(30_000);
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// Alertmanager resolves an alert that is not repeated within five minutes.
const REPETITION: Duration = Duration::from_secs(60);

pub(crate) async fn repeat(job: &Job, target: AlertTarget, stop: &Stop) {
    let mut periodic = job.every(POLL_INTERVAL, stop);
    let (start, mut ledger, mut cluster) = (Instant::now(), Ledger::default(), String::new());
    let repetition = target.is_alertmanager.then_some(REPETITION);
    while periodic.next_round().await {
        let Some(status) =
            stop.cancels(Box::pin(async { anyhow::Ok(Status::query(&job.connect().await?).await?) })).await
        else {
            break;
        };
        let status = status.ok();
        status.iter().for_each(|it| cluster.clone_from(&it.cluster.cluster));
        // Without a leader, each one that is left sends.
        let sends = status.as_ref().is_none_or(|it| is_led_by(&it.cluster, [job.volmgr.as_str()]));
        ledger.observe(start.elapsed(), status.map(|it| it.problems), sends);
        let Some(news) = ledger.news(repetition) else {
            job.duties.idle(WEBHOOK);
            continue;
        };
        let body = match target.is_alertmanager {
            true => messages::for_alertmanager(&cluster, &news, now_s()),
            false => messages::for_slack(&cluster, &news),
        };
        let posting = async {
            target.webhook.post("application/json", body.to_string()).await?;
            ledger.delivered();
            anyhow::Ok(Outcome::Done)
        };
        periodic.run(WEBHOOK, "check the receiver, and 'webhook' in [volmgr]", Box::pin(posting)).await;
    }
}
