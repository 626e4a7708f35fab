//! Operations on names and attributes: one request each.

use super::{FileSystem, attributes_of, kind_of, missing, shown};
use crate::core::effects::Call;
use crate::{
    Attributes, DirectoryEntry, DirectoryPage, Error, NewMode, NewNode, RenameMode, SetAttributes, SetTime, XattrMode,
};
use bytes::Bytes;
use holdfast_common::limits::{ACCESSES_MAX, CAPABILITY_XATTR};
use holdfast_common::{AclKind, InodeFlags, InodeId, Owner};
use holdfast_proto::meta::{
    Access, Code, CreateNode, GetAttr, GetXattr, Kind, Link, ListXattr, Lookup, NoteAccesses, OwnerIds, Protect,
    ReadDirectory, ReadLink, RemoveXattr, Rename, SetAcl, SetAttr, SetXattr, Unlink, mutation, read_request,
};
use holdfast_proto::volume::Remover;

/// Namespaces of extended attributes; Linux knows no others that a file system keeps.
const XATTR_NAMESPACES: [&[u8]; 4] = [b"user.", b"trusted.", b"security.", b"system."];

pub(super) fn name_of(name: &[u8]) -> Bytes {
    Bytes::copy_from_slice(name)
}

/// The creation request of a node; `open` is for files that are opened at once.
pub(super) fn create_request(parent: InodeId, name: &[u8], node: NewNode, mode: NewMode, owner: Owner) -> CreateNode {
    let (kind, rdev, target) = match node {
        NewNode::File => (Kind::File, 0, Bytes::new()),
        NewNode::Directory => (Kind::Directory, 0, Bytes::new()),
        NewNode::Symlink(target) => (Kind::Symlink, 0, target),
        NewNode::Fifo => (Kind::Fifo, 0, Bytes::new()),
        NewNode::Socket => (Kind::Socket, 0, Bytes::new()),
        NewNode::CharDevice(rdev) => (Kind::CharDevice, rdev, Bytes::new()),
        NewNode::BlockDevice(rdev) => (Kind::BlockDevice, rdev, Bytes::new()),
    };
    CreateNode {
        parent: parent.0,
        name: name_of(name),
        kind: kind.into(),
        mode: mode.bits & !mode.umask,
        masked_mode: mode.bits & mode.umask,
        uid: owner.uid,
        gid: owner.gid,
        rdev,
        target,
        exclusive: true,
        open: false,
        unnamed: false,
    }
}

/// All methods fail with what the table answers, or when no answer comes before the deadline.
#[allow(clippy::missing_errors_doc)]
impl FileSystem {
    /// Attributes of the inode that a name in a directory refers to; "." and ".." included.
    pub async fn lookup(&self, parent: InodeId, name: &[u8]) -> Result<Attributes, Error> {
        let op = Lookup { parent: parent.0, name: name_of(name) };
        shown(self.ask(read_request::Op::Lookup(op)).await?.attr)
    }

    /// An inode's attributes. Of a client that is cut off, they show only the committed changes.
    pub async fn get_attributes(&self, inode: InodeId) -> Result<Attributes, Error> {
        shown(self.ask(read_request::Op::GetAttr(GetAttr { inode: inode.0, is_stat: true })).await?.attr)
    }

    /// The attributes of an open file whose end a read, write or seek must find. Like a read, this can end another client's session.
    pub async fn get_attributes_for_io(&self, inode: InodeId) -> Result<Attributes, Error> {
        shown(self.ask(read_request::Op::GetAttr(GetAttr { inode: inode.0, is_stat: false })).await?.attr)
    }

    /// Changes attributes; truncates if the size is among them.
    pub async fn set_attributes(&self, inode: InodeId, set: SetAttributes) -> Result<Attributes, Error> {
        let (atime_ns, atime_now) = split(set.atime);
        let (mtime_ns, mtime_now) = split(set.mtime);
        let op = SetAttr {
            inode: inode.0,
            mode: set.mode,
            uid: set.uid,
            gid: set.gid,
            size_bytes: set.size_bytes,
            atime_ns,
            mtime_ns,
            ctime_ns: set.ctime_ns,
            atime_now,
            mtime_now,
            kill_suid_sgid: set.kill_suid_sgid,
            if_owner: set.if_owner.map(ids_of),
            is_first_overwrite: false,
        };
        // A truncate is a barrier for data written before (R9); so is a time, which later flushes must not move, and a mode,
        // which a later commit must not strip of suid.
        shown(self.change_after_writes(inode, mutation::Op::SetAttr(op)).await?.attr)
    }

