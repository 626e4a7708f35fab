//! Wire messages and persisted records of Holdfast, generated from `schema/`, and the numbers that name methods.
//!
//! Three rooms: [`meta`], [`lease`] and [`data`] travel on the hot paths in transport frames (D7), [`control`] is the volume
//! manager's gRPC, [`record`] is what a table's Raft entries hold, [`cluster`]
//! what the volume manager's do. Fields are only ever added.
//!
//! This crate is internal: its API may change in any release, except for what `holdfast-client` exposes.

/// Declares a module with the generated code of each package.
macro_rules! packages {
    ($($package:ident),*) => {$(
        #[allow(missing_docs, clippy::all, clippy::pedantic, clippy::unwrap_used, unreachable_pub)]
        pub mod $package {
            include!(concat!(env!("OUT_DIR"), "/holdfast.", stringify!($package), ".rs"));
        }
    )*};
}

packages!(
    activity, backup, cache, clock, cluster, control, data, dedupe, duty, lease, meta, metanode, network, node, object,
    peer, raft, record, recovery, search, security, snapshot, storage, store, volume
);

pub mod acl;
pub mod advisory_locks;
mod backups;
pub mod bucket;
pub mod cache_groups;
mod claims;
pub mod classes;
mod deduplication;
pub mod definitions;
mod disks;
pub mod duties;
pub mod effects;
mod labels;
pub mod loads;
mod locks;
mod master_keys;
mod operations;
mod origin;
mod quotas;
mod rates;
mod records;
mod replication;
mod requesters;
mod requests;
mod searches;
mod secrets;
pub mod settings;
pub mod snapshots;
pub mod stores;
pub mod timeline;
mod transact;
pub mod verdict;
mod wire;

pub use claims::{VOLUME_NAME_BYTES_MAX, is_name_character, pattern_covers};
pub use labels::{DENIED, S3_GATEWAY};
pub use origin::Origin;
pub use requests::{DataRequest, MetaRequest, SecurityRequest, VolmgrRequest};
pub use transact::{CREATED_INODE, RECORD_XATTR};
pub use wire::{DecodeError, Source, Wire};

/// The status details of the refusal with which a restored volume manager asks for a node's roster.
pub const ROSTER_WANTED: &[u8] = b"roster";
/// The feature level from which a batch may end with a change of attributes.
pub const BATCHED_ATTRIBUTES_LEVEL: u32 = 25;
/// The feature level from which every leader keeps the two parts of an append together.
pub const JOINED_APPENDS_LEVEL: u32 = 25;
/// The feature level from which every leader keeps cutting the write-backs of a kernel that is reported as blocked.
pub const BLOCKED_RECALLS_LEVEL: u32 = 25;
/// The feature level from which new sessions of restricted credentials get excerpts.
pub const EXCERPTS_LEVEL: u32 = 25;
/// The protocol level from which clients and datanodes read them.
pub const EXCERPTS_PROTOCOL_LEVEL: u32 = 8;

impl From<volume::manage::Change> for volume::Manage {
    fn from(change: volume::manage::Change) -> Self {
        Self { change: Some(change) }
    }
}

impl meta::Inline {
    /// Length of the tag and the salt that follow sealed data.
    pub const SEAL_BYTES: usize = 32;

    /// Data with its checksum.
    #[must_use]
    pub fn of(data: bytes::Bytes) -> Self {
        Self { checksum: holdfast_common::checksum::crc32c(&data), data, is_sealed: false }
    }

    /// Length of the file data.
    #[must_use]
    pub fn plain_bytes(&self) -> usize {
        self.data.len().saturating_sub(if self.is_sealed { Self::SEAL_BYTES } else { 0 })
    }

    /// The data, unless it was altered on its way.
    #[must_use]
    pub fn verified(&self) -> Option<&bytes::Bytes> {
        (holdfast_common::checksum::crc32c(&self.data) == self.checksum).then_some(&self.data)
    }
}

impl meta::FileCommit {
    /// The data of each extent, if it is sent inline.
    pub fn inlines(&self) -> impl Iterator<Item = &meta::Inline> {
        self.inline.iter().chain(&self.more_inline)
    }
}

