//! Works at the edges of `docs/reference/limits.md`. A call within a limit is never refused for its size, and one beyond it never
//! succeeds. Every name is used once, so a call that ends late changes nothing that is compared.

use std::collections::VecDeque;

use bytes::Bytes;
use holdfast_client::{Error, FileHandle, Lock, NewNode, RenameMode, SetAttributes, SetTime, XattrMode};
use holdfast_common::limits::{FILE_BYTES_MAX, NAME_BYTES_MAX, SYMLINK_BYTES_MAX, XATTR_VALUE_BYTES_MAX};
use holdfast_common::{AclKind, InodeId, Owner};

use super::locking::whole_lock;
use super::{Desk, for_all};
use crate::kernel::{Place, session_of};
use crate::spelling::{in_one_range, longest_name};

/// Directories below each other. With the longest names, the path of the last ones exceeds PATH_MAX.
const DEPTH: usize = 18;
/// Files that stay for a while, so that snapshots hold them.
const KEPT_MAX: usize = 2;
const PAUSE_MS: u64 = 800;
const WRITE_BYTES_MAX: u64 = 9_000;
const ACL_ENTRIES_MAX: u32 = 512;
/// The highest id that names a user or group.
const ID_MAX: u32 = u32::MAX - 1;
/// The errors that mean that something is too large.
const TOO_LARGE: [i32; 6] = [libc::ENAMETOOLONG, libc::E2BIG, libc::EFBIG, libc::ERANGE, libc::EINVAL, libc::EOVERFLOW];

/// Runs until the programs are to stop.
pub(crate) async fn work_at_limits(mut desk: Desk) {
    let (mut path, mut kept) = (vec![InodeId::ROOT], VecDeque::new());
    while desk.goes_on() {
        descend(&mut desk, &mut path).await;
        kept.extend(add_file(&mut desk, &path).await);
        if kept.len() > KEPT_MAX
            && let Some((parent, name)) = kept.pop_front()
        {
            within(desk.fs.unlink(parent, &name).await);
        }
        desk.pause(PAUSE_MS).await;
    }
}

/// The outcome of a call within the limits. Faults, quotas and modes may fail it.
#[track_caller]
fn within<T>(outcome: Result<T, Error>) -> Option<T> {
    if let Err(error) = &outcome {
        assert!(!TOO_LARGE.contains(&error.errno()), "a call within the limits is refused: {error}");
    }
    outcome.ok()
}

fn beyond<T>(desk: &Desk, what: &str, outcome: Result<T, Error>) {
    let Err(error) = outcome else { panic!("{what} beyond the limit is accepted") };
    desk.truth().counts.refusals_beyond_limits += u64::from(TOO_LARGE.contains(&error.errno()));
}

fn new_name(desk: &mut Desk, prefix: &str) -> Vec<u8> {
    let number = desk.truth().sharing.number();
    longest_name(&mut desk.random, prefix, number)
}

/// Mostly the deepest directory, and never the root.
fn new_place(desk: &mut Desk, path: &[InodeId]) -> Option<Place> {
    let level = if desk.random.chance(60) { path.len() - 1 } else { desk.random.index(path.len()) };
    (level > 0).then(|| (path[level], new_name(desk, "")))
}

async fn create(desk: &Desk, (parent, name): &Place, node: NewNode) -> Result<InodeId, Error> {
    Ok(desk.fs.create_node(*parent, name, node, 0o755, Owner::ROOT).await?.inode)
}

async fn descend(desk: &mut Desk, path: &mut Vec<InodeId>) -> Option<()> {
    while path.len() <= DEPTH && desk.goes_on() {
        let place = (*path.last()?, new_name(desk, ""));
        path.push(within(create(desk, &place, NewNode::Directory).await)?);
        desk.truth().counts.deepest_directories += u64::from(path.len() > DEPTH);
    }
    Some(())
}

/// Creates a file, takes one of its properties to the limit, and may move it. Returns its probable place.
async fn add_file(desk: &mut Desk, path: &[InodeId]) -> Option<Place> {
    let place = new_place(desk, path)?;
    if desk.random.chance(15) {
        add_symlink(desk, &place).await?;
    } else {
        let inode = within(create(desk, &place, NewNode::File).await)?;
        match desk.random.below(5) {
            0 => set_largest_xattr(desk, inode).await,
            1 => set_extreme_attributes(desk, inode).await,
            2 => exceed_limits(desk, place.0, inode).await,
            _ => use_highest_offsets(desk, inode).await,
        };
    }
    let Some(to) = new_place(desk, path).filter(|_| desk.random.chance(50)) else { return Some(place) };
    let moved = within(desk.fs.rename(place.0, &place.1, to.0, &to.1, RenameMode::Replace).await);
    Some(if moved.is_some() { to } else { place })
}

