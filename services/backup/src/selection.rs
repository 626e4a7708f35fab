//! Turns a chain of archives into a full archive of one file or directory. Pure.
//!
//! Each file gets all of its nodes under its final name. All but the last count as partial, so a restore applies them in order.

use crate::archive::{Identity, Item, Link, Node, Place, Record, Start};
use crate::catalog::{Catalog, Id, Listed};
use crate::error::{Error, Result};
use crate::inspect::{STORE, escaped_at_top, is_store_record, store_of_versions};
use bytes::Bytes;
use holdfast_mirror::names::{join, split};
use holdfast_proto::bucket::{Role, escaped_names, history_of, key_below, moved_key};
use holdfast_proto::meta::Kind;
use holdfast_proto::volume::{Settings, Span};
use std::collections::btree_map::{BTreeMap, Entry};
use std::collections::{BTreeSet, VecDeque};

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
    own_keys: BTreeSet<String>,
    /// The last archive's identity, until that has begun.
    awaited: Option<Identity>,
}

fn place(below: Bytes) -> Place {
    Place { anchor: Bytes::new(), below }
}

fn nodes_of(file: &Listed, path: &Bytes) -> impl Iterator<Item = (u64, Wanted)> {
    let wanted = |is_last| Wanted { path: path.clone(), is_last, largest_bytes: file.largest_bytes };
    file.nodes.iter().map(move |number| (*number, wanted(file.nodes.last() == Some(number))))
}

/// It has no settings, and no incremental archive can follow it.
fn start_of(last: &Start, path: &[u8], has_store: bool) -> Record {
    let mut source = [0; 8];
    blake3::Hasher::new().update(&last.identity.source.to_le_bytes()).update(path).finalize_xof().fill(&mut source);
    Record::Start(Box::new(Start {
        identity: Identity { source: u64::from_le_bytes(source), ..last.identity },
        base: None,
        settings: Settings::default(),
        has_store,
        ..last.clone()
    }))
}

/// The path in the selection for a stored one. Keys become relative to the top, as paths do.
fn moved(path: &Bytes, role: Role, top: &[u8], has_versions: bool) -> Option<Bytes> {
    let rest = key_below(path, top).map(|rest| path.slice_ref(rest.strip_prefix(b"/").unwrap_or(rest)));
    let is_in_store = key_below(path, STORE).is_some() && key_below(top, STORE).is_none();
    match role {
        Role::Version(key) if is_in_store && has_versions => {
            Some([history_of(&moved_key(&key, top, b"")?).as_bytes(), &split(path).1].concat().into())
        }
        _ if is_in_store => None,
        Role::Escaped(key) if rest.is_none() => Some(escaped_names(key.get(top.len() + 1..)?, 0).join("/").into()),
        _ => rest.filter(|it| !it.is_empty()),
    }
}

/// The selected inodes by their new paths, with the directories that those need.
fn arrange(catalog: &Catalog, name: &Bytes, top: &[u8], has_versions: bool) -> Result<BTreeMap<Bytes, Id>> {
    let (mut all, covered) = (BTreeMap::new(), catalog.covered(name)?);
    let needs_store = has_versions && covered.iter().any(|(path, _)| matches!(Role::of(path, false), Role::Version(_)));
    let own_store = catalog.locate(&join(top, STORE)).filter(|_| !top.is_empty() && needs_store);
    if own_store.and_then(|it| catalog.inodes[it].directory.as_ref()?.object.clone()).is_some_and(is_store_record) {
        return Err(Error::TwoStores);
    }
    for (stored, inode) in covered {
        let role = Role::of(&stored, catalog.inodes[inode].kind == Kind::Directory);
        let Some(mut path) = moved(&stored, role, top, has_versions) else { continue };
        // As in a volume's root, such keys must be escaped.
        if own_store.is_some() && key_below(&stored, &join(top, STORE)).is_some() {
            let Some(escaped) = escaped_at_top(&path).filter(|_| catalog.inodes[inode].kind == Kind::File) else {
                continue;
            };
            path = escaped;
        }
        for above in (0..path.len()).filter(|end| path[*end] == b'/').map(|end| path.slice(..end)) {
            if let Entry::Vacant(free) = all.entry(above.clone()) {
                free.insert(
                    catalog.locate(&if above == STORE { above } else { split(&stored).0 }).ok_or(Error::Missing)?,
                );
            }
        }
        all.insert(path, inode);
    }
    Ok(all)
}

