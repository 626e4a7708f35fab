//! The files that a full archive and its incremental ones describe together. Pure.

use crate::archive::{Node, Place, Record, Start};
use crate::error::{Error, Result, shown};
use bytes::Bytes;
use holdfast_mirror::names::{join, split};
use holdfast_proto::bucket::{ESCAPED, Role, VERSIONS, key_below};
use holdfast_proto::meta::Kind;
use holdfast_proto::object;
use std::collections::{BTreeMap, BTreeSet};

/// An index of [`Catalog::inodes`].
pub(crate) type Id = usize;
/// A directory, and a name in it.
type Name = (Id, Bytes);
const TOP: Id = 0;

/// A file or directory after the last archive.
#[derive(Clone, Debug, Default)]
#[allow(missing_docs, reason = "as in stat(2)")]
pub struct Listed {
    pub kind: Kind,
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    pub mtime_ns: i64,
    pub size_bytes: u64,
    /// The ID of an S3 version; empty for `null`, and for other files.
    pub version: String,
    pub is_delete_marker: bool,
    pub(crate) largest_bytes: u64,
    /// The numbers of its nodes among all of the input.
    pub(crate) nodes: Vec<u64>,
    /// The last node of a directory.
    pub(crate) directory: Option<Box<Node>>,
}

/// It keeps all names in memory.
pub struct Catalog {
    pub(crate) last: Option<Box<Start>>,
    pub(crate) inodes: Vec<Listed>,
    /// As of the last complete archive.
    names: BTreeMap<Name, Id>,
    detached: Vec<Name>,
    added: BTreeMap<Name, Id>,
    nodes_count: u64,
}

fn descend(names: &BTreeMap<Name, Id>, from: Id, path: &Bytes) -> Option<Id> {
    let mut steps = path.split(|byte| *byte == b'/').filter(|name| !name.is_empty());
    steps.try_fold(from, |directory, name| names.get(&(directory, path.slice_ref(name))).copied())
}

impl Catalog {
    pub(crate) fn new() -> Self {
        let (last, names, detached, added, nodes_count) = Default::default();
        Self { last, inodes: vec![Listed::default()], names, detached, added, nodes_count }
    }

    fn find(&self, place: &Place) -> Result<Id> {
        let found = descend(&self.names, TOP, &place.anchor).and_then(|it| descend(&self.added, it, &place.below));
        found.ok_or_else(|| Error::Invalid("a record refers to a file that no archive has").at(&place.path()))
    }

    fn add_name(&mut self, place: &Place, inode: Id) -> Result<()> {
        let (directory, name) = place.split();
        // A slice would keep the whole record in memory.
        self.added.insert((self.find(&directory)?, Bytes::copy_from_slice(&name)), inode);
        Ok(())
    }

    fn describe(&mut self, inode: Id, node: Box<Node>) -> &mut Listed {
        let (it, kind) = (&mut self.inodes[inode], node.kind());
        (it.kind, it.mode, it.uid, it.gid, it.mtime_ns) = (kind, node.mode, node.uid, node.gid, node.mtime_ns);
        (it.size_bytes, it.largest_bytes) = (node.size_bytes, it.largest_bytes.max(node.size_bytes));
        let object = object::Record::read(node.object.clone().unwrap_or_default());
        (it.version, it.is_delete_marker) = (object.version, object.is_delete_marker);
        it.directory = (kind == Kind::Directory).then_some(node);
        it
    }

    /// The reader has checked the record and its order.
    pub(crate) fn add(&mut self, record: Record) -> Result<()> {
        match record {
            Record::Start(start) => match (&self.last, start.base) {
                (None, Some(_)) => return Err(start.out_of_order()),
                (Some(_), None) => return Err(Error::SecondFull(shown(start.name.as_bytes()))),
                _ => self.last = Some(start),
            },
            Record::Detach(detach) => {
                let (directory, name) = split(&detach.path);
                self.detached.push((self.find(&Place::in_base(directory))?, name));
            }
            Record::Link(link) => self.add_name(&link.place, self.find(&link.source)?)?,
            Record::Node(node) => {
                if node.place.is_new() {
                    self.add_name(&node.place, self.inodes.len())?;
                    self.inodes.push(Listed::default());
                }
                let (inode, number) = (self.find(&node.place)?, self.nodes_count);
                self.describe(inode, node).nodes.push(number);
                self.nodes_count += 1;
            }
            Record::End(top) => {
                self.describe(TOP, top);
                std::mem::take(&mut self.detached).iter().for_each(|name| _ = self.names.remove(name));
                self.names.extend(std::mem::take(&mut self.added));
            }
        }
        Ok(())
    }

    /// `None` for a key that is not a path.
    pub(crate) fn locate(&self, path: &Bytes) -> Option<Id> {
        let is_path = path.is_empty() || !path.split(|byte| *byte == b'/').any(<[u8]>::is_empty);
        descend(&self.names, TOP, path).filter(|_| is_path)
    }

    /// An inode under this path, and all below it. Each directory precedes its entries, which are in the order of their names.
    fn walk(&self, top: Id, path: Bytes) -> Result<Vec<(Bytes, Id)>> {
        let (mut found, mut left, mut seen) = (Vec::new(), vec![(path, top)], BTreeSet::new());
        while let Some((path, inode)) = left.pop() {
            if self.inodes[inode].kind == Kind::Directory {
                if !seen.insert(inode) {
                    return Err(Error::Invalid("a directory has several names").at(&path));
                }
                let entries = self.names.range((inode, Bytes::new())..(inode + 1, Bytes::new())).rev();
                left.extend(entries.map(|((_, name), inode)| (join(&path, name), *inode)));
            }
            found.push((path, inode));
        }
        Ok(found)
    }

    /// All that is at or below a path, and then the files elsewhere whose S3 keys are. It fails if there is nothing.
    pub(crate) fn covered(&self, name: &Bytes) -> Result<Vec<(Bytes, Id)>> {
        let tree = |path: Bytes| self.locate(&path).map_or(Ok(Vec::new()), |top| self.walk(top, path));
        let mut all = tree(name.clone())?;
        let starts = (0..name.len()).filter(|at| *at == 0 || name[at - 1] == b'/');
        let escaped = starts.map(|start| Bytes::from([&name[..start], ESCAPED.as_bytes()].concat()));
        for directory in escaped.chain((!name.is_empty()).then(|| VERSIONS.into())) {
            all.extend(tree(directory)?.into_iter().filter(|(path, inode)| {
                let is_file = self.inodes[*inode].kind == Kind::File;
                is_file
                    && key_below(path, name).is_none()
                    && key_below(Role::of(path, false).name(path), name).is_some()
            }));
        }
        if all.is_empty() { Err(Error::NotInBackup(shown(name))) } else { Ok(all) }
    }

    /// The file at a path, or a directory and everything below it, with their older versions. The paths are the stored ones.
    pub fn list(&self, name: &Bytes) -> Result<Vec<(Bytes, &Listed)>> {
        Ok(self.covered(name)?.into_iter().map(|(path, inode)| (path, &self.inodes[inode])).collect())
    }
}
