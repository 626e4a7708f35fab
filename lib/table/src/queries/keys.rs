//! A tree of directories as a flat, ordered list of keys, without an index of its own.
//!
//! The dentries are in the byte order of names, but directory `a` sorts as `a/`: the order is `a.txt`, `a/x`, `a0`. So each directory is
//! deferred until its key is due.

mod escaped;

use crate::Table;
use crate::records::{Dentry, NameKey, NameProbe};
use crate::state::View;
use holdfast_common::InodeId;
use holdfast_common::limits::NAME_BYTES_MAX;
use holdfast_proto::Wire as _;
use holdfast_proto::bucket;
use holdfast_proto::meta::{Code, KeyEntry, KeyPage, Kind, ListKeys, Resolve};
use std::iter::Peekable;
use std::ops::Bound::{Included, Unbounded};

/// Longer paths are left out.
const KEY_BYTES_MAX: usize = 4096;
/// Names that one request examines.
const EXAMINED_MAX: usize = 4096;
/// Directories that are searched for an object below one common prefix. A larger tree is listed.
const VACANT_MAX: usize = 64;
/// Leaves space in a frame for one more entry.
const PAGE_BYTES_MAX: usize = 768 << 10;

/// The entries of one directory, in key order.
struct Children<I: Iterator> {
    directory: InodeId,
    names: Peekable<I>,
    /// Keys of directories that are not due yet; the last one is next.
    deferred: Vec<(Vec<u8>, Dentry)>,
}

impl<I: Iterator<Item = (NameKey, Dentry)>> Iterator for Children<I> {
    type Item = (Vec<u8>, Dentry);

    fn next(&mut self) -> Option<Self::Item> {
        while let Some((key, dentry)) =
            self.names.next_if(|(key, _)| self.deferred.last().is_none_or(|(due, _)| key.name() < &due[..]))
        {
            if dentry.kind != Kind::Directory {
                return Some((key.name().to_vec(), dentry));
            }
            self.deferred.push(([key.name(), b"/"].concat(), dentry));
        }
        self.deferred.pop()
    }
}

/// Reads files as objects.
#[derive(Clone, Copy)]
struct Keys<'a> {
    view: View<'a>,
    table: &'a Table,
}

impl<'a> Keys<'a> {
    /// A directory with a quota does not count as empty.
    fn key_entry(self, id: InodeId) -> Result<KeyEntry, Code> {
        let entry = self.view.key_entry(id)?;
        let in_store = entry.attr.as_ref().and_then(|attr| self.table.in_store(attr));
        Ok(KeyEntry { is_empty: entry.is_empty && !self.table.quotas.limits_directory(id), in_store, ..entry })
    }

