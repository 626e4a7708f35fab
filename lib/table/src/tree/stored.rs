//! Trees as checksummed pages ([format](../../../../docs/internals/formats/pages.md)). Nodes are stored as they are in memory, and
//! only if they have changed. Both directions go level by level, so files are accessed sequentially.

use super::btree::{Branch, ByteTree, CHILDREN_MAX, Node};
use super::page::{Page, Version};
use bytes::{Buf, BufMut};
use holdfast_common::checksum::crc32c;
use std::collections::BTreeMap;
use std::io::{self, Read as _};
use std::sync::Arc;

const PLACE_BYTES: usize = 16;
/// More than any tree reaches: each level multiplies the insertions that it takes by 32.
const HEIGHT_MAX: u8 = 16;
const PAGE_BYTES_MAX: u32 = 16 << 20;
/// The longest key and value: a page with one record also has a count and a slot.
pub(super) const RECORD_BYTES_MAX: usize = PAGE_BYTES_MAX as usize - 6;
/// Neighboring pages are read together up to this length, across gaps that cost less than another read.
const READ_BYTES_MAX: u64 = 256 << 10;
const GAP_BYTES_MAX: u64 = 16 << 10;

/// Takes the pages of a checkpoint. File numbers ascend in the order of writing.
pub trait PageSink {
    /// Stores a page, and returns its file and offset.
    fn append(&mut self, page: &[u8]) -> io::Result<(u32, u32)>;
    /// Gives up a page of the previous checkpoint.
    fn release(&mut self, file: u32, length_bytes: u32) -> io::Result<()>;
    /// The files, ascending, in which no page may stay.
    fn victims(&self) -> &[u32];
}

/// Fills a buffer from a page file, given its number and an offset.
pub type PageSource<'a> = &'a dyn Fn(u32, u32, &mut [u8]) -> io::Result<()>;

/// Keeps each page in memory as a file of its own.
impl PageSink for Vec<Vec<u8>> {
    fn append(&mut self, page: &[u8]) -> io::Result<(u32, u32)> {
        self.push(page.to_vec());
        Ok((u32::try_from(self.len() - 1).map_err(io::Error::other)?, 0))
    }

    fn release(&mut self, file: u32, length_bytes: u32) -> io::Result<()> {
        let page = self.get_mut(file as usize).filter(|page| page.len() == length_bytes as usize);
        *page.ok_or_else(invalid)? = Vec::new();
        Ok(())
    }

    fn victims(&self) -> &[u32] {
        &[]
    }
}

/// A [`PageSource`] for files that are kept in memory.
pub fn memory_source(files: &[Vec<u8>]) -> impl Fn(u32, u32, &mut [u8]) -> io::Result<()> {
    |file, offset, into| {
        files.get(file as usize).and_then(|bytes| bytes.get(offset as usize..)).unwrap_or_default().read_exact(into)
    }
}

pub(super) fn invalid() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "a page is damaged")
}

/// A page's checksum is kept with the reference to it, so a misplaced or stale page does not verify.
#[derive(Clone, Copy)]
struct Place {
    file: u32,
    offset: u32,
    length_bytes: u32,
    crc: u32,
}

impl Place {
    fn encode(self, to: &mut Vec<u8>) {
        for number in [self.file, self.offset, self.length_bytes, self.crc] {
            to.put_u32_le(number);
        }
    }

    fn decode(mut from: &[u8]) -> Self {
        let [file, offset, length_bytes, crc] = [(); 4].map(|()| from.get_u32_le());
        Self { file, offset, length_bytes, crc }
    }

    fn end(self) -> u64 {
        u64::from(self.offset) + u64::from(self.length_bytes)
    }
}

/// The place of one version of a node. It does not keep the node's records in memory.
#[derive(Clone)]
struct Stored {
    version: Version,
    place: Place,
    children: Option<Arc<Vec<Stored>>>,
}

impl Stored {
    fn children(&self) -> &[Self] {
        self.children.as_deref().map(Vec::as_slice).unwrap_or_default()
    }

    /// Takes as many of `below` as the node has children.
    fn new(node: &Node, place: Place, below: &mut std::vec::IntoIter<Self>) -> Self {
        let count = node.children().len();
        let children = (count > 0).then(|| Arc::new(below.take(count).collect::<Vec<Self>>()));
        Self { version: node.page().version().clone(), place, children }
    }

    /// No child is in a later file than its parent.
    fn uses_any(&self, files: &[u32]) -> bool {
        files.first().is_some_and(|first| *first <= self.place.file)
            && (files.binary_search(&self.place.file).is_ok() || self.children().iter().any(|it| it.uses_any(files)))
    }
}

