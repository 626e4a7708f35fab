//! Carries quotas, schedules and the policy from one volume to another, for replicas and backups. Directories are named by path.

use crate::error::{Error, Result};
use crate::inherited;
use crate::names::{Inode, find, paths_of};
use crate::side::below;
use bytes::Bytes;
use futures::FutureExt as _;
use holdfast_client::FileSystem;
use holdfast_common::InodeId;
use holdfast_proto::dedupe::change::Step;
use holdfast_proto::meta::Code;
use holdfast_proto::snapshots::{live, tagged};
use holdfast_proto::volume::manage::Change;
use holdfast_proto::volume::query::Subject;
use holdfast_proto::volume::{
    Account, AccountKind, PathQuota, PathSchedule, Policy, Quota, Replica, Schedule, Settings, Snapshot,
};
use holdfast_volume::{describe, each, unless};
use std::collections::{BTreeMap, BTreeSet};

/// Decides between a given setting and one that the volume has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Precedence {
    /// The volume keeps its own.
    Own,
    /// The given one replaces it.
    Given,
}

fn key_of(quota: &Quota) -> (i32, u64) {
    let Account { kind, id } = quota.account.unwrap_or_default();
    (kind, id)
}

fn directory_of(quota: &Quota) -> Option<u64> {
    quota.account.filter(|it| it.kind() == AccountKind::Directory).map(|it| it.id)
}

fn for_directory(quota: Quota, id: u64) -> Quota {
    Quota { account: Some(Account { kind: AccountKind::Directory.into(), id }), ..quota }
}

/// A volume's present quotas, without their usage, and its schedules.
async fn lists(fs: &FileSystem) -> Result<(BTreeMap<(i32, u64), Quota>, Vec<Schedule>)> {
    let quotas = fs.query_all(Subject::Quotas(true), |page| page.quotas).await?;
    let schedules = fs.query_all(Subject::Schedules(true), |page| page.schedules).await?;
    Ok((quotas.iter().filter(|it| !it.is_default).map(|it| (key_of(it), it.limits())).collect(), schedules))
}

/// The present settings of a snapshot's directories, under their paths in it. A snapshot of the root also has those of the volume.
pub async fn read(fs: &FileSystem, snapshot: &Snapshot) -> Result<Settings> {
    let ((quotas, schedules), is_whole) = (lists(fs).await?, snapshot.directory == InodeId::ROOT.0);
    let directories: BTreeSet<_> =
        quotas.values().filter_map(directory_of).chain(schedules.iter().map(|it| it.directory)).collect();
    let path_of = |id: u64| {
        async move { Result::<_>::Ok(paths_of(fs, tagged(snapshot.id, InodeId(id))).await?.pop().map(|path| (id, path))) }.boxed()
    };
    let paths: BTreeMap<_, _> = each(Vec::from_iter(directories), path_of).await?.into_iter().flatten().collect();
    let quota = |it: Quota| match directory_of(&it) {
        Some(id) => Some(PathQuota { path: paths.get(&id)?.clone(), quota: Some(for_directory(it, 0)) }),
        None => is_whole.then(|| PathQuota { path: Bytes::new(), quota: Some(it) }),
    };
    let schedule = |it: Schedule| {
        Some(PathSchedule { path: paths.get(&it.directory)?.clone(), schedule: Some(Schedule { directory: 0, ..it }) })
    };
    let mut settings = Settings {
        quotas: quotas.into_values().filter_map(quota).collect(),
        schedules: schedules.into_iter().filter_map(schedule).collect(),
        ..Settings::default()
    };
    if is_whole {
        settings.quota_bytes = fs.quota_bytes().await?;
        let summary = fs.summary().await?;
        settings.dedupe = summary.dedupe.and_then(|it| it.schedule);
        settings.policy = summary.policy.map(portable);
    }
    Ok(settings)
}

/// Without what ties it to one volume.
fn portable(policy: Policy) -> Policy {
    Policy { version: 0, replica: None, replications: Vec::new(), backups: None, ..policy }
}

