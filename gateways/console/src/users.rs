//! The console's users: a directory with one JSON file for each, so that concurrent commands need no lock. Every method blocks.

use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind, Read as _, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use holdfast_storage::{create_directories, sync_parent};
use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::secret::{self, Digest};

const NAME_BYTES_MAX: usize = 64;
const SUFFIX: &str = ".json";
/// A JSON line for each change by a command. No user can have this name.
const JOURNAL: &str = ".journal";
/// The end of the journal that is read: about 2,000 changes.
const JOURNAL_BYTES_MAX: u64 = 256 << 10;

/// A user's access level.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Sees everything except the audit log.
    Viewer,
    /// Sees everything, and makes changes.
    Admin,
}

/// Someone who can log in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct User {
    /// Also the name of the file.
    #[serde(skip)]
    pub name: String,
    /// The access level.
    pub role: Role,
    /// Seconds since the Unix epoch.
    pub created_s: i64,
    pub(crate) token_blake3: Digest,
}

impl User {
    /// A new user and the token. The user can log in once its JSON is the file `NAME.json` in a console's directory.
    pub fn generate(name: &str, role: Role) -> Result<(Self, String)> {
        let (token, created_s) = (secret::generate()?, holdfast_security::now_s());
        Ok((Self { name: name.to_owned(), role, created_s, token_blake3: Digest::of(&token) }, token))
    }
}

/// The addition or removal of a user.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Change {
    pub(crate) time_ms: i64,
    pub(crate) actor: String,
    pub(crate) is_added: bool,
    pub(crate) name: String,
    /// Unknown if the removed file was unreadable.
    role: Option<Role>,
    pub(crate) created_s: i64,
}

impl Change {
    fn by(actor: &str, name: &str, is_added: bool) -> Self {
        let time_ms = holdfast_security::now_ms();
        Self { time_ms, actor: actor.to_owned(), is_added, name: name.to_owned(), role: None, created_s: 0 }
    }

    pub(crate) fn new(user: &User, is_added: bool, actor: &str) -> Self {
        Self { role: Some(user.role), created_s: user.created_s, ..Self::by(actor, &user.name, is_added) }
    }

    pub(crate) fn action(&self) -> String {
        let role = self.role.map_or("user", |role| if role == Role::Admin { "admin" } else { "viewer" });
        format!("{} {role} '{}'", if self.is_added { "add" } else { "remove" }, self.name)
    }
}

/// A directory of users. It need not exist.
#[derive(Clone, Debug)]
pub struct Users(pub PathBuf);

