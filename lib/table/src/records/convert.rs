//! Converts between the table's records and their stored form.

use super::{Body, Inode, Session};
use crate::RestoreError;
use crate::tree::Tree;
use bytes::Bytes;
use holdfast_common::{InodeFlags, InodeId, SessionId};
use holdfast_proto::meta::{Kind, SessionOwner};
use holdfast_proto::snapshot::{ChunkRange, InodeRecord, Reply, SessionRecord};
use std::sync::Arc;

pub(crate) fn inode_of(record: &InodeRecord) -> Result<(InodeId, Inode), RestoreError> {
    let attr = record.attr.ok_or(RestoreError::Malformed("an inode without attributes"))?;
    let kind = attr.kind();
    let body = match kind {
        Kind::Directory => Body::Directory { parent: InodeId(record.parent), next_cookie: record.next_cookie },
        Kind::Symlink => Body::Symlink(record.target.as_ref().into()),
        Kind::File | Kind::Fifo | Kind::Socket | Kind::CharDevice | Kind::BlockDevice => Body::Plain,
        // Also the number of a kind that this version does not know.
        Kind::Unknown => return Err(RestoreError::Malformed("an inode of an unknown kind")),
    };
    let id = InodeId(attr.inode);
    let mapped_pages = attr.mapped_bytes / u64::from(holdfast_common::limits::PAGE_BYTES);
    let inode = Inode {
        kind,
        mode: attr.mode,
        nlink: attr.nlink,
        uid: attr.uid,
        gid: attr.gid,
        rdev: attr.rdev,
        flags: InodeFlags::from_bits_retain(attr.flags),
        size_bytes: attr.size_bytes,
        mapped_pages,
        atime_ns: attr.atime_ns,
        mtime_ns: attr.mtime_ns,
        ctime_ns: attr.ctime_ns,
        btime_ns: attr.btime_ns,
        truncate_generation: attr.truncate_generation,
        data_version: attr.data_version,
        stamps: record.stamps,
        body,
    };
    Ok((id, inode))
}

pub(crate) fn inode_record(id: InodeId, inode: &Inode) -> InodeRecord {
    let mut record = InodeRecord { attr: Some(inode.attr(id)), stamps: inode.stamps, ..InodeRecord::default() };
    match &inode.body {
        Body::Plain => {}
        Body::Directory { parent, next_cookie } => {
            record.parent = parent.0;
            record.next_cookie = *next_cookie;
        }
        Body::Symlink(target) => record.target = Bytes::copy_from_slice(target),
    }
    record
}

pub(crate) fn session_record(id: SessionId, session: &Session) -> SessionRecord {
    let replies = session.replies.iter();
    SessionRecord {
        session: id.0,
        client_key: session.client_key.clone(),
        description: session.description.to_string(),
        kind: session.kind,
        acknowledged_below: session.acknowledged_below,
        reserved_bytes: session.reserved_bytes,
        replies: replies.map(|(&sequence, response)| Reply { sequence, response: response.clone() }).collect(),
        ranges: session.chunk_ranges.iter().map(|range| ChunkRange { first: range.start, end: range.end }).collect(),
        opened_ns: session.opened_ns,
        inodes_start: session.inodes.start,
        inodes_end: session.inodes.end,
        owner: session.owner.as_deref().cloned(),
        marked_term: session.marked_term,
        suspension_number: session.suspension_number,
    }
}

/// Copies all bytes: a slice would keep the whole command or block alive.
pub(crate) fn session_of(record: &SessionRecord, owner: Option<Arc<SessionOwner>>) -> Session {
    let mut replies = Tree::default();
    for reply in &record.replies {
        replies.insert(reply.sequence, Bytes::copy_from_slice(&reply.response));
    }
    Session {
        client_key: Bytes::copy_from_slice(&record.client_key),
        description: record.description.as_str().into(),
        kind: record.kind,
        opened_ns: record.opened_ns,
        acknowledged_below: record.acknowledged_below,
        replies,
        chunk_ranges: record.ranges.iter().map(|range| range.first..range.end).collect(),
        reserved_bytes: record.reserved_bytes,
        inodes: record.inodes_start..record.inodes_end,
        owner,
        marked_term: record.marked_term,
        suspension_number: record.suspension_number,
    }
}

pub(crate) fn narrow_u8(value: u32) -> Result<u8, RestoreError> {
    u8::try_from(value).map_err(|_| RestoreError::Malformed("too many shards"))
}