/// Those of one directory, under their paths in it.
pub fn within(all: Settings, top: &[u8]) -> Settings {
    if top.is_empty() {
        return all;
    }
    let within = |path: &Bytes| below(path, top).map(Bytes::copy_from_slice);
    Settings {
        quotas: all.quotas.into_iter().filter_map(|it| Some(PathQuota { path: within(&it.path)?, ..it })).collect(),
        schedules: all
            .schedules
            .into_iter()
            .filter_map(|it| Some(PathSchedule { path: within(&it.path)?, ..it }))
            .collect(),
        ..Settings::default()
    }
}

/// As [`read`]. A replica also has the settings of its source that a promotion would apply.
pub async fn read_with_inherited(fs: &FileSystem, snapshot: &Snapshot) -> Result<Settings> {
    let (mut own, policy) = (read(fs, snapshot).await?, crate::policy(fs).await?);
    let inherited = if policy.incoming().is_some() { inherited::load(fs).await? } else { None };
    // A replica keeps the snapshots of a removed directory.
    let top = match paths_of(fs, InodeId(snapshot.directory)).await {
        Err(Error::Volume(holdfast_client::Error::Refused { code: Code::Stale, .. })) => None,
        paths => paths?.pop(),
    };
    let Some((inherited, top)) = inherited.zip(top) else {
        return Ok(own);
    };
    let (is_whole, within) = (top.is_empty(), |path: &Bytes| below(path, &top).map(Bytes::copy_from_slice));
    let name_of = |it: &PathQuota| (it.path.clone(), it.quota.map(|it| key_of(&it)));
    let known = BTreeSet::from_iter(own.quotas.iter().map(name_of));
    let quotas = inherited.quotas.into_iter().filter_map(|it| match directory_of(&it.quota?) {
        Some(_) => Some(PathQuota { path: within(&it.path)?, quota: Some(for_directory(it.quota?, 0)) }),
        None => is_whole.then_some(it),
    });
    own.quotas.extend(quotas.filter(|it| !known.contains(&name_of(it))));
    let name_of = |it: &PathSchedule| (it.path.clone(), it.schedule.as_ref().map(|it| it.name.clone()));
    let known = BTreeSet::from_iter(own.schedules.iter().map(name_of));
    let schedules =
        inherited.schedules.into_iter().filter_map(|it| Some(PathSchedule { path: within(&it.path)?, ..it }));
    own.schedules.extend(schedules.filter(|it| !known.contains(&name_of(it))));
    if let Some(given) = inherited.policy.filter(|_| is_whole) {
        let mut merged = policy;
        merge_policy(&mut merged, &given, Precedence::Own);
        own.policy = Some(portable(merged));
        own.dedupe = own.dedupe.or(inherited.dedupe);
        merge(&mut own.quota_bytes, inherited.quota_bytes, true, Precedence::Own);
    }
    Ok(own)
}

/// The live directories at the paths of some settings.
struct Places {
    directories: BTreeMap<Bytes, u64>,
    is_whole: bool,
}

impl Places {
    async fn of(fs: &FileSystem, top: InodeId, settings: &Settings) -> Result<Self> {
        let mut paths = BTreeSet::from_iter(settings.quotas.iter().map(|it| it.path.clone()));
        paths.extend(settings.schedules.iter().map(|it| it.path.clone()));
        let locate = |path: Bytes| {
            async move {
                let found = find(fs, top, &path).await?.filter(Inode::is_directory);
                Result::<_>::Ok(found.map(|it| (path, live(it.id).0)))
            }
            .boxed()
        };
        let directories = each(Vec::from_iter(paths), locate).await?.into_iter().flatten().collect();
        Ok(Self { directories, is_whole: live(top) == InodeId::ROOT })
    }

    fn quota(&self, given: &PathQuota) -> Option<Quota> {
        let quota = given.quota?;
        match directory_of(&quota) {
            Some(_) => Some(for_directory(quota, *self.directories.get(&given.path)?)),
            None => self.is_whole.then_some(quota),
        }
    }

