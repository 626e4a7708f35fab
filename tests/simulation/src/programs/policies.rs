//! Administrators change quotas, the mode, the trash, the feed and rate limits while the other programs work.

use holdfast_client::Error;
use holdfast_common::InodeId;
use holdfast_proto::volume::manage::Change;
use holdfast_proto::volume::query::Subject;
use holdfast_proto::volume::{Account, AccountKind, Mode, Policy, Purge, Quota, Requester, Restore};

use super::names::directory;
use super::snapshots::clear_snapshots;
use super::{Desk, RETRY_PAUSE};

const PAUSE_MS: u64 = 2_000;
const TRASH_PAUSE_MS: u64 = 600;

async fn set_policy(desk: &Desk, change: impl Fn(&mut Policy)) -> Result<u64, Error> {
    let infallible = |policy: &mut Policy| {
        change(policy);
        Ok(())
    };
    desk.fs.once(|fs| async move { fs.change_policy(infallible).await }).await
}

/// Some commands die before they pass their barrier.
async fn finish(desk: &mut Desk, barrier: Result<u64, Error>) {
    if let Some(number) = barrier.ok().filter(|_| desk.random.chance(70)) {
        let _ = desk.fs.pass_barrier(number).await;
    }
    desk.pause(PAUSE_MS).await;
}

/// Runs until the programs are to stop, and leaves the volume writable.
pub(crate) async fn switch_modes(mut desk: Desk) {
    while desk.goes_on() {
        let mode = [Mode::ReadOnly, Mode::AppendOnly].get(desk.random.index(5)).copied().unwrap_or(Mode::ReadWrite);
        let barrier = set_policy(&desk, |policy| policy.set_mode(mode)).await;
        finish(&mut desk, barrier).await;
    }
    while make_writable(&desk).await.is_err() {
        desk.runtime.sleep(RETRY_PAUSE).await;
    }
}

async fn make_writable(desk: &Desk) -> Result<(), Error> {
    desk.fs.pass_barrier(set_policy(desk, |policy| policy.set_mode(Mode::ReadWrite)).await?).await
}

/// Runs until the programs are to stop, and leaves the quotas without effective limits.
pub(crate) async fn work_on_quotas(mut desk: Desk) {
    while desk.goes_on() {
        let (kind, id) = match desk.random.below(5) {
            0 if desk.random.chance(50) => (AccountKind::DefaultUser, 0),
            0 => (AccountKind::User, desk.random.below(2)),
            1 => (AccountKind::Group, desk.random.below(2)),
            _ => (AccountKind::Directory, directory(&mut desk).0),
        };
        let account = Account { kind: kind.into(), id };
        let (limit_bytes, limit_inodes) = (50_000 + desk.random.below(500_000), desk.random.below(80));
        let quota = Quota { account: Some(account), limit_bytes, limit_inodes, ..Quota::default() };
        let change = if desk.random.chance(40) { Change::RemoveQuota(account) } else { Change::SetQuota(quota) };
        let barrier = desk.fs.manage(change).await;
        finish(&mut desk, barrier).await;
    }
    while raise_limits(&desk).await.is_err() {
        desk.runtime.sleep(RETRY_PAUSE).await;
    }
}

async fn raise_limits(desk: &Desk) -> Result<(), Error> {
    for Quota { account, .. } in desk.fs.query_all(Subject::Quotas(true), |page| page.quotas).await? {
        desk.fs.manage(Change::SetQuota(Quota { account, limit_bytes: 1 << 40, ..Quota::default() })).await?;
    }
    Ok(())
}

/// Runs until the programs are to stop.
pub(crate) async fn work_on_trash(mut desk: Desk) {
    let mut last_event = 0;
    while desk.goes_on() {
        let (trash_s, has_feed) = ([0, 2, 3600, 3600][desk.random.index(4)], desk.random.chance(80));
        let _ = set_policy(&desk, |policy| (policy.trash_s, policy.has_feed) = (trash_s, has_feed)).await;
        let _ = set_policy(&desk, |policy| policy.raises_events = Some(trash_s == 2)).await;
        if desk.random.chance(40) {
            let limits = ([0, 8192, 100_000][desk.random.index(3)], desk.random.chance(20));
            let _ = set_policy(&desk, |policy| (policy.trash_limit_bytes, policy.trash_yields) = limits).await;
        }
        let rates = [[0; 3], [4 << 20, 4 << 20, 0], [0, 0, 2000]][desk.random.index(3)];
        let _ = set_policy(&desk, |policy| policy.set_total_rates(rates.into())).await;
        for _ in 0..desk.random.below(20) {
            desk.pause(TRASH_PAUSE_MS).await;
            if desk.goes_on() {
                restore_or_purge(&mut desk).await;
            }
        }
        for event in desk.fs.events_after(last_event).await.unwrap_or_default() {
            last_event += 1;
            assert_eq!(event.sequence, last_event, "the feed has a gap");
            desk.truth().counts.feed_events += 1;
        }
    }
}

/// Restores a name into the root, where the other programs use it again and compare its data.
async fn restore_or_purge(desk: &mut Desk) -> Option<u64> {
    let entries = desk.fs.query_all(Subject::Trash(true), |page| page.trash).await.ok()?;
    let entry = entries.get(desk.random.index(entries.len().max(1)))?;
    let trashed = entry.trashed.as_ref()?;
    let name = trashed.path.rsplit(|byte| *byte == b'/').next()?;
    // A tree's writer predicts the link counts of its files.
    let features = desk.features();
    let is_known =
        !features.defers() && (features.file_names().contains(&name) || features.shared_names().contains(&name));
    if is_known && desk.random.chance(80) {
        desk.truth().names.trashed.insert(trashed.id, (trashed.inode, entry.is_directory));
        // As an administrator, as the owner, or as another user.
        let uid = [None, None, Some(entry.uid), Some(entry.uid), Some(u32::MAX)][desk.random.index(5)];
        let requester = uid.map(|uid| Requester { uid, top: InodeId::ROOT.0, ..Requester::default() });
        let restore =
            Restore { id: trashed.id, parent: InodeId::ROOT.0, name: trashed.path.slice_ref(name), requester };
        let outcome = desk.fs.manage(Change::Restore(restore)).await.ok();
        assert!(outcome.is_none() || uid.is_none_or(|uid| uid == entry.uid), "a user has restored another's file");
        return outcome;
    }
    desk.fs.manage(Change::Purge(Purge { ids: vec![trashed.id] })).await.ok()
}

/// Deletes all snapshots and turns the trash off, and waits until the leader has removed both. All must be well.
pub(crate) async fn clear_history(desk: &Desk) {
    set_policy(desk, |policy| policy.trash_s = 0).await.expect("a new policy when all is well");
    while !desk.fs.summary().await.is_ok_and(|left| left.snapshots_count + left.trash_count == 0) {
        clear_snapshots(desk).await;
        desk.runtime.sleep(RETRY_PAUSE).await;
    }
}
