//! The records of an archive. Later releases read them: add only fields that a reader may ignore, or raise [`VERSION`].

#![allow(missing_docs, reason = "docs/internals/formats/backup.md defines the fields")]

use bytes::Bytes;
use holdfast_mirror::names::{join, split};
use holdfast_proto::meta::Kind;
use holdfast_proto::storage::{Compression, Storage};
use holdfast_proto::volume::{Settings, Span};
use prost::{Message, Oneof};

pub const VERSION: u32 = 1;
/// The directory in which a restore keeps detached files. The trash and S3 ignore the names of unfinished clones, and no session has the number 0.
pub const STAGING: &[u8] = b".holdfast-clone-0";

#[derive(Clone, PartialEq, Message)]
pub(super) struct Envelope {
    #[prost(oneof = "Record", tags = "1, 2, 3, 4, 5")]
    pub(super) record: Option<Record>,
}

#[derive(Clone, PartialEq, Oneof)]
pub enum Record {
    #[prost(message, tag = "1")]
    Start(Box<Start>),
    #[prost(message, tag = "2")]
    Detach(Detach),
    #[prost(message, tag = "3")]
    Node(Box<Node>),
    #[prost(message, tag = "4")]
    Link(Link),
    /// The top directory.
    #[prost(message, tag = "5")]
    End(Box<Node>),
}

impl Record {
    /// For messages. In an incremental archive, it ignores moves of the directories above.
    pub fn path(&self) -> Bytes {
        match self {
            Self::Start(_) | Self::End(_) => Bytes::new(),
            Self::Detach(detach) => detach.path.clone(),
            Self::Node(node) => node.place.path(),
            Self::Link(link) => link.place.path(),
        }
    }

    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.encoded_len());
        self.encode(&mut bytes);
        bytes
    }
}

/// Identifies a snapshot among those of all clusters. The time tells apart what an imported table numbers alike.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Identity {
    /// A hash of the cluster, the volume and the directory.
    #[prost(fixed64, tag = "1")]
    pub source: u64,
    #[prost(uint64, tag = "2")]
    pub snapshot: u64,
    #[prost(sfixed64, tag = "3")]
    pub created_ns: i64,
}

#[derive(Clone, PartialEq, Message)]
pub struct Start {
    #[prost(uint32, tag = "1")]
    pub version: u32,
    #[prost(message, required, tag = "2")]
    pub identity: Identity,
    #[prost(message, optional, tag = "3")]
    pub base: Option<Identity>,
    #[prost(string, tag = "4")]
    pub source: String,
    #[prost(string, tag = "5")]
    pub name: String,
    #[prost(string, tag = "6")]
    pub base_name: String,
    #[prost(message, required, tag = "7")]
    pub settings: Settings,
    #[prost(message, required, tag = "8")]
    pub storage: Storage,
    #[prost(bool, tag = "9")]
    pub async_dirs: bool,
    /// The top directory has an entry `.s3`.
    #[prost(bool, tag = "10")]
    pub has_store: bool,
}

/// An address that no rename affects.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct Place {
    /// The path of an inode in the base snapshot.
    #[prost(bytes = "bytes", tag = "1")]
    pub anchor: Bytes,
    /// The new names that lead on from it.
    #[prost(bytes = "bytes", tag = "2")]
    pub below: Bytes,
}

impl Place {
    pub(crate) fn in_base(anchor: Bytes) -> Self {
        Self { anchor, below: Bytes::new() }
    }

    pub(crate) fn is_new(&self) -> bool {
        !self.below.is_empty()
    }

    pub(crate) fn child(&self, name: &[u8]) -> Self {
        Self { anchor: self.anchor.clone(), below: join(&self.below, name) }
    }

    /// The directory and the name of a new place.
    pub(crate) fn split(&self) -> (Self, Bytes) {
        let (below, name) = split(&self.below);
        (Self { anchor: self.anchor.clone(), below }, name)
    }

    pub fn path(&self) -> Bytes {
        join(&self.anchor, &self.below)
    }
}

/// Removes a name of the base snapshot.
#[derive(Clone, PartialEq, Message)]
pub struct Detach {
    #[prost(bytes = "bytes", tag = "1")]
    pub path: Bytes,
    /// The inode keeps or gets another name.
    #[prost(bool, tag = "2")]
    pub is_kept: bool,
}

/// Gives a file another name, or moves a directory.
#[derive(Clone, PartialEq, Message)]
pub struct Link {
    #[prost(message, required, tag = "1")]
    pub place: Place,
    #[prost(message, required, tag = "2")]
    pub source: Place,
    #[prost(enumeration = "Kind", tag = "3")]
    pub kind: i32,
    /// The mode, owner and time of a new inode. Some tar programs set them again for each link.
    #[prost(message, optional, boxed, tag = "4")]
    pub attributes: Option<Box<Node>>,
}

/// Creates an inode at a new place, or updates one of the base snapshot.
#[derive(Clone, PartialEq, Message)]
pub struct Node {
    #[prost(message, required, tag = "1")]
    pub place: Place,
    #[prost(enumeration = "Kind", tag = "2")]
    pub kind: i32,
    #[prost(uint32, tag = "3")]
    pub mode: u32,
    #[prost(uint32, tag = "4")]
    pub uid: u32,
    #[prost(uint32, tag = "5")]
    pub gid: u32,
    #[prost(sfixed64, tag = "6")]
    pub mtime_ns: i64,
    #[prost(uint64, tag = "7")]
    pub size_bytes: u64,
    #[prost(uint32, tag = "8")]
    pub rdev: u32,
    #[prost(bytes = "bytes", tag = "9")]
    pub target: Bytes,
    #[prost(message, repeated, tag = "10")]
    pub xattrs: Vec<Xattr>,
    #[prost(uint32, tag = "11")]
    pub protection: u32,
    #[prost(uint32, tag = "12")]
    pub class: u32,
    #[prost(enumeration = "Compression", tag = "13")]
    pub compression: i32,
    #[prost(bytes = "bytes", optional, tag = "14")]
    pub object: Option<Bytes>,
    #[prost(bool, tag = "15")]
    pub is_modified: bool,
    #[prost(message, repeated, tag = "16")]
    pub data: Vec<Span>,
    #[prost(message, repeated, tag = "17")]
    pub holes: Vec<Span>,
    /// The next record has further ranges of this file.
    #[prost(bool, tag = "18")]
    pub is_partial: bool,
}

impl Node {
    pub(crate) fn data_bytes(&self) -> u64 {
        self.data.iter().map(|span| span.end - span.start).sum()
    }
}

#[derive(Clone, PartialEq, Message)]
pub struct Xattr {
    #[prost(bytes = "bytes", tag = "1")]
    pub name: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub value: Bytes,
}
