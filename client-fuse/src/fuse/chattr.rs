//! The ioctls of chattr(1) and lsattr(1), in the forms of ext2 and of XFS.

use super::convert::errno;
use bytes::Bytes;
use holdfast_client::FileSystem;
use holdfast_common::{InodeFlags, InodeId};
use holdfast_fuse::request::Control;
use holdfast_fuse::{Errno, Result};

/// `struct fsxattr`: flags, and then what a volume does not have.
type Extended = [u32; 7];
const GET_EXTENDED: libc::Ioctl = libc::_IOR::<Extended>(b'X' as u32, 31);
const SET_EXTENDED: libc::Ioctl = libc::_IOW::<Extended>(b'X' as u32, 32);

/// Our flags, and their bits in the first word of an argument.
type Bits = [(InodeFlags, u32); 2];
const PLAIN: Bits = [(InodeFlags::IMMUTABLE, 0x10), (InodeFlags::APPEND_ONLY, 0x20)];
const EXTENDED: Bits = [(InodeFlags::IMMUTABLE, 0x08), (InodeFlags::APPEND_ONLY, 0x10)];

pub(super) async fn serve(
    file_system: &FileSystem,
    is_allowed: impl FnOnce() -> bool,
    inode: InodeId,
    request: Control,
) -> Result<Bytes> {
    // The type is unsigned with glibc, and signed with musl.
    let (bits, sets) = match request.command as libc::Ioctl {
        libc::FS_IOC_GETFLAGS => (PLAIN, false),
        libc::FS_IOC_SETFLAGS => (PLAIN, true),
        GET_EXTENDED => (EXTENDED, false),
        SET_EXTENDED => (EXTENDED, true),
        _ => return Err(Errno::ENOTTY),
    };
    let flags = file_system.get_attributes(inode).await.map_err(errno)?.flags & InodeFlags::PROTECTION;
    if sets {
        return match flags_of(&request.input, bits)? {
            wanted if wanted == flags => Ok(Bytes::new()),
            wanted => {
                is_allowed().then_some(()).ok_or(Errno::EPERM)?;
                file_system.protect(inode, wanted).await.map(|()| Bytes::new()).map_err(errno)
            }
        };
    }
    let mut answer = word_of(flags, bits).to_ne_bytes().to_vec();
    answer.resize(size_of::<Extended>().min(request.output_bytes_max as usize), 0);
    Ok(answer.into())
}

fn word_of(flags: InodeFlags, bits: Bits) -> u32 {
    bits.iter().filter(|(flag, _)| flags.contains(*flag)).map(|(_, bit)| bit).sum()
}

/// Anything else that is asked for is refused, not ignored.
fn flags_of(argument: &[u8], bits: Bits) -> Result<InodeFlags> {
    let (word, rest) = argument.split_first_chunk().ok_or(Errno::EINVAL)?;
    let word = u32::from_ne_bytes(*word);
    let flags = bits.iter().filter(|(_, bit)| word & bit != 0).map(|(flag, _)| *flag).collect();
    if word_of(flags, bits) == word && rest.iter().all(|byte| *byte == 0) { Ok(flags) } else { Err(Errno::EOPNOTSUPP) }
}
