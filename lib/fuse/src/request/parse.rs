//! From the kernel's bytes to requests. Bytes that are missing give EINVAL; a later kernel's additions at the end are left.

use super::{
    Allocate, Control, CopyRange, Create, Flush, GetXattr, Link, Locking, MakeNode, Open, Read, ReadDirectory, Rename,
    Room, Seek, SetAttributes, SetTime, SetXattr, Write,
};
use crate::abi::{self, InHeader, flag, opcode, valid};
use crate::answer::Listing;
use crate::handshake::Capabilities;
use crate::types::{Handle, Lock, LockKind, LockOwner, NodeId, Result, Time};
use bytes::{Buf, Bytes};
use nix::errno::Errno;
use zerocopy::FromBytes;

/// A request, with the bytes that were not taken yet.
pub(crate) struct Message {
    pub(crate) header: InHeader,
    rest: Bytes,
    agreed: Capabilities,
}

impl Message {
    /// `None` if it has not even a header.
    pub(crate) fn new(bytes: Bytes, agreed: Capabilities) -> Option<Self> {
        let mut message = Self { header: InHeader::default(), rest: bytes, agreed };
        message.header = message.take().ok()?;
        Some(message)
    }

    /// The bytes that were not taken yet, if this is a wait for a lock or a direct transfer.
    pub(crate) fn parkable_body(&self) -> Option<Bytes> {
        let is_parkable = match self.header.opcode {
            opcode::READ | opcode::WRITE => abi::TransferIn::read_from_prefix(&self.rest)
                .is_ok_and(|(it, _)| it.transfer_flags & flag::LOCKOWNER != 0),
            other => other == opcode::SETLKW,
        };
        is_parkable.then(|| self.rest.clone())
    }

    pub(crate) fn take<T: FromBytes>(&mut self) -> Result<T> {
        let (value, _) = T::read_from_prefix(&self.rest).map_err(|_| Errno::EINVAL)?;
        self.rest.advance(size_of::<T>());
        Ok(value)
    }

    fn bytes(&mut self, count: u32) -> Result<Bytes> {
        if count as usize > self.rest.len() {
            return Err(Errno::EINVAL);
        }
        Ok(self.rest.split_to(count as usize))
    }

    fn name(&mut self) -> Result<Bytes> {
        let name = self.rest.split_to(self.rest.iter().position(|byte| *byte == 0).ok_or(Errno::EINVAL)?);
        self.rest.advance(1);
        Ok(name)
    }
}

/// Arguments of an operation.
pub(crate) trait Parse: Sized {
    fn parse(from: &mut Message) -> Result<Self>;
}

impl Parse for () {
    fn parse(_: &mut Message) -> Result<Self> {
        Ok(())
    }
}

/// A name.
impl Parse for Bytes {
    fn parse(from: &mut Message) -> Result<Self> {
        from.name()
    }
}

/// Of releases and syncs, which all begin with it.
impl Parse for Handle {
    fn parse(from: &mut Message) -> Result<Self> {
        from.take().map(Self)
    }
}

/// Of GETATTR, and of STATX, which begins alike.
impl Parse for Option<Handle> {
    fn parse(from: &mut Message) -> Result<Self> {
        let abi::GetattrIn { flags, fh, .. } = from.take()?;
        Ok((flags & flag::GETATTR_FH != 0).then_some(Handle(fh)))
    }
}

impl Parse for SetAttributes {
    fn parse(from: &mut Message) -> Result<Self> {
        let set: abi::SetattrIn = from.take()?;
        let has = |bit| set.valid & bit != 0;
        let [atime, mtime, ctime] =
            [0, 1, 2].map(|at| Time { seconds: set.seconds[at], nanoseconds: set.nanoseconds[at] });
        let chosen = |now, time| if has(now) { SetTime::Now } else { SetTime::At(time) };
        Ok(Self {
            mode: has(valid::MODE).then_some(set.mode),
            uid: has(valid::UID).then_some(set.uid),
            gid: has(valid::GID).then_some(set.gid),
            size_bytes: has(valid::SIZE).then_some(set.size),
            atime: has(valid::ATIME).then(|| chosen(valid::ATIME_NOW, atime)),
            mtime: has(valid::MTIME).then(|| chosen(valid::MTIME_NOW, mtime)),
            ctime: has(valid::CTIME).then_some(ctime),
            kill_suid_sgid: has(valid::KILL_SUIDGID),
        })
    }
}

impl Parse for MakeNode {
    fn parse(from: &mut Message) -> Result<Self> {
        Ok(match from.header.opcode {
            opcode::SYMLINK => {
                Self { name: from.name()?, target: from.name()?, mode: libc::S_IFLNK | 0o777, ..Self::default() }
            }
            opcode::MKDIR => {
                let abi::MkdirIn { mode, umask } = from.take()?;
                Self { name: from.name()?, mode: libc::S_IFDIR | mode, umask, ..Self::default() }
            }
            _ => {
                let abi::MknodIn { mode, rdev, umask, .. } = from.take()?;
                Self { name: from.name()?, mode, umask, rdev, ..Self::default() }
            }
        })
    }
}

impl Parse for Rename {
    fn parse(from: &mut Message) -> Result<Self> {
        let abi::Rename2In { new_parent, flags, .. } = match from.header.opcode {
            opcode::RENAME2 => from.take()?,
            _ => abi::Rename2In { new_parent: from.take()?, ..Default::default() },
        };
        Ok(Self { name: from.name()?, new_parent: NodeId(new_parent), new_name: from.name()?, flags })
    }
}

