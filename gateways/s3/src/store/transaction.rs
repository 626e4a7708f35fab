//! Builds one transaction.

use std::sync::Arc;

use holdfast_client::{Error, FileSystem};
use holdfast_common::{InodeId, Owner};
use holdfast_proto::Wire as _;
use holdfast_proto::meta::step::Change;
use holdfast_proto::meta::{
    Attr, Code, CreateNode, Kind, Link, NameGuard, ObjectEvent, Rename, SetRecord, StateGuard, Step, Transact, Unlink,
};
use holdfast_proto::object::{self, Record};
use holdfast_proto::volume::Remover;
use holdfast_proto::{CREATED_INODE, bucket};
use holdfast_security::now_ms;
use hyper::StatusCode;

use super::entry::{Entry, Path};
use crate::error::{Failure, Result, custom, require};
use crate::key::STORE;
use crate::settings::{Settings, notification};
use crate::webhook::Origin;

pub(super) const DIRECTORY_MODE: u32 = 0o755;

/// A directory and a name.
type Place<'a> = (u64, &'a str);

pub(super) fn path_conflict() -> Failure {
    custom(
        StatusCode::CONFLICT,
        "PathConflict",
        "The key cannot be a path. Storing it needs upgraded metanodes, and no foreign entry at or in .holdfast-keys.",
    )
}

pub(super) struct Transaction<'a> {
    fs: &'a FileSystem,
    pub(super) settings: Arc<Settings>,
    request: Transact,
}

impl<'a> Transaction<'a> {
    pub(super) fn unconditional(fs: &'a FileSystem, settings: Arc<Settings>) -> Self {
        Self { fs, settings, request: Transact { locking: Some(Box::default()), ..Transact::default() } }
    }

    /// It holds only while these settings do.
    pub(super) fn new(fs: &'a FileSystem, settings: Arc<Settings>) -> Self {
        let mut transaction = Self::unconditional(fs, settings);
        match transaction.settings.directory {
            Some(attr) => transaction.guard_state(&attr),
            None => transaction.request.names.push(NameGuard { parent: InodeId::ROOT.0, name: STORE.into(), inode: 0 }),
        }
        transaction
    }

    /// The path leads where it did, and no further. For a key, so do the paths of all its places.
    pub(super) fn guard_path(&mut self, path: &Path) {
        let plain = path.plain();
        self.guard_names(&plain.found[0], &plain.names, &plain.found[1..]);
        let Some(places) = &path.places else { return };
        for (depth, (directory, entries)) in plain.found.iter().zip(&places.escaped).enumerate() {
            if !entries.is_empty() {
                self.guard_names(directory, &bucket::escaped_names(&path.key, depth), entries);
            } else if places.can_escape {
                self.guard_names(directory, &[bucket::ESCAPED.to_owned()], &[]);
            }
        }
    }

    fn guard_names(&mut self, top: &Entry, names: &[String], found: &[Entry]) {
        for (depth, (parent, name)) in std::iter::once(top).chain(found).zip(names).enumerate() {
            let inode = found.get(depth).map_or(0, |entry| entry.attr.inode);
            let guard = NameGuard { parent: parent.attr.inode, name: name.clone().into(), inode };
            if !self.request.names.contains(&guard) {
                self.request.names.push(guard);
            }
        }
    }

    /// The inode has the same content, record and names.
    pub(super) fn guard_state(&mut self, attr: &Attr) {
        self.request.states.push(StateGuard {
            inode: attr.inode,
            ctime_ns: attr.ctime_ns,
            data_version: attr.data_version,
        });
    }

    pub(super) fn push(&mut self, change: Change) {
        self.request.steps.push(Step { change: Some(change) });
    }

    /// The data of these files no longer counts against quotas.
    pub(super) fn uncharge(&mut self, inodes: &[u64]) {
        self.request.uncharged.extend(inodes);
    }

    /// Puts the lock in a file's record in force.
    pub(super) fn enforce_lock(&mut self, inode: u64) {
        let locking = self.request.locking.get_or_insert_default();
        locking.inodes.push(inode);
        locking.time_ms = Some(now_ms());
    }

    pub(super) fn bypass_governance(&mut self, bypasses: bool) {
        self.request.locking.get_or_insert_default().bypasses_governance = bypasses;
    }

    pub(super) fn record(&mut self, inode: u64, record: &Record) {
        self.push(Change::Record(SetRecord { inode, record: record.encode_to_vec().into() }));
    }

