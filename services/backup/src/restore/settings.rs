//! Restores settings. Storage classes precede the data; quotas, schedules, the trash and the mode follow it.

use crate::archive::Start;
use crate::error::{Error, Result, shown};
use holdfast_admin::Admin;
use holdfast_admin::volume::storage_of;
use holdfast_client::FileSystem;
use holdfast_common::{Backoff, InodeId};
use holdfast_control::poll_until;
use holdfast_mirror::settings::{self, Precedence};
use holdfast_proto::control::{ChangeStorageRequest, ClassChange, SetVolumeRequest};
use holdfast_proto::dedupe::change::Step;
use holdfast_proto::storage::{Class, Compression, Storage};
use holdfast_proto::volume::{AccountKind, Mode, PathQuota, Policy, Settings, Snapshot};
use std::collections::BTreeSet;
use std::time::Duration;

const POLL_LIMIT: Duration = Duration::from_secs(60);

pub(super) struct Configuration<'a> {
    pub(super) fs: &'a FileSystem,
    pub(super) top: InodeId,
    pub(super) admin: &'a Admin,
    pub(super) volume: &'a str,
    /// An earlier restore has set the target's settings, so they are replaced instead of added to.
    pub(super) replaces: bool,
    /// The archives are of a whole volume, and so is the target.
    pub(super) is_whole: bool,
    /// Descriptions of the settings that were removed, once that is done.
    pub(super) withdrawn: Option<BTreeSet<String>>,
}

fn descriptions(settings: &Settings) -> BTreeSet<String> {
    let of_quota = |it: &PathQuota| {
        let account = it.quota.as_ref()?.account?;
        Some(match account.kind() {
            AccountKind::Directory => format!("the quota of '{}'", shown(&it.path)),
            _ => format!("the quota of {}", account.owner_name()),
        })
    };
    let schedules = settings.schedules.iter();
    let schedules =
        schedules.filter_map(|it| Some(format!("schedule '{}' of '{}'", it.schedule.as_ref()?.name, shown(&it.path))));
    let volume = (settings.quota_bytes != 0).then(|| "the volume's quota".to_owned());
    settings.quotas.iter().filter_map(of_quota).chain(schedules).chain(volume).collect()
}

/// The target's own classes keep their layouts, because its cluster may have other disks.
fn class_changes(wanted: &Storage, own: &Storage) -> Vec<ClassChange> {
    let (mut created, mut transitions) = (Vec::new(), Vec::new());
    for (_, class) in wanted.live_classes() {
        let named = || ClassChange { name: class.name.clone(), ..ClassChange::default() };
        let present = own.class_named(&class.name).and_then(|number| own.class(number));
        // A store belongs to its cluster, so its class comes back on disks.
        created.extend((present.is_none() && wanted.store_of(class.layout).is_some()).then(named));
        created.extend(wanted.layout(class.layout).filter(|it| present.is_none() && it.is_local()).map(|layout| {
            ClassChange {
                data_shards: Some(layout.data_shards),
                parity_shards: Some(layout.parity_shards),
                label: Some(layout.label.clone()),
                zones_count: Some(layout.zones_count),
                ..named()
            }
        }));
        if let Some(transition) = class.transition.filter(|_| present.is_none_or(|it| it.transition.is_none())) {
            let move_to = wanted.class(transition.class).map(|it| it.name.clone());
            transitions.push(ClassChange { move_to, after_s: Some(transition.after_s), ..named() });
        }
    }
    [created, transitions].concat()
}

