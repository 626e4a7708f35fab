//! How the records of files are encoded in packed trees. Each decoder names every field, so that a new one does not compile until it
//! is stored. Any value of any field survives, also one that `check` would reject.

use super::{Body, Chunk, Dentry, Inode, Run, seconds};
use crate::tree::{FIELD_BYTES_MAX, NUMBER_BYTES_MAX, Pack, Reader, Unpack, Writer};
use holdfast_common::limits::{SHARDS_MAX, SYMLINK_BYTES_MAX};
use holdfast_common::{ChunkId, Epoch, GroupId, InodeFlags, InodeId, Nonce};
use holdfast_proto::Wire as _;
use holdfast_proto::meta::Kind;
use holdfast_proto::snapshot::Stamps;
use holdfast_proto::storage::Encoding;

impl Pack for Kind {
    fn pack(&self, to: &mut Writer) {
        to.number(i32::from(*self).cast_unsigned().into());
    }
}

impl Unpack for Kind {
    const BYTES_MAX: usize = NUMBER_BYTES_MAX;

    fn unpack(from: &mut Reader<'_>) -> Self {
        kind_of(from.number())
    }
}

fn kind_of(number: u64) -> Kind {
    i32::try_from(number).ok().and_then(|it| Kind::try_from(it).ok()).expect("it was written from a kind")
}

/// Added to the kind of an inode whose stamps follow.
const STAMPED: u64 = 1 << 6;

impl Pack for Inode {
    fn pack(&self, to: &mut Writer) {
        to.delta(self.btime_ns, 0);
        to.delta(self.ctime_ns, self.btime_ns);
        to.delta(self.mtime_ns, self.ctime_ns);
        to.delta(self.atime_ns, self.btime_ns);
        to.number(u64::from(i32::from(self.kind).cast_unsigned()) | self.stamps.map_or(0, |_| STAMPED));
        if let Some(Stamps { used_s, written_s }) = self.stamps {
            to.delta(written_s, seconds(self.ctime_ns));
            to.delta(used_s, written_s);
        }
        for number in [self.mode, self.nlink, self.uid, self.gid, self.rdev, self.flags.bits()] {
            to.number(number.into());
        }
        for number in [self.size_bytes, self.mapped_pages, self.truncate_generation, self.data_version] {
            to.number(number);
        }
        self.body.pack(to);
    }
}

impl Unpack for Inode {
    const BYTES_MAX: usize = 17 * NUMBER_BYTES_MAX + Body::BYTES_MAX;

    fn unpack(from: &mut Reader<'_>) -> Self {
        let btime_ns = from.delta(0);
        let ctime_ns = from.delta(btime_ns);
        let (mtime_ns, atime_ns, kind) = (from.delta(ctime_ns), from.delta(btime_ns), from.number());
        let stamps = (kind & STAMPED != 0).then(|| {
            let written_s = from.delta(seconds(ctime_ns));
            Stamps { written_s, used_s: from.delta(written_s) }
        });
        Self {
            btime_ns,
            ctime_ns,
            mtime_ns,
            atime_ns,
            stamps,
            kind: kind_of(kind & !STAMPED),
            mode: from.narrow(),
            nlink: from.narrow(),
            uid: from.narrow(),
            gid: from.narrow(),
            rdev: from.narrow(),
            flags: InodeFlags::from_bits_retain(from.narrow()),
            size_bytes: from.number(),
            mapped_pages: from.number(),
            truncate_generation: from.number(),
            data_version: from.number(),
            body: Body::unpack(from),
        }
    }
}

const PLAIN: u64 = 0;
const DIRECTORY: u64 = 1;
const SYMLINK: u64 = 2;

impl Pack for Body {
    fn pack(&self, to: &mut Writer) {
        match self {
            Self::Plain => to.number(PLAIN),
            Self::Directory { parent, next_cookie } => {
                to.number(DIRECTORY);
                (*parent, *next_cookie).pack(to);
            }
            Self::Symlink(target) => {
                to.number(SYMLINK);
                to.rest(target);
            }
        }
    }
}

impl Unpack for Body {
    const BYTES_MAX: usize = 1 + SYMLINK_BYTES_MAX;

    fn unpack(from: &mut Reader<'_>) -> Self {
        match from.number() {
            PLAIN => Self::Plain,
            DIRECTORY => Self::Directory { parent: InodeId(from.number()), next_cookie: from.number() },
            SYMLINK => Self::Symlink(from.rest().into()),
            tag => unreachable!("no body is written with the tag {tag}"),
        }
    }
}

impl Pack for Dentry {
    fn pack(&self, to: &mut Writer) {
        (self.inode, self.cookie).pack(to);
        self.kind.pack(to);
    }
}

impl Unpack for Dentry {
    const BYTES_MAX: usize = 3 * NUMBER_BYTES_MAX;

    fn unpack(from: &mut Reader<'_>) -> Self {
        Self { inode: InodeId(from.number()), cookie: from.number(), kind: Kind::unpack(from) }
    }
}

impl Pack for Run {
    fn pack(&self, to: &mut Writer) {
        for number in [self.length_bytes.into(), self.chunk_offset.into(), self.chunk.0] {
            to.number(number);
        }
    }
}

impl Unpack for Run {
    const BYTES_MAX: usize = 3 * NUMBER_BYTES_MAX;

    #[inline]
    fn unpack(from: &mut Reader<'_>) -> Self {
        Self { length_bytes: from.narrow(), chunk_offset: from.narrow(), chunk: ChunkId(from.number()) }
    }
}

impl Pack for Box<Encoding> {
    fn pack(&self, to: &mut Writer) {
        to.bytes(&self.encode_to_vec());
    }
}

impl Unpack for Box<Encoding> {
    const BYTES_MAX: usize = NUMBER_BYTES_MAX + FIELD_BYTES_MAX;

    fn unpack(from: &mut Reader<'_>) -> Self {
        Self::new(Encoding::decode(from.bytes()).expect("it was written from an encoding"))
    }
}

impl Pack for Chunk {
    fn pack(&self, to: &mut Writer) {
        for number in [self.nonce.0, self.group.0, self.epoch.0, self.live_bytes] {
            to.number(number);
        }
        for number in [self.length_bytes, self.shard_length_bytes, self.data_shards.into(), self.parity_shards.into()] {
            to.number(number.into());
        }
        to.delta(self.freed_ns, 0);
        self.encoding.pack(to);
        to.rest(&self.slots);
    }
}

impl Unpack for Chunk {
    const BYTES_MAX: usize = 9 * NUMBER_BYTES_MAX + <Option<Box<Encoding>>>::BYTES_MAX + SHARDS_MAX;

    fn unpack(from: &mut Reader<'_>) -> Self {
        Self {
            nonce: Nonce(from.number()),
            group: GroupId(from.number()),
            epoch: Epoch(from.number()),
            live_bytes: from.number(),
            length_bytes: from.narrow(),
            shard_length_bytes: from.narrow(),
            data_shards: from.narrow(),
            parity_shards: from.narrow(),
            freed_ns: from.delta(0),
            encoding: Option::unpack(from),
            slots: from.rest().into(),
        }
    }
}
