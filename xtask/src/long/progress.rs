//! The record from which the long run resumes: its seed and the parts that have passed, in a file for each revision.

use super::plan::Part;
use crate::tally::Tally;
use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{fs, io};

const FOLDER: &str = "target/long";

/// The default has no file, and lasts for one run.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Progress {
    #[serde(skip)]
    file: Option<PathBuf>,
    seed: Option<u64>,
    /// Minutes that each part took to pass. The key describes its work, so another seed or size does not count.
    passed: BTreeMap<String, u64>,
}

impl Progress {
    /// The record of the current commit with its uncommitted changes.
    pub(super) fn of_working_tree() -> Result<Self> {
        let Some(revision) = revision(Path::new(".")) else {
            println!("warning: git cannot name the revision of this tree, so the run cannot be resumed");
            return Ok(Self::default());
        };
        Self::load(Path::new(FOLDER).join(format!("{revision}.json")))
    }

    fn load(file: PathBuf) -> Result<Self> {
        let loaded = match fs::read(&file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Self::default()),
            read => read.and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)),
        };
        let loaded = loaded.with_context(|| format!("cannot read {}; remove it to start over", file.display()))?;
        Ok(Self { file: Some(file), ..loaded })
    }

    /// Replaces the file atomically.
    pub(super) fn save(&self) -> Result<()> {
        let Some(file) = &self.file else { return Ok(()) };
        let (new, text) = (file.with_extension("new"), serde_json::to_string_pretty(self)?);
        let created = file.parent().map_or(Ok(()), fs::create_dir_all);
        let written = created.and_then(|()| fs::write(&new, text)).and_then(|()| fs::File::open(&new)?.sync_all());
        written.and_then(|()| fs::rename(&new, file)).with_context(|| format!("cannot write {}", file.display()))
    }

    /// The seed of this run. That of the first run becomes the default of later ones.
    pub(super) fn seed(&mut self, given: Option<u64>, fresh: u64) -> u64 {
        let first = *self.seed.get_or_insert(given.unwrap_or(fresh));
        given.unwrap_or(first)
    }

    /// How long a part took, if it has passed.
    pub(super) fn minutes(&self, part: &Part) -> Option<u64> {
        self.passed.get(&key(part)).copied()
    }

    pub(super) fn pending<'a>(&self, parts: &'a [Part]) -> Vec<&'a Part> {
        parts.iter().filter(|part| self.minutes(part).is_none()).collect()
    }

    /// Saves a part that has passed. One whose tests were all skipped stays pending.
    pub(super) fn record(&mut self, part: &Part, tally: &Tally, time: Duration) -> Result<()> {
        if tally.passed > 0 && tally.failures.is_empty() {
            self.passed.insert(key(part), time.as_secs().div_ceil(60));
        }
        self.save()
    }

    pub(super) fn forget(&mut self, part: &Part) {
        self.passed.remove(&key(part));
    }

    /// Forgets the seed and all parts.
    pub(super) fn clear(&mut self) {
        (self.seed, self.passed) = (None, BTreeMap::new());
    }
}

fn key(part: &Part) -> String {
    format!("{:?}", part.work)
}

/// The commit, and a hash of the changes to tracked files if there are any.
fn revision(tree: &Path) -> Option<String> {
    let git = |arguments: &[&str]| {
        let output = Command::new("git").args(arguments).current_dir(tree).output().ok()?;
        output.status.success().then_some(output.stdout)
    };
    let commit = String::from_utf8(git(&["rev-parse", "HEAD"])?).ok()?.trim().to_owned();
    let changes = git(&["diff", "--binary", "--no-ext-diff", "HEAD"])?;
    let mut hasher = DefaultHasher::new();
    hasher.write(&changes);
    Some(if changes.is_empty() { commit } else { format!("{commit}-{:016x}", hasher.finish()) })
}

#[cfg(test)]
mod tests {
    use super::super::plan::Work;
    use super::*;

    fn campaign(first: u64, count: u64) -> Part {
        Part { name: format!("{first}+{count}"), work: Work::Campaign { first, count } }
    }

    #[test]
    fn a_second_run_keeps_the_seed_and_skips_only_what_has_passed() {
        let folder = tempfile::tempdir().unwrap();
        let load = || Progress::load(folder.path().join("long/commit.json")).unwrap();
        let parts = [campaign(7, 1), campaign(8, 1), campaign(9, 1), campaign(7, 2)];
        let (passed, skipped) = (Tally::check("a", true, ""), Tally { skipped: 1, ..Tally::default() });
        let failed = Tally { passed: 1, ..Tally::check("a", false, "") };
        let mut first = load();
        assert_eq!(first.seed(None, 7), 7);
        for (part, tally) in parts.iter().zip([passed, failed, skipped]) {
            first.record(part, &tally, Duration::from_secs(61)).unwrap();
        }

        let mut second = load();
        assert_eq!([second.seed(Some(5), 100), second.seed(None, 100)], [5, 7]);
        assert_eq!(second.minutes(&parts[0]), Some(2));
        assert_eq!(second.pending(&parts).iter().map(|part| &part.name).collect::<Vec<_>>(), ["8+1", "9+1", "7+2"]);
        second.forget(&parts[0]);
        assert_eq!((second.seed(None, 100), second.pending(&parts).len()), (7, 4));

        let mut third = load();
        third.clear();
        assert_eq!((third.seed(None, 100), third.pending(&parts).len()), (100, 4));
    }

    #[test]
    fn a_damaged_record_is_named() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let error = Progress::load(file.path().to_owned()).err().unwrap().to_string();
        assert!(error.contains(file.path().to_str().unwrap()), "{error}");
    }

    #[test]
    fn a_commit_or_an_edit_changes_the_revision_and_an_untracked_file_does_not() {
        let tree = tempfile::tempdir().unwrap();
        let after = |line: &str| {
            let commit = "git -c user.name=a -c user.email=a@example.com -c commit.gpgsign=false commit -qam a";
            let mut shell = Command::new("sh");
            shell.args(["-ec", &line.replace("COMMIT", commit)]).current_dir(&tree);
            assert!(shell.status().unwrap().success());
            revision(tree.path())
        };
        assert_eq!(after("git init -q"), None);
        let first = after("echo 1 > file; git add file; COMMIT");
        assert_eq!(after("touch other"), first);
        let all = [first, after("echo 2 > file"), after("echo 3 > file"), after("COMMIT")];
        assert_eq!(all.iter().flatten().collect::<std::collections::BTreeSet<_>>().len(), 4);
    }
}
