//! Records in the trees of the table.

mod convert;
mod digest;
mod item;
mod key;
mod packing;

pub(crate) use convert::{inode_of, inode_record, narrow_u8, session_of, session_record};
pub(crate) use item::{Item, Part};
pub(crate) use key::{NameKey, NameProbe, dentry_probe};

use crate::tree::Tree;
use bytes::Bytes;
use holdfast_common::limits::{DIRECTORY_BYTES, FIRST_COOKIE, PAGE_BYTES};
use holdfast_common::mode::without_suid_sgid;
use holdfast_common::{ChunkId, DiskId, Epoch, GroupId, InodeFlags, InodeId, NodeId, Nonce};
use holdfast_proto::meta::{Attr, BlockGroup, ChunkRecord, GroupSlot, GroupState, Kind, SessionOwner};
use holdfast_proto::snapshot::Stamps;
use holdfast_proto::storage::Encoding;
use std::ops::Range;
use std::sync::Arc;

/// The chunk of a past extent that stands for a hole.
pub(crate) const HOLE: ChunkId = ChunkId(0);

/// A time in the unit of an inode's stamps.
pub(crate) fn seconds(time_ns: i64) -> i64 {
    time_ns.div_euclid(1_000_000_000)
}

/// A file of any kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Inode {
    pub(crate) kind: Kind,
    pub(crate) mode: u32,
    pub(crate) nlink: u32,
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    pub(crate) rdev: u32,
    pub(crate) flags: InodeFlags,
    pub(crate) size_bytes: u64,
    /// Distinct pages of the file that extents touch or that are allocated.
    pub(crate) mapped_pages: u64,
    pub(crate) atime_ns: i64,
    pub(crate) mtime_ns: i64,
    pub(crate) ctime_ns: i64,
    pub(crate) btime_ns: i64,
    pub(crate) truncate_generation: u64,
    pub(crate) data_version: u64,
    /// The last use and write of a regular file, from feature level 25 on.
    pub(crate) stamps: Option<Stamps>,
    pub(crate) body: Body,
}

/// State that only one kind of inode has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Body {
    Plain,
    Directory {
        parent: InodeId,
        /// Of the next dentry; never lowered, so that no cookie is given twice.
        next_cookie: u64,
    },
    Symlink(Arc<[u8]>),
}

impl Inode {
    /// The bytes that count against quotas.
    pub(crate) fn charged_bytes(&self) -> u64 {
        (self.mapped_pages - self.uncharged_pages()).saturating_mul(PAGE_BYTES.into())
    }

    pub(crate) fn uncharged_pages(&self) -> u64 {
        if self.flags.contains(InodeFlags::UNCHARGED) { self.mapped_pages } else { 0 }
    }

    pub(crate) fn is_directory(&self) -> bool {
        self.kind == Kind::Directory
    }

    pub(crate) fn attr(&self, inode: InodeId) -> Attr {
        Attr {
            inode: inode.0,
            kind: self.kind.into(),
            mode: self.mode,
            nlink: self.nlink,
            uid: self.uid,
            gid: self.gid,
            rdev: self.rdev,
            flags: self.flags.bits(),
            size_bytes: self.size_bytes,
            mapped_bytes: self.mapped_pages * u64::from(PAGE_BYTES),
            atime_ns: self.atime_ns,
            mtime_ns: self.mtime_ns,
            ctime_ns: self.ctime_ns,
            btime_ns: self.btime_ns,
            truncate_generation: self.truncate_generation,
            data_version: self.data_version,
        }
    }

    /// As write, truncate and chown do it.
    pub(crate) fn kill_suid_sgid(&mut self) {
        if !self.is_directory() {
            self.mode = without_suid_sgid(self.mode);
        }
    }

    pub(crate) fn touch(&mut self, now_ns: i64) {
        self.mtime_ns = now_ns;
        self.ctime_ns = now_ns;
        self.data_version += 1;
    }
}

