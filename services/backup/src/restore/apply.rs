//! Applies the records of one archive, many at once.
//!
//! The passes: detach names; create and update inodes; link and move; set the attributes of directories, and the chattr(1) flags.

use super::attributes;
use super::tree::Tree;
use crate::archive::{Link, Node, Record};
use crate::error::Result;
use crate::inspect::STORE;
use crate::reading::Archives;
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use holdfast_client::{FallocateMode, FileHandle, FileSystem};
use holdfast_common::InodeId;
use holdfast_mirror::attributes::{Obtained, set_record, writer_of};
use holdfast_proto::meta::Kind;
use holdfast_spill::Store;
use std::sync::Arc;
use tokio::task::JoinSet;

const RUNNING_MAX: usize = 64;
/// A file with more data is written while it arrives.
const BUFFERED_BYTES_MAX: u64 = 1 << 20;

/// Tasks of their own, so that none reaches its deadline while the input is blocked.
#[derive(Default)]
struct Tasks(JoinSet<Result<()>>);

impl Tasks {
    async fn start(&mut self, path: Bytes, work: BoxFuture<'static, Result<()>>) -> Result<()> {
        self.wait(RUNNING_MAX - 1).await?;
        self.0.spawn(async move { work.await.map_err(|error| error.at(&path)) });
        Ok(())
    }

    async fn wait(&mut self, left_count: usize) -> Result<()> {
        while self.0.len() > left_count
            && let Some(ended) = self.0.join_next().await
        {
            ended??;
        }
        Ok(())
    }
}

/// Stops at the archive's last record, and returns it.
pub(super) async fn run(tree: &Arc<Tree>, archives: &mut Archives) -> Result<Box<Node>> {
    let (mut tasks, scratch) = (Tasks::default(), Store::default());
    let (mut links, mut last_pass) = (scratch.queue::<Link>(), scratch.queue::<Node>());
    archives.advance().await?;
    while let Record::Detach(detach) = archives.record().await? {
        let tree = Arc::clone(tree);
        tasks.start(detach.path.clone(), async move { tree.detach(&detach).await }.boxed()).await?;
        archives.advance().await?;
    }
    tasks.wait(0).await?;
    let top = loop {
        match archives.record().await? {
            Record::End(top) => break top,
            Record::Link(link) => {
                links.push(&link)?;
                archives.advance().await?;
            }
            Record::Node(node) => {
                if node.kind() == Kind::Directory || (node.protection != 0 && !node.is_partial) {
                    last_pass.push(&node)?;
                }
                archives.advance().await?;
                restore_node(Arc::clone(tree), node, archives, &mut tasks).boxed_local().await?;
            }
            Record::Start(_) | Record::Detach(_) => unreachable!("the reader checks the order"),
        }
    };
    tasks.wait(0).await?;
    tree.fs.sync_all().await?;
    while let Some(link) = links.pop()? {
        let tree = Arc::clone(tree);
        tasks.start(link.place.path(), async move { tree.link(&link).await }.boxed()).await?;
    }
    tasks.wait(0).await?;
    let mut store = None;
    while let Some(node) = last_pass.pop()? {
        if node.place.path() == STORE && store.is_none() {
            store = Some(node);
        } else {
            tasks.start(node.place.path(), complete(Arc::clone(tree), node).boxed()).await?;
        }
    }
    tasks.wait(0).await?;
    // Its record opens the bucket, and starts its lifecycle rules.
    if let Some(node) = store {
        complete(Arc::clone(tree), node).boxed().await?;
    }
    Ok(top)
}

async fn restore_node(tree: Arc<Tree>, node: Box<Node>, archives: &mut Archives, tasks: &mut Tasks) -> Result<()> {
    let path = node.place.path();
    if node.kind() == Kind::Directory {
        return obtain_directory(&tree, &node).await.map_err(|error| error.at(&path));
    }
    if node.data_bytes() <= BUFFERED_BYTES_MAX && !node.is_partial {
        let mut pieces = Vec::new();
        while let Some(piece) = archives.data().await? {
            pieces.push(piece);
        }
        return tasks.start(path, restore_small(tree, node, pieces).boxed()).await;
    }
    let Some(file) = File::open(&tree, node).boxed().await.map_err(|error| error.at(&path))? else { return Ok(()) };
    while let Some((offset, bytes)) = archives.data().await? {
        file.write(offset, bytes).await.map_err(|error| error.at(&path))?;
    }
    if file.node.is_partial {
        return file.finish().boxed().await.map_err(|error| error.at(&path));
    }
    tasks.start(path, file.finish().boxed()).await
}

