//! Gives files whose data is lost the contents that a backup has.
//!
//! Each file is first put together in an unnamed one, so that an interruption or a damaged archive leaves no wrong data. A file that is
//! certainly unchanged since the backup then shares that data, and so keeps its inode, its links and its attributes.

use crate::archive::{Node, Record};
use crate::catalog::{Catalog, Id};
use crate::error::{Error, Result};
use crate::reading::Archives;
use crate::selection::Selection;
use bytes::Bytes;
use futures::future::LocalBoxFuture;
use holdfast_client::{FallocateMode, FileHandle, FileSystem, OpenMode, Owner, SetAttributes};
use holdfast_common::InodeId;
use holdfast_common::limits::NAME_BYTES_MAX;
use holdfast_mirror::attributes::{self, Wanted, writer_of, xattrs_of};
use holdfast_mirror::names::{Inode, find, join, split, stat};
use holdfast_proto::meta::chunk_file::Place;
use holdfast_proto::meta::{Attr, ChunkFile, Kind};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

const READ_WRITE: OpenMode = OpenMode { read: true, write: true, append: false, sync: false };
const COPY_BYTES: u32 = 1 << 20;

/// A file in the tree whose data is lost.
#[derive(Clone, Debug)]
pub struct LostFile {
    inode: InodeId,
    /// One of its paths, from the volume's root.
    pub path: Bytes,
}

/// The result for one file.
#[derive(Debug)]
pub enum Recovery {
    /// It has its contents again.
    Restored,
    /// It may have changed since the backup, whose version now has this path.
    Beside(Bytes),
    /// The backup has no such file.
    NotInBackup,
    /// It stays as it was.
    Failed(Error),
}

/// The lost files of a directory, with their places in a backup.
pub struct Repair {
    /// By the file of the backup.
    found: Vec<(Id, Vec<LostFile>)>,
    absent: Vec<LostFile>,
    /// The time of the backup.
    created_ns: i64,
}

fn below(path: &Bytes, top: &[u8]) -> Option<Bytes> {
    let rest = if top.is_empty() { &path[..] } else { path.strip_prefix(top)? };
    Some(path.slice_ref(rest.strip_prefix(b"/")?))
}

impl Repair {
    /// The files at or below a path among the names that a check has found lost.
    pub fn files_among(names: &[&ChunkFile], top: &[u8]) -> Vec<LostFile> {
        let mut files = BTreeMap::new();
        for it in names.iter().filter(|it| it.place() == Place::Tree) {
            let path = it.path.slice(1.min(it.path.len())..);
            if top.is_empty() || path == top || below(&path, top).is_some() {
                files.entry(it.inode).or_insert(LostFile { inode: InodeId(it.inode), path });
            }
        }
        files.into_values().collect()
    }

    /// The backup is of the directory `top`, or of the whole volume. If its snapshot still exists, that finds files that have moved.
    pub fn plan(catalog: &Catalog, files: Vec<LostFile>, names: &[&ChunkFile], top: &[u8]) -> Result<Self> {
        let last = catalog.last.as_ref().ok_or(Error::Stopped)?;
        let top = if last.settings.policy.is_some() { Bytes::new() } else { [b"/", top].concat().into() };
        let snapshot = Bytes::from([&top[..], b"/.snapshots/", last.name.as_bytes()].concat());
        let mut places = BTreeMap::<u64, Vec<Bytes>>::new();
        for (place, top) in [(Place::Snapshot, &snapshot), (Place::Tree, &top)] {
            for it in names.iter().filter(|it| it.place() == place) {
                places.entry(it.inode).or_default().extend(below(&it.path, top));
            }
        }
        let (mut found, mut absent) = (BTreeMap::<Id, Vec<LostFile>>::new(), Vec::new());
        for file in files {
            let mut known = places.get(&file.inode.0).into_iter().flatten().filter_map(|path| catalog.locate(path));
            match known.find(|it| catalog.inodes[*it].kind == Kind::File) {
                Some(archived) => found.entry(archived).or_default().push(file),
                None => absent.push(file),
            }
        }
        Ok(Self { found: found.into_iter().collect(), absent, created_ns: last.identity.created_ns })
    }

    /// The files to read from the archives.
    pub fn selection(&self, catalog: &Catalog) -> Result<Selection> {
        Selection::of_files(catalog, &Vec::from_iter(self.found.iter().map(|(archived, _)| *archived)))
    }

