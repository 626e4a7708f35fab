//! The channel through which any user asks their mount about their own files (decision 27). `fuse/questions.rs` answers.

mod trash;
mod trees;

pub use trees::{Purpose, open_tree};

use std::ffi::{CStr, OsStr};
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use holdfast_common::limits::NAME_BYTES_MAX;
use holdfast_common::{InodeId, random_bytes};
use holdfast_proto::Wire as _;
use holdfast_proto::volume::query::Subject;
use holdfast_proto::volume::question::Request;
use holdfast_proto::volume::{Query, Question, Report};
use nix::sys::stat::Mode;

/// The number of an ioctl has 14 bits for the size.
const BUFFER_BYTES: usize = (1 << 14) - 1;
/// On a directory. The buffer has a length-delimited `Question`, and then a `Report`.
pub(crate) const COMMAND: libc::Ioctl = libc::_IOWR::<[u8; BUFFER_BYTES]>(b'h' as u32, 0xc1);
/// Setting this attribute registers a [`Ticket`]. Unlike an ioctl, that fails on a read-only bind mount.
pub(crate) const TICKET_XATTR: &CStr = c"system.holdfast.ticket";

/// Random bytes that allow changes for a few seconds.
pub(crate) type Ticket = [u8; 16];

/// A request to create this name, followed by a ticket in hexadecimal, tells the mount the ids of the ticket's bearer. No other request
/// has them if ID-mapped mounts are allowed. The name is too long for any mount to create it.
const PROOF_PREFIX: [u8; NAME_BYTES_MAX] = [b'#'; NAME_BYTES_MAX];

pub(crate) fn ticket_in(name: &[u8]) -> Option<Ticket> {
    hex::decode(name.strip_prefix(&PROOF_PREFIX)?).ok()?.try_into().ok()
}

/// The kernel sends the request only for a directory that the caller can write to.
fn prove_ids(directory: &Path, ticket: &Ticket) -> bool {
    let name = [&PROOF_PREFIX, hex::encode(ticket).as_bytes()].concat();
    nix::unistd::mkfifo(&directory.join(OsStr::from_bytes(&name)), Mode::empty()) == Err(nix::Error::ENAMETOOLONG)
}

/// An open directory of a mount. Answers cover only the tree below it.
#[derive(Clone)]
pub struct Channel {
    /// The directory's local path.
    pub top: PathBuf,
    inode: InodeId,
    device: u64,
    directory: Arc<File>,
    ticket: Ticket,
}

fn open_directory(path: &Path) -> io::Result<File> {
    File::options().read(true).custom_flags(libc::O_DIRECTORY | libc::O_NOFOLLOW).open(path)
}

fn set_xattr(file: &File, name: &CStr, value: &[u8]) -> io::Result<()> {
    // SAFETY: the name ends with a zero, and the kernel reads no more than the length of `value`.
    let result = unsafe { libc::fsetxattr(file.as_raw_fd(), name.as_ptr(), value.as_ptr().cast(), value.len(), 0) };
    Ok(nix::Error::result(result).map(drop)?)
}

/// Tells bind mounts of one file system apart.
fn mount_id(file: &File) -> io::Result<Option<u64>> {
    Ok(crate::proc::number_in(&std::fs::read(format!("/proc/self/fdinfo/{}", file.as_raw_fd()))?, "mnt_id:"))
}

impl Channel {
    /// Opens the highest readable directory of the mount that has `directory`, a canonical path. It blocks.
    pub fn above(directory: &Path) -> io::Result<Self> {
        let mount = mount_id(&File::options().read(true).custom_flags(libc::O_PATH).open(directory)?)?;
        let readable = directory.ancestors().filter_map(|path| Some((path, open_directory(path).ok()?)));
        let highest = readable.take_while(|(_, file)| mount_id(file).is_ok_and(|it| it == mount)).last();
        let (top, file) = highest.ok_or(nix::Error::EACCES)?;
        let (found, ticket) = (file.metadata()?, random_bytes()?);
        directory.ancestors().take_while(|path| path.starts_with(top)).any(|path| prove_ids(path, &ticket));
        Ok(Self { top: top.into(), inode: InodeId(found.ino()), device: found.dev(), directory: file.into(), ticket })
    }

    /// One page of a personal subject.
    ///
    /// # Errors
    /// `Unsupported` if the mount or a metanode is of an earlier release.
    pub async fn query(&self, subject: Subject, cursor: Bytes) -> io::Result<Report> {
        self.blocking(move |it| it.ask(Request::Query(Query { cursor, subject: Some(subject), ..Query::default() })))
            .await
    }

    /// The bytes that can be written without displacing entries of the trash, if that is limited and known. It blocks.
    pub(crate) fn spare_bytes(&self) -> Option<u64> {
        self.ask(Request::Query(Query { subject: Some(Subject::OwnSummary(true)), ..Query::default() }))
            .ok()?
            .spare_bytes
    }

    async fn blocking<T: Send + 'static>(
        &self,
        call: impl FnOnce(&Self) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let channel = self.clone();
        tokio::task::spawn_blocking(move || call(&channel)).await?
    }

    fn change(&self, request: Request) -> io::Result<Report> {
        match self.ask(request.clone()) {
            Err(error) if error.raw_os_error() == Some(libc::ENOKEY) => {
                set_xattr(&self.directory, TICKET_XATTR, &self.ticket)?;
                self.ask(request)
            }
            outcome => outcome,
        }
    }

    fn ask(&self, request: Request) -> io::Result<Report> {
        let question = Question { request: Some(request), ticket: Bytes::copy_from_slice(&self.ticket) };
        let mut buffer = Vec::with_capacity(BUFFER_BYTES);
        question.encode_length_delimited(&mut buffer);
        if buffer.len() > BUFFER_BYTES {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "the request is too large"));
        }
        buffer.resize(BUFFER_BYTES, 0);
        // SAFETY: the command's number has the size of `buffer`, and the kernel accesses no more than that.
        match nix::Error::result(unsafe { libc::ioctl(self.directory.as_raw_fd(), COMMAND, buffer.as_mut_ptr()) }) {
            Ok(_) => Ok(Report::decode_length_delimited(&mut buffer.into())?),
            Err(nix::Error::ENOTTY | nix::Error::EOPNOTSUPP) => {
                Err(io::Error::new(io::ErrorKind::Unsupported, "the mount or the cluster must be upgraded first"))
            }
            Err(error) => Err(error.into()),
        }
    }
}
