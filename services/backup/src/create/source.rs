//! The snapshots that are backed up, and the questions about one inode or name that can be asked ahead.

use super::content::Content;
use super::part::Part;
use crate::archive::{Detach, Link, Node, Place, Record};
use crate::error::Result;
use crate::inspect::describe;
use bytes::Bytes;
use holdfast_client::FileSystem;
use holdfast_common::InodeId;
use holdfast_mirror::names::{find, join, stat};
use holdfast_mirror::{Cursor, Diff};
use holdfast_proto::snapshots::{live, tagged};
use holdfast_proto::volume::{Difference, Span};
use std::sync::Arc;

pub(super) struct Source {
    pub(super) fs: FileSystem,
    pub(super) target: Part,
    pub(super) base: Option<Part>,
}

/// An inode that has a new name at this place, or has changed.
#[derive(prost::Message)]
pub(super) struct Visit {
    #[prost(uint64, tag = "1")]
    pub(super) inode: u64,
    #[prost(message, required, tag = "2")]
    pub(super) place: Place,
    /// It is a directory that the base lacks.
    #[prost(bool, tag = "3")]
    pub(super) descends: bool,
    /// It is [gathered](Part::gathered), so it is stored whole, and with this record, whatever other names it has.
    #[prost(bytes = "bytes", optional, tag = "4")]
    pub(super) gathered: Option<Bytes>,
}

pub(super) enum Entry {
    Complete(Record),
    /// `linked` is set if the inode has several names.
    New {
        node: Box<Node>,
        content: Option<Arc<Content>>,
        linked: Option<InodeId>,
    },
    /// A file with the first page of its changed ranges.
    Changed {
        node: Box<Node>,
        content: Arc<Content>,
        page: Option<Vec<Span>>,
        cursor: Cursor,
    },
}

impl Source {
    /// The base, unless its top has been removed or replaced since. The archive then removes all of it.
    fn common_base(&self) -> Option<&Part> {
        self.base.as_ref().filter(|base| base.top.is_some() && base.top.map(live) == self.target.top.map(live))
    }

    pub(super) fn diff(&self) -> Option<Diff<'_>> {
        self.common_base().map(|base| Diff { fs: &self.fs, base: &base.snapshot, target: &self.target.snapshot })
    }

    pub(super) async fn base_path(&self, inode: InodeId) -> Result<Option<Bytes>> {
        match self.common_base() {
            Some(base) => base.path_of(&self.fs, inode).await,
            None => Ok(None),
        }
    }

    async fn is_in_target(&self, inode: InodeId) -> Result<bool> {
        Ok(self.target.path_of(&self.fs, inode).await?.is_some())
    }

    pub(super) async fn visit(&self, inode: InodeId, is_directory: bool, place: Place) -> Result<Visit> {
        let descends = is_directory && self.base_path(inode).await?.is_none();
        Ok(Visit { inode: inode.0, place, descends, gathered: None })
    }

    /// The effect on the archive of one change in the volume.
    pub(super) async fn interpret(&self, difference: Difference) -> Result<(Option<Detach>, Option<Visit>)> {
        let (inode, name) = (InodeId(difference.inode), difference.name);
        let (Some(base), Some(path)) = (&self.base, self.base_path(inode).await?) else { return Ok((None, None)) };
        let remains = self.is_in_target(inode).await?;
        if name.is_empty() {
            // The last record has the top directory.
            let is_updated = remains && !path.is_empty();
            return Ok((
                None,
                is_updated.then(|| Visit {
                    inode: inode.0,
                    place: Place::in_base(path),
                    descends: false,
                    gathered: None,
                }),
            ));
        }
        if base.is_gathered(&join(&path, &name)) {
            return Ok((None, None));
        }
        let old = find(&self.fs, tagged(base.snapshot.id, inode), &name).await?.map(|it| live(it.id));
        let new = if remains { find(&self.fs, tagged(self.target.snapshot.id, inode), &name).await? } else { None };
        if old == new.as_ref().map(|it| live(it.id)) {
            return Ok((None, None));
        }
        let mut detach = None;
        if let Some(old) = old {
            let is_kept = self.is_in_target(old).await?;
            // Otherwise it goes with its directory.
            detach = (remains || is_kept).then(|| Detach { path: join(&path, &name), is_kept });
        }
        let Some(new) = new else { return Ok((detach, None)) };
        Ok((detach, Some(self.visit(new.id, new.is_directory(), Place { anchor: path, below: name }).await?)))
    }

    pub(super) async fn entry(&self, inode: InodeId, place: Place, gathered: Option<Bytes>) -> Result<Entry> {
        let (mut inode, is_gathered) =
            (stat(&self.fs, tagged(self.target.snapshot.id, inode)).await?, gathered.is_some());
        inode.record = inode.record.map(|(record, is_modified)| (gathered.unwrap_or(record), is_modified));
        if place.is_new()
            && !is_gathered
            && let Some(path) = self.base_path(inode.id).await?
        {
            let link = Link { place, source: Place::in_base(path), kind: inode.attr.kind, attributes: None };
            return Ok(Entry::Complete(Record::Link(link)));
        }
        let node = describe(&self.fs, &inode, place).await?;
        let content = if node.size_bytes > 0 { Some(Content::open(&self.fs, inode.id, &node).await?) } else { None };
        if node.place.is_new() {
            let linked = (inode.attr.nlink > 1 && !inode.is_directory() && !is_gathered).then_some(inode.id);
            return Ok(Entry::New { node, content, linked });
        }
        let Some(content) = content else { return Ok(Entry::Complete(Record::Node(node))) };
        let mut cursor = Cursor::default();
        let page = self.next_ranges(inode.id, &mut cursor).await?;
        Ok(Entry::Changed { node, content, page, cursor })
    }

    pub(super) async fn next_ranges(&self, inode: InodeId, cursor: &mut Cursor) -> Result<Option<Vec<Span>>> {
        Ok(self.diff().expect("only an incremental backup updates files").next_ranges(inode, cursor).await?)
    }
}