    /// `archives` must have been opened with the selection. Each file is reported as soon as it is done.
    pub fn run<'a>(
        self,
        fs: &'a FileSystem,
        mut archives: Archives,
        mut report: impl FnMut(&LostFile, Recovery) + 'a,
    ) -> LocalBoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let mut staged = BTreeMap::new();
            self.absent.iter().for_each(|file| report(file, Recovery::NotInBackup));
            archives.advance().await?;
            while let Record::Node(node) = archives.record().await? {
                let position: usize = String::from_utf8_lossy(&node.place.below).parse().map_err(|_| Error::Missing)?;
                let copy = match staged.entry(position) {
                    Entry::Occupied(known) => *known.get(),
                    Entry::Vacant(free) => *free.insert(Box::pin(create_unnamed(fs, InodeId::ROOT)).await?),
                };
                archives.advance().await?;
                Box::pin(apply(fs, copy, &node, &mut archives)).await?;
                if !node.is_partial {
                    for file in &self.found[position].1 {
                        let recovery = Box::pin(self.recover(fs, file, (copy.1, &node))).await;
                        report(file, recovery.unwrap_or_else(Recovery::Failed));
                    }
                    fs.release(copy.1).await?;
                    staged.remove(&position);
                }
            }
            Ok(())
        })
    }

    async fn recover(&self, fs: &FileSystem, file: &LostFile, (copy, node): (FileHandle, &Node)) -> Result<Recovery> {
        let Inode { attr, record, .. } = stat(fs, file.inode).await?;
        let xattrs = xattrs_of(fs, file.inode).await?;
        // Programs can set the time of modification, but not that of the last change.
        let is_unchanged =
            (attr.size_bytes, attr.mtime_ns) == (node.size_bytes, node.mtime_ns) && attr.ctime_ns <= self.created_ns;
        // A retained or immutable file refuses the write, and gets a copy like a changed one.
        if is_unchanged && Box::pin(overwrite(fs, copy, file.inode, node.size_bytes)).await.is_ok() {
            let wanted = Wanted { attr, record, xattrs, ..Wanted::default() };
            Box::pin(attributes::set(fs, stat(fs, file.inode).await?, wanted)).await?;
            return Ok(Recovery::Restored);
        }
        // It gets the present permissions, which may be stricter than those in the backup.
        let attr = Attr { size_bytes: node.size_bytes, mtime_ns: node.mtime_ns, ..attr };
        Box::pin(put_beside(fs, copy, &file.path, Wanted { attr, xattrs, ..Wanted::default() }))
            .await
            .map(Recovery::Beside)
    }
}

async fn create_unnamed(fs: &FileSystem, directory: InodeId) -> Result<(InodeId, FileHandle)> {
    let (made, handle) = fs.create_unnamed(directory, 0o600_u32.into(), Owner { uid: 0, gid: 0 }, READ_WRITE).await?;
    Ok((made.inode, handle))
}

/// The data is verified when this returns.
async fn apply(
    fs: &FileSystem,
    (inode, handle): (InodeId, FileHandle),
    node: &Node,
    archives: &mut Archives,
) -> Result<()> {
    for hole in &node.holes {
        fs.fallocate(handle, hole.start, hole.end - hole.start, FallocateMode::PunchHole, false).await?;
    }
    while let Some((offset, bytes)) = archives.data().await? {
        fs.write(handle, offset, bytes, false).await?;
    }
    if !node.is_partial {
        fs.fsync(handle).await?;
        fs.set_attributes(inode, SetAttributes { size_bytes: Some(node.size_bytes), ..SetAttributes::default() })
            .await?;
    }
    Ok(())
}

async fn overwrite(fs: &FileSystem, from: FileHandle, inode: InodeId, size_bytes: u64) -> Result<()> {
    let to = writer_of(fs, inode, None).await?;
    let shared = share(fs, from, to, size_bytes).await;
    shared.and(fs.release(to).await.map_err(Error::from))
}

async fn share(fs: &FileSystem, from: FileHandle, to: FileHandle, size_bytes: u64) -> Result<()> {
    let mut offset = 0;
    while offset < size_bytes {
        let before = offset;
        offset += fs.copy_range((from, offset), (to, offset), size_bytes - offset, false).await?;
        // Inline data is not shared while the table has no space for more.
        if offset == before {
            for piece in fs.read(from, offset, COPY_BYTES).await? {
                fs.write(to, offset, piece.clone(), false).await?;
                offset += piece.len() as u64;
            }
        }
        if offset == before {
            return Err(Error::Disturbed);
        }
    }
    Ok(fs.fsync(to).await?)
}

/// Returns the path of the copy. That of an earlier run is not made again.
async fn put_beside(fs: &FileSystem, from: FileHandle, path: &Bytes, wanted: Wanted) -> Result<Bytes> {
    let (directory, name) = split(path);
    let parent = find(fs, InodeId::ROOT, &directory).await?.ok_or(Error::Disturbed)?.id;
    let identity = |it: &Attr| (it.size_bytes, it.mtime_ns, it.uid);
    let mut count = 1;
    let name = loop {
        let suffix = if count == 1 { ".restored".to_owned() } else { format!(".restored-{count}") };
        let free = [&name[..name.len().min(NAME_BYTES_MAX - suffix.len())], suffix.as_bytes()].concat();
        match find(fs, parent, &free).await? {
            None => break free,
            Some(it) if identity(&it.attr) == identity(&wanted.attr) => return Ok(join(&directory, &free)),
            Some(_) => count += 1,
        }
    };
    let (inode, to) = create_unnamed(fs, parent).await?;
    let complete = async {
        share(fs, from, to, wanted.attr.size_bytes).await?;
        attributes::set(fs, stat(fs, inode).await?, wanted).await?;
        Ok::<_, Error>(fs.link(inode, parent, &name).await?)
    };
    let linked = Box::pin(complete).await;
    fs.release(to).await?;
    linked.map(|_| join(&directory, &name))
}
