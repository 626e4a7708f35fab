//! `holdfast trash rule`: sets, lists and removes purge rules, and shows the files that they will take.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use holdfast_admin::text::counted;
use holdfast_client_fuse::questions::Purpose;
use holdfast_common::InodeId;
use holdfast_mirror::path_of;
use holdfast_proto::volume::manage::Change;
use holdfast_proto::volume::{PurgeRule, Usage};
use holdfast_volume::trees::purge::Purge;
use holdfast_volume::trees::{Found, Pending, Visitor};
use serde_json::{Value, json};

use crate::common::admin::{AdminArgs, print};
use crate::common::confirm;
use crate::common::lists::{self, List};
use crate::common::location::{Location, PATH_OR_ALL};
use crate::common::matches::{Matches, unless_unread};
use crate::common::output::{listing, listing_or, parse_duration, row, show_duration, show_size, with_path};
use crate::common::owners::{parse_user, user_name};
use crate::common::place::{Place, with_place};
use crate::common::trees::Walks;
use crate::common::values::parse_time_ns;

pub(super) const RULE_HELP: &str = "\
Regular files below PATH go to the trash once nobody has opened or written them for the given time.
The rule of the nearest directory applies. Files that are open, immutable or retained stay, as do
directories and .s3. The rule pauses while the trash is off, or would lose entries early.
Without options, lists the rules of PATH and the directories below it.

Examples:
  holdfast trash rule demo/scratch --unused 30d
  holdfast trash rule demo/scratch --due 7d
  holdfast trash rule demo/scratch --due 2026-03-01 --user 1000
  holdfast trash rule demo/scratch --remove";

#[derive(Args, Debug)]
pub(crate) struct RuleArgs {
    #[arg(help = PATH_OR_ALL)]
    path: Option<Location>,
    /// Set the rule: files that are unused for this long, such as 30d, go to the trash
    #[arg(long, value_name = "DURATION", value_parser = parse_unused, requires = "path")]
    unused: Option<Duration>,
    /// Change nothing, and show by owner what will have gone by this date in UTC, or after this time, unless it is used
    #[arg(long = "due", value_name = "DATE|DURATION", value_parser = parse_ahead_s, requires = "path")]
    ahead_s: Option<u64>,
    /// With --due, list the files of this user
    #[arg(long, value_parser = parse_user, requires = "ahead_s")]
    user: Option<u32>,
    /// Remove the rule
    #[arg(long, requires = "path", conflicts_with_all = ["unused", "ahead_s"])]
    remove: bool,
    /// Do not ask for confirmation if files would go at once
    #[arg(long)]
    yes: bool,
}

fn parse_unused(text: &str) -> Result<Duration> {
    ensure!(text.parse::<f64>().is_err(), "give a unit, such as {text}d");
    Some(parse_duration(text)?)
        .filter(|it| it.as_secs() > 0)
        .context("expected at least 1s; to remove a rule, use --remove")
}

fn parse_ahead_s(text: &str) -> Result<u64> {
    parse_duration(text).map(|it| it.as_secs()).or_else(|_| {
        let time_s = parse_time_ns(text).map_err(anyhow::Error::msg)? / 1_000_000_000;
        Ok(time_s.saturating_sub(holdfast_security::now_s()).try_into().unwrap_or(0))
    })
}

pub(super) async fn run(admin: &AdminArgs, args: &RuleArgs) -> Result<()> {
    let Some(at) = args.path.as_ref().filter(|_| args.unused.is_some() || args.ahead_s.is_some() || args.remove) else {
        return lists::of_place(admin, args.path.as_ref(), list).await;
    };
    with_place(admin, at, async |place| {
        let (directory, summary) = (place.live_directory().await?.0, place.fs.summary().await?);
        let present = summary.purge_rules.iter().find(|it| it.directory == directory).map(|it| it.unused_s);
        let unused_s = args.unused.map(|it| it.as_secs()).or(present);
        let unused_s = unused_s
            .with_context(|| format!("{place} has no purge rule; see 'holdfast trash rule {}'", place.volume))?;
        let purge = Purge { fs: &place.fs, rule: PurgeRule { directory, unused_s }, rules: &summary.purge_rules };
        match (args.ahead_s, args.user) {
            (Some(ahead_s), Some(uid)) => list_files(place, purge, (ahead_s, uid), admin.json).await,
            (Some(ahead_s), None) => {
                let due = Due::count(purge, ahead_s, admin.json).await?;
                print(admin.json, due.json(), due.text().unwrap_or_else(|| "no file is due".to_owned()))
            }
            _ if args.remove => {
                place.fs.manage(Change::SetPurgeRule(PurgeRule { directory, unused_s: 0 })).await?;
                print(
                    admin.json,
                    json!({ "removed": json_of(purge.rule, &place.path) }),
                    format!("removed the purge rule of {place}"),
                )
            }
            _ => {
                let has_trash = summary.policy.as_ref().is_some_and(|it| it.trash_s > 0);
                ensure!(
                    has_trash,
                    "a purge rule needs the trash; run 'holdfast volume set {} --trash 7d'",
                    place.volume
                );
                set(place, purge, args.yes, admin.json).await
            }
        }
    })
    .await
}