impl Configuration<'_> {
    pub(super) fn replaces_policy(&self) -> bool {
        self.replaces && self.is_whole
    }

    /// Quotas would refuse intermediate states, and schedules would take snapshots of them.
    pub(super) async fn withdraw(&mut self, present: &Snapshot) -> Result<()> {
        if !self.replaces || self.withdrawn.is_some() {
            return Ok(());
        }
        let mut own = settings::read(self.fs, present).await?;
        if self.is_whole {
            self.change_policy(|policy| policy.set_mode(Mode::ReadWrite)).await?;
            self.set_volume(Some(0).filter(|_| own.quota_bytes != 0), None).await?;
            if own.dedupe.is_some() {
                self.fs.manage(Step::Schedule(Default::default()).into()).await?;
            }
        } else {
            own.quotas
                .retain(|it| it.quota.and_then(|it| it.account).is_some_and(|it| it.kind() == AccountKind::Directory));
            own = Settings { quotas: own.quotas, schedules: own.schedules, ..Settings::default() };
        }
        settings::withdraw(self.fs, present.root(), &own).await?;
        self.withdrawn = Some(descriptions(&own));
        Ok(())
    }

    /// Returns warnings.
    pub(super) async fn prepare_storage(&self, wanted: &Storage) -> Result<Vec<String>> {
        let mut warnings = Vec::new();
        if !self.is_whole {
            return Ok(warnings);
        }
        let request = || ChangeStorageRequest { name: self.volume.into(), ..ChangeStorageRequest::default() };
        let mut own = storage_of(&self.admin.volume(self.volume).await?);
        if wanted.compression() != Compression::Inherit && wanted.compression != own.compression {
            let change = ChangeStorageRequest { compression: Some(wanted.compression), ..request() };
            own = storage_of(&self.admin.change_storage(change).await?);
        }
        let is_moved =
            |(_, it): &(u32, &Class)| wanted.store_of(it.layout).is_some() && own.class_named(&it.name).is_none();
        warnings.extend(wanted.live_classes().filter(is_moved).map(|(_, class)| {
            let (name, volume) = (shown(class.name.as_bytes()), self.volume);
            format!("class '{name}' was in an object store, and is now on disks; see 'holdfast class set {volume} {name} --store STORE'")
        }));
        for change in class_changes(wanted, &own) {
            let name = shown(change.name.as_bytes());
            match self.admin.change_storage(ChangeStorageRequest { set_class: Some(change), ..request() }).await {
                Ok(volume) => own = storage_of(&volume),
                Err(error) => warnings.push(format!("cannot restore storage class '{name}': {error}")),
            }
        }
        let has_arrived = || async { self.fs.refresh_storage().await.map(|it| it.version >= own.version) };
        let is_current = poll_until(Backoff::PROMPT.within(POLL_LIMIT), has_arrived, |it| *it).await?;
        if is_current { Ok(warnings) } else { Err(Error::SettingsPending) }
    }

    /// Returns warnings.
    pub(super) async fn apply(&self, start: &Start) -> Result<Vec<String>> {
        let wanted = &start.settings;
        let mut warnings = settings::apply(self.fs, self.top, wanted, Precedence::Given).await?;
        let kept = descriptions(wanted);
        let removed = self.withdrawn.iter().flat_map(|it| it.difference(&kept));
        warnings.extend(removed.map(|it| format!("removed {it}, which the backup does not have")));
        let Some(given) = wanted.policy.as_ref().filter(|_| self.is_whole) else { return Ok(warnings) };
        let quota_bytes = Some(wanted.quota_bytes).filter(|it| *it != 0);
        self.set_volume(quota_bytes, Some(start.async_dirs).filter(|it| *it || self.replaces)).await?;
        let change = |own: &mut Policy| {
            if self.replaces {
                let Policy { version, replica, replications, rates, .. } = std::mem::take(own);
                *own = Policy { version, replica, replications, rates, ..given.clone() };
                own.set_total_rates(given.total_rates());
            }
            own.set_mode(if given.mode() == Mode::Replica { Mode::ReadWrite } else { given.mode() });
        };
        self.change_policy(change).await?;
        Ok(warnings)
    }

    async fn change_policy(&self, change: impl Fn(&mut Policy)) -> Result<()> {
        let changing = self.fs.change_policy(|policy| {
            change(policy);
            Ok::<_, Error>(())
        });
        Ok(self.fs.pass_barrier(changing.await?).await?)
    }

    async fn set_volume(&self, quota_bytes: Option<u64>, async_dirs: Option<bool>) -> Result<()> {
        let (name, volume) = (self.volume.to_owned(), self.fs.identity().1.0);
        if quota_bytes.is_some() || async_dirs.is_some() {
            let request = SetVolumeRequest { name, volume, quota_bytes, async_dirs, ..SetVolumeRequest::default() };
            self.admin.set_volume(request).await?;
        }
        Ok(())
    }
}