impl Selection {
    /// A directory becomes the top. Any other file or key stays alone in its directory.
    /// With `has_versions`, the top gets a `.s3` with the older versions.
    pub fn of(catalog: &Catalog, name: &Bytes, has_versions: bool) -> Result<Self> {
        let last = catalog.last.as_ref().ok_or(Error::Stopped)?;
        let directory =
            |path: Bytes| Some((catalog.locate(&path).filter(|it| catalog.inodes[*it].kind == Kind::Directory)?, path));
        let mut above = std::iter::successors(Some(name.clone()), |it| (!it.is_empty()).then(|| split(it).0));
        let (top, top_path) = above.find_map(directory).ok_or(Error::Missing)?;
        let all = arrange(catalog, name, &top_path, has_versions)?;
        let key_of = |(path, _): (Bytes, Id)| match Role::of(&path, false) {
            Role::Version(key) if has_versions => moved_key(&key, &top_path, b"").is_none().then_some(key),
            Role::Escaped(key) => (key.as_bytes() == top_path).then_some(key),
            _ => None,
        };
        let own_keys = catalog
            .covered(name)?
            .into_iter()
            .filter(|it| catalog.inodes[it.1].kind == Kind::File)
            .filter_map(key_of)
            .collect();
        let (mut head, mut tail) = (VecDeque::from([start_of(last, name, all.contains_key(STORE))]), VecDeque::new());
        let (mut wanted, mut first_paths) = (BTreeMap::new(), BTreeMap::new());
        for (path, inode) in all {
            let it = &catalog.inodes[inode];
            match (&it.directory, first_paths.entry(inode)) {
                (Some(node), _) => {
                    let object =
                        node.object.clone().map(|it| if path == STORE { store_of_versions(it, false) } else { it });
                    head.push_back(Record::Node(Box::new(Node { place: place(path), object, ..*node.clone() })));
                }
                (None, Entry::Occupied(first)) => {
                    let (source, kind) = (place(Bytes::clone(first.get())), it.kind.into());
                    tail.push_back(Record::Link(Link { place: place(path), source, kind, attributes: None }));
                }
                (None, Entry::Vacant(first)) => {
                    wanted.extend(nodes_of(it, &path));
                    first.insert(path);
                }
            }
        }
        let top = catalog.inodes[top].directory.clone().ok_or(Error::Missing)?;
        tail.push_back(Record::End(Box::new(Node { place: Place::default(), ..*top })));
        Ok(Self { head, wanted, tail, nodes_count: 0, passes_data: false, own_keys, awaited: Some(last.identity) })
    }

    /// Regular files alone, each named by its position in the list.
    pub(crate) fn of_files(catalog: &Catalog, files: &[Id]) -> Result<Self> {
        let (last, mut wanted) = (catalog.last.as_ref().ok_or(Error::Stopped)?, BTreeMap::new());
        for (position, inode) in files.iter().enumerate() {
            wanted.extend(nodes_of(&catalog.inodes[*inode], &position.to_string().into()));
        }
        let (head, tail) = ([start_of(last, b"", false)].into(), [Record::End(Box::default())].into());
        let (own_keys, awaited) = (BTreeSet::new(), Some(last.identity));
        Ok(Self { head, wanted, tail, nodes_count: 0, passes_data: false, own_keys, awaited })
    }

    /// The keys that name the top itself, and whose versions it therefore lacks.
    pub fn own_keys(&self) -> impl Iterator<Item = &str> {
        self.own_keys.iter().map(String::as_str)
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
