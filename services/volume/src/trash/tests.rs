//! Selections from histories of deletions.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::*;

/// Each step is `PROGRAM PATH...`, and a process of its own. The program `?` is unknown. Directories end with a slash.
fn history(steps: &[&'static str]) -> Vec<Entry> {
    let (mut entries, mut inodes) = (Vec::new(), BTreeMap::new());
    let mut inode = |path: &'static Path| {
        let next = InodeId(inodes.len() as u64);
        *inodes.entry(path).or_insert(next)
    };
    for (pid, step) in (1..).zip(steps) {
        let (program, paths) = step.split_once(' ').unwrap();
        for path in paths.split(' ') {
            entries.push(Entry {
                id: entries.len() as u64,
                inode: inode(Path::new(path)),
                parent: inode(Path::new(path).parent().unwrap()),
                path: path.into(),
                is_directory: path.ends_with('/'),
                is_by_gateway: program == "s3",
                remover: (!matches!(program, "?" | "s3")).then(|| Remover { pid, program: program.into() }),
                ..Entry::default()
            });
        }
    }
    entries
}

fn paths<'a>(entries: impl Iterator<Item = &'a Entry>) -> String {
    Vec::from_iter(entries.map(|it| it.path.to_str().unwrap())).join(" ")
}

#[test]
fn only_lock_and_scratch_files_that_were_deleted_on_their_own_are_temporary() {
    let cases: [(&[&str], &str); 14] = [
        (&["find d/run/a.pid d/src/b.lock d/f"], ""),
        (&["find d/a.pid d/b.lock"], ""),
        (&["rm d/run/a.pid d/f"], ""),
        (&["smbd d/report", "smbd d/Cargo.lock"], ""),
        (&["smbd d/a.lock d/report d/b.tmp"], ""),
        (&["nfsd d/a.lock", "nfsd d/"], ""),
        (&["? d/a.lock d/b.tmp"], ""),
        (&["vim d/4913 d/f~ d/.f.swp", "rm d/g~"], "d/4913 d/f~ d/.f.swp"),
        (&["rm d/a.lock", "rm d/b.lock d/f d/"], "d/a.lock"),
        (&["app d/a.lock/pid d/a.lock/", "app d/b.tmp/f d/b.tmp/"], "d/a.lock/pid d/a.lock/"),
        (&["git d/untracked d/.git/MERGE_HEAD d/.git/refs/main"], "d/.git/MERGE_HEAD d/.git/refs/main"),
        (&["git d/.git/HEAD d/.git/"], ""),
        (&["? d/.git/HEAD.lock d/.git/HEAD d/.git/"], "d/.git/HEAD.lock"),
        (&["ganesha.nfsd d.git/HEAD.lock d.git/HEAD d.git/"], "d.git/HEAD.lock"),
    ];
    for (steps, expected) in cases {
        let entries = history(steps);
        let found = temporary::find(&Vec::from_iter(&entries));
        assert_eq!(paths(entries.iter().filter(|it| found.contains(&it.id))), expected, "{steps:?}");
    }
}

#[test]
fn a_deletion_spans_processes_but_omits_what_other_programs_deleted_before() {
    let cases: [(&[&str], &str); 7] = [
        (&["rm d/a", "app d/state", "rm d/b", "rmdir d/"], "d/ d/a d/b"),
        (&["app d/state", "smbd d/a", "smbd d/b d/"], "d/ d/a d/b"),
        (&["smbd d/a", "rmdir d/"], "d/ d/a"),
        (&["smbd d/a", "app d/b"], "d/a d/b"),
        (&["rm d/a", "app d/b"], "d/a d/b"),
        (&["? d/a", "rm d/b d/"], "d/ d/a d/b"),
        (&["rm d/e/a", "app d/e/", "rm d/b"], "d/b d/e/ d/e/a"),
    ];
    for (steps, expected) in cases {
        let entries = history(steps);
        let chosen = selection::last_deletion(&Vec::from_iter(&entries), Path::new("d"));
        assert_eq!(paths(chosen.into_values()), expected, "{steps:?}");
    }
}

#[test]
fn a_journal_returns_only_with_the_state_that_it_belongs_to() {
    // All is deleted at time 0. The numbers are the journal's creation and the database's last write.
    let cases: [(&[&str], i64, i64, bool); 15] = [
        (&["sqlite3 db-journal", "rm db"], -1, -1, false),
        (&["sqlite3 db-wal", "rm db"], -1, -1, false),
        (&["python3 db-journal db"], -1, -1, false),
        (&["? db-journal db"], -1, -1, false),
        (&["? db db-journal"], -1, -1, true),
        (&["? db db-journal"], 1, -1, false),
        (&["? db-wal db"], -1, -1, true),
        (&["? db-wal db"], -1, 1, false),
        (&["s3 db-journal db"], -1, -1, true),
        (&["s3 db-wal", "s3 db"], -1, 1, true),
        (&["s3 db-wal", "rm db"], -1, 1, false),
        (&["smbd db-wal", "smbd db"], -1, -1, true),
        (&["python3 db-journal db"], -1, -2 * selection::PAUSE_NS, true),
        (&["rm db-journal db"], -1, 1, true),
        (&["rm db-wal", "rm db"], -1, 1, false),
    ];
    for (steps, created_ns, written_ns, expected) in cases {
        let mut entries = history(steps);
        entries.sort_by(|one, other| one.path.cmp(&other.path));
        assert_eq!(
            journals::belongs((&entries[1], created_ns), (&entries[0], i64::MIN), written_ns),
            expected,
            "{steps:?}"
        );
    }
}

#[test]
fn a_mark_covers_exactly_the_selection() {
    let (entries, chosen) = (history(&["rm a b c d e f"]), BTreeSet::from([1, 2, 4]));
    let mark = mark::Mark::new(&Vec::from_iter(&entries), &chosen);
    assert_eq!(BTreeSet::from_iter((0..9).filter(|id| mark.contains(*id))), chosen);
    assert_eq!(mark::Mark::decode(mark.encode().as_bytes()), mark);
    for (stored, read) in [("3-17", "[[3,17]]"), ("3-", "[]"), ("[[1]]", "[]"), ("", "[]")] {
        assert_eq!(mark::Mark::decode(stored.as_bytes()).encode(), read);
    }
}