async fn add_symlink(desk: &mut Desk, place: &Place) -> Option<()> {
    let target = Bytes::from(in_one_range(&mut desk.random, SYMLINK_BYTES_MAX));
    let inode = within(create(desk, place, NewNode::Symlink(target.clone())).await)?;
    if let Some(read) = within(desk.fs.read_link(inode).await) {
        assert!(read == target, "inode {inode}: the longest symbolic link reads differently");
        desk.truth().counts.longest_symlinks += 1;
    }
    Some(())
}

async fn set_largest_xattr(desk: &mut Desk, inode: InodeId) -> Option<()> {
    let (name, value) = (new_name(desk, "user."), Bytes::from(in_one_range(&mut desk.random, XATTR_VALUE_BYTES_MAX)));
    within(desk.fs.set_xattr(inode, &name, value.clone(), XattrMode::Any).await)?;
    let read = within(desk.fs.get_xattr(inode, &name).await)?;
    assert!(read == value, "inode {inode}: the largest extended attribute reads differently");
    desk.truth().counts.largest_attributes += 1;
    Some(())
}

/// The earliest and latest times, the highest ids, and the longest ACL.
async fn set_extreme_attributes(desk: &mut Desk, inode: InodeId) -> Option<()> {
    let (atime_ns, mtime_ns) = if desk.random.chance(50) { (i64::MIN, i64::MAX) } else { (i64::MAX, i64::MIN) };
    let (atime, mtime) = (Some(SetTime::At(atime_ns)), Some(SetTime::At(mtime_ns)));
    let set = SetAttributes { uid: Some(ID_MAX), gid: Some(ID_MAX), atime, mtime, ..SetAttributes::default() };
    let seen = within(desk.fs.set_attributes(inode, set).await)?;
    assert_eq!((seen.uid, seen.gid, seen.atime_ns, seen.mtime_ns), (ID_MAX, ID_MAX, atime_ns, mtime_ns));
    // The tags of the owner, of named users, and of the group, the mask and others.
    let users = (ID_MAX - (ACL_ENTRIES_MAX - 4)..ID_MAX).map(|uid| (2, uid));
    let entries = [(1, 0)].into_iter().chain(users).chain([(4, 0), (16, 0), (32, 0)]);
    let bytes = entries.flat_map(|(tag, id): (u8, u32)| [tag, 0, 7, 0].into_iter().chain(id.to_le_bytes()));
    within(desk.fs.set_acl(inode, AclKind::Access, [2, 0, 0, 0].into_iter().chain(bytes).collect(), false, None).await)
}

async fn exceed_limits(desk: &mut Desk, parent: InodeId, inode: InodeId) -> Option<()> {
    let place = (parent, in_one_range(&mut desk.random, NAME_BYTES_MAX + 1));
    beyond(desk, "a name", create(desk, &place, NewNode::File).await);
    let (place, target) = ((parent, new_name(desk, "")), in_one_range(&mut desk.random, SYMLINK_BYTES_MAX + 1));
    beyond(desk, "a symbolic link", create(desk, &place, NewNode::Symlink(target.into())).await);
    let value = vec![1; XATTR_VALUE_BYTES_MAX + 1].into();
    beyond(desk, "an extended attribute", desk.fs.set_xattr(inode, b"user.large", value, XattrMode::Any).await);
    let set = SetAttributes { size_bytes: Some(FILE_BYTES_MAX + 1), ..SetAttributes::default() };
    beyond(desk, "a size", desk.fs.set_attributes(inode, set).await);
    Some(())
}

async fn use_highest_offsets(desk: &mut Desk, inode: InodeId) -> Option<()> {
    let handle = within(desk.fs.open(inode, for_all()).await)?;
    let last = Lock { first: FILE_BYTES_MAX - 1, last: i64::MAX.cast_unsigned(), ..whole_lock(inode, handle) };
    within(desk.fs.try_lock(last).await);
    write_last_bytes(desk, inode, handle).await;
    within(desk.fs.release(handle).await)
}

/// Writes twice, so that snapshots may keep the first version.
async fn write_last_bytes(desk: &mut Desk, inode: InodeId, handle: FileHandle) -> Option<()> {
    let session = session_of(&desk.fs);
    beyond(desk, "a write", desk.fs.write(handle, FILE_BYTES_MAX, Bytes::from_static(b"x"), false).await);
    for _ in 0..2 {
        let length = desk.random.below(WRITE_BYTES_MAX) + 1;
        let (offset, data) = (FILE_BYTES_MAX - length, desk.pattern(length));
        let written = within(desk.fs.write(handle, offset, data.clone(), false).await);
        within(desk.sync(handle).await).and(written)?;
        let read = within(desk.fs.read(handle, offset, u32::try_from(length).ok()? + 1).await)?.concat();
        {
            let mut truth = desk.truth();
            let may_be_old = !truth.is_coherent() || !truth.is_unbroken(session);
            assert!(read == data || may_be_old, "inode {inode}: the last bytes of the largest file read differently");
            truth.counts.highest_offsets += 1;
        }
        desk.pause(PAUSE_MS).await;
    }
    Some(())
}
