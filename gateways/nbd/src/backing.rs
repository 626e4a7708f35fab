//! An image as one session has it open. An export replaces it when that session has expired (decision 32).

use crate::claim::{self, Claim};
use crate::disk::Disk;
use crate::{Error, Session};

pub(crate) struct Backing {
    pub(crate) session: Session,
    pub(crate) disk: Disk,
    /// `None` for a read-only export.
    pub(crate) claim: Option<Claim>,
}

impl Backing {
    /// Opens the image in a new session. That has the same key, so a takeover fences it as well.
    ///
    /// [`Error::Superseded`] is final. After any other error, a later attempt may succeed.
    pub(crate) async fn reopen(&self) -> Result<Self, Error> {
        let session = self.session.sibling(self.session.key).await?;
        match self.reclaim(&session).await {
            Ok(claim) => {
                let disk = Disk { file_system: session.file_system.clone(), handle: claim.handle, ..self.disk };
                Ok(Self { session, disk, claim: Some(claim) })
            }
            Err(error) => {
                session.close().await;
                let is_gone = matches!(&error, Error::Volume(it) if [libc::ENOENT, libc::ESTALE].contains(&it.errno()));
                Err(if is_gone { Error::Superseded("deleted") } else { error })
            }
        }
    }

    async fn reclaim(&self, session: &Session) -> Result<Claim, Error> {
        let require = |holds: bool, otherwise| holds.then_some(()).ok_or(Error::Superseded(otherwise));
        require(session.file_system.has_same_table(&self.session.file_system), "restored")?;
        let (_, before) = self.disk.file_system.open_file(self.disk.handle)?;
        let claim = Claim::retake(session, before.inode).await?;
        let now = session.file_system.get_attributes(before.inode).await?;
        require(now.nlink > 0, "deleted")?;
        require(now.size_bytes == before.size_bytes, "resized")?;
        // A program on a mount may have had the lock. That matters only to a client, which has cached the old contents.
        require(now.mtime_ns == before.mtime_ns || !claim::is_attached(session, before.inode).await?, "modified")?;
        Ok(claim)
    }
}
