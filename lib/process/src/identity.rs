//! Finds the credential that a command or a mount presents.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use anyhow::Result;
use holdfast_security::{Credential, Keyring};

/// The environment variable that names a credential file.
pub const VARIABLE: &str = "HOLDFAST_CREDENTIAL";
/// Replaces [`MOUNTS_DIRECTORY`], for users who cannot write there.
pub const DIRECTORY_VARIABLE: &str = "HOLDFAST_CREDENTIAL_DIR";
/// Mounts look for `VOLUME.pem` here.
pub const MOUNTS_DIRECTORY: &str = "/etc/holdfast/credentials";
const ADMIN_DEFAULT: &str = "/etc/holdfast/admin.pem";
/// The first admin credential, in the directory of the volume manager that created the CA.
pub const ADMIN_FILE: &str = "admin.pem";
/// As a file name: use plaintext, whatever the defaults are.
pub const NONE: &str = "none";

/// The global option `--credential`.
static OPTION: OnceLock<Option<PathBuf>> = OnceLock::new();
static VOLMGR_DIR: OnceLock<fn() -> Option<PathBuf>> = OnceLock::new();

/// Sets the value of `--credential`, and the function that finds the directory of this host's volume manager.
pub fn init(option: Option<PathBuf>, volmgr_dir: fn() -> Option<PathBuf>) {
    OPTION.get_or_init(|| option);
    VOLMGR_DIR.get_or_init(|| volmgr_dir);
}

fn path_in(variable: &str) -> Option<PathBuf> {
    std::env::var_os(variable).filter(|value| !value.is_empty()).map(PathBuf::from)
}

/// The file that the option or the environment names.
pub fn named() -> Option<PathBuf> {
    OPTION.get().cloned().flatten().or_else(|| path_in(VARIABLE))
}

fn admin_file() -> Option<PathBuf> {
    let existing = |path: PathBuf| path.exists().then_some(path);
    named().or_else(|| existing(ADMIN_DEFAULT.into())).or_else(|| existing(VOLMGR_DIR.get()?()?.join(ADMIN_FILE)))
}

/// The file of administrative commands, or where it will be once the cluster is secured.
pub fn expected_admin_file() -> PathBuf {
    admin_file().or_else(|| Some(VOLMGR_DIR.get()?()?.join(ADMIN_FILE))).unwrap_or_else(|| ADMIN_DEFAULT.into())
}

/// For an administrative command.
pub fn of_command() -> Result<Keyring> {
    Ok(match admin_file().filter(|path| path != Path::new(NONE)) {
        Some(path) => Credential::read(&path)?.into(),
        None => Keyring::default(),
    })
}

/// The credential of a mount.
#[derive(Clone, Debug)]
pub enum MountIdentity {
    /// No credential.
    Plaintext,
    /// This file, which must exist.
    File(PathBuf),
    /// Plaintext until this file appears.
    Expected(PathBuf),
}

impl MountIdentity {
    /// `option` is the value of the mount option `credential`.
    pub fn find(option: Option<&str>, volume: &str) -> Self {
        Self::of_file(option.map(PathBuf::from).or_else(named), volume)
    }

    /// For an administrative command that opens a session.
    pub fn of_command(volume: &str) -> Self {
        Self::of_file(admin_file(), volume)
    }

    fn of_file(file: Option<PathBuf>, volume: &str) -> Self {
        match file {
            Some(path) if path == Path::new(NONE) => Self::Plaintext,
            Some(path) => Self::File(path),
            None => Self::default_for(volume),
        }
    }

    /// For a cluster that is known to be open. A file that exists already belongs to another cluster.
    pub fn awaited(volume: &str) -> Self {
        match Self::default_for(volume) {
            Self::Expected(path) if path.exists() => Self::Plaintext,
            identity => identity,
        }
    }

    fn default_for(volume: &str) -> Self {
        Self::Expected(
            path_in(DIRECTORY_VARIABLE).unwrap_or_else(|| MOUNTS_DIRECTORY.into()).join(format!("{volume}.pem")),
        )
    }

    /// Whether a credential is presented now.
    pub fn has_credential(&self) -> bool {
        match self {
            Self::Plaintext => false,
            Self::File(_) => true,
            Self::Expected(path) => path.exists(),
        }
    }

    /// A keyring that follows the file.
    pub fn keyring(&self) -> Result<Keyring> {
        Ok(match self {
            Self::Plaintext => Keyring::default(),
            Self::File(path) => Keyring::following(path, false)?,
            Self::Expected(path) => Keyring::following(path, true)?,
        })
    }
}
