//! Finds and lists the objects whose keys cannot be paths. One request sees all places of a key, so none is missed while it moves.

use super::{EXAMINED_MAX, KEY_BYTES_MAX, Keys, PAGE_BYTES_MAX, common_prefix};
use crate::level::ESCAPING_LEVEL;
use bytes::Bytes;
use holdfast_common::InodeId;
use holdfast_proto::Wire as _;
use holdfast_proto::bucket;
use holdfast_proto::bucket::{ESCAPED, SEGMENT_BYTES};
use holdfast_proto::meta::{Code, EscapedPath, KeyEntry, KeyPage, Kind, ListKeys};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Names that one request skips because they stand for no key. Only mounts create those.
const SKIPPED_MAX: usize = 16 * EXAMINED_MAX;

/// The key of a directory, and its subdirectory of escaped keys.
pub(super) type Source = (Vec<u8>, InodeId);

/// The escaped keys of several directories, in order.
struct Merge<'a> {
    keys: Keys<'a>,
    op: &'a ListKeys,
    sources: &'a [Source],
    /// The next key or common prefix of each source, and its file. Of equal keys, that of the deepest directory is first.
    heads: BTreeMap<(String, Reverse<usize>), Option<InodeId>>,
    read: &'a mut Vec<InodeId>,
    skipped_count: usize,
    /// Names that were passed because the snapshot lacks them.
    absent_count: usize,
    /// Keys from here on belong to the next page.
    end: Option<Bytes>,
}

impl Merge<'_> {
    /// The first key that is at least `from`, in a directory whose keys all begin with `stem`.
    /// After too many absent names it returns one of those, with inode 0.
    fn seek(&mut self, directory: InodeId, stem: &[u8], from: &[u8]) -> Result<Option<(String, InodeId)>, Code> {
        let Some(rest) = from.strip_prefix(stem).or((from < stem).then_some(&[][..])) else { return Ok(None) };
        let (keys, start) = (self.keys, bucket::encode(&rest[..rest.len().min(SEGMENT_BYTES)]));
        self.read.push(directory);
        for (mut name, dentry) in keys.children(directory, start.as_bytes()) {
            // An absent name of this length is a directory's.
            name.extend((dentry.kind == Kind::Unknown && name.len() == 2 * SEGMENT_BYTES).then_some(b'/'));
            let key = bucket::decode_name(&name).map(|piece| [stem, &piece[..]].concat());
            let found = match (key.filter(|key| key.len() <= KEY_BYTES_MAX), dentry.kind) {
                (Some(key), Kind::Directory) => self.seek(dentry.inode, &key, from)?,
                (Some(key), Kind::File) if !key.contains(&0) => String::from_utf8(key).ok().zip(Some(dentry.inode)),
                (key, Kind::Unknown) => {
                    self.absent_count += 1;
                    let key =
                        key.filter(|_| self.absent_count > EXAMINED_MAX).and_then(|key| String::from_utf8(key).ok());
                    let Some(key) = key.filter(|key| common_prefix(key, self.op).unwrap_or(key).as_bytes() > from)
                    else {
                        continue;
                    };
                    Some((key, InodeId(0)))
                }
                _ => None,
            };
            if found.is_some() {
                return Ok(found);
            }
            self.skipped_count += 1;
            if self.skipped_count > SKIPPED_MAX {
                return Err(Code::Invalid);
            }
        }
        Ok(None)
    }

    fn advance(&mut self, index: usize, from: &[u8]) -> Result<(), Code> {
        let (op, sources) = (self.op, self.sources);
        let (stem, directory) = &sources[index];
        if let Some((key, inode)) = self.seek(*directory, stem, from)?.filter(|(key, _)| key.starts_with(&op.prefix)) {
            let common = common_prefix(&key, op).map(str::to_owned);
            let file = common.is_none().then_some(inode);
            let key = common.unwrap_or(key);
            if inode == InodeId(0) {
                self.end = self.end.take().into_iter().chain([Bytes::from(key)]).min();
            } else {
                self.heads.insert((key, Reverse(index)), file);
            }
        }
        Ok(())
    }

    /// The next entry, unless `plain` precedes it. Of equal keys, a plain file is first, and a directory last.
    fn next_before(&mut self, plain: Option<&KeyEntry>) -> Result<Option<KeyEntry>, Code> {
        let is_first = |key: &String| plain.is_none_or(|it| *key < it.key || (*key == it.key && key.ends_with('/')));
        let Some(((key, Reverse(index)), file)) =
            self.heads.first_entry().filter(|it| is_first(&it.key().0)).map(|it| it.remove_entry())
        else {
            return Ok(None);
        };
        self.advance(index, &[key.as_bytes(), &[if file.is_some() { 0 } else { u8::MAX }]].concat())?;
        let entry = file.map(|inode| self.keys.key_entry(inode)).transpose()?.unwrap_or_default();
        Ok(Some(KeyEntry { key, ..entry }))
    }
}

impl Keys<'_> {
    pub(super) fn escaped_source(self, op: &ListKeys, key: &[u8], directory: InodeId) -> Option<Source> {
        let dentry = op.unescapes.then(|| self.view.dentry(directory, ESCAPED.as_bytes()))??;
        (dentry.kind == Kind::Directory).then(|| (key.to_vec(), dentry.inode))
    }

    /// Adds the escaped paths of a key to the entries of its plain path.
    pub(super) fn resolve_escaped(self, key: &str, page: &mut KeyPage) {
        page.can_escape = self.view.volume.feature_level() >= ESCAPING_LEVEL;
        let plain: Vec<_> = page.entries.iter().filter_map(|entry| Some(InodeId(entry.attr?.inode))).collect();
        for (depth, directory) in (0_u32..).zip(plain) {
            if self.view.dentry(directory, ESCAPED.as_bytes()).is_some() {
                let entries = self.entries_along(directory, &bucket::escaped_names(key, depth as usize));
                page.escaped.push(EscapedPath { depth, entries_count: entries.len().try_into().unwrap_or(u32::MAX) });
                page.entries.extend(entries);
            }
        }
    }

    /// Merges escaped keys into a page of plain ones. `sources` are those of the directories that it entered, parents first.
    pub(super) fn merge_escaped(
        self,
        op: &ListKeys,
        mut page: KeyPage,
        sources: &[Source],
        read: &mut Vec<InodeId>,
    ) -> Result<KeyPage, Code> {
        let mut merge = Merge {
            keys: self,
            op,
            sources,
            heads: BTreeMap::new(),
            read,
            skipped_count: 0,
            absent_count: 0,
            end: page.next.take(),
        };
        for index in 0..sources.len() {
            merge.advance(index, op.prefix.as_bytes().max(&op.from[..]))?;
        }
        let (mut plain, mut page_bytes) = (std::mem::take(&mut page.entries).into_iter().peekable(), 0);
        while let Some(entry) = merge.next_before(plain.peek())?.or_else(|| plain.next()) {
            let key = entry.key.as_bytes();
            if merge.end.as_ref().is_some_and(|next| key >= &next[..]) {
                break;
            }
            if key < &op.from[..] || page.entries.last().is_some_and(|last| last.key == entry.key) {
                continue;
            }
            if page.entries.len() >= op.max_entries.max(1) as usize || page_bytes > PAGE_BYTES_MAX {
                merge.end = Some(entry.key.into());
                break;
            }
            page_bytes += page.entries.push_mut(entry).encoded_len();
        }
        Ok(KeyPage { next: merge.end, ..page })
    }
}
