//! The snapshots, quotas and protection of one volume, read from its table. Pages do not poll these, and a sleeping table is woken only on request.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_admin::Table;
use holdfast_admin::text::word;
use holdfast_admin::volume::quota_state;
use holdfast_proto::Origin;
use holdfast_proto::volume::{AccountKind, Quota, Snapshot};
use serde_json::{Value, json};

use crate::console::Console;
use crate::error::{Error, Result, within};
use crate::listing::{Listing, Query};

const TIMEOUT: Duration = Duration::from_secs(30);
/// Each path takes one request.
const PATHS_MAX: usize = 1024;

pub(crate) async fn page(console: &Console, name: &str, query: &Query) -> Result<Value> {
    let seen = console.monitor.latest();
    let volume = seen.volume(query.volume.as_deref().unwrap_or_default())?;
    if volume.asleep && !query.wake {
        return Ok(json!({ "rows": [], "page": 0, "size": 0, "matching": 0, "total": 0, "asleep": true }));
    }
    let _permit = console.table_queries.try_acquire().map_err(|_| Error::Busy)?;
    let table = Table::of(&console.admin, volume)?;
    match name {
        "snapshots" => within(TIMEOUT, snapshots(table, query)).await,
        "quotas" => within(TIMEOUT, quotas(table, query)).await,
        "protection" => within(TIMEOUT, protection(table)).await,
        _ => Err(Error::NotFound),
    }
}

async fn protection(mut table: Table) -> Result<Value> {
    let summary = table.summary().await?;
    let policy = summary.policy.clone().unwrap_or_default();
    let rates = policy.total_rates();
    let paths = Paths::of(&mut table, summary.purge_rules.iter().map(|it| it.directory).collect()).await?;
    let rules =
        summary.purge_rules.iter().map(|it| json!({ "path": paths.show(it.directory), "unused_s": it.unused_s }));
    Ok(json!({
        "mode": word(policy.mode()).replace('_', "-"),
        "trash_s": policy.trash_s,
        "trash_limit_bytes": policy.trash_limit_bytes,
        "trash_items": summary.trash_count,
        "trash_bytes": summary.trash_bytes,
        "purge_rules": rules.collect::<Value>(),
        "object_locks": summary.locked_count(),
        "read_bytes_per_s": rates.read_bytes_per_s,
        "write_bytes_per_s": rates.write_bytes_per_s,
        "operations_per_s": rates.operations_per_s,
    }))
}

/// The stored form has tokens and session numbers.
fn origin_of(snapshot: &Snapshot) -> String {
    match snapshot.origin() {
        Origin::User if snapshot.name.starts_with("before-rollback-") => "rollback".to_owned(),
        Origin::User => "manual".to_owned(),
        Origin::Schedule(name) => format!("schedule '{name}'"),
        Origin::Replication(_) => "replication".to_owned(),
        Origin::Temporary(_) => "running command".to_owned(),
        Origin::Kubernetes(_) => "Kubernetes".to_owned(),
        Origin::RestoreBegun(_) => "unfinished restore".to_owned(),
        Origin::RestoreDone(_) => "restore".to_owned(),
        Origin::PartialRollback => "interrupted rollback".to_owned(),
        Origin::Backup => "scheduled backup".to_owned(),
        Origin::Other(text) => text.to_owned(),
    }
}

async fn snapshots(mut table: Table, query: &Query) -> Result<Value> {
    let snapshots = table.snapshots().await?;
    let paths = Paths::of(&mut table, snapshots.iter().map(|it| it.directory).collect()).await?;
    Listing::of(&snapshots)
        .searched("name", |it| &*it.name)
        .searched("path", |it| match it.is_detached() {
            true => format!("/{} (removed)", String::from_utf8_lossy(&it.former_path)),
            false => paths.show(it.directory),
        })
        .searched("origin", origin_of)
        .field("created_ms", |it| it.created_ns / 1_000_000)
        .field("held_bytes", |it| it.held_bytes)
        .page(query)
}

async fn quotas(mut table: Table, query: &Query) -> Result<Value> {
    let quotas = table.quotas().await?;
    let directory = |quota: &Quota| quota.account.filter(|it| it.kind() == AccountKind::Directory).map(|it| it.id);
    let paths = Paths::of(&mut table, quotas.iter().filter_map(directory).collect()).await?;
    Listing::of(quotas.iter().map(|it| (it, it.account.unwrap_or_default())))
        .searched("kind", |(_, account)| word(account.kind()))
        .searched("name", |(it, account)| match account.kind() {
            AccountKind::Directory => paths.show(account.id),
            AccountKind::DefaultUser => "each other user".to_owned(),
            _ if it.is_default => format!("{} (default)", account.id),
            _ => account.id.to_string(),
        })
        .searched("state", |(it, _)| quota_state(it))
        .field("used_bytes", |(it, _)| it.used_bytes)
        .field("limit_bytes", |(it, _)| it.limit_bytes)
        .field("used_inodes", |(it, _)| it.used_inodes)
        .field("limit_inodes", |(it, _)| it.limit_inodes)
        .page(query)
}

struct Paths(BTreeMap<u64, String>);

impl Paths {
    async fn of(table: &mut Table, directories: BTreeSet<u64>) -> Result<Self> {
        let mut paths = BTreeMap::new();
        for directory in directories.into_iter().take(PATHS_MAX) {
            if let Some(path) = table.path_of(directory).await? {
                paths.insert(directory, format!("/{}", String::from_utf8_lossy(&path)));
            }
        }
        Ok(Self(paths))
    }

    fn show(&self, directory: u64) -> String {
        self.0.get(&directory).cloned().unwrap_or_else(|| format!("inode {directory}"))
    }
}
