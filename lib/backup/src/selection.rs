//! Turns a chain of archives into a full archive of one file or directory. Pure.
//!
//! Each file gets all of its nodes under its final name. All but the last count as partial, so a restore applies them in order.

use crate::archive::{Identity, Item, Link, Node, Place, Record, Start};
use crate::catalog::Catalog;
use crate::error::{Error, Result};
use bytes::Bytes;
use holdfast_mirror::names::split;
use holdfast_proto::meta::Kind;
use holdfast_proto::volume::{Settings, Span};
use std::collections::VecDeque;
use std::collections::btree_map::{BTreeMap, Entry};

/// The use of one node.
struct Wanted {
    path: Bytes,
    is_last: bool,
    /// The largest size that the file has ever had.
    largest_bytes: u64,
}

/// The part of a backup to restore.
pub struct Selection {
    /// The first record, and the directories.
    head: VecDeque<Record>,
    /// By the numbers of the nodes.
    wanted: BTreeMap<u64, Wanted>,
    /// The links, and the last record.
    tail: VecDeque<Record>,
    nodes_count: u64,
    /// Whether the data of the current node is wanted.
    passes_data: bool,
    /// The last archive's identity, until that has begun.
    awaited: Option<Identity>,
}

fn place(below: Bytes) -> Place {
    Place { anchor: Bytes::new(), below }
}

/// It has no settings, and no incremental archive can follow it.
fn start_of(last: &Start, path: &[u8]) -> Record {
    let mut source = [0; 8];
    blake3::Hasher::new().update(&last.identity.source.to_le_bytes()).update(path).finalize_xof().fill(&mut source);
    Record::Start(Box::new(Start {
        identity: Identity { source: u64::from_le_bytes(source), ..last.identity },
        base: None,
        settings: Settings::default(),
        has_store: false,
        ..last.clone()
    }))
}

impl Selection {
    /// A directory becomes the top. Any other file stays alone in its directory.
    pub fn of(catalog: &Catalog, path: &Bytes) -> Result<Self> {
        let (last, inode) = (catalog.last.as_ref().ok_or(Error::Stopped)?, catalog.locate(path)?);
        let (top, name) = match catalog.inodes[inode].kind {
            Kind::Directory => (inode, Bytes::new()),
            _ => (catalog.locate(&split(path).0)?, split(path).1),
        };
        let (mut head, mut tail) = (VecDeque::from([start_of(last, path)]), VecDeque::new());
        let (mut wanted, mut first_paths) = (BTreeMap::new(), BTreeMap::new());
        for (path, inode) in catalog.walk(inode, name)?.into_iter().filter(|it| it.1 != top) {
            let it = &catalog.inodes[inode];
            match (&it.directory, first_paths.entry(inode)) {
                (Some(node), _) => head.push_back(Record::Node(Box::new(Node { place: place(path), ..*node.clone() }))),
                (None, Entry::Occupied(first)) => {
                    let (source, kind) = (place(Bytes::clone(first.get())), it.kind.into());
                    tail.push_back(Record::Link(Link { place: place(path), source, kind, attributes: None }));
                }
                (None, Entry::Vacant(first)) => {
                    for number in &it.nodes {
                        let (path, is_last) = (path.clone(), it.nodes.last() == Some(number));
                        wanted.insert(*number, Wanted { path, is_last, largest_bytes: it.largest_bytes });
                    }
                    first.insert(path);
                }
            }
        }
        let top = catalog.inodes[top].directory.clone().ok_or(Error::Missing)?;
        tail.push_back(Record::End(Box::new(Node { place: Place::default(), ..*top })));
        Ok(Self { head, wanted, tail, nodes_count: 0, passes_data: false, awaited: Some(last.identity) })
    }

    fn convert(&mut self, mut node: Box<Node>) -> Option<Box<Node>> {
        let wanted = self.wanted.remove(&self.nodes_count);
        (self.nodes_count, self.passes_data) = (self.nodes_count + 1, wanted.is_some());
        let Wanted { path, is_last, largest_bytes } = wanted?;
        // A partial node does not set the size, and what it cuts off must not return when the file grows.
        if !is_last && node.size_bytes < largest_bytes {
            node.holes.push(Span { start: node.size_bytes, end: largest_bytes });
        }
        (node.place, node.is_partial) = (place(path), !is_last);
        Some(node)
    }

    /// `input` gives the items of the archives from which the catalog was made.
    pub(crate) fn next_item(&mut self, mut input: impl FnMut() -> Result<Option<Item>>) -> Result<Option<Item>> {
        if let Some(record) = self.head.pop_front() {
            return Ok(Some(Item::Record(record)));
        }
        while let Some(item) = input()? {
            match item {
                Item::Data(..) if self.passes_data => return Ok(Some(item)),
                Item::Record(Record::Start(start)) => _ = self.awaited.take_if(|it| *it == start.identity),
                Item::Record(Record::Node(node)) => {
                    if let Some(node) = self.convert(node) {
                        return Ok(Some(Item::Record(Record::Node(node))));
                    }
                }
                Item::Data(..) | Item::Record(_) => {}
            }
        }
        if self.awaited.is_some() || !self.wanted.is_empty() {
            return Err(Error::Invalid("it has changed since it was listed"));
        }
        Ok(self.tail.pop_front().map(Item::Record))
    }
}