    /// Sets a POSIX ACL, in the form of Linux's extended attribute; an empty one removes it. An access ACL sets the mode too.
    /// `if_owner` is that of [`SetAttributes`].
    pub async fn set_acl(
        &self,
        inode: InodeId,
        kind: AclKind,
        value: Bytes,
        kill_sgid: bool,
        if_owner: Option<Owner>,
    ) -> Result<(), Error> {
        let op = SetAcl {
            inode: inode.0,
            is_default: kind == AclKind::Default,
            value,
            kill_sgid,
            if_owner: if_owner.map(ids_of),
        };
        self.mutate(mutation::Op::SetAcl(op)).await.map(|_| ())
    }

    /// Sets the flags of [`InodeFlags::PROTECTION`] to these.
    pub async fn protect(&self, inode: InodeId, flags: InodeFlags) -> Result<(), Error> {
        let op = Protect { inode: inode.0, flags: flags.bits() };
        self.change_after_writes(inode, mutation::Op::Protect(op)).await.map(|_| ())
    }

    /// Sets the access times of inodes that were read, in nanoseconds. Their change times stay.
    pub async fn note_accesses(&self, accesses: &[(InodeId, i64)]) -> Result<(), Error> {
        for batch in accesses.chunks(ACCESSES_MAX) {
            let accesses =
                batch.iter().map(|(inode, atime_ns)| Access { inode: inode.0, atime_ns: *atime_ns }).collect();
            self.mutate(mutation::Op::NoteAccesses(NoteAccesses { accesses })).await?;
        }
        Ok(())
    }

    /// A symbolic link's target.
    pub async fn read_link(&self, inode: InodeId) -> Result<Bytes, Error> {
        Ok(self.ask(read_request::Op::ReadLink(ReadLink { inode: inode.0 })).await?.value)
    }

    /// Makes a node under a new name.
    pub async fn create_node(
        &self,
        parent: InodeId,
        name: &[u8],
        node: NewNode,
        mode: impl Into<NewMode>,
        owner: Owner,
    ) -> Result<Attributes, Error> {
        let op = create_request(parent, name, node, mode.into(), owner);
        shown(self.mutate(mutation::Op::Create(op)).await?.attr)
    }

    /// Gives an inode one more name, behind what was written: a file without a name cannot be closed first.
    pub async fn link(&self, inode: InodeId, parent: InodeId, name: &[u8]) -> Result<Attributes, Error> {
        let op = Link { inode: inode.0, parent: parent.0, name: name_of(name) };
        shown(self.change_after_writes(inode, mutation::Op::Link(op)).await?.attr)
    }

    /// Removes a name that is not a directory's.
    pub async fn unlink(&self, parent: InodeId, name: &[u8]) -> Result<(), Error> {
        self.remove_by(parent, name, false, None).await
    }

    /// Removes an empty directory.
    pub async fn remove_directory(&self, parent: InodeId, name: &[u8]) -> Result<(), Error> {
        self.remove_by(parent, name, true, None).await
    }

    /// Removes a name for a process, which the trash records. It is not part of the stable API.
    #[doc(hidden)]
    pub async fn remove_by(
        &self,
        parent: InodeId,
        name: &[u8],
        directory: bool,
        remover: Option<Remover>,
    ) -> Result<(), Error> {
        self.check_not_lost(parent, name).await?;
        let op = Unlink { parent: parent.0, name: name_of(name), directory, remover };
        self.mutate(mutation::Op::Unlink(op)).await.map(|_| ())
    }

    /// Moves a name. A file that takes the place of another one is committed first, so that a crash leaves one of the two. If
    /// a write of it was lost unheard, the rename fails with that error.
    pub async fn rename(
        &self,
        parent: InodeId,
        name: &[u8],
        new_parent: InodeId,
        new_name: &[u8],
        mode: RenameMode,
    ) -> Result<(), Error> {
        self.check_not_lost(new_parent, new_name).await?;
        let (from, to) = ((parent, name), (new_parent, new_name));
        let replacing = self.insecure_file(from, to).await?;
        if mode == RenameMode::Exchange
            && let Some(other) = self.insecure_file(to, from).await?
        {
            self.run(Call::Secure(other)).await?;
        }
        let op = Rename {
            parent: parent.0,
            name: name_of(name),
            new_parent: new_parent.0,
            new_name: name_of(new_name),
            no_replace: matches!(mode, RenameMode::NoReplace | RenameMode::Whiteout { no_replace: true, .. }),
            exchange: mode == RenameMode::Exchange,
            whiteout: match mode {
                RenameMode::Whiteout { owner, .. } => Some(ids_of(owner)),
                RenameMode::Replace | RenameMode::NoReplace | RenameMode::Exchange => None,
            },
        };
        match replacing {
            Some(inode) => self.change(Call::Replace(inode, Box::new(op))).await.map(drop),
            None => self.mutate(mutation::Op::Rename(op)).await.map(drop),
        }
    }