async fn set(place: &Place, purge: Purge<'_>, yes: bool, json: bool) -> Result<()> {
    let due = Due::count(purge, 0, json).await?;
    let (total, time) = (due.total(), show_duration(Duration::from_secs(purge.rule.unused_s)));
    let amount = format!("{} ({})", counted(total.inodes_count, "file"), show_size(total.allocated_bytes));
    if let Some(table) = due.text().filter(|_| !json) {
        print!("{table}");
    }
    confirm::require(yes || total.inodes_count == 0, format!("This moves {amount} of {place} to the trash now."))
        .await?;
    place.fs.manage(Change::SetPurgeRule(purge.rule)).await.context("cannot set the purge rule")?;
    let mut value = json_of(purge.rule, &place.path);
    value["due"] = due.json();
    print(json, value, format!("files in {place} go to the trash after {time} without use; due now: {amount}"))
}

fn json_of(rule: PurgeRule, path: &std::path::Path) -> Value {
    with_path(json!({ "unused_s": rule.unused_s }), "path", path)
}

async fn list(place: &Place) -> Result<List> {
    place.existing()?;
    let mut rules = BTreeMap::<PathBuf, PurgeRule>::new();
    for rule in place.fs.summary().await?.purge_rules {
        let path = path_of(&place.fs, InodeId(rule.directory)).await?;
        rules.extend(path.filter(|it| it.starts_with(&place.path) || place.path.starts_with(it)).map(|it| (it, rule)));
    }
    let rows = rules.iter().map(|(path, it)| row![place.show(path), show_duration(Duration::from_secs(it.unused_s))]);
    let text = listing_or(["PATH", "UNUSED FOR"], rows, &format!("{place} has no purge rules"));
    Ok((rules.iter().map(|(path, it)| json_of(*it, path)).collect(), text))
}

/// The files that are due, by owner.
struct Due(BTreeMap<u32, Usage>);

impl Due {
    async fn count(purge: Purge<'_>, ahead_s: u64, json: bool) -> Result<Self> {
        Ok(Self(purge.count_due(ahead_s, &Walks::begin(Purpose::Count, json)).await?))
    }

    fn total(&self) -> Usage {
        let mut total = Usage::default();
        self.0.values().for_each(|usage| total.include(*usage));
        total
    }

    fn json(&self) -> Value {
        let of = |(uid, it): (&u32, &Usage)| json!({ "uid": uid, "name": user_name(*uid), "files": it.inodes_count, "allocated_bytes": it.allocated_bytes });
        self.0.iter().map(of).collect()
    }

    fn text(&self) -> Option<String> {
        let owners = &self.0;
        let rows = owners.iter().map(|(uid, it)| row![user_name(*uid), it.inodes_count, show_size(it.allocated_bytes)]);
        (!owners.is_empty()).then(|| listing(["OWNER", "FILES", "SIZE"], rows))
    }
}

struct Owned<'a> {
    uid: u32,
    matches: &'a Matches,
}

impl Visitor for Owned<'_> {
    fn visit(&self, found: Found<'_>) -> io::Result<bool> {
        if found.entry.listed.facts.as_ref().is_some_and(|it| it.uid == self.uid) {
            self.matches.add(found, b'\n');
        }
        Ok(false)
    }

    fn flush(&self) -> Pending<'_, ()> {
        Box::pin(std::future::ready(self.matches.flush()))
    }
}

async fn list_files(place: &Place, purge: Purge<'_>, (ahead_s, uid): (u64, u32), json: bool) -> Result<()> {
    let (matches, top) = (Matches::new(json), [place.volume.as_bytes(), b"/", place.name()].concat());
    let (quiet, owned) = (Walks::begin(Purpose::Count, true), Owned { uid, matches: &matches });
    unless_unread(purge.visit_due(&top, ahead_s, &quiet, &owned).await)?;
    matches.finish()
}
