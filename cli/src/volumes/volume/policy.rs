//! The settings of a volume that its metadata table keeps: the mode, the trash and the change feed.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use holdfast_admin::text::counted;
use holdfast_proto::security::claims::Grant;
use holdfast_proto::settings::{self, TRASH, TRASH_SIZE};
use holdfast_proto::volume::{Mode, Policy, Replica, Summary};
use serde_json::Value;

use super::args::PolicyArgs;
use super::settings::shown;
use crate::common::confirm;
use crate::common::output::{show_duration, show_size};
use crate::common::place::with_sessions;
use crate::common::progress::waiting_for_mounts;
use crate::identity::{self, MountIdentity};
use crate::volumes::rates;

fn is_empty(args: &PolicyArgs) -> bool {
    args.mode.is_none() && args.settings.0.is_empty() && args.rates.is_empty()
}

/// Refuses a credential that could create a volume, but not give it these settings.
pub(super) fn check_creator(args: &PolicyArgs) -> Result<()> {
    let is_service = identity::of_command()?.claims().is_some_and(|it| matches!(it.grant, Some(Grant::Service(_))));
    ensure!(
        !is_service || is_empty(args),
        "access denied: only an admin credential may set the mode, trash, change feed, session timeouts or rate limits; no volume was created"
    );
    Ok(())
}

/// Does nothing unless a setting is given; otherwise returns the new state.
pub(super) async fn set(volmgr: &str, name: &str, args: &PolicyArgs, yes: bool) -> Result<Option<Summary>> {
    if is_empty(args) {
        return Ok(None);
    }
    with_sessions(None, async |sessions| {
        let fs = sessions.open(volmgr, name, &MountIdentity::of_command(name)).await?;
        let Summary { policy, trash_count, trash_bytes, .. } = fs.summary().await?;
        if let Some(limit_bytes) = args.settings.get(&TRASH_SIZE).filter(|new| (1..trash_bytes).contains(new)) {
            let [size, excess] = [trash_bytes, trash_bytes - limit_bytes].map(show_size);
            let warning = format!("The trash of '{name}' has {size}. This permanently deletes at least {excess}.");
            confirm::require(yes, warning).await?;
        }
        if let Some(trash_s) =
            args.settings.get(&TRASH).filter(|new| trash_count > 0 && *new < policy.unwrap_or_default().trash_s)
        {
            let which = if trash_s == 0 {
                "all of them".to_owned()
            } else {
                format!("those older than {}", show_duration(Duration::from_secs(trash_s)))
            };
            let warning = format!(
                "The trash of '{name}' has {}. This permanently deletes {which}.",
                counted(trash_count, "item")
            );
            confirm::require(yes, warning).await?;
        }
        let barrier = fs.change_policy(|policy| apply(args, policy)).await?;
        if args.mode.is_some() {
            waiting_for_mounts(fs.pass_barrier(barrier))
                .await
                .context("the mode is set, but a mount has not flushed its earlier writes")?;
        }
        Ok(Some(fs.summary().await?))
    })
    .await
}

fn apply(args: &PolicyArgs, policy: &mut Policy) -> Result<()> {
    if let Some(mode) = args.mode {
        ensure!(
            policy.mode() != Mode::Replica,
            "the volume is a replica; to change its mode, run 'holdfast replication promote'"
        );
        policy.set_mode(mode);
    }
    let mut own_bits = if args.rates.is_empty() { 0 } else { Replica::OWN_RATES };
    for (setting, value) in &args.settings.0 {
        (setting.set)(policy, *value);
        own_bits |= setting.own_bit;
    }
    policy.set_total_rates(args.rates.applied_to(policy.total_rates()));
    if let Some(replica) = &mut policy.replica {
        replica.own_settings |= own_bits;
    }
    Ok(())
}

/// A line of `volume show`, and its field in JSON.
pub(super) struct Fact {
    pub(super) label: &'static str,
    pub(super) text: String,
    pub(super) key: &'static str,
    pub(super) value: Value,
}

pub(super) fn facts(summary: Option<Summary>) -> Vec<Fact> {
    let is_known = summary.is_some();
    let Summary { policy, trash_count, trash_bytes, snapshots_count, locked_count, .. } = summary.unwrap_or_default();
    let locked_count = locked_count.unwrap_or(0);
    let policy = policy.unwrap_or_default();
    let mode = policy.mode().as_str_name().to_lowercase().replace('_', "-");
    let fact = |label, text, key, value| {
        let (text, value) = if is_known { (text, value) } else { ("unknown".to_owned(), Value::Null) };
        Fact { label, text, key, value }
    };
    let mut facts = vec![fact("mode", mode.clone(), "mode", mode.into())];
    for setting in settings::ALL {
        let (text, value) = shown(setting, &policy);
        facts.push(fact(setting.label, text, setting.key, value));
    }
    facts.extend([
        fact("rate limits", rates::text(policy.total_rates()), "rate_limits", rates::json_of(policy.total_rates())),
        fact(
            "user limits",
            rates::users_text(policy.user_rates()),
            "user_limits",
            rates::users_json(policy.user_rates()),
        ),
        fact("trash items", trash_count.to_string(), "trash_items", trash_count.into()),
        fact("trash size", show_size(trash_bytes), "trash_bytes", trash_bytes.into()),
        fact("snapshots", snapshots_count.to_string(), "snapshots", snapshots_count.into()),
        fact("object locks", locked_count.to_string(), "object_locks", locked_count.into()),
    ]);
    facts
}