/// The pages of a tree in one checkpoint.
#[derive(Default)]
pub(super) struct StoredTree {
    root: Option<Stored>,
    /// 0 for an empty tree, and 1 for a single leaf.
    height: u8,
}

impl StoredTree {
    /// Writes the nodes of `tree` that this one lacks, and a reference to the root into `to`.
    pub(super) fn update(&self, tree: &ByteTree, sink: &mut dyn PageSink, to: &mut Vec<u8>) -> io::Result<Self> {
        let levels = std::iter::successors(tree.root.as_ref(), |node| node.children().first());
        let height = u8::try_from(levels.count()).map_err(io::Error::other)?;
        let mut former: Vec<&Stored> = self.root.iter().collect();
        for _ in height..self.height {
            former = release(former, sink)?;
        }
        let nodes: Vec<&Node> = tree.root.iter().collect();
        let root = write_level(&nodes, former, height.saturating_sub(self.height), sink)?.pop();
        to.push(height);
        root.iter().for_each(|root| root.place.encode(to));
        Ok(Self { root, height })
    }

    /// Reads the tree whose reference is next in `from`.
    pub(super) fn load(from: &mut &[u8], source: PageSource<'_>) -> io::Result<(ByteTree, Self)> {
        let height = from.try_get_u8().ok().filter(|height| *height <= HEIGHT_MAX).ok_or_else(invalid)?;
        let mut tree = ByteTree::default();
        if height == 0 {
            return Ok((tree, Self::default()));
        }
        let place = Place::decode(from.split_off(..PLACE_BYTES).ok_or_else(invalid)?);
        let (mut nodes, mut stored) = read_level(&[place], height, source, &mut tree)?;
        tree.root = nodes.pop();
        Ok((tree, Self { root: stored.pop(), height }))
    }
}

/// Gives up these pages, and returns their children.
fn release<'a>(pages: Vec<&'a Stored>, sink: &mut dyn PageSink) -> io::Result<Vec<&'a Stored>> {
    pages.iter().try_for_each(|page| sink.release(page.place.file, page.place.length_bytes))?;
    Ok(pages.into_iter().flat_map(Stored::children).collect())
}

/// Stores the children of changed nodes. `former` are the children of released pages, `growth` levels further down.
fn write_level(nodes: &[&Node], former: Vec<&Stored>, growth: u8, sink: &mut dyn PageSink) -> io::Result<Vec<Stored>> {
    if nodes.is_empty() && former.is_empty() {
        return Ok(Vec::new());
    }
    let (kept, unused) = pair(nodes, former, sink.victims());
    let former_below = if growth > 0 { unused } else { release(unused, sink)? };
    let changed = nodes.iter().zip(&kept).filter(|(_, kept)| kept.is_none());
    let children: Vec<&Node> = changed.flat_map(|(node, _)| node.children()).collect();
    let mut below = write_level(&children, former_below, growth.saturating_sub(1), sink)?.into_iter();
    let (mut level, mut bytes) = (Vec::with_capacity(nodes.len()), Vec::new());
    for (node, kept) in nodes.iter().zip(kept) {
        if let Some(kept) = kept {
            level.push(kept.clone());
            continue;
        }
        bytes.clear();
        node.page().encode(&mut bytes);
        below.as_slice()[..node.children().len()].iter().for_each(|child| child.place.encode(&mut bytes));
        let length_bytes = u32::try_from(bytes.len()).ok().filter(|bytes| *bytes <= PAGE_BYTES_MAX);
        let length_bytes = length_bytes.ok_or_else(|| io::Error::other("a record is too large for a page"))?;
        let (file, offset) = sink.append(&bytes)?;
        level.push(Stored::new(node, Place { file, offset, length_bytes, crc: crc32c(&bytes) }, &mut below));
    }
    Ok(level)
}

/// The page that each node can keep, and the other pages in no particular order.
fn pair<'a>(nodes: &[&Node], former: Vec<&'a Stored>, victims: &[u32]) -> (Vec<Option<&'a Stored>>, Vec<&'a Stored>) {
    let (mut unused, usable): (Vec<&Stored>, Vec<&Stored>) = former.into_iter().partition(|it| it.uses_any(victims));
    let mut usable: BTreeMap<usize, &Stored> = usable.into_iter().map(|it| (it.version.id(), it)).collect();
    let kept = nodes.iter().map(|node| usable.remove(&node.page().version().id())).collect();
    unused.extend(usable.into_values());
    (kept, unused)
}