impl Users {
    /// Adds a user durably, and returns the token. `actor` is for the audit log.
    pub fn add(&self, name: &str, role: Role, actor: &str) -> Result<String> {
        let (path, (user, token)) = (self.path_of(name)?, User::generate(name, role)?);
        match self.create(&path, &user) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => return Err(Error::UserExists(user.name)),
            created => created.map_err(|error| Error::Users(self.0.clone(), error))?,
        }
        self.record(&Change::new(&user, true, actor));
        Ok(token)
    }

    /// A failure does not undo the change, which a running console still notices.
    fn record(&self, change: &Change) {
        let path = self.0.join(JOURNAL);
        let append = || {
            let mut file = File::options().append(true).create(true).open(&path)?;
            if file.metadata()?.len() == 0 {
                file.set_permissions(Permissions::from_mode(0o644))?;
            }
            // The first newline ends a line that a crash has cut off.
            file.write_all(format!("\n{}\n", serde_json::to_string(change)?).as_bytes())?;
            file.sync_all()?;
            sync_parent(&path)
        };
        if let Err(error) = append() {
            tracing::warn!("cannot record the change in {}: {error}", path.display());
        }
    }

    /// The last changes by commands, oldest first.
    pub(crate) fn journal(&self) -> Vec<Change> {
        let mut bytes = Vec::new();
        let read = File::open(self.0.join(JOURNAL)).and_then(|mut file| {
            let start = file.metadata()?.len().saturating_sub(JOURNAL_BYTES_MAX);
            file.seek(SeekFrom::Start(start))?;
            file.read_to_end(&mut bytes)
        });
        let lines = bytes[..read.unwrap_or(0)].split(|byte| *byte == b'\n');
        lines.filter_map(|line| serde_json::from_slice(line).ok()).collect()
    }

    /// The modes ignore the umask: root adds users, and the service's user must read them.
    fn create(&self, path: &Path, user: &User) -> io::Result<()> {
        if !self.0.exists() {
            create_directories(&self.0)?;
            fs::set_permissions(&self.0, Permissions::from_mode(0o755))?;
        }
        let file = tempfile::NamedTempFile::new_in(&self.0)?;
        serde_json::to_writer(&file, user)?;
        file.as_file().set_permissions(Permissions::from_mode(0o644))?;
        file.as_file().sync_all()?;
        file.persist_noclobber(path)?;
        sync_parent(path)
    }

    /// Removes a user durably, which also ends the user's sessions.
    pub fn remove(&self, name: &str, actor: &str) -> Result<()> {
        let (path, user) = (self.path_of(name)?, self.find(name).ok().flatten());
        match fs::remove_file(&path).and_then(|()| sync_parent(&path)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Err(Error::NoSuchUser(name.to_owned())),
            removed => removed.map_err(|error| Error::Users(path, error))?,
        }
        self.record(&user.map_or_else(|| Change::by(actor, name, false), |user| Change::new(&user, false, actor)));
        Ok(())
    }

    /// All users, by name.
    pub fn list(&self) -> Result<Vec<User>> {
        let files = match fs::read_dir(&self.0).and_then(|all| all.map(|it| Ok(it?.file_name())).collect()) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            files => files.map_err(|error| Error::Users(self.0.clone(), error))?,
        };
        let mut names: Vec<&str> = files.iter().filter_map(|it| it.to_str()?.strip_suffix(SUFFIX)).collect();
        names.sort_unstable();
        names.into_iter().filter_map(|name| self.find(name).transpose()).collect()
    }

    pub(crate) fn find(&self, name: &str) -> Result<Option<User>> {
        let Ok(path) = self.path_of(name) else { return Ok(None) };
        match fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice::<User>(&bytes)?)) {
            Ok(user) => Ok(Some(User { name: name.to_owned(), ..user })),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(Error::Users(path, error)),
        }
    }

    fn path_of(&self, name: &str) -> Result<PathBuf> {
        let is_valid = name.len() <= NAME_BYTES_MAX
            && name.starts_with(|c: char| c.is_ascii_alphanumeric())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || "._-@".contains(c));
        is_valid.then(|| self.0.join(format!("{name}{SUFFIX}"))).ok_or_else(|| Error::UserName(name.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_is_stored_without_the_token_and_is_never_overwritten() {
        let root = tempfile::tempdir().unwrap();
        let users = Users(root.path().join("users"));
        assert_eq!(users.list().unwrap(), []);
        let token = users.add("ops", Role::Viewer, "root").unwrap();
        assert!(matches!(users.add("ops", Role::Admin, "root"), Err(Error::UserExists(_))));
        let [user] = &users.list().unwrap()[..] else { panic!("not one user") };
        assert_eq!((&*user.name, user.role, &user.token_blake3), ("ops", Role::Viewer, &Digest::of(&token)));
        assert!(!fs::read_to_string(users.0.join("ops.json")).unwrap().contains(&token));
        for name in ["", "../users/ops", "ops\0", &"x".repeat(65)] {
            assert_eq!(users.find(name).unwrap(), None);
            assert!(matches!(users.add(name, Role::Admin, "root"), Err(Error::UserName(_))));
        }
        users.remove("ops", "root").unwrap();
        assert!(matches!(users.remove("ops", "root"), Err(Error::NoSuchUser(_))));
    }
}