async fn obtain_directory(tree: &Tree, node: &Node) -> Result<()> {
    let (inode, _) = tree.obtain(node).await?;
    // Below the root, only its record keeps gateways from serving the older versions in a `.s3`.
    if tree.top != InodeId::ROOT && node.object.is_some() && node.place.below.ends_with(STORE) {
        set_record(&tree.fs, inode, node.object.clone()).await?;
    }
    Ok(())
}

async fn restore_small(tree: Arc<Tree>, node: Box<Node>, pieces: Vec<(u64, Bytes)>) -> Result<()> {
    let Some(file) = File::open(&tree, node).boxed().await? else { return Ok(()) };
    for (offset, bytes) in pieces {
        file.write(offset, bytes).await?;
    }
    file.finish().boxed().await
}

async fn complete(tree: Arc<Tree>, node: Node) -> Result<()> {
    let inode = tree.find(&node.place).await?.id;
    if node.kind() == Kind::Directory {
        attributes::set(&tree.fs, inode, &node).await?;
    }
    attributes::protect(&tree.fs, inode, &node).await
}

/// Anything but a directory, while it is written.
struct File {
    fs: FileSystem,
    node: Box<Node>,
    inode: InodeId,
    is_new: bool,
    /// At least if the record has ranges.
    handle: Option<FileHandle>,
}

impl File {
    /// `None` if an earlier attempt has completed it. Otherwise all ranges are written again, because they may have been damaged.
    async fn open(tree: &Tree, node: Box<Node>) -> Result<Option<Self>> {
        let ((inode, obtained), fs) = (tree.obtain(&node).await?, tree.fs.clone());
        let (writer, present) = match obtained {
            Obtained::New(writer) => (writer, None),
            Obtained::Found(it) => (None, Some((it.atime_ns, it.mtime_ns, it.size_bytes, it.mode))),
        };
        let is_new = present.is_none();
        if node.place.is_new() && present == Some((node.mtime_ns, node.mtime_ns, node.size_bytes, node.mode)) {
            return Ok(None);
        }
        if node.data.is_empty() && node.holes.is_empty() {
            return Ok(Some(Self { fs, node, inode, is_new, handle: writer }));
        }
        let handle = writer_of(&fs, inode, writer).await?;
        for hole in &node.holes {
            fs.fallocate(handle, hole.start, hole.end - hole.start, FallocateMode::PunchHole, false).await?;
        }
        Ok(Some(Self { fs, node, inode, is_new, handle: Some(handle) }))
    }

    async fn write(&self, offset: u64, bytes: Bytes) -> Result<()> {
        Ok(self.fs.write(self.handle.expect("only a record with ranges has data"), offset, bytes, false).await?)
    }

    /// Its data must be verified.
    async fn finish(self) -> Result<()> {
        let Self { fs, node, inode, is_new, handle } = self;
        // The data of a new file may follow its times: it is committed in order, so only a complete file has the size too.
        // A later commit would outdate a record, remove capabilities, and hide the size from the file's next node.
        let may_follow = is_new && !node.is_partial && node.object.is_none() && node.xattrs.is_empty();
        if let Some(handle) = handle.filter(|_| !may_follow) {
            fs.fsync(handle).await?;
        }
        match (node.is_partial, is_new) {
            (true, _) => {}
            (false, true) => attributes::set_new(&fs, inode, &node).await?,
            (false, false) => attributes::set(&fs, inode, &node).await?,
        }
        if let Some(handle) = handle {
            fs.release_unflushed(handle).await?;
        }
        Ok(())
    }
}
