//! The trait of a file system, and the one table that leads from opcodes to its methods.

use crate::abi::opcode;
use crate::answer::encode::Answer;
use crate::answer::{Attributes, Entry, Listing, Opened, Space, Xattr};
use crate::call::{Call, InFlight};
use crate::handshake::{Capabilities, Settings};
use crate::request::parse::{Message, Parse};
use crate::request::{
    Allocate, Control, CopyRange, Create, Flush, GetXattr, Link, Locking, MakeNode, Open, Read, ReadDirectory, Rename,
    Room, Seek, SetAttributes, SetXattr, Write,
};
use crate::transport::Queue;
use crate::types::{Handle, Lock, NodeId, Result};
use bytes::Bytes;
use nix::errno::Errno;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Wake, Waker};
use std::thread::{self, Thread};

/// An operation together with the sending of its answer. Dropped before its end, it answers EIO.
pub type Work = Pin<Box<dyn Future<Output = ()> + Send>>;

macro_rules! operations {
    ($($(#[$doc:meta])* $($opcode:ident)|+ => $name:ident($argument:ident: $request:ty) -> $answer:ty;)*) => {
        /// A file system. Operations run beside each other and may end in any order. One that is left out answers ENOSYS, after which
        /// the kernel mostly does without it.
        #[allow(unused_variables, reason = "the names are documentation")]
        pub trait Operations: Send + Sync + 'static {
            /// Chooses from what the kernel offers, before any operation.
            ///
            /// # Errors
            /// The file system cannot work with this kernel; the session does not begin.
            fn init(&mut self, offered: Capabilities) -> io::Result<Settings> {
                Ok(Settings::default())
            }

            /// Carries an operation. The thread takes no further request, and no interrupt, until this returns. By default it runs
            /// the work to its end; a file system whose operations wait gives it to a runtime.
            fn spawn(&self, call: Call, work: Work) {
                run_to_end(work);
            }

            /// The kernel gives back so many of the [`Entry`]s that it got of an inode.
            fn forget(&self, node: NodeId, lookups: u64) {}

            $($(#[$doc])*
            fn $name(&self, call: &Call, $argument: $request) -> impl Future<Output = Result<$answer>> + Send {
                async { Err(Errno::ENOSYS) }
            })*
        }

        /// Begins the operation that a message asks for.
        pub(crate) fn dispatch<F: Operations>(to: &Arc<F>, mut message: Message, queue: &Arc<dyn Queue>, in_flight: &InFlight) {
            match message.header.opcode {
                $($(opcode::$opcode)|+ => {
                    let reply = in_flight.enter(stringify!($name), &message, queue);
                    let request = match <$request>::parse(&mut message) {
                        Ok(request) => request,
                        Err(errno) => return reply.refuse(errno),
                    };
                    let (file_system, call) = (Arc::clone(to), reply.call.clone());
                    to.spawn(call.clone(), Box::pin(async move {
                        match file_system.$name(&call, request).await {
                            Ok(answer) => if !reply.answer(&answer) {
                                give_back(file_system, &call, answer.lent()).await;
                            },
                            Err(errno) => reply.refuse(errno),
                        }
                    }));
                })*
                _ => in_flight.enter("unknown", &message, queue).refuse(Errno::ENOSYS),
            }
        }
    };
}

operations! {
    /// Finds a name in a directory.
    LOOKUP => lookup(name: Bytes) -> Entry;
    /// stat(2) and statx(2). The kernel names an open file when it asks for the sake of a read or write.
    GETATTR | STATX => getattr(handle: Option<Handle>) -> Attributes;
    /// Changes attributes, and answers all of them.
    SETATTR => setattr(request: SetAttributes) -> Attributes;
    /// Target of a symbolic link.
    READLINK => readlink(nothing: ()) -> Bytes;
    /// Makes an inode of any kind.
    MKNOD | MKDIR | SYMLINK => mknod(request: MakeNode) -> Entry;
    /// Removes a name that is no directory's.
    UNLINK => unlink(name: Bytes) -> ();
    /// Removes an empty directory.
    RMDIR => rmdir(name: Bytes) -> ();
    /// Moves a name. Flags that are not supported are EINVAL.
    RENAME | RENAME2 => rename(request: Rename) -> ();
    /// Gives an inode one more name.
    LINK => link(request: Link) -> Entry;

    /// Opens a regular file.
    OPEN => open(request: Open) -> Opened;
    /// Makes a regular file and opens it.
    CREATE | TMPFILE => create(request: Create) -> (Entry, Opened);
    /// Answers the bytes in pieces, which are not copied together.
    READ => read(request: Read) -> Vec<Bytes>;
    /// Answers the count of bytes that were taken.
    WRITE => write(request: Write) -> u64;
    /// Its error is the one of close(2).
    FLUSH => flush(request: Flush) -> ();
    /// Makes a file durable.
    FSYNC => fsync(handle: Handle) -> ();
    /// The last descriptor and mapping of a file are gone. Nobody waits for this: later requests may overtake it.
    RELEASE => release(handle: Handle) -> ();
    /// Allocates, zeroes or punches.
    FALLOCATE => fallocate(request: Allocate) -> ();
    /// Answers the offset of the next data or hole.
    LSEEK => lseek(request: Seek) -> u64;
    /// Answers the count of bytes that were copied. After EOPNOTSUPP the kernel reads and writes them.
    COPY_FILE_RANGE | COPY_FILE_RANGE_64 => copy_file_range(request: CopyRange) -> u64;
    /// Answers the bytes for the argument. chattr(1) comes this way.
    IOCTL => ioctl(request: Control) -> Bytes;
    /// Answers a lock that is in the way of this one.
    GETLK => getlk(request: Locking) -> Option<Lock>;
    /// Locks or unlocks. EAGAIN if the caller does not wait; EINTR ends a wait after [`Call::interrupted`].
    SETLK | SETLKW => setlk(request: Locking) -> ();

    /// Opens a directory.
    OPENDIR => opendir(request: Open) -> Opened;
    /// Lists a directory, "." and ".." included.
    READDIR | READDIRPLUS => readdir(request: ReadDirectory) -> Listing;
    /// Makes a directory durable.
    FSYNCDIR => fsyncdir(handle: Handle) -> ();
    /// As [`Operations::release`], of a directory.
    RELEASEDIR => releasedir(handle: Handle) -> ();

    /// Sets an extended attribute or an ACL.
    SETXATTR => setxattr(request: SetXattr) -> ();
    /// ENODATA if there is none of this name.
    GETXATTR => getxattr(request: GetXattr) -> Xattr;
    /// Names of all extended attributes.
    LISTXATTR => listxattr(room: Room) -> Xattr;
    /// ENODATA if there is none of this name.
    REMOVEXATTR => removexattr(name: Bytes) -> ();

    /// Sizes of the whole file system.
    STATFS => statfs(nothing: ()) -> Space;
    /// sync(2) and syncfs(2). The kernel sends them only to virtiofs, and from Linux 6.18 on to `fuseblk` mounts.
    SYNCFS => syncfs(nothing: ()) -> ();
}

/// The kernel will never release or forget what it was not told of.
fn give_back<F: Operations>(
    file_system: Arc<F>,
    call: &Call,
    (node, handle): (Option<NodeId>, Option<Handle>),
) -> Work {
    let call = call.about(node.unwrap_or(call.node()));
    Box::pin(async move {
        let released = match handle {
            Some(handle) if call.opcode() == opcode::OPENDIR => file_system.releasedir(&call, handle).await,
            Some(handle) => file_system.release(&call, handle).await,
            None => Ok(()),
        };
        if let Err(errno) = released {
            tracing::debug!(%errno, "a handle that the kernel did not take was not released");
        }
        if let Some(node) = node {
            file_system.forget(node, 1);
        }
    })
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

fn run_to_end(mut work: Work) {
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    while work.as_mut().poll(&mut Context::from_waker(&waker)).is_pending() {
        thread::park();
    }
}
