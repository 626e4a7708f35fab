//! Moves versions between the places of their keys. As in a gateway, each move is one transaction whose guards repeat what was read.

use super::outliers::{escaped, versions};
use crate::error::{Error, Result};
use crate::gateways::STORE;
use crate::job;
use crate::names::{Inode, find, join, paths_of, remove, split, trail};
use crate::side::below;
use bytes::Bytes;
use futures::TryStreamExt as _;
use holdfast_client::FileSystem;
use holdfast_common::InodeId;
use holdfast_common::limits::NAME_BYTES_MAX;
use holdfast_proto::CREATED_INODE;
use holdfast_proto::bucket::{Role, escaped_names, history_of, key_below, moved_key, name_before};
use holdfast_proto::meta::step::Change;
use holdfast_proto::meta::{
    Attr, Code, CreateNode, Kind, ListKeys, NameGuard, Protect, Rename, SetRecord, StateGuard, Step, Transact,
};
use holdfast_proto::object::Record;
use holdfast_volume::unless;

const ATTEMPTS_MAX: usize = 64;
/// Keys that are worked on at once.
pub(crate) const KEYS_MAX: usize = 16;

/// A version ID in the form that gateways use.
pub(crate) fn new_version() -> String {
    job::token() + &job::token()[..8]
}

/// The directory of a key's older versions.
pub(super) fn history_path(key: &str) -> Bytes {
    history_of(key).trim_end_matches('/').to_owned().into()
}

pub(crate) struct Edit(Transact);

impl Edit {
    /// It may move retained versions within their keys.
    pub(crate) fn new() -> Self {
        Self(Transact { locking: Some(Box::default()), ..Transact::default() })
    }

    pub(super) fn push(&mut self, change: Change) {
        self.0.steps.push(Step { change: Some(change) });
    }

    pub(super) fn guard_state(&mut self, attr: &Attr) {
        self.0.states.push(StateGuard { inode: attr.inode, ctime_ns: attr.ctime_ns, data_version: attr.data_version });
    }

    fn guard_name(&mut self, parent: InodeId, name: Bytes, inode: InodeId) {
        self.0.names.push(NameGuard { parent: parent.0, name, inode: inode.0 });
    }

    fn create(&mut self, (parent, name): (u64, Bytes), kind: Kind, mode: u32, owner: &Attr, record: &Record) {
        let (uid, gid, kind) = (owner.uid, owner.gid, kind.into());
        self.push(Change::Create(CreateNode {
            parent,
            name,
            kind,
            mode,
            masked_mode: !mode & 0o022,
            uid,
            gid,
            ..CreateNode::default()
        }));
        self.push(Change::Record(SetRecord { inode: CREATED_INODE, record: record.to_bytes() }));
    }

    /// Creates the missing directories of a path, as a gateway would. Returns the last, and the deepest one that exists.
    pub(crate) async fn make_directory(&mut self, fs: &FileSystem, top: InodeId, path: &Bytes) -> Result<(u64, Inode)> {
        let (mut existing, mut missing) = (path.clone(), Vec::new());
        let deepest = loop {
            if let Some(found) = find(fs, top, &existing).await? {
                break found;
            }
            let (above, name) = split(&existing);
            existing = above;
            missing.push(name);
        };
        let (mut parent, mode) = (deepest.id.0, if below(path, STORE).is_some() { 0o700 } else { 0o755 });
        missing.last().into_iter().for_each(|name| self.guard_name(deepest.id, name.clone(), InodeId(0)));
        for name in missing.into_iter().rev() {
            self.create(
                (parent, name),
                Kind::Directory,
                mode,
                &deepest.attr,
                &Record { is_implicit: true, ..Record::default() },
            );
            parent = CREATED_INODE;
        }
        Ok((parent, deepest))
    }

    /// Moves the entry at a path, unless that no longer leads to the inode. It loses its chattr(1) flags, and so does its directory.
    async fn move_entry(&mut self, fs: &FileSystem, path: &Bytes, inode: InodeId, to: (u64, Bytes)) -> Result<bool> {
        let (above, name) = split(path);
        let Some(parent) = find(fs, InodeId::ROOT, &above).await? else { return Ok(false) };
        let Some(entry) = find(fs, parent.id, &name).await?.filter(|it| it.id == inode) else { return Ok(false) };
        for it in [&parent, &entry].into_iter().filter(|it| !it.protection().is_empty()) {
            self.push(Change::Protect(Protect { inode: it.id.0, flags: 0 }));
        }
        self.guard_name(parent.id, name.clone(), inode);
        let (parent, (new_parent, new_name)) = (parent.id.0, to);
        self.push(Change::Rename(Rename { parent, name, new_parent, new_name, no_replace: true, ..Rename::default() }));
        Ok(true)
    }

    /// False if something that it has read has changed.
    pub(crate) async fn commit(self, fs: &FileSystem) -> Result<bool> {
        Ok(unless(Code::Stale, unless(Code::Changed, fs.transact(self.0).await))?.flatten().is_some())
    }
}

/// The directory at a path. It is created if it is missing.
pub(crate) async fn provide(fs: &FileSystem, top: InodeId, path: &Bytes) -> Result<InodeId> {
    loop {
        let mut edit = Edit::new();
        match edit.make_directory(fs, top, path).await? {
            (CREATED_INODE, _) => _ = edit.commit(fs).await?,
            (_, found) => return Ok(found.id),
        }
    }
}

