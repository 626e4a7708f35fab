//! Objects, versions and uploads in key order.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_client::Error;
use holdfast_common::InodeId;
use holdfast_proto::meta::{Code, ListKeys};

use super::Bucket;
use super::entry::{Entry, Path};
use crate::error::Result;
use crate::key;
use crate::settings::Settings;

/// A full page, and the entry that shows that it is truncated.
const PAGE_ENTRIES: u32 = 1001;

#[derive(Clone, Debug, Default)]
pub(crate) struct Scope {
    pub(crate) prefix: String,
    pub(crate) delimiter: String,
    /// Only keys and common prefixes after this one.
    pub(crate) after: String,
    /// In an index, also the files of the key `after` whose names follow this one.
    pub(crate) after_name: Option<String>,
}

enum Source {
    Objects(Arc<Settings>),
    /// Versions or uploads under encoded keys.
    Index(Scope),
    /// The files of one directory, all for this key.
    Directory(String),
}

pub(crate) struct Cursor<'a> {
    bucket: &'a Bucket,
    source: Source,
    request: ListKeys,
    /// Where the next page begins.
    from: Option<Bytes>,
    ready: VecDeque<Entry>,
}

impl<'a> Cursor<'a> {
    fn new(bucket: &'a Bucket, source: Source, request: ListKeys, after: &str) -> Self {
        let from = (request.inode != 0).then(|| format!("{after}\0").into());
        Self {
            bucket,
            source,
            request: ListKeys { max_entries: PAGE_ENTRIES, ..request },
            from,
            ready: VecDeque::new(),
        }
    }

    pub(crate) fn objects(bucket: &'a Bucket, scope: &Scope) -> Self {
        let (prefix, delimiter, excluded) =
            (scope.prefix.clone(), scope.delimiter.clone(), key::STORE_PREFIX.to_owned());
        let request = ListKeys {
            inode: InodeId::ROOT.0,
            prefix,
            delimiter,
            excluded,
            objects_only: true,
            unescapes: true,
            ..ListKeys::default()
        };
        Self::new(bucket, Source::Objects(bucket.known_settings()), request, &scope.after)
    }

    pub(crate) async fn indexed(bucket: &'a Bucket, index: &str, scope: &Scope) -> Result<Self> {
        let inode = bucket.path(index).await?.target().map_or(0, |entry| entry.attr.inode);
        let request = ListKeys { inode, prefix: key::encode(scope.prefix.as_bytes()), ..ListKeys::default() };
        let after = key::directory_of(&scope.after) + scope.after_name.as_deref().unwrap_or("~");
        Ok(Self::new(bucket, Source::Index(scope.clone()), request, &after))
    }

    pub(super) fn directory(bucket: &'a Bucket, path: &Path, key: &str, after: &str) -> Self {
        let request = ListKeys {
            inode: path.target().map_or(0, |entry| entry.attr.inode),
            delimiter: "/".into(),
            ..ListKeys::default()
        };
        Self::new(bucket, Source::Directory(key.to_owned()), request, after)
    }

    /// Asks for only this many entries at first.
    pub(crate) fn expecting(mut self, count: usize) -> Self {
        self.request.max_entries = u32::try_from(count).unwrap_or(PAGE_ENTRIES);
        self
    }

    fn interpret(&mut self, entry: Entry) -> Option<Entry> {
        match &self.source {
            Source::Objects(_) if entry.key.len() > key::KEY_BYTES_MAX => None,
            Source::Objects(_) if entry.is_prefix() => Some(entry),
            Source::Objects(settings) => entry.current(settings),
            Source::Directory(key) => Some(Entry { name: entry.key, key: key.clone(), ..entry }),
            Source::Index(Scope { prefix, delimiter, after, .. }) => {
                let (mut key, name) = key::decode(&entry.key).filter(|(_, name)| !name.is_empty())?;
                let Some(position) = key.strip_prefix(prefix)?.find(delimiter).filter(|_| !delimiter.is_empty()) else {
                    return Some(Entry { key, name: name.to_owned(), ..entry });
                };
                key.truncate(prefix.len() + position + delimiter.len());
                self.from =
                    self.from.take().map(|from| from.max(key::encode(&[key.as_bytes(), &[u8::MAX]].concat()).into()));
                (key > *after && self.ready.back().is_none_or(|last| last.key != key))
                    .then(|| Entry { key, ..Entry::default() })
            }
        }
    }

