//! Root squash on the mount. The kernel lets root pass every check, so root's calls are checked here as those of the user `nobody`.
//!
//! The metanodes protect only root's own files, because they cannot tell which user makes a request. Only mode bits count here, not ACLs.

use super::Adapter;
use super::caller::{self, Caller};
use super::convert::{OPEN_TO_EXECUTE, errno};
use holdfast_client::{Attributes, SetAttributes, SetTime};
use holdfast_common::{AclKind, InodeId, Owner};
use holdfast_fuse::{Call, Errno, Result};

/// The user and group that root becomes, as with NFS.
const NOBODY: u32 = 65534;
pub(super) const READ: u32 = 4;
pub(super) const WRITE: u32 = 2;
pub(super) const SEARCH: u32 = 1;

fn bits_of_nobody(inode: &Attributes) -> u32 {
    match (inode.uid, inode.gid) {
        (NOBODY, _) => inode.mode >> 6,
        (_, NOBODY) => inode.mode >> 3,
        _ => inode.mode,
    }
}

/// The permission bits that an open with these flags needs.
pub(super) fn to_open(flags: i32) -> u32 {
    match flags & libc::O_ACCMODE {
        _ if flags & OPEN_TO_EXECUTE != 0 => SEARCH,
        libc::O_RDONLY => READ,
        libc::O_WRONLY => WRITE,
        _ => READ | WRITE,
    }
}

impl Adapter {
    fn is_squashed(&self, call: &Call) -> bool {
        // An ID-mapped mount makes a container's root the volume's.
        let is_root = |it: Caller| it.uid == 0 || (it.is_container_root() && caller::may_be_mapped(call));
        self.file_system.squashes_root()
            && call.ids().map_or_else(|| Caller::of(call).is_some_and(is_root), |(uid, _)| uid == 0)
    }

    /// Whether the caller's change of a file's contents clears suid and sgid, which another mount may just have set.
    pub(super) fn kills_suid_sgid(&self, call: &Call) -> bool {
        self.file_system.squashes_root() || !caller::is_root_that_keeps_suid_sgid(call)
    }

    /// Whether the caller may change the flags of chattr(1). The kernel checks that from Linux 5.13 on, long before it omitted ids.
    pub(super) fn may_protect(&self, call: &Call) -> bool {
        !self.file_system.squashes_root()
            && call.ids().is_none_or(|(uid, _)| uid == 0)
            && self.lost_locks.allows(call.thread())
    }

    /// The owner of what a call creates. Such calls always have ids.
    pub(super) fn owner(&self, call: &Call) -> Owner {
        self.squashed(call.ids().unwrap_or((NOBODY, NOBODY)))
    }

    pub(super) fn squashed(&self, (uid, gid): (u32, u32)) -> Owner {
        let mapped = |id| if id == 0 && self.file_system.squashes_root() { NOBODY } else { id };
        Owner { uid: mapped(uid), gid: mapped(gid) }
    }

    async fn check(
        &self,
        call: &Call,
        inode: InodeId,
        allows: impl FnOnce(&Attributes) -> bool,
        refusal: Errno,
    ) -> Result<()> {
        if !self.is_squashed(call) {
            return Ok(());
        }
        // Boxed, so that the futures of all other mounts stay small.
        if allows(&Box::pin(self.file_system.get_attributes(inode)).await.map_err(errno)?) {
            Ok(())
        } else {
            Err(refusal)
        }
    }

    /// Requires these permission bits of the call's inode.
    pub(super) async fn check_squashed(&self, call: &Call, bits: u32) -> Result<()> {
        self.check(call, self.inode(call.node()), |inode| bits_of_nobody(inode) & bits == bits, Errno::EACCES).await
    }

    pub(super) async fn check_squashed_removal(&self, call: &Call, parent: InodeId, name: &[u8]) -> Result<()> {
        if !self.is_squashed(call) {
            return Ok(());
        }
        self.check(call, parent, |it| bits_of_nobody(it) & (WRITE | SEARCH) == WRITE | SEARCH, Errno::EACCES).await?;
        let is_foreign = Box::pin(self.file_system.lookup(parent, name)).await.is_ok_and(|named| named.uid != NOBODY);
        self.check(call, parent, |it| it.mode & libc::S_ISVTX == 0 || it.uid == NOBODY || !is_foreign, Errno::EPERM)
            .await
    }

    pub(super) async fn check_squashed_change(&self, call: &Call, set: &SetAttributes) -> Result<()> {
        let (inode, gives_time) =
            (self.inode(call.node()), [set.atime, set.mtime].iter().any(|it| matches!(it, Some(SetTime::At(_)))));
        if set.mode.is_none() && set.uid.is_none() && set.gid.is_none() && !gives_time {
            return self
                .check(call, inode, |it| it.uid == NOBODY || bits_of_nobody(it) & WRITE != 0, Errno::EACCES)
                .await;
        }
        let keeps_owner = |it: &Attributes| {
            set.uid.is_none_or(|uid| uid == NOBODY) && set.gid.is_none_or(|gid| gid == NOBODY || gid == it.gid)
        };
        self.check(call, inode, |it| it.uid == NOBODY && keeps_owner(it), Errno::EPERM).await
    }

    pub(super) async fn check_squashed_xattr(&self, call: &Call, name: &[u8]) -> Result<()> {
        match AclKind::of_xattr(name) {
            Some(_) => self.check(call, self.inode(call.node()), |it| it.uid == NOBODY, Errno::EPERM).await,
            None => self.check_squashed(call, WRITE).await,
        }
    }
}