impl meta::Batch {
    /// The commit that follows its changes.
    #[must_use]
    pub fn commit(&self) -> Option<meta::mutation::Op> {
        let commit = || meta::Commit { chunks: Vec::new(), files: self.files.clone(), closed: Vec::new() };
        (!self.files.is_empty()).then(commit).map(meta::mutation::Op::Commit)
    }

    /// The change that follows its commit.
    #[must_use]
    pub fn sequel(&self) -> Option<meta::mutation::Op> {
        let rename = self.rename.as_deref().cloned().map(meta::mutation::Op::Rename);
        rename.or_else(|| self.set_attr.as_deref().copied().map(meta::mutation::Op::SetAttr))
    }
}

impl meta::mutation::Op {
    /// The rename that its caller waits for, alone or at the end of a batch.
    #[must_use]
    pub fn rename(&self) -> Option<&meta::Rename> {
        match self {
            Self::Rename(op) => Some(op),
            Self::Batch(op) => op.rename.as_deref(),
            _ => None,
        }
    }

    /// The file and the bytes that a truncation, a hole or a copy replaces, unless [the reply](meta::MutateResponse::replaced_bytes)
    /// says how far it came. The range of a copy is empty, because only its reply has the length.
    #[must_use]
    pub fn replaced_bytes(&self) -> Option<(u64, lease::ByteRange)> {
        match self {
            Self::SetAttr(op) => Some((op.inode, lease::ByteRange::span(op.size_bytes?, u64::MAX))),
            Self::Fallocate(op) if op.mode() != meta::FallocateMode::Allocate => {
                Some((op.inode, lease::ByteRange::span(op.offset, op.length_bytes)))
            }
            Self::CopyRange(op) => Some((op.inode, lease::ByteRange::span(op.offset, 0))),
            _ => None,
        }
    }
}

impl meta::MutateResponse {
    /// The bytes that a successful operation has replaced, given [those that it names](meta::mutation::Op::replaced_bytes).
    #[must_use]
    pub fn replaced_bytes(&self, named: lease::ByteRange) -> lease::ByteRange {
        if self.covered_bytes == 0 { named } else { lease::ByteRange::span(named.start, self.covered_bytes) }
    }
}

impl meta::Deferred {
    /// Its operation, if this version knows it.
    #[must_use]
    pub fn op(&self) -> Option<&meta::mutation::Op> {
        self.mutation.as_ref()?.op.as_ref()
    }
}

impl lease::ByteRange {
    /// No byte.
    pub const EMPTY: Self = Self { start: 0, end: 0 };
    /// A whole file, however it grows.
    pub const ALL: Self = Self { start: 0, end: u64::MAX };

    /// The range of this length, or up to the highest offset.
    #[must_use]
    pub fn span(start: u64, length_bytes: u64) -> Self {
        Self { start, end: start.saturating_add(length_bytes) }
    }

    /// Whether it has no byte.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self.start >= self.end
    }

    /// Whether the two have a byte in common.
    #[must_use]
    pub fn overlaps(self, other: Self) -> bool {
        self.start.max(other.start) < self.end.min(other.end)
    }

    /// Whether the other lies within this one.
    #[must_use]
    pub fn covers(self, other: Self) -> bool {
        self.start <= other.start && other.end <= self.end
    }

    /// The smallest range that contains both.
    #[must_use]
    pub fn hull(self, other: Self) -> Self {
        match (self.is_empty(), other.is_empty()) {
            (true, _) => other,
            (_, true) => self,
            _ => Self { start: self.start.min(other.start), end: self.end.max(other.end) },
        }
    }
}

impl control::Role {
    /// As people call a node of it.
    #[must_use]
    pub const fn title(self) -> &'static str {
        match self {
            Self::Volmgr => "volume manager",
            Self::Metanode => "metanode",
            Self::Datanode => "datanode",
            Self::Unknown => "unknown",
        }
    }
}

/// The reason for refusing a client of this protocol level; `None` if this build and the recorded minimum admit it.
#[must_use]
pub fn outdated_client(level: u32, minimum: u32) -> Option<String> {
    let minimum = minimum.max(holdfast_common::limits::PROTOCOL_LEVEL_MIN);
    (level < minimum).then(|| {
        format!("this client has protocol level {level}, and the cluster requires level {minimum}; upgrade holdfast on this host")
    })
}

