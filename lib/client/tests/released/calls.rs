//! Every method of `FileSystem` in 0c5b4da, with the types of its arguments and result.

use bytes::Bytes;
use holdfast_client::kernel::{Kernel, Paging};
use holdfast_client::network::Network;
use holdfast_client::runtime::Runtime;
use holdfast_client::{
    Attributes, CachedDirectory, CachedEntry, DirectoryPage, Error, FallocateMode, FileHandle, FileSystem,
    FileSystemStat, Lock, MountConfig, NewMode, NewNode, NodeKind, OpenMode, RenameMode, SetAttributes, Whence,
    WriteAt, XattrMode,
};
use holdfast_common::{AclKind, InodeFlags, InodeId, Owner, SessionId};
use holdfast_proto::control::Volume;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// A call that can be spawned and gives a `T`.
pub(crate) fn gives<T>(_: impl Future<Output = Result<T, Error>> + Send) {}

fn mounting(config: MountConfig, volume: &Volume, network: Arc<dyn Network>, runtime: Arc<dyn Runtime>) {
    gives::<FileSystem>(FileSystem::mount(config.clone()));
    gives::<FileSystem>(FileSystem::mount_over(config.clone(), volume, Arc::clone(&network), 0_u64));
    gives::<FileSystem>(FileSystem::mount_in(runtime, config, volume, network, 0_u64));
}

fn whole_mount(fs: &FileSystem) {
    gives::<()>(fs.shutdown());
    gives::<()>(fs.shutdown_within(Duration::ZERO));
    gives::<()>(fs.sync_all());
    gives::<FileSystemStat>(fs.stat_file_system());
    let _: fn(&FileSystem) -> u64 = FileSystem::held_bytes;
    let _: fn(&FileSystem) -> u64 = FileSystem::most_held_bytes;
    let _: fn(&FileSystem) -> Option<(SessionId, Duration)> = FileSystem::session_lease;
    let _: fn(&FileSystem) -> Vec<InodeId> = FileSystem::untold_losses;
}

fn caches(fs: &FileSystem, inode: InodeId) {
    let _: fn(&FileSystem, Weak<dyn Kernel>) = FileSystem::set_kernel;
    let _: fn(&FileSystem, InodeId) -> Option<(Attributes, Duration)> = FileSystem::lend_attributes;
    let _: fn(&FileSystem, InodeId, u64) -> bool = FileSystem::lacks_page;
    let _: fn(&FileSystem, InodeId) -> bool = FileSystem::is_lent;
    let _: fn(&FileSystem, InodeId, &[u8], Option<InodeId>) -> Duration = FileSystem::lend_name;
    let _: fn(&FileSystem, FileHandle) -> Paging = FileSystem::paging;
    let _: Vec<bool> = fs.are_newly_lent(std::iter::once(inode));
    let _: Option<usize> = fs.with_directory(inode, |directory: CachedDirectory<'_>| {
        let _: (Attributes, InodeId, u64) = (directory.attributes, directory.parent, directory.last_cookie);
        let _: bool = directory.is_newly_lent(inode);
        let entries = directory.entries(0_u64);
        let CachedEntry { name, inode, kind, cookie } = entries.clone().next()?;
        let _: (&[u8], InodeId, Option<NodeKind>, u64) = (name, inode, kind, cookie);
        Some(entries.count())
    });
}

fn names(fs: &FileSystem, inode: InodeId, name: &[u8], owner: Owner, mode: NewMode, rename: RenameMode) {
    gives::<Attributes>(fs.lookup(inode, name));
    gives::<Bytes>(fs.read_link(inode));
    gives::<Attributes>(fs.create_node(inode, name, NewNode::Fifo, mode, owner));
    gives::<Attributes>(fs.create_node(inode, name, NewNode::Fifo, 0o644, owner));
    gives::<Attributes>(fs.link(inode, inode, name));
    gives::<()>(fs.unlink(inode, name));
    gives::<()>(fs.remove_directory(inode, name));
    gives::<()>(fs.rename(inode, name, inode, name, rename));
    gives::<DirectoryPage>(fs.read_directory(inode, 0_u64, 0_u32, true));
}

fn attributes(fs: &FileSystem, inode: InodeId, name: &[u8], owner: Option<Owner>) {
    gives::<Attributes>(fs.get_attributes(inode));
    gives::<Attributes>(fs.set_attributes(inode, SetAttributes::default()));
    gives::<()>(fs.set_acl(inode, AclKind::Access, Bytes::new(), false, owner));
    gives::<()>(fs.protect(inode, InodeFlags::PROTECTION));
    gives::<()>(fs.note_accesses(&[(inode, 0_i64)]));
    gives::<Bytes>(fs.get_xattr(inode, name));
    gives::<Vec<Bytes>>(fs.list_xattr(inode));
    gives::<()>(fs.set_xattr(inode, name, Bytes::new(), XattrMode::Any));
    gives::<()>(fs.remove_xattr(inode, name));
}

fn data(fs: &FileSystem, inode: InodeId, name: &[u8], handle: FileHandle, mode: NewMode, open: OpenMode) {
    gives::<(Attributes, FileHandle)>(fs.create(inode, name, mode, Owner::ROOT, true, open));
    gives::<(Attributes, FileHandle)>(fs.create(inode, name, 0o644, Owner::ROOT, true, open));
    gives::<(Attributes, FileHandle)>(fs.create_unnamed(inode, 0o644.into(), Owner::ROOT, open));
    gives::<FileHandle>(fs.open(inode, open));
    let _: fn(&FileSystem, FileHandle) -> Result<(OpenMode, Attributes), Error> = FileSystem::open_file;
    gives::<Vec<Bytes>>(fs.read(handle, 0_u64, 0_u32));
    gives::<()>(fs.write(handle, WriteAt::Offset(0), "text".into(), false));
    gives::<()>(fs.flush(handle));
    gives::<()>(fs.fsync(handle));
    gives::<()>(fs.release(handle));
    gives::<()>(fs.fallocate(handle, 0_u64, 0_u64, FallocateMode::PunchHole, false));
    gives::<u64>(fs.copy_range((handle, 0_u64), (handle, 0_u64), 0_u64, false));
    gives::<u64>(fs.seek(handle, 0_u64, Whence::Data));
}

fn locks(fs: &FileSystem, inode: InodeId, handle: FileHandle, lock: Lock) {
    gives::<Option<Lock>>(fs.test_lock(lock));
    gives::<()>(fs.try_lock(lock));
    gives::<()>(fs.lock(lock, std::future::pending()));
    gives::<()>(fs.unlock(lock));
    gives::<()>(fs.end_locks_of_owner(inode, 0_u64));
    gives::<()>(fs.note_close(inode, handle));
}
