//! How records are hashed for the [digest](crate::format::digest).

use super::{Body, Chunk, Dentry, Group, Inode, Owed, Run, Session, Slot};
use crate::tree::{Digest, Hasher};
use std::ops::Range;

impl Digest for Inode {
    fn feed(&self, to: &mut Hasher) {
        let Self {
            kind,
            mode,
            nlink,
            uid,
            gid,
            rdev,
            flags,
            size_bytes,
            mapped_pages,
            atime_ns,
            mtime_ns,
            ctime_ns,
            btime_ns,
            truncate_generation,
            data_version,
            stamps,
            body,
        } = self;
        kind.feed(to);
        for number in [mode, nlink, uid, gid, rdev] {
            to.word(u64::from(*number));
        }
        for number in [size_bytes, mapped_pages, truncate_generation, data_version] {
            to.word(*number);
        }
        for time_ns in [atime_ns, mtime_ns, ctime_ns, btime_ns] {
            time_ns.feed(to);
        }
        // Builds that know no flags have the same digest of inodes without any.
        if !flags.is_empty() {
            to.word(u64::from(flags.bits()) << 32);
        }
        if let Some(stamps) = stamps {
            to.word(3);
            (stamps.used_s, stamps.written_s).feed(to);
        }
        match body {
            Body::Plain => to.word(0),
            Body::Directory { parent, next_cookie } => {
                to.word(1);
                (*parent, *next_cookie).feed(to);
            }
            Body::Symlink(target) => {
                to.word(2);
                to.bytes(target);
            }
        }
    }
}

impl Digest for Dentry {
    fn feed(&self, to: &mut Hasher) {
        let Self { inode, kind, cookie } = self;
        (*inode, *cookie).feed(to);
        kind.feed(to);
    }
}

impl Digest for Run {
    fn feed(&self, to: &mut Hasher) {
        let Self { length_bytes, chunk_offset, chunk } = self;
        to.word(u64::from(*length_bytes));
        to.word(u64::from(*chunk_offset));
        chunk.feed(to);
    }
}

impl Digest for Chunk {
    fn feed(&self, to: &mut Hasher) {
        let Self {
            nonce,
            group,
            epoch,
            length_bytes,
            shard_length_bytes,
            data_shards,
            parity_shards,
            slots,
            encoding,
            live_bytes,
            freed_ns,
        } = self;
        for number in [nonce.0, group.0, epoch.0, *live_bytes, freed_ns.cast_unsigned()] {
            to.word(number);
        }
        for number in [*length_bytes, *shard_length_bytes, (*data_shards).into(), (*parity_shards).into()] {
            to.word(u64::from(number));
        }
        to.bytes(slots);
        encoding.iter().for_each(|encoding| encoding.feed(to));
    }
}

impl Digest for Session {
    fn feed(&self, to: &mut Hasher) {
        let Self {
            client_key,
            description,
            kind,
            opened_ns,
            acknowledged_below,
            replies,
            chunk_ranges,
            reserved_bytes,
            inodes,
            owner,
            marked_term,
            suspension_number,
        } = self;
        to.bytes(client_key);
        to.bytes(description.as_bytes());
        opened_ns.feed(to);
        to.word(*acknowledged_below);
        replies.feed(to);
        to.word(chunk_ranges.len() as u64);
        for Range { start, end } in chunk_ranges.iter() {
            (*start, *end).feed(to);
        }
        to.word(*reserved_bytes);
        if *kind != 0 {
            to.word(kind.cast_unsigned().into());
        }
        if *marked_term != 0 {
            to.word(*marked_term);
        }
        if *suspension_number != 0 {
            to.word(*suspension_number);
        }
        if inodes.end != 0 {
            (inodes.start, inodes.end).feed(to);
        }
        if let Some(owner) = owner {
            to.bytes(&holdfast_proto::Wire::encode_to_vec(&**owner));
        }
    }
}

impl Digest for Group {
    fn feed(&self, to: &mut Hasher) {
        let Self { epoch, slots, state, used_bytes, capacity_bytes, changed, layout } = self;
        to.word(epoch.0);
        to.word(slots.len() as u64);
        for Slot { member, since_epoch, .. } in slots.iter() {
            let (node, disk) = member.unwrap_or_default();
            for number in [disk.0, node.0, since_epoch.0] {
                to.word(number);
            }
        }
        // Builds that know only levels below 4 do not feed these, and there are none.
        for (index, Slot { former, next, .. }) in (1..).zip(slots.iter()) {
            if former.is_some() || next.is_some() {
                to.word(index);
                for (node, disk) in [former.unwrap_or_default(), next.unwrap_or_default()] {
                    (node.0, disk.0).feed(to);
                }
            }
        }
        state.feed(to);
        to.word(*used_bytes);
        to.word(*capacity_bytes);
        to.word(*changed);
        if *layout != 0 {
            to.word(u64::from(*layout));
        }
    }
}

impl Digest for Owed {
    fn feed(&self, to: &mut Hasher) {
        let Self { chunk, entries } = self;
        (*chunk, *entries).feed(to);
    }
}
