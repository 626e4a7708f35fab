//! One log file a day, which only its owner can read: logs name files, volumes and addresses.
//!
//! tracing-appender cannot set the mode of the files that it creates.

use std::fs::{DirBuilder, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use holdfast_security::{now_s, show_time};

/// Files that are kept; older ones are deleted.
const FILES_MAX: usize = 14;
const DAY_S: i64 = 24 * 3600;
const DATE_CHARS: usize = "2027-01-01".len();

/// Appends to `PREFIX.DATE`, by the date in UTC.
#[derive(Debug)]
pub struct DailyFiles {
    dir: PathBuf,
    /// With the dot.
    prefix: String,
    day: i64,
    file: File,
}

impl DailyFiles {
    /// Creates the directory if it is missing.
    pub fn open(dir: &Path, prefix: &str) -> io::Result<Self> {
        let (dir, prefix, day) = (std::path::absolute(dir)?, format!("{prefix}."), now_s() / DAY_S);
        std::fs::create_dir_all(dir.parent().unwrap_or(&dir))?;
        DirBuilder::new().recursive(true).mode(0o750).create(&dir)?;
        Ok(Self { file: begin(&dir, &prefix, day)?, dir, prefix, day })
    }

    fn write_on(&mut self, day: i64, line: &[u8]) -> io::Result<usize> {
        // If the next file cannot be created, the current one is better than none.
        if day != self.day
            && let Ok(file) = begin(&self.dir, &self.prefix, day)
        {
            (self.file, self.day) = (file, day);
        }
        self.file.write(line)
    }
}

impl Write for DailyFiles {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        self.write_on(now_s() / DAY_S, line)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Opens the day's file, deletes the oldest others, and takes the rest away from other users. A failure to tidy up stops no logging.
fn begin(dir: &Path, prefix: &str, day: i64) -> io::Result<File> {
    let current = dir.join(format!("{prefix}{}", &show_time(day * DAY_S)[..DATE_CHARS]));
    let file = File::options().append(true).create(true).mode(0o600).open(&current)?;
    let mut dated = Vec::new();
    for entry in std::fs::read_dir(dir).into_iter().flatten().flatten() {
        let is_log = entry.file_name().to_string_lossy().starts_with(prefix);
        let Some(found) = entry.metadata().ok().filter(|it| is_log && it.is_file()) else { continue };
        let mode = found.permissions().mode();
        if mode & 0o007 != 0 {
            let _ = std::fs::set_permissions(entry.path(), Permissions::from_mode(mode & 0o770));
        }
        dated.extend(Some(entry.path()).filter(|path| *path != current));
    }
    dated.sort();
    for old in dated.iter().rev().skip(FILES_MAX - 1) {
        let _ = std::fs::remove_file(old);
    }
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode_of(path: &Path) -> u32 {
        path.metadata().unwrap().permissions().mode() & 0o777
    }

    #[test]
    fn other_users_can_read_neither_new_files_nor_existing_ones() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("logs");
        let mut files = DailyFiles::open(&dir, "log").unwrap();
        for name in ["log.1970-01-01", "other"] {
            File::create(dir.join(name)).unwrap().set_permissions(Permissions::from_mode(0o644)).unwrap();
        }
        files.write_on(1, b"line").unwrap();
        assert_eq!(mode_of(&dir) & 0o007, 0);
        let modes = ["log.1970-01-01", "log.1970-01-02", "other"].map(|name| mode_of(&dir.join(name)));
        assert_eq!(modes, [0o640, 0o600, 0o644]);
    }

    #[test]
    fn each_day_has_a_file_and_the_newest_are_kept() {
        let dir = tempfile::tempdir().unwrap();
        let mut files = DailyFiles::open(dir.path(), "log").unwrap();
        let first = files.day;
        let path = |day| dir.path().join(format!("log.{}", &show_time((first + day) * DAY_S)[..DATE_CHARS]));
        for day in 0..40 {
            files.write_on(first + day / 2, b"x").unwrap();
        }
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), FILES_MAX);
        assert!((6..20).all(|day| std::fs::read(path(day)).unwrap() == b"xx"));
    }
}