/// Inode that a name leads to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Dentry {
    pub(crate) inode: InodeId,
    pub(crate) kind: Kind,
    pub(crate) cookie: u64,
}

/// A run of file bytes in a chunk; keyed by (inode, file offset).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Run {
    /// Never 0.
    pub length_bytes: u32,
    /// Offset in the chunk's data, before encoding.
    pub chunk_offset: u32,
    /// The chunk that has the bytes.
    pub chunk: ChunkId,
}

/// Place of a chunk, and how much of it is still part of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Chunk {
    pub(crate) nonce: Nonce,
    pub(crate) group: GroupId,
    pub(crate) epoch: Epoch,
    pub(crate) length_bytes: u32,
    pub(crate) shard_length_bytes: u32,
    pub(crate) data_shards: u8,
    pub(crate) parity_shards: u8,
    pub(crate) slots: Arc<[u8]>,
    pub(crate) encoding: Option<Box<Encoding>>,
    /// Bytes that extents name, every reference counted (R11). 0: freed, and on the freed list.
    pub(crate) live_bytes: u64,
    /// The table's time at which it was freed.
    pub(crate) freed_ns: i64,
}

impl Chunk {
    /// Without live bytes. `None` if it has too many shards.
    pub(crate) fn of(record: &ChunkRecord) -> Option<Self> {
        Some(Self {
            nonce: Nonce(record.nonce),
            group: GroupId(record.group),
            epoch: Epoch(record.epoch),
            length_bytes: record.length_bytes,
            shard_length_bytes: record.shard_length_bytes,
            data_shards: record.data_shards.try_into().ok()?,
            parity_shards: record.parity_shards.try_into().ok()?,
            slots: record.slots.as_ref().into(),
            encoding: record.encoding.clone(),
            live_bytes: 0,
            freed_ns: 0,
        })
    }

    pub(crate) fn is_written_off(&self) -> bool {
        self.slots.is_empty()
    }

    /// The length of the data that extents refer to.
    pub(crate) fn plain_bytes(&self) -> u32 {
        self.encoding.as_ref().map_or(self.length_bytes, |encoding| encoding.plain_bytes)
    }

    /// Of all its shards.
    pub(crate) fn stored_bytes(&self) -> u64 {
        (u64::from(self.data_shards) + u64::from(self.parity_shards)) * u64::from(self.shard_length_bytes)
    }

    pub(crate) fn record(&self, chunk: ChunkId) -> ChunkRecord {
        ChunkRecord {
            chunk: chunk.0,
            nonce: self.nonce.0,
            group: self.group.0,
            epoch: self.epoch.0,
            length_bytes: self.length_bytes,
            data_shards: self.data_shards.into(),
            parity_shards: self.parity_shards.into(),
            slots: Bytes::copy_from_slice(&self.slots),
            shard_length_bytes: self.shard_length_bytes,
            inline: None,
            excerpt: None,
            encoding: self.encoding.clone(),
        }
    }
}

/// One mounted client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Session {
    pub(crate) client_key: Bytes,
    pub(crate) description: Arc<str>,
    /// A `SessionKind` as it was sent, so that replicas agree on kinds that only some of them know.
    pub(crate) kind: i32,
    pub(crate) opened_ns: i64,
    /// Replies of lower sequences were received and are gone.
    pub(crate) acknowledged_below: u64,
    /// Encoded replies by sequence, at most `SESSION_IN_FLIGHT_MAX` and the oldest (R8).
    pub(crate) replies: Tree<u64, Bytes>,
    /// Chunk ids it may still introduce, ascending and apart. An id leaves when its chunk is first committed, so that
    /// a late commit can never bring back a chunk that was freed and forgotten (R1).
    pub(crate) chunk_ranges: Arc<[Range<u64>]>,
    /// Quota set aside for what it has not committed yet.
    pub(crate) reserved_bytes: u64,
    /// Reserved inode numbers that it has not used; `0..0` if it never reserved any.
    pub(crate) inodes: Range<u64>,
    /// `None` while it has been used only in plaintext.
    pub(crate) owner: Option<Arc<SessionOwner>>,
    /// See [`crate::Table::marked_term`].
    pub(crate) marked_term: u64,
    /// See [`crate::Table::suspension_number`].
    pub(crate) suspension_number: u64,
}