/// Method numbers of the framed transport. A number is never given to another method.
pub mod method {
    /// [`crate::meta::MutateRequest`] to [`crate::meta::MutateResponse`].
    pub const META_MUTATE: u16 = 0x0100;
    /// [`crate::meta::ReadRequest`] to [`crate::meta::ReadResponse`].
    pub const META_READ: u16 = 0x0101;
    /// [`crate::meta::ExportRequest`] to [`crate::meta::ExportResponse`]; the answer's body is the piece.
    pub const META_EXPORT: u16 = 0x0102;
    /// [`crate::network::RelayRequest`], between metanodes.
    pub const META_RELAY: u16 = 0x0103;
    /// One-way: a batch of Raft messages between metanodes.
    pub const RAFT_MESSAGES: u16 = 0x0110;
    /// A piece of a Raft snapshot between metanodes.
    pub const RAFT_SNAPSHOT: u16 = 0x0111;
    // 0x0112 and 0x0113 are retired.
    /// [`crate::data::PutShardRequest`] to [`crate::data::PutShardResponse`]; the body is the shard.
    pub const DATA_PUT: u16 = 0x0200;
    /// [`crate::data::ReadShardsRequest`] to [`crate::data::ReadShardsResponse`]; the answer's body is the payloads.
    pub const DATA_READ: u16 = 0x0201;
    /// [`crate::data::DeleteShardsRequest`] to [`crate::data::DeleteShardsResponse`].
    pub const DATA_DELETE: u16 = 0x0202;
    /// [`crate::data::SetFloorRequest`] to [`crate::data::SetFloorResponse`].
    pub const DATA_SET_FLOOR: u16 = 0x0203;
    /// [`crate::data::ListShardsRequest`] to [`crate::data::ListShardsResponse`].
    pub const DATA_LIST: u16 = 0x0204;
    /// [`crate::data::DropVolumeRequest`] to [`crate::data::DropVolumeResponse`].
    pub const DATA_DROP_VOLUME: u16 = 0x0205;
    /// [`crate::data::ReserveSpaceRequest`] to [`crate::data::ReserveSpaceResponse`].
    pub const DATA_RESERVE: u16 = 0x0206;
    /// [`crate::data::ProbeRequest`] to [`crate::data::ProbeResponse`].
    pub const DATA_PROBE: u16 = 0x0207;
    /// [`crate::data::RebuildShardsRequest`] to [`crate::data::RebuildShardsResponse`].
    pub const DATA_REBUILD: u16 = 0x0208;
    /// [`crate::data::RepackRequest`] to [`crate::data::RepackResponse`].
    pub const DATA_REPACK: u16 = 0x0209;
    /// [`crate::data::RecoverDiskRequest`] to [`crate::data::RecoverDiskResponse`].
    pub const DATA_RECOVER_DISK: u16 = 0x020a;
    /// No message; the answer's body is the request's. The transport of every server answers it.
    pub const ECHO: u16 = 0x0300;
    /// [`crate::peer::PeerRequest`] to [`crate::peer::PeerResponse`], between the members of a cache group.
    pub const PEER_READ: u16 = 0x0400;

    /// The role that answers a method.
    #[must_use]
    pub const fn server(method: u16) -> crate::control::Role {
        if method >> 8 == META_MUTATE >> 8 { crate::control::Role::Metanode } else { crate::control::Role::Datanode }
    }

    /// As measurements name it, beside the role that answers it.
    #[must_use]
    pub const fn name(method: u16) -> &'static str {
        match method {
            META_MUTATE => "mutate",
            META_READ | DATA_READ => "read",
            RAFT_MESSAGES => "raft",
            RAFT_SNAPSHOT => "raft_snapshot",
            META_EXPORT => "export",
            META_RELAY => "relay",
            DATA_PUT => "put",
            DATA_DELETE => "delete",
            DATA_SET_FLOOR => "set_floor",
            DATA_LIST => "list",
            DATA_DROP_VOLUME => "drop_volume",
            DATA_RESERVE => "reserve",
            DATA_PROBE => "probe",
            DATA_REBUILD => "rebuild",
            DATA_REPACK => "repack",
            DATA_RECOVER_DISK => "recover_disk",
            _ => "unknown",
        }
    }
}
