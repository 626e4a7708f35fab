//! Multipart uploads. An upload is an empty file below `.s3/uploads`, and its parts are the files of `.s3/parts/ID`.
//!
//! Removing that file ends the upload at once. The parts are removed afterwards, or by housekeeping if the gateway dies first.

use std::time::UNIX_EPOCH;

use futures::future::try_join_all;
use holdfast_client::Error;
use holdfast_client::tree::File;
use holdfast_common::InodeId;
use holdfast_proto::meta::{Code, Kind, Transact};
use holdfast_proto::object::Record;
use s3s::{S3ErrorCode, s3_error};

use super::entry::{Entry, Path};
use super::listing::Cursor;
use super::transaction::Transaction;
use super::{Bucket, random_id};
use crate::error::{Result, require};
use crate::key;

/// Parts that are removed concurrently.
const REMOVALS_MAX: usize = 32;

pub(crate) struct Upload {
    /// Its name is the upload's ID.
    pub(crate) entry: Entry,
    pub(crate) path: Path,
}

impl Upload {
    pub(super) fn end(&self, transaction: &mut Transaction<'_>) {
        transaction.guard_path(&self.path);
        transaction.unlink(self.path.parent(), self.path.name(), &self.entry);
    }
}

fn upload_path(key: &str, id: &str) -> String {
    format!("{}/{}{id}", key::UPLOADS, key::directory_of(key))
}

fn parts_path(id: &str) -> String {
    format!("{}/{id}", key::PARTS)
}

/// Another gateway may be removing the same parts.
fn unless_gone(removal: std::result::Result<(), Error>) -> Result<()> {
    match removal {
        Err(Error::Refused { code: Code::NotFound | Code::Stale, .. }) => Ok(()),
        removal => Ok(removal?),
    }
}

impl Bucket {
    /// Returns its ID. The upload's file gets the storage settings for the parts and the object.
    pub(crate) async fn begin_upload(&self, key: &str, record: &Record, class: Option<u32>) -> Result<String> {
        let wanted = self.locate(key).await?.preference(class);
        let entry = self.upload(key, &self.create_upload(key, record).await?).await?.entry;
        self.set_preference(InodeId(entry.attr.inode), entry.preference(), wanted).await.map(|()| entry.name)
    }

    /// IDs sort by time.
    async fn create_upload(&self, key: &str, record: &Record) -> Result<String> {
        if self.known_settings().directory.is_none() {
            self.change_settings(|_| {}).await?;
        }
        let (id, mut count) =
            (format!("{:014x}{}", UNIX_EPOCH.elapsed().unwrap_or_default().as_micros(), random_id()?), 0);
        loop {
            let mut transaction = self.attempt(&mut count).await?;
            let (upload, parts) = (self.path(&upload_path(key, &id)).await?, self.path(&parts_path(&id)).await?);
            let parent = transaction.make_parents(&upload)?;
            transaction.create((parent, &id), Kind::File, &upload, record);
            let parent = transaction.make_parents(&parts)?;
            transaction.create(
                (parent, &id),
                Kind::Directory,
                &parts,
                &Record { key: key.to_owned(), ..Record::default() },
            );
            if transaction.commit().await? {
                return self.settings().await.map(|_| id);
            }
        }
    }

    pub(crate) async fn upload(&self, key: &str, id: &str) -> Result<Upload> {
        require!(!id.is_empty() && id.bytes().all(|byte| byte.is_ascii_hexdigit()), NoSuchUpload);
        let path = self.path(&upload_path(key, id)).await?;
        let entry = path.target().ok_or_else(|| s3_error!(NoSuchUpload))?.clone();
        Ok(Upload { entry: Entry { key: key.to_owned(), name: id.to_owned(), ..entry }, path })
    }

    /// A file for the object. Its parts count against quotas until it is published, and it does not.
    pub(crate) async fn stage_assembly(&self, path: &Path, upload: &Upload) -> Result<File> {
        let file = self.stage_as(path, upload.entry.preference()).await?;
        self.fs.transact(Transact { uncharged: vec![file.inode().0], ..Transact::default() }).await?;
        Ok(file)
    }

    /// Syncs a staged file and makes it a part.
    pub(crate) async fn put_part(&self, upload: &Upload, number: i32, file: &File, record: &Record) -> Result<()> {
        file.sync().await?;
        let mut count = 0;
        loop {
            let (mut transaction, path) = (
                self.attempt(&mut count).await?,
                self.path(&format!("{}/{number:05}", parts_path(&upload.entry.name))).await?,
            );
            transaction.guard_path(&upload.path);
            let parent = transaction.make_parents(&path)?;
            path.target().iter().for_each(|former| transaction.unlink(parent, path.name(), former));
            transaction.link(file.inode(), (parent, path.name()), record);
            if transaction.commit().await? {
                return Ok(());
            }
            self.upload(&upload.entry.key, &upload.entry.name).await?;
        }
    }

    /// Their names are their numbers.
    pub(crate) async fn parts(&self, upload: &Upload, after_number: i32) -> Result<Cursor<'_>> {
        Ok(Cursor::directory(
            self,
            &self.path(&parts_path(&upload.entry.name)).await?,
            "",
            &format!("{:05}", after_number.clamp(0, 99_999)),
        ))
    }

    pub(crate) async fn abort_upload(&self, key: &str, id: &str) -> Result<()> {
        let mut count = 0;
        loop {
            let mut transaction = self.attempt(&mut count).await?;
            self.upload(key, id).await?.end(&mut transaction);
            if transaction.commit().await? {
                return self.remove_parts(key, id).await;
            }
        }
    }

    /// For an upload that has ended.
    pub(crate) async fn remove_parts(&self, key: &str, id: &str) -> Result<()> {
        self.prune(&upload_path(key, id)).await;
        let path = self.path(&parts_path(id)).await?;
        let Some(directory) = path.target().map(|entry| InodeId(entry.attr.inode)) else { return Ok(()) };
        loop {
            let (parts, has_more) = Cursor::directory(self, &path, key, "").page(REMOVALS_MAX).await?;
            try_join_all(
                parts
                    .into_iter()
                    .map(|part| async move { unless_gone(self.fs.unlink(directory, part.name.as_bytes()).await) }),
            )
            .await?;
            if !has_more {
                return unless_gone(self.fs.remove_directory(InodeId(path.parent()), id.as_bytes()).await);
            }
        }
    }

    /// The directories of parts whose names follow `after`.
    pub(crate) async fn part_directories(&self, after: &str) -> Result<Cursor<'_>> {
        Ok(Cursor::directory(self, &self.path(key::PARTS).await?, "", after))
    }

    pub(crate) async fn remove_parts_if_abandoned(&self, directory: &str) -> Result<()> {
        let id = directory.trim_end_matches('/');
        let Some(key) = self.path(&parts_path(id)).await?.target().map(|entry| entry.record.key.clone()) else {
            return Ok(());
        };
        if self.upload(&key, id).await.is_err_and(|failure| failure.is(&S3ErrorCode::NoSuchUpload)) {
            self.remove_parts(&key, id).await?;
        }
        Ok(())
    }
}