    /// Begins at the first entry whose key, or a key below it, may be at least `from`.
    fn children(self, directory: InodeId, from: &[u8]) -> Children<impl Iterator<Item = (NameKey, Dentry)> + use<'a>> {
        let head = &from[..from.iter().position(|byte| *byte == b'/').map_or(from.len(), |slash| slash + 1)];
        let passed = (1..head.len()).filter(|length| head[*length] <= b'/').filter_map(|length| {
            let dentry = self.view.dentry(directory, &head[..length])?;
            (dentry.kind == Kind::Directory).then(|| ([&head[..length], b"/"].concat(), dentry))
        });
        let start = NameProbe::new(directory, &head[..head.len().min(NAME_BYTES_MAX)])
            .unwrap_or_else(|_| NameProbe::before_names(directory));
        let mut names = self
            .view
            .namespace
            .dentries()
            .range(Included(&start), Unbounded)
            .take_while(move |(key, _)| key.inode() == directory)
            .chain(self.view.names(directory, start.name()))
            .peekable();
        // The probe may have been cut.
        names.next_if(|(key, _)| key.name() < head);
        Children { directory, names, deferred: passed.collect() }
    }

    fn entries_along<N: AsRef<[u8]>>(self, mut inode: InodeId, names: &[N]) -> Vec<KeyEntry> {
        let descend = |name: &N| {
            inode = self.view.dentry(inode, name.as_ref())?.inode;
            self.key_entry(inode).ok()
        };
        names.iter().map_while(descend).collect()
    }

    /// Whether listings of objects omit it.
    fn is_internal(self, name: &[u8], dentry: &Dentry) -> Result<bool, Code> {
        let name = name.strip_suffix(b"/").unwrap_or(name);
        Ok(name == bucket::ESCAPED.as_bytes() || self.view.directory_record(dentry)?.is_private(name))
    }

    /// Whether the tree has only implicit directories, which were kept for their settings. Adds those that it reads to `searched`.
    fn is_vacant(self, dentry: &Dentry, searched: &mut Vec<InodeId>) -> bool {
        if searched.len() == VACANT_MAX || !self.view.directory_record(dentry).is_ok_and(|it| it.is_implicit) {
            return false;
        }
        searched.push(dentry.inode);
        // By cookie, because the order of names also passes all that a snapshot lacks.
        let mut cookie = 0;
        while let Some(child) =
            self.view.read_directory(dentry.inode, cookie, 1, false).unwrap_or_default().entries.pop()
        {
            cookie = child.cookie;
            if !self.is_vacant(&Dentry { inode: InodeId(child.inode), kind: child.kind(), cookie }, searched) {
                return false;
            }
        }
        true
    }

    /// Lists the keys that are paths, and adds the sources of the directories that it enters.
    fn list_plain(self, op: &ListKeys, sources: &mut Vec<escaped::Source>) -> Result<(KeyPage, Vec<InodeId>), Code> {
        let (top, prefix) = (InodeId(op.inode), op.prefix.as_bytes());
        self.view.directory(top)?;
        let mut from = prefix.max(&op.from[..]).to_vec();
        let (mut page, mut read, mut page_bytes, mut examined) = (KeyPage::default(), vec![top], 0, 0);
        let mut open = vec![(Vec::new(), self.children(top, &from))];
        while let Some((path, children)) = open.last_mut() {
            let Some((name, dentry)) = children.next() else {
                open.pop();
                continue;
            };
            let key = [&path[..], &name].concat();
            // Otherwise it is a directory on the way to `from`.
            let is_due = key >= from;
            examined += 1;
            if is_due && !key.starts_with(prefix) {
                break;
            }
            // A page must not end within a common prefix: the next one would skip it.
            let listed_as =
                str::from_utf8(&key).ok().and_then(|key| common_prefix(key, op)).map_or(&key[..], str::as_bytes);
            if listed_as > &from[..]
                && (page.entries.len() >= op.max_entries.max(1) as usize
                    || page_bytes > PAGE_BYTES_MAX
                    || examined > EXAMINED_MAX)
            {
                page.next = Some(listed_as.to_vec().into());
                break;
            }
            let is_listed = |key: &&str| {
                matches!(dentry.kind, Kind::File | Kind::Directory) && key.len() <= KEY_BYTES_MAX && *key != op.excluded
            };
            let Some(text) = str::from_utf8(&key).ok().filter(is_listed) else { continue };
            if op.objects_only && self.is_internal(&name, &dentry)? {
                continue;
            }
            if let Some(common) = common_prefix(text, op) {
                let mut searched = Vec::new();
                let is_vacant = op.objects_only && self.is_vacant(&dentry, &mut searched);
                examined += searched.len();
                if is_vacant {
                    read.extend(searched);
                    continue;
                }
                if common.as_bytes() >= &op.from[..] {
                    page_bytes +=
                        page.entries.push_mut(KeyEntry { key: common.to_owned(), ..KeyEntry::default() }).encoded_len();
                }
                if common.len() < key.len() || dentry.kind == Kind::File {
                    // No valid key has this byte. The delimiter ends within this name, so only this directory is affected.
                    from = [common.as_bytes(), &[u8::MAX]].concat();
                    *children = self.children(children.directory, &from[path.len()..]);
                }
                continue;
            }
            if is_due {
                page_bytes += page
                    .entries
                    .push_mut(KeyEntry { key: text.to_owned(), ..self.key_entry(dentry.inode)? })
                    .encoded_len();
            }
            if dentry.kind == Kind::Directory {
                let below = self.children(dentry.inode, from.strip_prefix(&key[..]).unwrap_or_default());
                read.push(dentry.inode);
                sources.extend(self.escaped_source(op, &key, dentry.inode));
                open.push((key, below));
            }
        }
        Ok((page, read))
    }
}

fn common_prefix<'a>(key: &'a str, op: &ListKeys) -> Option<&'a str> {
    let position = key.strip_prefix(&op.prefix)?.find(&op.delimiter).filter(|_| !op.delimiter.is_empty())?;
    Some(&key[..op.prefix.len() + position + op.delimiter.len()])
}

impl Table {
    /// The entries along a path, up to the first missing name.
    pub fn resolve(&self, op: &Resolve) -> Result<KeyPage, Code> {
        let mut page = KeyPage { entries: vec![self.keys().key_entry(InodeId(op.inode))?], ..KeyPage::default() };
        page.entries.extend(self.keys().entries_along(InodeId(op.inode), &op.names));
        if (1..=KEY_BYTES_MAX).contains(&op.key.len()) {
            self.keys().resolve_escaped(&op.key, &mut page);
        }
        Some(page).filter(|page| page.encoded_len() <= PAGE_BYTES_MAX).ok_or(Code::TooBig)
    }

    /// A page, and the directories that were read for it.
    pub fn list_keys(&self, op: &ListKeys) -> Result<(KeyPage, Vec<InodeId>), Code> {
        let mut sources = Vec::from_iter(self.keys().escaped_source(op, &[], InodeId(op.inode)));
        let (page, mut read) = self.keys().list_plain(op, &mut sources)?;
        Ok((if sources.is_empty() { page } else { self.keys().merge_escaped(op, page, &sources, &mut read)? }, read))
    }

    fn keys(&self) -> Keys<'_> {
        Keys { view: self.view(), table: self }
    }
}