    pub(crate) async fn peek(&mut self) -> Result<Option<&Entry>> {
        while self.ready.is_empty()
            && let Some(from) = self.from.take()
        {
            let page = match self.bucket.fs.list_keys(ListKeys { from, ..self.request.clone() }).await {
                // The directory was emptied and removed.
                Err(Error::Refused { code: Code::Stale, .. }) => break,
                page => page?,
            };
            (self.from, self.request.max_entries) = (page.next, (2 * self.request.max_entries).min(PAGE_ENTRIES));
            for entry in page.entries {
                let entry = self.interpret(entry.into());
                self.ready.extend(entry);
            }
        }
        Ok(self.ready.front())
    }

    pub(crate) async fn next(&mut self) -> Result<Option<Entry>> {
        self.peek().await?;
        Ok(self.ready.pop_front())
    }

    /// Up to `count` entries, and whether more follow.
    pub(crate) async fn page(self, count: usize) -> Result<(Vec<Entry>, bool)> {
        self.page_while(count, |_| true).await
    }

    /// As [`Self::page`]. `visit` sees each complete entry, and returns false to make it the last.
    pub(crate) async fn page_while(self, count: usize, visit: impl Fn(&Entry) -> bool) -> Result<(Vec<Entry>, bool)> {
        let (mut cursor, mut entries, mut has_room) = (self.expecting(count + 1), Vec::new(), true);
        while has_room
            && entries.len() < count
            && let Some(entry) = cursor.next().await?
        {
            has_room = visit(&entry);
            entries.push(entry.abridged());
            cursor.request.max_entries = u32::try_from(count - entries.len() + 64).unwrap_or(PAGE_ENTRIES);
        }
        Ok((entries, count > 0 && cursor.peek().await?.is_some()))
    }

    pub(super) async fn find_version(&mut self, version: &str) -> Result<Option<Entry>> {
        while self.peek().await?.is_some_and(|entry| entry.version() != version) {
            self.ready.pop_front();
        }
        self.next().await
    }
}

/// All versions, the newest of each key first.
pub(crate) struct Versions<'a> {
    current: Cursor<'a>,
    older: Cursor<'a>,
    /// The key and the inode of the entry before.
    last: (String, u64),
}

impl<'a> Versions<'a> {
    /// Continues after a version of the key `scope.after`. If that has been deleted, it begins with the key's newest one.
    pub(crate) async fn new(bucket: &'a Bucket, mut scope: Scope, after_version: Option<&str>) -> Result<Self> {
        let (mut current, mut last_key) = (Cursor::objects(bucket, &scope), scope.after.clone());
        let is_slot = |name: &str| name.len() == 16 && name.bytes().all(|it| it.is_ascii_hexdigit());
        if let Some((_, name)) = after_version.and_then(|it| it.rsplit_once('@')).filter(|(_, name)| is_slot(name)) {
            scope.after_name = Some(name.to_owned());
        } else if let Some(version) = after_version {
            let found = bucket.find(&scope.after, Some(version)).await?;
            if found.is_none() {
                current.from = Some(std::mem::take(&mut last_key).into());
            }
            scope.after_name = Some(found.unwrap_or_default().name);
        }
        Ok(Self { current, older: Cursor::indexed(bucket, key::VERSIONS, &scope).await?, last: (last_key, 0) })
    }

    /// The marker that continues after this version. Its ID would lead back to a newer one that has the same,
    /// as after a rename through a mount.
    pub(crate) async fn marker_after(bucket: &Bucket, entry: &Entry) -> Result<String> {
        let (version, name) = (entry.version(), &entry.name);
        let is_shared =
            !name.is_empty() && bucket.find(&entry.key, Some(version)).await?.is_some_and(|it| it.name != *name);
        Ok(if is_shared { format!("{version}@{name}") } else { version.to_owned() })
    }

    /// An entry, and whether it is the latest version. A key whose file a mount has removed has none.
    pub(crate) async fn next(&mut self) -> Result<Option<(Entry, bool)>> {
        loop {
            let (current, older) = (self.current.peek().await?, self.older.peek().await?);
            let is_current = current.is_some_and(|current| older.is_none_or(|older| current.key <= older.key));
            let Some(entry) = if is_current { &mut self.current } else { &mut self.older }.next().await? else {
                return Ok(None);
            };
            let before = std::mem::replace(&mut self.last, (entry.key.clone(), entry.attr.inode));
            // Both cursors may have the same common prefix, or a version that was replaced between their reads.
            if before != self.last {
                let is_latest = is_current || (before.0 != entry.key && entry.record.is_delete_marker);
                return Ok(Some((entry, is_latest)));
            }
        }
    }
}