/// Reads the subtrees at these places, and counts their records in `tree`.
fn read_level(
    places: &[Place],
    height: u8,
    source: PageSource<'_>,
    tree: &mut ByteTree,
) -> io::Result<(Vec<Node>, Vec<Stored>)> {
    let (nodes, stored_below): (Vec<Node>, Vec<Stored>) = if height == 1 {
        let leaves = read_pages(places, source, |bytes| Page::decode(bytes).filter(|leaf| leaf.len() > 0))?;
        tree.count = leaves.iter().map(Page::len).sum();
        tree.bytes = leaves.iter().map(Page::used_bytes).sum();
        (leaves.into_iter().map(Node::Leaf).collect(), Vec::new())
    } else {
        let (separators, children): (Vec<Page>, Vec<Vec<Place>>) =
            read_pages(places, source, decode_branch)?.into_iter().unzip();
        let children: Vec<Place> = children.into_iter().flatten().collect();
        let (below, stored_below) = read_level(&children, height - 1, source, tree)?;
        let mut below = below.into_iter();
        let branch = |separators: Page| {
            let children = below.by_ref().take(separators.len() + 1).collect();
            Node::Branch(Arc::new(Branch { separators, children }))
        };
        (separators.into_iter().map(branch).collect(), stored_below)
    };
    let mut below = stored_below.into_iter();
    let stored = nodes.iter().zip(places).map(|(node, place)| Stored::new(node, *place, &mut below)).collect();
    Ok((nodes, stored))
}

fn decode_branch(bytes: &[u8]) -> Option<(Page, Vec<Place>)> {
    let count = usize::from(u16::from_le_bytes(*bytes.first_chunk()?)) + 1;
    let (separators, places) = bytes.split_at(bytes.len().checked_sub(count * PLACE_BYTES)?);
    let separators = Page::decode(separators).filter(|_| count <= CHILDREN_MAX)?;
    Some((separators, places.chunks(PLACE_BYTES).map(Place::decode).collect()))
}

/// Reads pages in the order of their files, and returns them in the order of `places`.
fn read_pages<T>(places: &[Place], source: PageSource<'_>, decode: fn(&[u8]) -> Option<T>) -> io::Result<Vec<T>> {
    let mut sorted: Vec<(Place, usize)> = places.iter().copied().zip(0..).collect();
    sorted.sort_by_key(|(place, _)| (place.file, place.offset));
    // Pages that overlap could make a small file take any amount of memory.
    let are_apart = sorted.is_sorted_by(|(a, _), (b, _)| a.file != b.file || a.end() <= u64::from(b.offset));
    if !are_apart || places.iter().any(|place| place.length_bytes > PAGE_BYTES_MAX) {
        return Err(invalid());
    }
    let mut pages: Vec<Option<T>> = places.iter().map(|_| None).collect();
    let window = |place: &Place| (place.file, u64::from(place.offset) / READ_BYTES_MAX);
    let mut buffer = Vec::new();
    for run in
        sorted.chunk_by(|(a, _), (b, _)| window(a) == window(b) && u64::from(b.offset) <= a.end() + GAP_BYTES_MAX)
    {
        let (first, last) = (run[0].0, run[run.len() - 1].0);
        // A long page must be in its file before memory is allocated for it.
        if u64::from(last.length_bytes) > READ_BYTES_MAX {
            source(last.file, u32::try_from(last.end() - 1).map_err(|_| invalid())?, &mut [0])?;
        }
        buffer.resize((last.offset - first.offset + last.length_bytes) as usize, 0);
        source(first.file, first.offset, &mut buffer)?;
        for (place, index) in run {
            let bytes = &buffer[(place.offset - first.offset) as usize..][..place.length_bytes as usize];
            pages[*index] = if crc32c(bytes) == place.crc { decode(bytes) } else { None };
        }
    }
    pages.into_iter().collect::<Option<Vec<T>>>().ok_or_else(invalid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_page_gets_a_buffer_only_if_its_file_holds_it() {
        let files = [vec![7; 10 + (1 << 20)]];
        let source = |file, offset, into: &mut [u8]| {
            assert!(into.len() <= 1 << 20);
            memory_source(&files)(file, offset, into)
        };
        let read = |offset, length_bytes| {
            let place = Place { file: 0, offset, length_bytes, crc: crc32c(&files[0][10..]) };
            read_pages(&[place], &source, |bytes| Some(bytes.len())).ok()
        };
        assert_eq!(read(10, 1 << 20), Some(vec![1 << 20]));
        assert_eq!(read(10, (1 << 20) + 1), None);
        assert_eq!(read(u32::MAX, PAGE_BYTES_MAX), None);
    }
}
