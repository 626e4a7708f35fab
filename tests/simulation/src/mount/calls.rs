//! The calls of `FileSystem` that programs use, and what becomes of each in a crash.

use bytes::Bytes;
use holdfast_client::{
    Attributes, DirectoryPage, Error, FallocateMode, FileHandle, Lock, NewNode, OpenMode, RenameMode, SetAttributes,
    WriteAt, XattrMode,
};
use holdfast_common::{AclKind, InodeId, Owner};
use holdfast_proto::lease::LockVerdict;
use holdfast_proto::meta::{Event, Transact};
use holdfast_proto::storage::Compression;
use holdfast_proto::volume::manage::Change;
use holdfast_proto::volume::query::Subject;
use holdfast_proto::volume::{Query, Removal, Report, Summary};

use super::Mount;

macro_rules! once {
    ($($name:ident($($argument:ident: $kind:ty),*) -> $output:ty;)*) => {$(
        pub(crate) async fn $name(&self, $($argument: $kind),*) -> Result<$output, Error> {
            let outcome = self.once(|fs| async move { fs.$name($($argument),*).await }).await;
            outcome.inspect_err(|error| self.note_error(error))
        }
    )*};
}

macro_rules! repeated {
    ($($name:ident($($argument:ident: $kind:ty),*) -> $output:ty;)*) => {$(
        pub(crate) async fn $name(&self, $($argument: $kind),*) -> Result<$output, Error> {
            self.repeated(|fs, _| async move { fs.$name($($argument),*).await }).await
        }
    )*};
}

impl Mount {
    once! {
        create_node(parent: InodeId, name: &[u8], node: NewNode, mode: u32, owner: Owner) -> Attributes;
        link(inode: InodeId, parent: InodeId, name: &[u8]) -> Attributes;
        unlink(parent: InodeId, name: &[u8]) -> ();
        remove_directory(parent: InodeId, name: &[u8]) -> ();
        rename(parent: InodeId, name: &[u8], new_parent: InodeId, new_name: &[u8], mode: RenameMode) -> ();
        set_attributes(inode: InodeId, set: SetAttributes) -> Attributes;
        set_acl(inode: InodeId, kind: AclKind, value: Bytes, kills: bool, owner: Option<Owner>) -> ();
        set_xattr(inode: InodeId, name: &[u8], value: Bytes, mode: XattrMode) -> ();
        set_storage(inodes: &[InodeId], class: Option<u32>, compression: Option<Compression>) -> ();
        write(handle: FileHandle, at: impl Into<WriteAt>, data: Bytes, kills: bool) -> ();
        fallocate(handle: FileHandle, offset: u64, length: u64, mode: FallocateMode, kills: bool) -> ();
        copy_range(from: (FileHandle, u64), to: (FileHandle, u64), length: u64, kills: bool) -> u64;
        try_lock(lock: Lock) -> ();
        unlock(range: Lock) -> ();
        transact(transaction: Transact) -> ();
        manage(change: Change) -> u64;
        remove_names(removal: Removal) -> Vec<i32>;
        report(query: Query) -> Report;
        pass_barrier(number: u64) -> ();
        take_snapshot(directory: InodeId, name: &str, origin: &str) -> u64;
        sync_all() -> ();
        shutdown() -> ();
    }

    repeated! {
        lookup(parent: InodeId, name: &[u8]) -> Attributes;
        get_attributes(inode: InodeId) -> Attributes;
        get_xattr(inode: InodeId, name: &[u8]) -> Bytes;
        read_link(inode: InodeId) -> Bytes;
        read_directory(inode: InodeId, after: u64, count: u32, with_attributes: bool) -> DirectoryPage;
        read(handle: FileHandle, offset: u64, length: u32) -> Vec<Bytes>;
        flush(handle: FileHandle) -> ();
        events_after(after: u64) -> Vec<Event>;
        summary() -> Summary;
    }

    pub(crate) async fn query_all<T>(&self, subject: Subject, items: fn(Report) -> Vec<T>) -> Result<Vec<T>, Error> {
        self.once(|fs| async move { fs.query_all(subject, items).await }).await
    }

    pub(crate) async fn create(
        &self,
        parent: InodeId,
        name: &[u8],
        mode: u32,
        owner: Owner,
        exclusive: bool,
        open: OpenMode,
    ) -> Result<(Attributes, FileHandle), Error> {
        let created = self.once(|fs| async move { fs.create(parent, name, mode, owner, exclusive, open).await }).await;
        created.inspect(|(_, handle)| self.label(*handle))
    }

    pub(crate) async fn open(&self, inode: InodeId, mode: OpenMode) -> Result<FileHandle, Error> {
        self.repeated(|fs, _| async move { fs.open(inode, mode).await }).await.inspect(|handle| self.label(*handle))
    }

    /// A recovery closes the handles that no program was given.
    fn label(&self, handle: FileHandle) {
        if self.state.lock().ledger.is_some() {
            self.current().label_handle(handle, 1);
        }
    }

    pub(crate) async fn release(&self, handle: FileHandle) -> Result<(), Error> {
        self.repeated(|fs, is_repeated| async move {
            match fs.release_unflushed(handle).await {
                Err(Error::BadHandle) if is_repeated => Ok(()),
                released => released,
            }
        })
        .await
    }

    pub(crate) async fn fsync(&self, handle: FileHandle) -> Result<(), Error> {
        self.repeated(|fs, is_repeated| async move {
            fs.fsync(handle).await?;
            if is_repeated { fs.check_repeated_sync(Some(handle)) } else { Ok(()) }
        })
        .await
    }

    pub(crate) async fn sync_directory(&self, inode: InodeId) -> Result<(), Error> {
        self.repeated(|fs, is_repeated| async move {
            fs.sync_directory(inode).await?;
            if is_repeated { fs.check_repeated_sync(None) } else { Ok(()) }
        })
        .await
    }

    /// An upgrade ends the wait, which then starts again.
    pub(crate) async fn lock(&self, lock: Lock, signal: impl Future<Output = ()>) -> Result<(), Error> {
        let (mut signal, mut is_signalled) = (std::pin::pin!(signal), false);
        loop {
            let ends = async {
                tokio::select! {
                    biased;
                    () = &mut signal => is_signalled = true,
                    () = self.until(|state| state.is_paused) => {}
                }
            };
            let locked = self.once(|fs| async move { fs.lock(lock, ends).await }).await;
            if is_signalled || locked != Err(Error::Lock(LockVerdict::Later)) {
                return locked;
            }
        }
    }
}