    /// The new inode has the owner of what exists of the path.
    pub(super) fn create(&mut self, (parent, name): Place<'_>, kind: Kind, path: &Path, record: &Record) {
        let Owner { uid, gid } = path.deepest().owner();
        let (mode, masked_mode) = match kind {
            Kind::Directory if path.names[0] == STORE => (0o700, 0),
            Kind::Directory => (DIRECTORY_MODE, 0o022),
            _ => (0o600, 0),
        };
        self.push(Change::Create(CreateNode {
            parent,
            name: name.to_owned().into(),
            kind: kind.into(),
            mode,
            masked_mode,
            uid,
            gid,
            ..CreateNode::default()
        }));
        self.record(CREATED_INODE, record);
    }

    /// Guards the path, and makes its first `depth` names directories. Returns the last, which can be used until the next `create`.
    fn make_to(&mut self, path: &Path, depth: usize) -> Result<u64> {
        require!(
            path.names[0] != STORE || path.found.len() > 1,
            OperationAborted,
            "The directory .s3 was removed; try again."
        );
        self.guard_path(path);
        let existing = path.found.get(depth).unwrap_or(path.deepest());
        let mut directory = existing.is_directory().then_some(existing.attr.inode).ok_or_else(path_conflict)?;
        for name in path.names[..depth].iter().skip(path.found.len() - 1) {
            self.create((directory, name), Kind::Directory, path, &Record { is_implicit: true, ..Record::default() });
            directory = CREATED_INODE;
        }
        Ok(directory)
    }

    pub(super) fn make_parents(&mut self, path: &Path) -> Result<u64> {
        self.make_to(path, path.names.len() - 1)
    }

    pub(super) fn make_directory(&mut self, path: &Path) -> Result<u64> {
        self.make_to(path, path.names.len())
    }

    pub(super) fn link(&mut self, inode: InodeId, (parent, name): Place<'_>, record: &Record) {
        self.record(inode.0, record);
        if record.lock.is_some() {
            self.enforce_lock(inode.0);
        }
        self.push(Change::Link(Link { inode: inode.0, parent, name: name.to_owned().into() }));
    }

    pub(super) fn unlink(&mut self, parent: u64, name: &str, entry: &Entry) {
        self.push(Change::Unlink(Unlink {
            parent,
            name: name.to_owned().into(),
            directory: entry.is_directory(),
            remover: Some(Remover { pid: 0, program: "(s3)".into() }),
        }));
    }

    /// Removes the object at a path. A directory stays, but is no longer an object.
    pub(super) fn vacate(&mut self, path: &Path, entry: &Entry) {
        if entry.is_directory() {
            let record = Record { is_implicit: true, moved_ns: entry.record.moved_ns, ..Record::default() };
            self.record(entry.attr.inode, &record);
        } else {
            self.unlink(path.parent(), path.name(), entry);
        }
    }

    pub(super) fn rename(&mut self, (parent, name): Place<'_>, (new_parent, new_name): Place<'_>) {
        let (name, new_name) = (name.to_owned().into(), new_name.to_owned().into());
        self.push(Change::Rename(Rename { parent, name, new_parent, new_name, no_replace: true, ..Rename::default() }));
    }

    /// `path` begins with `.s3`.
    pub(super) fn store_settings(&mut self, path: &Path, settings: object::Settings) {
        let record = Record { settings: Some(settings), ..Record::default() };
        match self.settings.directory {
            Some(attr) => self.record(attr.inode, &record),
            None => self.create((InodeId::ROOT.0, STORE), Kind::Directory, path, &record),
        }
    }

    /// Names the author, and adds an event if a rule wants it.
    pub(super) fn announce(&mut self, name: &str, (principal, origin): (&str, Option<Origin>), entry: &Entry) {
        principal.clone_into(&mut self.request.principal);
        let is_wanted = notification::rules(&self.settings.notification).any(|rule| rule.matches(name, &entry.key));
        self.request.event = is_wanted.then(|| {
            Box::new(ObjectEvent {
                name: name.to_owned(),
                key: entry.key.clone(),
                size_bytes: entry.attr.size_bytes,
                etag: entry.record.etag.clone(),
                version: entry.record.version.clone(),
                principal: principal.to_owned(),
                is_from_file: false,
                source_address: origin.map(|it| it.address.to_string()).unwrap_or_default(),
                request_id: origin.map(|it| it.id),
            })
        });
    }

    /// False if a guard did not hold.
    pub(super) async fn commit(self) -> Result<bool> {
        match self.fs.transact(self.request).await {
            Err(Error::Refused { code: Code::Changed, .. }) => Ok(false),
            done => Ok(done.map(|()| true)?),
        }
    }
}
