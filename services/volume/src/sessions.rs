//! The sessions of one command or background job.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use holdfast_client::{Error, FileSystem};
use holdfast_control::host_name;
use holdfast_process::identity::MountIdentity;
use holdfast_proto::meta::{Code, SessionKind};
use tokio::sync::Mutex;

use crate::opener::{Opener, close};

/// One session for each address and volume.
#[derive(Default)]
pub struct Sessions {
    open: Mutex<BTreeMap<(String, String), FileSystem>>,
    defers_changes: AtomicBool,
}

impl Sessions {
    /// Sessions that are opened from now on use asynchronous directory operations. The caller must sync them.
    pub fn defer_changes(&self) {
        self.defers_changes.store(true, Ordering::Relaxed);
    }

    /// A session with a volume of any cluster. Fails unless the volume's feature level and the credential allow queries.
    pub async fn open(&self, volmgr: &str, volume: &str, identity: &MountIdentity) -> Result<FileSystem, Error> {
        let (mut open, key) = (self.open.lock().await, (volmgr.to_owned(), volume.to_owned()));
        if let Some(fs) = open.get(&key) {
            return Ok(fs.clone());
        }
        let description = format!("{}:command (pid {})", host_name(), std::process::id());
        let async_directories = Some(self.defers_changes.load(Ordering::Relaxed));
        let defaults = Opener::new(SessionKind::Command, volmgr, volume, identity.clone());
        let opener = Opener { description, async_directories, ..defaults };
        let fs = opener.open().await?;
        open.insert(key, fs.clone());
        match fs.summary().await {
            Ok(_) => Ok(fs),
            Err(Error::Refused { code: Code::NotSupported | Code::Invalid, .. }) => Err(Error::Mount(format!(
                "volume '{volume}' does not support this yet; finish the upgrade of its metanodes (see 'holdfast status')"
            ))),
            Err(error) => Err(crate::credentials::explain(identity, error)),
        }
    }

    /// Waits for a session that is being opened. Cancelling that would abandon it.
    pub async fn settle(&self) {
        drop(self.open.lock().await);
    }

    /// Ends one session, without flushing. The next [`Self::open`] of its volume opens another.
    pub async fn end(&self, fs: &FileSystem) {
        close(fs).await;
        self.open.lock().await.retain(|_, open| open.identity() != fs.identity());
    }

    /// Ends all sessions, without flushing.
    pub async fn close(self) {
        for fs in self.open.into_inner().into_values() {
            close(&fs).await;
        }
    }
}
