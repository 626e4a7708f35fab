//! Reads inodes, names and attributes, live or in a snapshot.

pub(crate) mod diff;
pub(crate) mod past;
pub(crate) mod paths;
pub(crate) mod values;

use super::namespace::ancestry::Ancestry;
use super::snapshots::catalog::Catalog;
use super::snapshots::layers::PastExtents;
use super::snapshots::versions::Versions;
use crate::records::key::NameKey;
use crate::records::{Dentry, Inode};
use crate::tree::PackedTree;
use bytes::Bytes;
use holdfast_common::InodeId;
use holdfast_proto::snapshot::Governance;

/// Reads snapshots: saved values over the live namespace.
#[derive(Clone, Copy)]
pub(crate) struct Past<'a> {
    pub(crate) snapshots: &'a Catalog,
    pub(crate) versions: &'a Versions,
    pub(crate) past_extents: &'a PastExtents,
    pub(crate) inodes: &'a PackedTree<InodeId, Inode>,
    pub(crate) dentries: &'a PackedTree<NameKey, Dentry>,
    pub(crate) cookies: &'a PackedTree<(InodeId, u64), NameKey>,
    pub(crate) xattrs: &'a PackedTree<NameKey, Bytes>,
    pub(crate) ancestry: &'a Ancestry,
    pub(crate) governance: &'a Governance,
}
