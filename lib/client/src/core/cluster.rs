//! The mount's view of the cluster: block groups, addresses, the health of disks, storage classes (decision 17) and the network's delay.

pub(crate) mod depth;
mod discovery;
pub(crate) mod latency;
pub(crate) mod members;

use super::{Members, Moment, Settings};
use crate::Error;
use depth::Depth;
use holdfast_erasure::CodeMode;
use holdfast_proto::classes::{Preference, Target};
use holdfast_proto::control::Endpoint;
use holdfast_proto::meta::{BlockGroup, ChunkRecord, Code};
use holdfast_proto::storage::Storage;
use std::time::Duration;

/// The volume manager is asked at most this often.
const VOLMGR_INTERVAL: Duration = Duration::from_secs(1);
/// It is asked at least this often, because its reply names the current volume managers. All known ones may be replaced.
const VOLMGR_REFRESH: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(crate) struct Cluster {
    pub(crate) members: Members,
    pub(crate) depth: Depth,
    storage: Storage,
    /// The code of the volume's first layout.
    first_code: CodeMode,
    has_key: bool,
    /// The next page of groups begins after this change and group.
    cursor: (u64, u64),
    is_fetching_groups: bool,
    /// The fetches of groups and settings that have succeeded.
    fetches_count: u64,
    /// The highest class that a file had before it was in the settings, and the count of fetches after which it must be there.
    awaited_class: (u32, u64),
    is_asking_volmgr: bool,
    volmgr_after: Moment,
}

impl Cluster {
    pub(super) fn new(settings: &Settings, members: Members, now: Moment) -> Self {
        let plain = Storage::plain(settings.code.k().into(), settings.code.m().into());
        Self {
            members,
            depth: Depth::new(settings.depth),
            storage: Storage { is_encrypted: settings.encrypts, ..plain },
            first_code: settings.code,
            has_key: settings.encrypts,
            cursor: (0, 0),
            is_fetching_groups: false,
            fetches_count: 0,
            awaited_class: (0, 0),
            is_asking_volmgr: false,
            volmgr_after: now,
        }
    }

    pub(crate) fn storage(&self) -> &Storage {
        &self.storage
    }

    pub(super) fn is_fetching_groups(&self) -> bool {
        self.is_fetching_groups
    }

    /// Whether the volume manager may be asked now: by one request at a time, and seldom.
    pub(super) fn begin_volmgr_request(&mut self, now: Moment) -> bool {
        let is_allowed = !self.is_asking_volmgr && now >= self.volmgr_after;
        if is_allowed {
            (self.is_asking_volmgr, self.volmgr_after) = (true, now + VOLMGR_INTERVAL);
        }
        is_allowed
    }

    pub(super) fn end_volmgr_request(&mut self, endpoints: &[Endpoint]) {
        self.is_asking_volmgr = false;
        self.members.learn_endpoints(endpoints);
    }

    pub(super) fn is_volmgr_due(&self, now: Moment) -> bool {
        now >= self.volmgr_after + VOLMGR_REFRESH
    }

    /// The layout and compression for a write to a file with these inode flags. If that layout has no open group, its chunks wait for one.
    pub(super) fn target_of(&self, flags: Option<u32>) -> Result<Target, Error> {
        if self.storage.is_encrypted && !self.has_key {
            let detail = "the volume is encrypted, and this mount has no key".to_owned();
            return Err(Error::Refused { code: Code::NotPermitted, detail });
        }
        Ok(self.storage.write_target(flags.ok_or(Error::BadHandle)?))
    }

    /// Whether these inode flags name a class that is newer than the settings. Its data must not get the layout of "standard".
    pub(super) fn awaits_class(&mut self, flags: u32) -> bool {
        let class = Preference::of(flags).class;
        if (class as usize) < self.storage.classes.len() {
            return false;
        }
        if class > self.awaited_class.0 {
            // A fetch that is under way may be older than the class.
            self.awaited_class = (class, self.fetches_count + 1 + u64::from(self.is_fetching_groups));
        }
        self.fetches_count < self.awaited_class.1
    }

    /// The layouts that a chunk may use: the one for which its space is reserved, then the one that its class has now.
    pub(super) fn layouts_of(&self, reserved: u32, flags: u32) -> Vec<u32> {
        let current = self.storage.write_target(flags).layout;
        if current == reserved { vec![reserved] } else { vec![reserved, current] }
    }

    pub(super) fn has_several_layouts(&self) -> bool {
        self.storage.layouts.len() > 1
    }

    /// Only the table's settings count. Until it has them, it serves clients that cannot decode chunks.
    pub(crate) fn learn_storage(&mut self, storage: Storage) {
        let is_encrypted = self.storage.is_encrypted || storage.is_encrypted;
        if storage.is_valid() && storage.version >= self.storage.version {
            self.storage = storage;
        }
        self.storage.is_encrypted = is_encrypted;
    }

    pub(super) fn mode_of(&self, layout: u32) -> CodeMode {
        self.storage.layout(layout).and_then(holdfast_chunk::mode).unwrap_or(self.first_code)
    }

    pub(super) fn has_reduced_parity(&self, chunk: &ChunkRecord) -> bool {
        self.members.group(chunk.group.into()).is_some_and(|it| self.mode_of(it.layout).is_exposed(chunk.parity_shards))
    }

    /// The fewest disks that a chunk needs: 1 + m, unless its vacant slots amount to a zone outage.
    pub(super) fn least_members(&self, layout: u32) -> usize {
        let least = |group: &BlockGroup| {
            let filled = (0..).zip(&group.slots).filter(|(_, at)| at.disk != 0).map(|(slot, _)| slot);
            self.mode_of(layout).least_slots(&Vec::from_iter(filled))
        };
        self.members.groups_of(layout).map(least).min().unwrap_or(usize::MAX)
    }
}