/// The name of the newest version in a history; empty if that has none, or does not exist.
pub(super) async fn newest(fs: &FileSystem, history: InodeId) -> Result<String> {
    let request = ListKeys { inode: history.0, max_entries: 1, ..ListKeys::default() };
    let page = if history.0 == 0 { None } else { unless(Code::Stale, fs.list_keys(request).await)? };
    Ok(page.and_then(|it| it.entries.into_iter().next()).unwrap_or_default().key)
}

/// The path of a key's current version.
pub(super) async fn path_of_current(fs: &FileSystem, key: &str, file: InodeId) -> Result<Bytes> {
    let is_of_key = |path: &Bytes| match Role::of(path, false) {
        Role::Escaped(own) => own == key,
        role => role == Role::Plain && path == key,
    };
    paths_of(fs, file).await?.into_iter().find(is_of_key).ok_or(Error::Interfered)
}

/// Makes a current version the newest older one. With an ID in `marker`, a delete marker follows it.
pub(crate) async fn retire(
    fs: &FileSystem,
    path: &Bytes,
    inode: InodeId,
    key: &str,
    marker: Option<String>,
) -> Result<()> {
    let history = history_path(key);
    for _ in 0..ATTEMPTS_MAX {
        let (mut edit, mut top) = (Edit::new(), String::new());
        let (directory, deepest) = edit.make_directory(fs, InodeId::ROOT, &history).await?;
        if directory != CREATED_INODE {
            edit.guard_state(&deepest.attr);
            top = newest(fs, deepest.id).await?;
        }
        let name = name_before(&top);
        if !edit.move_entry(fs, path, inode, (directory, name.clone().into())).await? {
            return Ok(());
        }
        if let Some(version) = marker.clone() {
            let record = Record { version, is_delete_marker: true, ..Record::default() };
            edit.create((directory, name_before(&name).into()), Kind::File, 0o600, &deepest.attr, &record);
        }
        if edit.commit(fs).await? {
            return Ok(());
        }
    }
    Err(Error::Interfered.at(path))
}

/// Renames an entry, and creates the directories above its new path. It stays if that is taken.
async fn relocate(fs: &FileSystem, path: &Bytes, inode: InodeId, to: &Bytes) -> Result<()> {
    let (above, name) = split(to);
    for _ in 0..ATTEMPTS_MAX {
        let mut edit = Edit::new();
        let (directory, deepest) = edit.make_directory(fs, InodeId::ROOT, &above).await?;
        if directory != CREATED_INODE {
            if find(fs, deepest.id, &name).await?.is_some() {
                return Ok(());
            }
            edit.guard_name(deepest.id, name.clone(), InodeId(0));
        }
        if !edit.move_entry(fs, path, inode, (directory, name.clone())).await? || edit.commit(fs).await? {
            return Ok(());
        }
    }
    Err(Error::Interfered.at(path))
}

/// The escaped path of a key within a directory that covers it, relative to that. `None` for the directory's own name.
pub(crate) fn escaped_within(key: &str, name: &[u8]) -> Option<Bytes> {
    let rest = key_below(key.as_bytes(), name)?.strip_prefix(b"/")?;
    Some(escaped_names(str::from_utf8(rest).ok()?, 0).join("/").into())
}

/// Moves the keys that were escaped above a directory into it, so that its snapshots have them.
pub async fn gather(fs: &FileSystem, name: &[u8]) -> Result<()> {
    let mut all = escaped(fs, InodeId::ROOT, name);
    while let Some(it) = all.try_next().await? {
        if let Some(path) = it.key().and_then(|key| escaped_within(key, name)) {
            relocate(fs, &it.path, it.inode.id, &join(name, &path)).await?;
        }
    }
    Ok(())
}

/// The current version of a key, in the gateway's order of precedence, if that is a file.
pub(super) async fn current(fs: &FileSystem, key: &str) -> Result<Option<Inode>> {
    let names = Vec::from_iter(key.split('/'));
    let plain_count =
        names.iter().take_while(|it| !matches!(**it, "" | "." | "..") && it.len() <= NAME_BYTES_MAX).count();
    let escaped = (0..names.len().min(plain_count + 1)).rev();
    let escaped =
        escaped.map(|depth| join(names[..depth].join("/").as_bytes(), escaped_names(key, depth).join("/").as_bytes()));
    for path in (plain_count == names.len()).then(|| Bytes::from(key.to_owned())).into_iter().chain(escaped) {
        let found = trail(fs, InodeId::ROOT, &path).await?.and_then(|it| it.last);
        if let Some(file) = found.filter(|it| it.attr.kind() == Kind::File) {
            return Ok(Some(file));
        }
    }
    Ok(None)
}

/// Whether the live bucket has any version of a key.
pub(crate) async fn has_key(fs: &FileSystem, key: &str) -> Result<bool> {
    Ok(find(fs, InodeId::ROOT, history_of(key).as_bytes()).await?.is_some() || current(fs, key).await?.is_some())
}

/// Moves the histories in a directory's own `.s3` to the bucket, and removes that. Their keys move from the name `from` to `to`.
/// A key that has older versions keeps those instead.
pub async fn adopt(fs: &FileSystem, directory: &[u8], from: &[u8], to: &[u8]) -> Result<()> {
    let Some(top) = find(fs, InodeId::ROOT, directory).await? else { return Ok(()) };
    let moving = versions(fs, top.id, b"").try_for_each_concurrent(KEYS_MAX, |it| async move {
        let Some(key) = it.history().and_then(|key| moved_key(key, from, to)) else { return Ok(()) };
        relocate(fs, &join(directory, &it.path), it.inode.id, &history_path(&key)).await
    });
    moving.await?;
    remove(fs, vec![(top.id, STORE.into())]).await
}
