//! Sessions with a volume. Each has a random key, by which another server can fence it.

use holdfast_client::{Attributes, FileSystem};
use holdfast_common::{InodeId, random_bytes};
use holdfast_volume::{Lookalike, Opener, close, names_within_grant};

use crate::Error;

/// A session with a volume. Its open files and locks last until it is closed.
#[derive(Clone)]
pub struct Session {
    pub(crate) file_system: FileSystem,
    pub(crate) key: u128,
    pub(crate) opener: Opener,
}

/// The prefix keeps a forged attribute from naming the session of a mount.
pub(crate) fn client_key(key: u128) -> Vec<u8> {
    format!("nbd:{key:032x}").into_bytes()
}

impl Session {
    /// Opens a new session. The opener must leave `async_directories` off: a claim must be durable before the first write.
    pub async fn open(opener: Opener) -> Result<Self, Error> {
        Self::with_key(opener, u128::from_le_bytes(random_bytes()?)).await
    }

    async fn with_key(mut opener: Opener, key: u128) -> Result<Self, Error> {
        opener.client_key = Some(client_key(key));
        Ok(Self { file_system: Box::pin(opener.open()).await?, key, opener })
    }

    /// Opens another session with the same volume, whatever its name is now. It ends the session that has this key and the same credential.
    pub(crate) async fn sibling(&self, key: u128) -> Result<Self, Error> {
        Self::with_key(Opener { volume_id: Some(self.file_system.identity().1), ..self.opener.clone() }, key).await
    }

    /// Ends the session, without waiting for pending writes.
    pub async fn close(&self) {
        close(&self.file_system).await;
    }

    /// The names that lead from the credential's directory to `path`, which starts at the volume's root.
    pub(crate) fn names_of<'a>(&self, path: &'a str) -> Result<Vec<&'a str>, Error> {
        names_within_grant(&self.file_system, path)
            .ok_or_else(|| Error::OutsideGrant(self.file_system.root().1.to_owned()))
    }

    /// Symbolic links are not followed.
    pub(crate) async fn walk(&self, names: &[&str]) -> Result<Attributes, Error> {
        let (top, path) = (self.file_system.root().0, names.join("/"));
        let lookalike = Box::pin(Lookalike::on_path(&self.file_system, top, path.as_ref())).await?;
        Lookalike::check(lookalike, |it| tracing::warn!("{it}")).map_err(std::io::Error::other)?;
        Ok(self.file_system.lookup_path(top, names).await?)
    }

    pub(crate) async fn xattr(&self, inode: InodeId, name: &str) -> Result<Option<String>, Error> {
        match self.file_system.get_xattr(inode, name.as_bytes()).await {
            Ok(value) => Ok(Some(String::from_utf8_lossy(&value).replace(char::is_control, ""))),
            Err(error) if error.errno() == libc::ENODATA => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}
