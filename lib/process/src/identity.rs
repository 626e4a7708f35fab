//! Finds the credential that a command or a mount presents.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use anyhow::Result;
use holdfast_proto::security::claims::Grant;
pub use holdfast_security::ADMIN_FILE;
use holdfast_security::{Credential, Keyring};

use crate::logins;

/// The environment variable that names a credential file.
pub const VARIABLE: &str = "HOLDFAST_CREDENTIAL";
/// Replaces [`MOUNTS_DIRECTORY`], for users who cannot write there.
pub const DIRECTORY_VARIABLE: &str = "HOLDFAST_CREDENTIAL_DIR";
/// Mounts look for `VOLUME.pem` here.
pub const MOUNTS_DIRECTORY: &str = "/etc/holdfast/credentials";
const ADMIN_DEFAULT: &str = "/etc/holdfast/admin.pem";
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

fn installed_admin_file() -> Option<PathBuf> {
    let existing = |path: PathBuf| path.exists().then_some(path);
    existing(ADMIN_DEFAULT.into()).or_else(|| existing(VOLMGR_DIR.get()?()?.join(ADMIN_FILE)))
}

/// The user's login with the most administrative rights.
pub fn admin_login() -> Option<PathBuf> {
    logins::best(|claims| match claims.grant {
        Some(Grant::Admin(_)) => Some(2),
        Some(Grant::Service(_)) => Some(1),
        Some(Grant::Viewer(_)) => Some(0),
        _ => None,
    })
}

fn admin_file() -> Option<PathBuf> {
    named().or_else(admin_login).or_else(installed_admin_file)
}

/// The volume managers of the login that commands present, if they present one.
pub fn volmgr_of_login() -> Option<String> {
    logins::volmgr_of(&named().or_else(admin_login)?)
}

/// The admin credential of services, or where it will be once the cluster is secured. They use a login only if it is named.
pub fn expected_admin_file() -> PathBuf {
    let expected = || Some(VOLMGR_DIR.get()?()?.join(ADMIN_FILE));
    named().or_else(installed_admin_file).or_else(expected).unwrap_or_else(|| ADMIN_DEFAULT.into())
}

/// For an administrative command.
pub fn of_command() -> Result<Keyring> {
    Ok(match admin_file().filter(|path| path != Path::new(NONE)) {
        Some(path) if logins::state_file(&path).exists() => MountIdentity::File(path).keyring()?,
        Some(path) => Credential::read(&path)?.into(),
        None if named().is_some() => Keyring::default(),
        None => Keyring::seeking(),
    })
}

/// A login for this very volume. Others would also be presented to clusters that they are not for.
fn login_for(volume: &str) -> Option<PathBuf> {
    logins::best(|claims| claims.client().filter(|it| it.volume_name == volume).map(|it| u8::from(!it.read_only)))
}

/// The credential of a mount.
#[derive(Clone, Debug)]
pub enum MountIdentity {
    /// No credential.
    Plaintext,
    /// None, except that of a cluster of this user on this machine.
    Local,
    /// This file, which must exist.
    File(PathBuf),
    /// As [`Self::Local`] until this file appears.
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
            None => login_for(volume).map_or_else(|| Self::default_for(volume), Self::File),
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

    /// Whether its file is present now.
    pub fn has_credential(&self) -> bool {
        match self {
            Self::Plaintext | Self::Local => false,
            Self::File(_) => true,
            Self::Expected(path) => path.exists(),
        }
    }

    /// A keyring that follows the file.
    pub fn keyring(&self) -> Result<Keyring> {
        Ok(match self {
            Self::Plaintext => Keyring::default(),
            Self::Local => Keyring::seeking(),
            Self::File(path) => {
                logins::keep_renewed(path);
                Keyring::following(path, false)?
            }
            Self::Expected(path) => Keyring::following(path, true)?,
        })
    }
}
