//! `holdfast cluster set`, `pause-healing` and `resume-healing`: what people decide about healing, and how it is said what is so.

use std::time::Duration;

use anyhow::Result;
use holdfast_proto::control::{Healing, RequireLevelRequest, SetHealingRequest};
use serde_json::{Value, json};

use crate::admin::{connect, refused};
use crate::args::{AdminArgs, ClusterArgs, ClusterCommand, volmgr_address};
use crate::levels;
use crate::output::show_duration;

/// Runs `holdfast cluster ...`.
pub(crate) async fn run(args: ClusterArgs) -> Result<()> {
    let (grace, scrub_period, balance) = match args.command {
        ClusterCommand::Set { grace, scrub_period, balance } => (grace, scrub_period, balance),
        ClusterCommand::Levels => return levels::show(args.admin).await,
        ClusterCommand::RequireLevel { level, nodes_only, yes } => {
            return levels::require(args.admin, RequireLevelRequest { level, nodes_only }, yes).await;
        }
    };
    let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let (grace_ms, scrub_period_ms) = (grace.map(ms), scrub_period.map(ms));
    let balance_off = balance.map(|is_on| !is_on);
    change(args.admin, SetHealingRequest { grace_ms, scrub_period_ms, balance_off, ..SetHealingRequest::default() })
        .await
}

/// Pauses healing, or resumes it.
pub(crate) async fn pause(args: AdminArgs, paused: bool) -> Result<()> {
    change(args, SetHealingRequest { paused: Some(paused), ..SetHealingRequest::default() }).await
}

async fn change(args: AdminArgs, request: SetHealingRequest) -> Result<()> {
    let mut admin = connect(&volmgr_address(args.volmgr)).await?;
    let healing = admin.set_healing(request).await.map_err(|status| refused(&status))?.into_inner();
    println!("{}", if args.json { json_of(&healing).to_string() } else { sentence(&healing) });
    Ok(())
}

pub(crate) fn json_of(healing: &Healing) -> Value {
    let held_back = Some(&healing.held_back).filter(|reason| !reason.is_empty());
    json!({
        "grace_ms": healing.grace_ms,
        "paused": healing.paused,
        "held_back": held_back,
        "scrub_period_ms": healing.scrub_period_ms,
        "balancing": healing.balancing,
        "balance_off": healing.balance_off,
        "balance": healing.balance.as_ref().map(|task| json!({
            "places": task.places_count,
            "places_left": task.places_left,
            "bytes_left": task.bytes_left,
            "bytes_per_s": task.bytes_per_s,
            "left_ms": task.left_ms,
        })),
        "share_percent": healing.share_percent,
    })
}

fn sentence(healing: &Healing) -> String {
    let grace = match healing.grace_ms {
        0 => "at once, too".to_owned(),
        ms => format!("after {}", show_duration(Duration::from_millis(ms))),
    };
    let rule = format!("a disk that failed is replaced at once, one that is away or whose node is silent {grace}");
    let scrub = match healing.scrub_period_ms {
        0 => "what disks hold is verified only when it is read".to_owned(),
        ms => format!("all that disks hold is verified once in {}", show_duration(Duration::from_millis(ms))),
    };
    let scrub = if healing.balance_off { format!("no data moves for balance; {scrub}") } else { scrub };
    match healing.held_back.as_str() {
        _ if healing.paused => {
            format!("healing is paused, and nothing is rebuilt; once it is resumed, {rule}; {scrub}")
        }
        "" => format!("healing is on: {rule}; {scrub}"),
        reason => format!("healing is on: {rule}; held back at present, because {reason}; {scrub}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn healing(grace_ms: u64, paused: bool, held_back: &str) -> Healing {
        Healing {
            grace_ms,
            paused,
            held_back: held_back.to_owned(),
            scrub_period_ms: 7 * 24 * 3_600_000,
            share_percent: 25,
            ..Healing::default()
        }
    }

    #[test]
    fn one_sentence_says_what_is_so_now() {
        let rule = "a disk that failed is replaced at once, one that is away or whose node is silent";
        for (healing, said) in [
            (healing(300_000, false, ""), format!("healing is on: {rule} after 5 min")),
            (healing(0, false, ""), format!("healing is on: {rule} at once, too")),
            (healing(30_000, false, "X"), format!("healing is on: {rule} after 30 s; held back at present, because X")),
            (
                healing(300_000, true, "healing is paused"),
                format!("healing is paused, and nothing is rebuilt; once it is resumed, {rule} after 5 min"),
            ),
        ] {
            assert_eq!(sentence(&healing), format!("{said}; all that disks hold is verified once in 7 d"));
        }
    }

    #[test]
    fn programs_get_null_where_nothing_holds_it_back() {
        assert_eq!(
            json_of(&healing(0, false, "")).to_string(),
            r#"{"balance":null,"balance_off":false,"balancing":false,"grace_ms":0,"held_back":null,"paused":false,"scrub_period_ms":604800000,"share_percent":25}"#
        );
        assert_eq!(json_of(&healing(0, true, "X"))["held_back"], "X");
    }
}