    fn schedule(&self, given: &PathSchedule) -> Option<Schedule> {
        let schedule = given.schedule.clone().filter(|it| it.keep_count > 0)?;
        Some(Schedule { directory: *self.directories.get(&given.path)?, ..schedule })
    }
}

/// The settings without the quotas and schedules for which the volume has its own.
/// The quotas of directories get their inode numbers, by which [`withdraw_adopted`] finds them after a rename.
pub(crate) async fn missing(fs: &FileSystem, top: InodeId, given: &Settings) -> Result<Settings> {
    let (places, (quotas, schedules)) = (Places::of(fs, top, given).await?, lists(fs).await?);
    let has_quota = fs.quota_bytes().await? > 0;
    let has_dedupe = fs.summary().await?.dedupe.is_some_and(|it| it.schedule.is_some());
    let mut left = given.clone();
    left.quotas.retain(|it| places.quota(it).is_none_or(|it| !quotas.contains_key(&key_of(&it))));
    left.quotas.iter_mut().for_each(|it| it.quota = places.quota(it).or(it.quota));
    let is_new = |new: Schedule| schedules.iter().all(|it| (it.directory, &it.name) != (new.directory, &new.name));
    left.schedules.retain(|it| places.schedule(it).is_none_or(is_new));
    left.dedupe = left.dedupe.filter(|_| !has_dedupe);
    left.quota_bytes = if has_quota { 0 } else { left.quota_bytes };
    Ok(left)
}

/// A default means that nothing is set, unless a replica has chosen it.
fn merge<T: Copy + Default + PartialEq>(own: &mut T, given: T, is_open: bool, precedence: Precedence) {
    if given != T::default() && (precedence == Precedence::Given || (is_open && *own == T::default())) {
        *own = given;
    }
}

fn merge_policy(own: &mut Policy, given: &Policy, precedence: Precedence) {
    let chosen = own.incoming().map_or(0, |it| it.own_settings);
    let is_open = |bit: u32| chosen & bit == 0;
    for setting in holdfast_proto::settings::ALL {
        let mut value = (setting.get)(own);
        merge(&mut value, (setting.get)(given), is_open(setting.own_bit), precedence);
        if value != (setting.get)(own) {
            (setting.set)(own, value);
        }
    }
    // The limits of single clients and users stay with the volume that those use.
    let mut total = own.total_rates();
    merge(&mut total, given.total_rates(), is_open(Replica::OWN_RATES), precedence);
    own.set_total_rates(total);
}

/// The name of each setting, and its request if it has a place.
fn requests(places: &Places, settings: &Settings) -> Vec<(String, Option<Change>)> {
    let shown = |path: &Bytes| format!("'/{}'", String::from_utf8_lossy(path).escape_debug());
    let quotas = settings.quotas.iter().map(|it| {
        let account = it.quota.and_then(|it| it.account).unwrap_or_default();
        let owner = match account.kind() {
            AccountKind::Directory => shown(&it.path),
            _ => account.owner_name(),
        };
        (format!("the quota of {owner}"), places.quota(it).map(Change::SetQuota))
    });
    let schedules = settings.schedules.iter().map(|it| {
        let name = it.schedule.as_ref().map_or("", |it| it.name.as_str());
        (
            format!("schedule '{}' of {}", name.escape_debug(), shown(&it.path)),
            places.schedule(it).map(Change::SetSchedule),
        )
    });
    let dedupe = settings.dedupe.filter(|_| places.is_whole);
    let dedupe = dedupe.map(|it| ("the deduplication schedule".to_owned(), Some(Change::from(Step::Schedule(it)))));
    quotas.chain(schedules).chain(dedupe).collect()
}

/// A sentence if the volume cannot have the setting, which is no reason to give up the others.
fn note<T>(name: &str, outcome: Result<T, holdfast_client::Error>) -> Result<Option<String>> {
    use Code::{Invalid, NameTooLong, NotSupported, TooBig};
    match outcome {
        Ok(_) => Ok(None),
        Err(error @ holdfast_client::Error::Refused { code: Invalid | NameTooLong | NotSupported | TooBig, .. }) => {
            Ok(Some(format!("cannot apply {name}: {}", describe(&error))))
        }
        Err(error) => Err(Error::Volume(error)),
    }
}