    /// Fails once for a file that is about to lose this name, if a deferred link or copy of it may have been lost.
    async fn check_not_lost(&self, parent: InodeId, name: &[u8]) -> Result<(), Error> {
        let shell = &self.mounted.shell;
        if shell.with(|core, _| core.asyncdirs.lost.has_unheard())
            && let Ok(found) = Box::pin(self.lookup(parent, name)).await
            && shell.with(|core, _| core.asyncdirs.lost.hear(found.inode))
        {
            // The directory need not fail the next attempt too.
            shell.with(|core, _| core.asyncdirs.lost.hear(parent));
            return Err(Error::SessionLost);
        }
        Ok(())
    }

    /// The file of one name, if its data must be committed before it gets the other.
    async fn insecure_file(&self, from: (InodeId, &[u8]), to: (InodeId, &[u8])) -> Result<Option<InodeId>, Error> {
        if !self.mounted.shell.with(|core, _| core.holds_back()) {
            return Ok(None);
        }
        let find = async |(parent, name)| match self.lookup(parent, name).await {
            // The rename says what is wrong with it.
            Err(Error::Refused { .. }) => Ok(None),
            found => found.map(|found| Some(found.inode)),
        };
        let moved = find(from).await?.filter(|inode| self.mounted.shell.with(|core, _| core.files.is_insecure(*inode)));
        let Some(moved) = moved else { return Ok(None) };
        let needs_data = self
            .mounted
            .shell
            .with(|core, _| core.asyncdirs.commits_by_rename(from.1) || core.may_cross_quotas(from.0, to.0));
        Ok((needs_data || find(to).await?.is_some()).then_some(moved))
    }

    /// Up to `max_entries` entries behind the cookie (0: from the start).
    pub async fn read_directory(
        &self,
        inode: InodeId,
        after_cookie: u64,
        max_entries: u32,
        with_attributes: bool,
    ) -> Result<DirectoryPage, Error> {
        let op = ReadDirectory { inode: inode.0, after_cookie, max_entries, with_attributes };
        let response = self.ask(read_request::Op::ReadDirectory(op)).await?;
        let entry = |e: holdfast_proto::meta::DirectoryEntry| {
            let kind = kind_of(e.kind)?;
            let attributes = match e.attr {
                Some(attr) if with_attributes => Some(attributes_of(&attr)?),
                None if with_attributes => return Err(missing()),
                _ => None,
            };
            Ok(DirectoryEntry { name: e.name, inode: e.inode.into(), kind, cookie: e.cookie, attributes })
        };
        let mut entries = Vec::with_capacity(response.entries.len());
        for listed in response.entries {
            entries.push(entry(listed)?);
        }
        Ok(DirectoryPage {
            entries,
            is_last: response.end_of_directory,
            next_cookie: response.next_cookie,
            attributes: response.attr.as_ref().map(attributes_of).transpose()?,
        })
    }

    /// An extended attribute's value.
    pub async fn get_xattr(&self, inode: InodeId, name: &[u8]) -> Result<Bytes, Error> {
        let op = GetXattr { inode: inode.0, name: name_of(name) };
        Ok(self.ask(read_request::Op::GetXattr(op)).await?.value)
    }

    /// The names of an inode's extended attributes.
    pub async fn list_xattr(&self, inode: InodeId) -> Result<Vec<Bytes>, Error> {
        Ok(self.ask(read_request::Op::ListXattr(ListXattr { inode: inode.0 })).await?.names)
    }

    /// Sets an extended attribute.
    pub async fn set_xattr(&self, inode: InodeId, name: &[u8], value: Bytes, mode: XattrMode) -> Result<(), Error> {
        if !XATTR_NAMESPACES.iter().any(|namespace| name.starts_with(namespace)) {
            return Err(Error::Refused {
                code: Code::NotSupported,
                detail: "unsupported extended attribute namespace".to_owned(),
            });
        }
        let op = SetXattr {
            inode: inode.0,
            name: name_of(name),
            value,
            create: mode == XattrMode::Create,
            replace: mode == XattrMode::Replace,
        };
        let op = mutation::Op::SetXattr(op);
        // A capability stays only if it is set after the last write (the commit of one written before would take it).
        let set =
            if name == CAPABILITY_XATTR { self.change_after_writes(inode, op).await } else { self.mutate(op).await };
        set.map(|_| ())
    }

    /// Removes an extended attribute.
    pub async fn remove_xattr(&self, inode: InodeId, name: &[u8]) -> Result<(), Error> {
        let op = RemoveXattr { inode: inode.0, name: name_of(name) };
        self.mutate(mutation::Op::RemoveXattr(op)).await.map(|_| ())
    }
}

fn ids_of(Owner { uid, gid }: Owner) -> OwnerIds {
    OwnerIds { uid, gid }
}

fn split(time: Option<SetTime>) -> (Option<i64>, bool) {
    match time {
        None => (None, false),
        Some(SetTime::Now) => (None, true),
        Some(SetTime::At(ns)) => (Some(ns), false),
    }
}
