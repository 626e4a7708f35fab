//! The private keys of the CAs. They are a file on each volume manager, and never enter the Raft log: a volume manager that lacks one
//! fetches it from another, over TLS.

use std::path::{Path, PathBuf};

use holdfast_node::superblock::{self, Kind, SuperblockError};
use holdfast_proto::security::{Authority, AuthorityKey, AuthorityKeys};
use holdfast_security::authority::Signer;
use parking_lot::Mutex;

const KEYS: Kind = Kind {
    file: "ca-keys",
    second: Some("ca-keys-copy"),
    magic: *b"HFCAKEYS",
    version: 1,
    record_bytes_max: 1 << 20,
    name: "a volume manager directory with CA keys",
};

/// The CA keys in a volume manager's directory. Every method blocks.
#[derive(Debug)]
pub struct KeyStore {
    directory: PathBuf,
    /// Locked for each change.
    is_erased: Mutex<bool>,
}

impl KeyStore {
    /// Reads nothing yet.
    #[must_use]
    pub fn new(directory: &Path) -> Self {
        Self { directory: directory.to_owned(), is_erased: Mutex::default() }
    }

    /// All keys, oldest first; none if the file is missing.
    pub fn all(&self) -> Result<Vec<AuthorityKey>, SuperblockError> {
        match superblock::read::<AuthorityKeys>(&self.directory, KEYS) {
            Err(SuperblockError::NotFormatted { .. }) => Ok(Vec::new()),
            stored => Ok(stored?.keys),
        }
    }

    /// The newest of these CAs whose key is here.
    #[must_use]
    pub fn signer(&self, authorities: &[Authority]) -> Option<Signer> {
        let keys = self.all().ok()?;
        let key_of = |authority| keys.iter().find(|key| key.authority.as_ref() == Some(authority));
        Signer::load(authorities.iter().rev().find_map(key_of)?).ok()
    }

    /// Whether the key of each of these CAs is here.
    pub(super) fn has_all(&self, authorities: &[Authority]) -> bool {
        authorities.iter().all(|authority| self.signer(std::slice::from_ref(authority)).is_some())
    }

    /// Adds keys, and deletes those of CAs with a number below `first`. Durable when it returns.
    pub fn update(&self, added: Vec<AuthorityKey>, first: u32) -> Result<(), SuperblockError> {
        let is_erased = self.is_erased.lock();
        if *is_erased {
            return Ok(());
        }
        let before = match self.all() {
            Err(SuperblockError::Damaged { .. }) => Vec::new(),
            keys => keys?,
        };
        let mut keys: Vec<_> =
            before.iter().cloned().chain(added.into_iter().filter(|key| !before.contains(key))).collect();
        keys.retain(|key| key.authority.as_ref().is_some_and(|authority| authority.number >= first));
        if keys == before {
            return Ok(());
        }
        superblock::write(&self.directory, KEYS, &AuthorityKeys { keys })?;
        KEYS.second
            .into_iter()
            .chain([KEYS.file])
            .try_for_each(|name| holdfast_node::security::give_to_owner(&self.directory, name))
    }

    /// Deletes all keys, and ignores later updates. Durable when it returns.
    pub(super) fn erase(&self) -> std::io::Result<()> {
        *self.is_erased.lock() = true;
        for path in KEYS.second.into_iter().chain([KEYS.file]).map(|name| self.directory.join(name)) {
            if path.try_exists()? {
                std::fs::remove_file(&path)?;
                holdfast_storage::sync_parent(&path)?;
            }
        }
        Ok(())
    }

    /// The name of the admin credential that lies beside the keys.
    pub(super) fn admin_name(&self) -> Option<String> {
        let admin = holdfast_security::Credential::read(&self.directory.join(holdfast_security::ADMIN_FILE));
        admin.ok().map(|it| it.claims().name.clone())
    }
}