impl Parse for Link {
    fn parse(from: &mut Message) -> Result<Self> {
        Ok(Self { node: NodeId(from.take()?), name: from.name()? })
    }
}

impl Parse for Open {
    fn parse(from: &mut Message) -> Result<Self> {
        let abi::OpenIn { flags, open_flags } = from.take()?;
        Ok(Self { flags, kill_suid_sgid: open_flags & flag::OPEN_KILL_SUIDGID != 0 })
    }
}

impl Parse for Create {
    fn parse(from: &mut Message) -> Result<Self> {
        let abi::CreateIn { flags, mode, umask, open_flags } = from.take()?;
        let name = Some(from.name()?).filter(|_| from.header.opcode == opcode::CREATE);
        Ok(Self { name, mode, umask, open: Open { flags, kill_suid_sgid: open_flags & flag::OPEN_KILL_SUIDGID != 0 } })
    }
}

fn owner_of(transfer: &abi::TransferIn) -> Option<LockOwner> {
    (transfer.transfer_flags & flag::LOCKOWNER != 0).then_some(LockOwner(transfer.lock_owner))
}

impl Parse for Read {
    fn parse(from: &mut Message) -> Result<Self> {
        let read @ abi::TransferIn { fh, offset, size, flags, .. } = from.take()?;
        Ok(Self { handle: Handle(fh), offset, length_bytes: size, flags, owner: owner_of(&read) })
    }
}

impl Parse for Write {
    fn parse(from: &mut Message) -> Result<Self> {
        let write: abi::TransferIn = from.take()?;
        Ok(Self {
            handle: Handle(write.fh),
            offset: write.offset,
            data: from.bytes(write.size)?,
            flags: write.flags,
            owner: owner_of(&write),
            is_cached: write.transfer_flags & flag::WRITE_CACHE != 0,
            kill_suid_sgid: write.transfer_flags & flag::WRITE_KILL_SUIDGID != 0,
        })
    }
}

impl Parse for Flush {
    fn parse(from: &mut Message) -> Result<Self> {
        let abi::FlushIn { fh, lock_owner, .. } = from.take()?;
        Ok(Self { handle: Handle(fh), owner: LockOwner(lock_owner) })
    }
}

impl Parse for ReadDirectory {
    fn parse(from: &mut Message) -> Result<Self> {
        let abi::TransferIn { fh, offset, size, flags, .. } = from.take()?;
        Ok(Self {
            handle: Handle(fh),
            offset,
            flags,
            listing: Listing::new(size as usize, from.header.opcode == opcode::READDIRPLUS),
        })
    }
}

impl Parse for SetXattr {
    fn parse(from: &mut Message) -> Result<Self> {
        let abi::SetxattrIn { size, flags } = from.take()?;
        let is_extended = from.agreed.contains(Capabilities::SETXATTR_EXT);
        let kill_sgid = is_extended && from.take::<abi::SetxattrExtension>()?.flags & flag::ACL_KILL_SGID != 0;
        Ok(Self { name: from.name()?, value: from.bytes(size)?, flags, kill_sgid })
    }
}

impl Parse for Room {
    fn parse(from: &mut Message) -> Result<Self> {
        Ok(Self(from.take::<abi::Size>()?.size as usize))
    }
}

impl Parse for GetXattr {
    fn parse(from: &mut Message) -> Result<Self> {
        Ok(Self { room: Room::parse(from)?, name: from.name()? })
    }
}

impl Parse for Locking {
    fn parse(from: &mut Message) -> Result<Self> {
        let abi::LockIn { fh, owner, lock, flags, .. } = from.take()?;
        let kind = match lock.kind {
            libc::F_RDLCK => Some(LockKind::Shared),
            libc::F_WRLCK => Some(LockKind::Exclusive),
            libc::F_UNLCK => None,
            _ => return Err(Errno::EINVAL),
        };
        Ok(Self {
            handle: Handle(fh),
            owner: LockOwner(owner),
            lock: Lock { kind, first: lock.start, last: lock.end, pid: lock.pid },
            is_flock: flags & flag::LK_FLOCK != 0,
            waits: from.header.opcode == opcode::SETLKW,
        })
    }
}

impl Parse for Allocate {
    fn parse(from: &mut Message) -> Result<Self> {
        let abi::FallocateIn { fh, offset, length, mode, .. } = from.take()?;
        Ok(Self { handle: Handle(fh), offset, length_bytes: length, mode })
    }
}

impl Parse for Seek {
    fn parse(from: &mut Message) -> Result<Self> {
        let abi::LseekIn { fh, offset, whence, .. } = from.take()?;
        Ok(Self { handle: Handle(fh), offset, whence })
    }
}

impl Parse for CopyRange {
    fn parse(from: &mut Message) -> Result<Self> {
        let copy: abi::CopyFileRangeIn = from.take()?;
        // The older form is answered in 32 bits.
        let bytes_max = if from.header.opcode == opcode::COPY_FILE_RANGE { 1 << 31 } else { u64::MAX };
        Ok(Self {
            from: (Handle(copy.fh_in), copy.offset_in),
            to: (Handle(copy.fh_out), copy.offset_out),
            length_bytes: copy.length.min(bytes_max),
        })
    }
}

impl Parse for Control {
    fn parse(from: &mut Message) -> Result<Self> {
        let abi::IoctlIn { fh, command, in_size, out_size, .. } = from.take()?;
        Ok(Self { handle: Handle(fh), command, input: from.bytes(in_size)?, output_bytes_max: out_size })
    }
}
