//! `holdfast snapshot schedule`. The leader of the volume's table takes the snapshots.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use holdfast_admin::text::counted;
use holdfast_client::Error;
use holdfast_common::Backoff;
use holdfast_control::poll_until;
use holdfast_mirror::snapshots;
use holdfast_proto::meta::Code;
use holdfast_proto::volume::manage::Change;
use holdfast_proto::volume::query::Subject;
use holdfast_proto::volume::{Mode, Schedule};
use serde_json::{Value, json};

use super::ScheduleArgs;
use crate::common::admin::{AdminArgs, print};
use crate::common::confirm;
use crate::common::lists::{self, List};
use crate::common::output::{listing_or, row, show_duration, with_path};
use crate::common::place::{Place, with_place};
use crate::common::progress::waiting_for_mounts;

/// Twice the leader's wait for a mount that cannot flush.
const FIRST_WAIT: Duration = Duration::from_secs(60);

pub(super) async fn run(admin: &AdminArgs, args: &ScheduleArgs) -> Result<()> {
    match (&args.path, &args.name) {
        (Some(at), Some(name)) => {
            with_place(admin, at, async |place| change(place, name.clone(), args, admin.json).await).await
        }
        (at, _) => lists::of_place(admin, at.as_ref(), list).await,
    }
}

async fn change(place: &Place, name: String, args: &ScheduleArgs, json: bool) -> Result<()> {
    let directory = place.live_directory().await?.0;
    let schedule = Schedule {
        directory,
        name,
        period_s: args.every.unwrap_or_default().as_secs(),
        keep_count: args.keep.unwrap_or(0),
    };
    if args.remove { remove(place, &schedule, json).await } else { set(place, &schedule, args.yes, json).await }
}

async fn set(place: &Place, schedule: &Schedule, yes: bool, json: bool) -> Result<()> {
    let Schedule { name, keep_count, .. } = schedule;
    let count = taken_count(place, schedule).await?;
    let excess = (count as u64).saturating_sub((*keep_count).into());
    confirm::require(
        yes || excess == 0,
        format!("This deletes the oldest {} of schedule '{name}'.", counted(excess, "snapshot")),
    )
    .await?;
    place.fs.manage(Change::SetSchedule(schedule.clone())).await.context("cannot set the schedule")?;
    Box::pin(wait_for_first(place, schedule)).await?;
    place.warn_if_hidden(&place.path).await?;
    let text =
        format!("schedule '{name}' takes a snapshot of {place} every {} and keeps {keep_count}", period_of(schedule));
    print(json, json_of(schedule, &place.path), text)
}

async fn taken_count(place: &Place, schedule: &Schedule) -> Result<usize> {
    let (all, origin) = (snapshots(&place.fs).await?, schedule.origin());
    Ok(all.iter().filter(|it| it.directory == schedule.directory && it.origin == origin).count())
}

/// Keeps changes that follow the command out of the first snapshot.
/// A replica takes it only between rounds, and a fast schedule soon replaces it.
async fn wait_for_first(place: &Place, schedule: &Schedule) -> Result<()> {
    let is_replica = place.fs.summary().await?.policy.is_some_and(|it| it.mode() == Mode::Replica);
    if is_replica || schedule.period_s < FIRST_WAIT.as_secs() {
        return Ok(());
    }
    let taken = poll_until(Backoff::STEADY.within(FIRST_WAIT), || taken_count(place, schedule), |count| *count > 0);
    if waiting_for_mounts(taken).await? == 0 {
        eprintln!("holdfast: warning: the schedule has not taken its first snapshot yet; see 'holdfast status'");
    }
    Ok(())
}

async fn remove(place: &Place, schedule: &Schedule, json: bool) -> Result<()> {
    let name = &schedule.name;
    match place.fs.manage(Change::SetSchedule(schedule.clone())).await {
        Err(Error::Refused { code: Code::NotFound, .. }) => bail!("{place} has no schedule '{name}'"),
        removed => removed?,
    };
    print(json, json!({ "removed": name }), format!("removed schedule '{name}'; its snapshots are kept"))
}

async fn list(place: &Place) -> Result<List> {
    if place.directory().is_err() {
        place.live_directory().await?;
    }
    let (mut rows, mut values) = (Vec::new(), Vec::new());
    for it in place.fs.query_all(Subject::Schedules(true), |page| page.schedules).await? {
        let Some(path) = place.path_within(it.directory).await? else { continue };
        values.push(json_of(&it, &path));
        rows.push(row![place.show(&path), it.name, period_of(&it), it.keep_count]);
    }
    Ok((values.into(), listing_or(["PATH", "NAME", "EVERY", "KEEP"], rows, &format!("{place} has no schedules"))))
}

fn period_of(schedule: &Schedule) -> String {
    show_duration(Duration::from_secs(schedule.period_s))
}

fn json_of(schedule: &Schedule, path: &Path) -> Value {
    with_path(
        json!({ "name": schedule.name, "period_s": schedule.period_s, "keep": schedule.keep_count }),
        "path",
        path,
    )
}
