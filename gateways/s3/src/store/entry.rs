//! Inodes as objects. Pure.

use holdfast_common::Owner;
use holdfast_proto::bucket::fingerprint;
use holdfast_proto::meta::{Attr, KeyEntry, Kind};
use holdfast_proto::object::{Checksum, Record};

use super::sync_headers;
use crate::settings::Settings;
use crate::settings::lifecycle::{Candidate, Standing};

/// The MD5 of no bytes.
const EMPTY_ETAG: &str = "d41d8cd98f00b204e9800998ecf8427e";

/// S3 has signed sizes.
pub(crate) fn signed(size: u64) -> i64 {
    size.try_into().unwrap_or(i64::MAX)
}

/// An inode with its record, or in a listing a common prefix.
#[derive(Clone, Debug, Default)]
pub(crate) struct Entry {
    pub(crate) key: String,
    /// Its name in the directory of its key's versions or uploads; empty if it is not there.
    pub(crate) name: String,
    pub(crate) attr: Attr,
    pub(crate) record: Record,
    /// When it was moved to its key. Only [`Path::object`] also considers the directories above it.
    pub(crate) moved_ns: i64,
    pub(super) is_empty: bool,
    pub(super) is_modified: bool,
    /// The table enforces its Object Lock, or that of a file below it.
    pub(crate) is_retained: bool,
    /// A suspended session may have changes of it.
    pub(crate) may_be_outdated: bool,
    /// The layout of the object store that has most of its data.
    pub(super) store_layout: Option<u32>,
}

impl From<KeyEntry> for Entry {
    /// A file that a mount has written keeps its tags and most headers. The suffix of its ETag tells clients that this is no MD5.
    fn from(
        KeyEntry { key, attr, record, is_modified, is_empty, is_retained, in_store, may_be_outdated }: KeyEntry,
    ) -> Self {
        let (mut attr, mut record) = (attr.unwrap_or_default(), Record::read(record));
        if is_modified {
            let Record { version, headers, tags, moved_ns, .. } = record;
            let etag = fingerprint(&attr) + "-1";
            let headers = sync_headers::after_edit(headers, &etag);
            record = Record { etag, version, headers, tags, moved_ns, ..Record::default() };
        } else if record.etag.strip_suffix("-1") == Some(record.version.as_str()) {
            // The table has kept such a file as a version, with all its headers.
            record.headers = sync_headers::after_edit(record.headers, &record.etag);
        }
        if attr.kind() == Kind::Directory && record.settings.is_none() {
            attr.size_bytes = 0;
            if is_empty && !record.is_implicit {
                record.etag = EMPTY_ETAG.to_owned();
            }
        }
        let store_layout = in_store.filter(|it| it.bytes > attr.mapped_bytes / 2).map(|it| it.layout);
        let (name, moved_ns) = (String::new(), record.moved_ns);
        Self { key, name, attr, moved_ns, record, is_empty, is_modified, is_retained, may_be_outdated, store_layout }
    }
}

impl Entry {
    pub(crate) fn is_prefix(&self) -> bool {
        self.attr.inode == 0
    }

    pub(crate) fn is_directory(&self) -> bool {
        self.attr.kind() == Kind::Directory
    }

    /// Whether it has come through S3, and no mount has changed it.
    pub(crate) fn was_put(&self) -> bool {
        !self.is_modified && (self.record.is_delete_marker || !self.record.etag.is_empty())
    }

    pub(super) fn owner(&self) -> Owner {
        Owner { uid: self.attr.uid, gid: self.attr.gid }
    }

    /// Without the parts of its record that can be large, and that no listing shows.
    pub(crate) fn abridged(self) -> Self {
        let Record { etag, version, checksum, is_delete_marker, .. } = self.record;
        // The value would keep the whole response in memory.
        let checksum = checksum.map(|it| Checksum { value: it.value.to_vec().into(), ..it });
        Self { record: Record { etag, version, checksum, is_delete_marker, ..Record::default() }, ..self }
    }

    pub(crate) fn version(&self) -> &str {
        if self.record.version.is_empty() { "null" } else { &self.record.version }
    }

    /// As the current version of its key.
    pub(super) fn current(mut self, settings: &Settings) -> Option<Self> {
        if self.is_modified {
            self.record.version = if settings.is_versioned() { fingerprint(&self.attr) } else { String::new() };
        }
        self.is_object(&self.key).then_some(self)
    }

    /// A directory is an object only if it was put, or if a mount has made it and it is empty.
    pub(super) fn is_object(&self, key: &str) -> bool {
        self.attr.kind() == Kind::File || (key.ends_with('/') && self.is_directory() && !self.record.etag.is_empty())
    }

    /// A file's age does not go back to a modification time that was copied with it.
    pub(crate) fn candidate(&self, standing: Standing) -> Candidate<'_> {
        Candidate {
            key: &self.key,
            size_bytes: signed(self.attr.size_bytes),
            tags: &self.record.tags,
            standing,
            stamps_ns: [self.attr.mtime_ns, self.attr.btime_ns.max(self.moved_ns)],
        }
    }
}

/// A path, as far as it exists.
#[derive(Clone, Debug)]
pub(crate) struct Path {
    pub(crate) key: String,
    pub(super) names: Vec<String>,
    /// The root, and an entry for each name that exists.
    pub(super) found: Vec<Entry>,
    /// For the path of a key.
    pub(super) places: Option<Box<Places>>,
}

/// All paths at which a key's current version can be.
#[derive(Clone, Debug)]
pub(super) struct Places {
    /// The leading names of the key that can be looked up.
    pub(super) plain: Path,
    /// The existing entries of the escaped path in each directory of the plain one.
    pub(super) escaped: Vec<Vec<Entry>>,
    /// False below feature level 19.
    pub(super) can_escape: bool,
}

impl Path {
    /// The topmost directory above its last name that must be created.
    pub(super) fn missing_directory(&self) -> Option<String> {
        let depth = self.found.len();
        (depth < self.names.len() && self.deepest().is_directory()).then(|| self.names[..depth].join("/"))
    }

    pub(super) fn target(&self) -> Option<&Entry> {
        self.found.get(self.names.len())
    }

    pub(super) fn deepest(&self) -> &Entry {
        self.found.last().expect("the root exists")
    }

    pub(super) fn name(&self) -> &str {
        self.names.last().map_or("", String::as_str)
    }

    /// The directory of a target that exists.
    pub(super) fn parent(&self) -> u64 {
        self.found[self.names.len() - 1].attr.inode
    }

    pub(crate) fn object(&self, settings: &Settings) -> Option<Entry> {
        let moved_ns = self.found.iter().map(|entry| entry.moved_ns).max()?;
        Entry { key: self.key.clone(), moved_ns, ..self.target()?.clone() }.current(settings)
    }
}
