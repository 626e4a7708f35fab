//! A copy of the plugin's binary outside its container. All mounts run from it.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::process::Command;

use crate::error::{Error, Result};
use crate::mounter::PROGRAM;

const OWN: &str = "/proc/self/exe";
const COMMAND_TIMEOUT: Duration = Duration::from_secs(600);

pub(super) struct Program(PathBuf);

impl Program {
    /// Keeps an equal copy, so that a mere restart upgrades no mount.
    pub(super) fn install(directory: &Path) -> io::Result<Self> {
        let copy = directory.join(PROGRAM);
        if hash_of(&copy).ok() != Some(hash_of(Path::new(OWN))?) {
            let temporary = copy.with_extension("tmp");
            fs::create_dir_all(directory)?;
            fs::copy(OWN, &temporary)?;
            fs::rename(temporary, &copy)?;
        }
        Ok(Self(copy))
    }

    /// Returns its standard output.
    pub(super) async fn run(&self, arguments: &[&str]) -> Result<String> {
        let running = Command::new(&self.0).args(arguments).kill_on_drop(true).output();
        let ended = tokio::time::timeout(COMMAND_TIMEOUT, running).await.map_err(|_| Error::TimedOut("the mount"))?;
        let output = ended.map_err(Error::at(&self.0))?;
        let [said, error] = [output.stdout, output.stderr].map(|it| String::from_utf8_lossy(&it).trim().to_owned());
        if output.status.success() { Ok(said) } else { Err(Error::Program(format!("{error} ({})", output.status))) }
    }
}

fn hash_of(path: &Path) -> io::Result<blake3::Hash> {
    Ok(blake3::Hasher::new().update_reader(File::open(path)?)?.finalize())
}