async fn set(fs: &FileSystem, (name, request): (String, Option<Change>)) -> Result<Option<String>> {
    match request {
        Some(request) => note(&name, fs.manage(request).await),
        None => Ok(Some(format!("cannot apply {name}: it has no place in the destination"))),
    }
}

/// Adds the settings to a live directory, except the mode and the volume's quota. It can be repeated.
/// Returns a sentence for each one that could not be applied.
pub async fn apply(fs: &FileSystem, top: InodeId, settings: &Settings, precedence: Precedence) -> Result<Vec<String>> {
    let wanted = match precedence {
        Precedence::Own => Box::pin(missing(fs, top, settings)).await?,
        Precedence::Given => settings.clone(),
    };
    let places = Places::of(fs, top, &wanted).await?;
    let mut notes = each(requests(&places, &wanted), |request| set(fs, request).boxed()).await?;
    if let Some(given) = &wanted.policy
        && places.is_whole
    {
        let merging = fs.change_policy::<holdfast_client::Error>(|own| {
            merge_policy(own, given, precedence);
            Ok(())
        });
        notes.push(note("the settings of the trash and the change feed", Box::pin(merging).await)?);
    }
    if !wanted.quotas.is_empty() {
        fs.flush_all_mounts().await?;
    }
    notes.sort();
    Ok(notes.into_iter().flatten().collect())
}

/// Removes the quotas and schedules that still equal these. `top` may be in a snapshot, which finds directories that have moved since.
pub async fn withdraw(fs: &FileSystem, top: InodeId, settings: &Settings) -> Result<()> {
    remove(fs, &Places::of(fs, top, settings).await?, settings).await
}

/// Removes the quotas that still equal these, which [`missing`] has returned for the whole volume.
pub(crate) async fn withdraw_adopted(fs: &FileSystem, quotas: Vec<PathQuota>) -> Result<()> {
    let directories = quotas.iter().filter_map(|it| Some((it.path.clone(), directory_of(&it.quota?)?))).collect();
    remove(fs, &Places { directories, is_whole: true }, &Settings { quotas, ..Settings::default() }).await
}

async fn remove(fs: &FileSystem, places: &Places, settings: &Settings) -> Result<()> {
    let (quotas, schedules) = lists(fs).await?;
    let mut removals = Vec::new();
    for quota in settings.quotas.iter().filter_map(|it| places.quota(it)) {
        removals.extend(quota.account.filter(|_| quotas.get(&key_of(&quota)) == Some(&quota)).map(Change::RemoveQuota));
    }
    for schedule in settings.schedules.iter().filter_map(|it| places.schedule(it)).filter(|it| schedules.contains(it)) {
        removals.push(Change::SetSchedule(Schedule { keep_count: 0, ..schedule }));
    }
    each(removals, |removal| async move { unless(Code::NotFound, fs.manage(removal).await) }.boxed()).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_proto::settings::TRASH;
    use holdfast_proto::volume::Mode;

    #[test]
    fn each_setting_of_the_policy_has_its_own_precedence() {
        let given = Policy { trash_s: 9, trash_limit_bytes: 8, mode: Mode::ReadOnly.into(), ..Policy::default() };
        let set = Policy { trash_s: 1, has_feed: true, ..Policy::default() };
        let replica = Some(Box::new(Replica { own_settings: TRASH.own_bit, ..Replica::default() }));
        let off = Policy { mode: Mode::Replica.into(), replica, ..Policy::default() };
        for (own, precedence, trash_s) in
            [(&set, Precedence::Own, 1), (&set, Precedence::Given, 9), (&off, Precedence::Own, 0)]
        {
            let mut merged = own.clone();
            merge_policy(&mut merged, &given, precedence);
            assert_eq!(merged, Policy { trash_s, trash_limit_bytes: 8, ..own.clone() });
        }
    }
}
