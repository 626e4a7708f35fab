//! The tables that a node hosts. The state for serving a table is made on demand, and dropped while the table sleeps.

use super::lanes::Lanes;
use super::work::Progress;
use super::{Context, Hosted};
use crate::core::attendance::Attendance;
use crate::core::idle::{Idleness, must_wake};
use crate::core::leases::Leases;
use crate::machine::{incarnation_of, volume_of};
use crate::platform::{Platform, Replica};
use holdfast_common::{Incarnation, RaftGroupId, VolumeId};
use holdfast_consensus::{Advice, Role};
use parking_lot::{Mutex, RwLock};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

pub(super) struct Catalog<P: Platform> {
    all: BTreeMap<VolumeId, RaftGroupId>,
    loaded: BTreeMap<VolumeId, Arc<Hosted<P>>>,
    /// Of unloaded tables that this node leads.
    progress: BTreeMap<VolumeId, Progress>,
    /// Above the lease stamps of all unloaded tables: stamps must not go back within a term.
    next_stamp: u64,
}

impl<P: Platform> Default for Catalog<P> {
    fn default() -> Self {
        Self { all: BTreeMap::new(), loaded: BTreeMap::new(), progress: BTreeMap::new(), next_stamp: 0 }
    }
}

impl<P: Platform> Context<P> {
    /// The table of a volume, which is loaded if necessary.
    pub(crate) fn hosted(&self, volume: VolumeId) -> Option<Arc<Hosted<P>>> {
        self.loaded(volume).or_else(|| self.load(volume))
    }

    /// The table of a volume in this life, and no other.
    pub(crate) fn hosted_in(&self, volume: VolumeId, incarnation: Incarnation) -> Option<Arc<Hosted<P>>> {
        self.hosted(volume).filter(|hosted| incarnation_of(hosted.group.id()) == incarnation)
    }

    pub(super) fn loaded(&self, volume: VolumeId) -> Option<Arc<Hosted<P>>> {
        self.catalog.read().loaded.get(&volume).cloned()
    }

    fn load(&self, volume: VolumeId) -> Option<Arc<Hosted<P>>> {
        let mut catalog = self.catalog.write();
        if let Some(hosted) = catalog.loaded.get(&volume) {
            return Some(Arc::clone(hosted));
        }
        let group = self.platform.replica(*catalog.all.get(&volume)?)?;
        let progress = catalog.progress.remove(&volume).unwrap_or_default();
        let mut attendance = Attendance::sabotaged(self.sabotage);
        attendance.leases = Leases::new(self.lease_limit, catalog.next_stamp, self.sabotage);
        let hosted = Arc::new(Hosted {
            volume,
            group,
            attendance: RwLock::new(attendance),
            lanes: Lanes::default(),
            refusals: Mutex::default(),
            idleness: Mutex::new(Idleness::new(self.patience)),
            rebuilt_bytes: Arc::default(),
            levels: Mutex::default(),
            cache_groups: Mutex::default(),
            path_test_ms: 0.into(),
            duties: Arc::default(),
            wanting: Mutex::new(progress.wanting()),
            losses: Mutex::default(),
            is_ordering: AtomicBool::new(false),
            uploaded_below: Mutex::default(),
            first_transfer: Mutex::default(),
            conversion: Mutex::new(progress.repacker.as_ref().map(|it| it.conversion()).unwrap_or_default()),
            work: Mutex::new(progress.into()),
        });
        catalog.loaded.insert(volume, Arc::clone(&hosted));
        Some(hosted)
    }

    /// Unloads the sleeping tables that no request or task refers to.
    pub(crate) fn unload_idle(&self) {
        let now_ms = self.platform.now_ms();
        let is_idle = |_: &VolumeId, hosted: &mut Arc<Hosted<P>>| {
            Arc::strong_count(hosted) == 1 && {
                let status = hosted.group.status();
                let has_promised = status.role == Role::Leader && hosted.attendance.read().leases.has_promises(now_ms);
                // A stopped replica may be half changed.
                status.is_asleep && status.role != Role::Stopped && !has_promised
            }
        };
        let mut catalog = self.catalog.write();
        let idle: Vec<_> = catalog.loaded.extract_if(.., is_idle).collect();
        for (volume, hosted) in &idle {
            catalog.next_stamp = catalog.next_stamp.max(hosted.attendance.read().leases.last_stamp());
            catalog.progress.extend(hosted.work.lock().end().map(|progress| (*volume, progress)));
        }
        drop(catalog);
        idle.iter().for_each(|(_, hosted)| hosted.group.unload());
    }

    pub(crate) fn volumes(&self) -> Vec<VolumeId> {
        self.catalog.read().all.keys().copied().collect()
    }

    /// Wakes a table if it has to act on what the volume manager said. Does not load it.
    pub(crate) fn hear_news(&self, volume: VolumeId) {
        let id = self.catalog.read().all.get(&volume).copied();
        let Some(group) = id.and_then(|id| self.platform.replica(id)) else { return };
        let hosted = self.loaded(volume);
        // Orders this after a task that lets the table sleep without having seen the news.
        let _idleness = hosted.as_ref().map(|hosted| hosted.idleness.lock());
        if must_wake(&group.status(), |node| self.platform.known(|known| known.is_alive(node))) {
            group.advise(Advice::WakeSoon);
        }
    }

    /// Moves an alarm of a table. One that is left over from an earlier term only costs a wake-up.
    pub(crate) fn set_alarm(&self, volume: VolumeId, former_ns: Option<i64>, due_ns: Option<i64>) {
        if let Some(former_ns) = former_ns {
            self.alarms.lock().remove(&(former_ns, volume));
        }
        if let Some(due_ns) = due_ns {
            self.alarms.lock().insert((due_ns, volume));
        }
    }

    /// Wakes the tables whose alarm is due.
    pub(crate) fn ring_alarms(&self) {
        let last = (self.platform.stamp_ns(), VolumeId(u64::MAX));
        let due: Vec<_> = self.alarms.lock().extract_if(..=last, |_| true).collect();
        for (_, volume) in due {
            // Otherwise it could sleep again before its workers have looked.
            if let Some(hosted) = self.loaded(volume) {
                *hosted.idleness.lock() = Idleness::new(self.patience);
            }
            self.hear_news(volume);
        }
    }

    /// Serves a replica that consensus has, unless its volume is served already.
    pub(crate) fn host(&self, group: RaftGroupId) {
        self.catalog.write().all.entry(volume_of(group)).or_insert(group);
    }

    /// Stops serving a table.
    pub(crate) fn unhost(&self, volume: VolumeId) {
        let mut catalog = self.catalog.write();
        catalog.all.remove(&volume);
        catalog.progress.remove(&volume);
        if let Some(hosted) = catalog.loaded.remove(&volume) {
            hosted.work.lock().end();
        }
    }

    pub(crate) fn unhost_all(&self) {
        self.volumes().into_iter().for_each(|volume| self.unhost(volume));
    }
}