/// Debt of a disk: shards of chunks that were forgotten before it confirmed their deletion.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Owed {
    /// Highest of these chunks.
    pub chunk: ChunkId,
    /// Entries that added to it since it was last settled.
    pub entries: u64,
}

/// A block group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Group {
    pub(crate) epoch: Epoch,
    pub(crate) slots: Arc<[Slot]>,
    pub(crate) state: GroupState,
    pub(crate) used_bytes: u64,
    pub(crate) capacity_bytes: u64,
    /// The table's `groups_version` by the last change of members or state; 0 if that was at feature level 0.
    pub(crate) changed: u64,
    pub(crate) layout: u32,
}

/// A disk, and the node it is in.
pub type Member = (NodeId, DiskId);

/// A slot of a block group (R12, decision 15).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Slot {
    /// Takes new chunks. Without one the slot's shards are on the disks below, as far as these have come and can be read.
    pub member: Option<Member>,
    /// The last member of a slot without one.
    pub former: Option<Member>,
    /// The disk that is to be its member once it has all shards.
    pub next: Option<Member>,
    /// Chunks placed under a lower epoch are not taken any more.
    pub since_epoch: Epoch,
}

impl Slot {
    pub(crate) fn of(wire: &GroupSlot, since_epoch: Epoch) -> Self {
        let member = |node, disk| (disk != 0).then_some((NodeId(node), DiskId(disk)));
        Self {
            member: member(wire.node, wire.disk),
            former: member(wire.former_node, wire.former_disk),
            next: member(wire.next_node, wire.next_disk),
            since_epoch,
        }
    }

    /// The disk that has all its shards. The next one counts when the slot is filled.
    pub(crate) fn holder(&self) -> Option<Member> {
        self.member.or(self.former)
    }

    fn wire(&self) -> GroupSlot {
        let number = |member: Option<Member>| member.map_or((0, 0), |(node, disk)| (node.0, disk.0));
        let ((node, disk), (former_node, former_disk)) = (number(self.member), number(self.former));
        let (next_node, next_disk) = number(self.next);
        GroupSlot { disk, node, former_disk, former_node, next_disk, next_node }
    }

    /// Every disk that may have shards of it, the one that has all of them first.
    pub fn disks(&self) -> impl Iterator<Item = Member> {
        let next = self.next.filter(|next| Some(*next) != self.former);
        [self.member, self.former, next].into_iter().flatten()
    }
}

impl Group {
    pub(crate) fn members_count(&self) -> usize {
        self.slots.iter().filter(|slot| slot.member.is_some()).count()
    }

    pub(crate) fn block_group(&self, group: GroupId) -> BlockGroup {
        BlockGroup {
            group: group.0,
            epoch: self.epoch.0,
            slots: self.slots.iter().map(Slot::wire).collect(),
            state: self.state.into(),
            used_bytes: self.used_bytes,
            capacity_bytes: self.capacity_bytes,
            layout: self.layout,
        }
    }
}

/// The root directory as `Configure` makes it.
pub(crate) fn root_directory(now_ns: i64) -> Inode {
    Inode {
        kind: Kind::Directory,
        mode: 0o755,
        nlink: 2,
        uid: 0,
        gid: 0,
        rdev: 0,
        flags: InodeFlags::empty(),
        size_bytes: DIRECTORY_BYTES,
        mapped_pages: 0,
        atime_ns: now_ns,
        mtime_ns: now_ns,
        ctime_ns: now_ns,
        btime_ns: now_ns,
        truncate_generation: 0,
        data_version: 0,
        stamps: None,
        body: Body::Directory { parent: InodeId::ROOT, next_cookie: FIRST_COOKIE },
    }
}

/// The directory and the cookie of a name.
pub(crate) type Link = (InodeId, u64);
