//! A user's own trash. Live files are reached by ordinary system calls, so the kernel checks their permissions.

use std::ffi::CString;
use std::fs::DirBuilder;
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::Path;

use anyhow::Result;
use bytes::Bytes;
use holdfast_common::InodeId;
use holdfast_proto::volume::query::Subject;
use holdfast_proto::volume::question::Request;
use holdfast_proto::volume::{Inspection, Report, Restore, Summary};
use holdfast_volume::trash::{Found, Store};

use super::{Channel, open_directory, set_xattr};
use crate::measured;

fn unless<T>(expected: &[i32], outcome: io::Result<T>) -> Result<Option<T>> {
    match outcome {
        Err(error) if error.raw_os_error().is_some_and(|errno| expected.contains(&errno)) => Ok(None),
        other => Ok(Some(other?)),
    }
}

fn mark_name() -> io::Result<CString> {
    Ok(CString::new(format!("user.holdfast.restore.{}", nix::unistd::geteuid()))?)
}

impl Store for Channel {
    const IS_PERSONAL: bool = true;

    fn top(&self) -> InodeId {
        self.inode
    }

    async fn summary(&self) -> Result<Summary> {
        Ok(self.query(Subject::OwnSummary(true), Bytes::new()).await?.summary.unwrap_or_default())
    }

    async fn page(&self, cursor: Bytes) -> Result<Report> {
        Ok(self.query(Subject::OwnTrash(true), cursor).await?)
    }

    async fn find(&self, path: &Path) -> Result<Option<Found>> {
        let path = self.top.join(path);
        let found = unless(&[libc::ENOENT, libc::ENOTDIR], self.blocking(move |_| path.symlink_metadata()).await)?;
        // The inode number of a mount point belongs to another file system.
        Ok(found.map(|it| Found {
            inode: InodeId(it.ino()),
            is_directory: it.is_dir() && it.dev() == self.device,
            is_file: it.is_file(),
        }))
    }

    async fn inspect(&self, inode: InodeId) -> Result<Option<Inspection>> {
        let report = unless(&[libc::ESTALE], self.query(Subject::Inspect(inode.0), Bytes::new()).await)?;
        Ok(report.and_then(|it| it.inspection))
    }

    async fn restore(&self, restore: Restore) -> Result<()> {
        Ok(self.blocking(move |it| it.change(Request::Restore(restore)).map(drop)).await?)
    }

    async fn create_private(&self, _: InodeId, path: &Path) -> Result<InodeId> {
        let path = self.top.join(path);
        let created = self.blocking(move |_| {
            DirBuilder::new().mode(0o700).create(&path)?;
            let directory = open_directory(&path)?;
            // With asyncdirs, the table does not have it yet.
            directory.sync_all()?;
            directory.metadata()
        });
        Ok(InodeId(created.await?.ino()))
    }

    async fn mark(&self, _: InodeId, path: &Path) -> Result<Bytes> {
        let path = self.top.join(path);
        Ok(self.blocking(move |_| measured::ask(&path, &mark_name()?)).await.unwrap_or_default().into())
    }

    async fn set_mark(&self, _: InodeId, path: &Path, value: Option<Bytes>) -> Result<()> {
        let path = self.top.join(path);
        let changed = self.blocking(move |_| {
            let (directory, name) = (open_directory(&path)?, mark_name()?);
            if let Some(value) = value {
                return set_xattr(&directory, &name, &value);
            }
            // SAFETY: the name ends with a zero.
            Ok(nix::Error::result(unsafe { libc::fremovexattr(directory.as_raw_fd(), name.as_ptr()) }).map(drop)?)
        });
        // In a directory that the user cannot mark, a repeated restore selects anew.
        unless(&[libc::ENODATA, libc::EACCES, libc::EPERM], changed.await).map(drop)
    }
}
