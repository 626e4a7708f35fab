//! Deleted names come back as they were.

use std::{fs, thread};

use holdfast_tests::manifest::Manifest;
use holdfast_tests::{Claim, Room, claims, tree};

use super::Volume;

pub(super) const CLAIMS: &[Claim] = &claims![
    120 => a_removed_tree_comes_back_even_if_its_restore_is_interrupted,
    90 => a_restore_selects_versions_and_overwrites_nothing,
    120 => the_trash_is_emptied_only_by_consent_or_expiry,
    60 => the_trash_makes_way_and_its_largest_user_loses_first,
    120 => a_restore_keeps_every_commit_of_a_database,
    120 => a_restore_leaves_what_programs_deleted_for_themselves,
    90 => files_that_a_server_created_and_deleted_come_back,
    90 => a_restore_mentions_the_logs_and_replaced_versions_that_it_leaves,
];

fn a_removed_tree_comes_back_even_if_its_restore_is_interrupted(room: &mut Room) {
    let mut volume = Volume::new(room, "tree");
    volume.ok("holdfast volume set tree --trash 1d; mkdir b/t; touch b/t/earlier; rm -r b/t; mkdir b/t");
    tree::grow(&volume.join("b/t"), 150, 1);
    let manifest = |path| {
        let mut manifest = Manifest::of(&volume.join(path));
        manifest.0.values_mut().filter(|it| it.kind == "directory").for_each(|it| it.mtime = (0, 0));
        manifest
    };
    let before = manifest("b/t");
    volume.ok(
        "exec 3< a/t 4< b/t; rm -rf b/t; holdfast trash restore tree/t; for t in a/t b/t; do ls $t | grep -q .; done",
    );
    before.assert_same(&manifest("a/t"), "the restored tree");
    volume.fails("holdfast trash restore tree/t", "--yes");

    volume.ok("rm -rf b/t; holdfast quota set tree --inodes 50");
    volume.fails("holdfast trash restore ./a/t --to ./b/u", "quota exceeded");
    volume.ok("holdfast quota remove tree; holdfast trash restore ./a/t --to ./b/u");
    before.assert_same(&manifest("b/u"), "the tree after two attempts");
    assert_eq!(volume.query("trash list tree", ".[].path"), "/t/earlier /t");
    volume.ok("holdfast fsck tree");
    volume.unmount();
}

fn a_restore_selects_versions_and_overwrites_nothing(room: &mut Room) {
    let mut volume = Volume::new(room, "versions");
    volume.ok("holdfast volume set versions --trash 1d; cd a; for n in 1 2 3; do echo $n > new; mv new f; done");
    volume.fails("holdfast trash restore versions/f", "--to");
    volume.fails("holdfast trash restore versions/f --to demo/f", "must be in volume");
    volume.ok("holdfast trash restore versions/f --id 1 --to versions/1; holdfast trash restore versions/f --to ./a/2");
    assert_eq!(volume.ok("cat b/1 b/2 b/f"), "1\n2\n3\n");

    volume.ok("mkdir -p a/d/e; chmod 750 a/d; echo old | tee a/d/e/x a/d/y a/d/z; rm -r a/d");
    assert_eq!(volume.ok("holdfast trash restore versions/d/e/x >&2; stat -c %a b/d; ls b/d"), "750\ne\n");
    assert_eq!(volume.query("trash restore versions/d --dry-run", ".[].path"), "/d/y /d/z");
    volume.fails("echo new > b/d/y; holdfast trash restore versions/d --since 1h", "skipped 1 path");
    assert_eq!(volume.ok("cat a/d/y a/d/z"), "new\nold\n");

    volume.ok(
        "cd a; mkdir -p q/e; touch q/f q/e/g; ln q/f link; holdfast quota set ./q --inodes 9; rm -r q; chattr +i link",
    );
    volume.fails("holdfast trash restore versions/q", "skipped 1 path");
    assert_eq!(
        (volume.ok("ls b/q/e"), volume.query("quota list versions", ".[].limit_inodes")),
        ("g\n".into(), "9".into())
    );
    volume.ok("chattr -i a/link; rm -r a/q; holdfast trash empty versions/q/e/g --yes; holdfast trash restore versions/q 2>&1 | grep 'may be missing'");
    volume.unmount();
}

fn the_trash_is_emptied_only_by_consent_or_expiry(room: &mut Room) {
    let mut volume = Volume::new(room, "emptied");
    volume.fails("touch a/f; rm a/f; holdfast trash restore emptied/f", "the trash is off");
    volume.ok("holdfast volume set emptied --trash 1d; echo x | tee a/f a/ff; sync a/f a/ff; rm a/f a/ff");
    for command in ["trash empty emptied", "volume set emptied --trash off", "volume set emptied --trash 1h"] {
        volume.fails(&format!("holdfast {command}"), "2 items");
    }
    volume.ok("holdfast trash empty emptied --before 1h --yes; holdfast trash empty emptied/f --yes");
    assert_eq!(volume.query("trash list emptied", ".[].path"), "/ff");
    volume.wait_for("volume show emptied", ".used_bytes == 4096");
    volume.ok("holdfast volume set emptied --trash 1s --yes");
    volume.wait_for("volume show emptied", ".trash_items == 0 and .used_bytes == 0");
    volume.unmount();
}

fn the_trash_makes_way_and_its_largest_user_loses_first(room: &mut Room) {
    let mut volume = Volume::new(room, "capped");
    volume.ok("holdfast volume set capped --quota 20M --trash 1d --trash-size 13M; cd a; echo x > other; chown 7 other
        sync other; rm other; for n in 1 2 3 4; do fallocate -l 4M $n; rm $n; done");
    volume.wait_for("volume show capped", ".trash_bytes == 12 * 1048576 + 4096");
    assert_eq!(volume.query("trash list capped", ".[].path"), "/other /2 /3 /4");
    volume.fails("holdfast volume set capped --trash-size 1M", "permanently deletes");
    volume.ok("until [ $(df -m --output=avail a/ | tail -1) = 20 ]; do sleep 0.1; done");
    volume.fails("fallocate -l 21M a/f", "quota exceeded");
    assert_eq!(volume.query("trash list capped", "length"), "4");
    volume.ok("cd a; fallocate -l 12M f; rm f; head -c 12M /dev/zero > f; sync f; holdfast snapshot create . s
        rm f; cp .snapshots/s/f f; sync f");
    assert_eq!(volume.query("trash list capped", ".[0].path"), "/other");
    volume.unmount();
}

fn a_restore_keeps_every_commit_of_a_database(room: &mut Room) {
    const FILL: &str = "create table t(x); insert into t values (1), (2); insert into t values (3)";
    /// Spills an unfinished transaction to the disk, and dies.
    const CRASH: &str =
        "'pragma cache_size=1; begin; insert into t select zeroblob(50000) from t' '.shell kill -9 $PPID'";
    let mut volume = Volume::new(room, "sql");
    volume.ok("holdfast volume set sql --trash 1d");
    for (mount, mode, journal) in [("a", "delete", "db-journal"), ("b", "wal", "db-wal")] {
        let run = |script: &str| volume.ok(&format!("cd {mount}; d={mode}; {{ {script}; }} >&2; ls $d"));
        let rows = || volume.ok(&format!("sqlite3 {mount}/{mode}/db 'select count(*) from t; pragma integrity_check'"));
        run(&format!("mkdir $d; touch $d/notes; sqlite3 $d/db 'pragma journal_mode={mode}; {FILL}'"));
        assert_eq!(run("rm -r $d; holdfast trash restore ./$d | grep 'temporary items'"), "db\nnotes\n");
        for selection in ["--since 1h", "--all", "--id $(holdfast trash list ./$d --json | jq 'map(.id) | max')"] {
            assert_eq!(run(&format!("rm $d/notes; holdfast trash restore ./$d {selection}")), "db\nnotes\n");
        }
        assert_eq!(rows(), "3\nok\n");

        let crashed = run(&format!("sqlite3 $d/db 'insert into t values (4)' {CRASH} || test -s $d/{journal}"));
        assert_eq!(run("rm -r $d; holdfast trash restore ./$d"), crashed);
        assert_eq!(run("rm $d/db-* $d/db; holdfast trash restore ./$d --yes"), crashed);
        assert_eq!(run("rm $d/db-* $d/db; holdfast trash restore ./$d/db"), crashed);
        // Another process than its creator recovers the journal, and deletes it.
        assert_eq!(rows(), "4\nok\n");
        assert_eq!(run("rm -r $d; holdfast trash restore ./$d"), "db\nnotes\n");

        run(&format!("sqlite3 $d/db {CRASH} || rm $d/db*; touch $d/db"));
        assert_eq!(run("holdfast trash restore ./$d --yes && exit 1; true"), "db\nnotes\n");
        assert!(run(&format!("holdfast trash restore ./$d/{journal}")).contains(journal));
    }
    volume.unmount();
}

fn a_restore_leaves_what_programs_deleted_for_themselves(room: &mut Room) {
    const COMMIT: &str = "git -C b/r -c user.name=a -c user.email=a@example.invalid -c maintenance.auto=false commit -qam x --allow-empty";
    let mut volume = Volume::new(room, "git");
    volume.ok(&format!(
        "holdfast volume set git --trash 1d; git init -q --template= b/r; echo 1 | tee b/r/f b/r/g b/r/my.lock
        git -C b/r add .; {COMMIT}; git -C b/r pack-refs --all; sed -i s/1/2/ b/r/f; {COMMIT}"
    ));
    let tree = || volume.ok("find a/r | sort; cat a/r/f");
    let before = tree();
    volume.ok("rm b/r/g; holdfast trash restore git/r --since 1h");
    assert_eq!(tree(), before);
    volume.ok("unshare --pid --fork rm -rf b/r; holdfast quota set git --inodes 8");
    volume.fails("holdfast trash restore git/r", "quota exceeded");
    volume.ok("holdfast quota remove git; holdfast trash restore git/r");
    assert_eq!(tree(), before);
    volume.ok("rm b/r/g; holdfast trash restore git/r --all || true; test -e a/r/g -a ! -e a/r/.git/HEAD.lock");
    volume.ok(&format!("{COMMIT}; holdfast trash restore git/r --all --to git/all; test -e a/all/.git/HEAD.lock"));
    volume.unmount();
}

fn files_that_a_server_created_and_deleted_come_back(room: &mut Room) {
    const NAMES: [&str; 4] = ["a.lock", "b.tmp", "report", "travel-journal"];
    let mut volume = Volume::new(room, "served");
    volume.ok("holdfast volume set served --trash 1d; mkdir a/d");
    for path in NAMES.map(|name| volume.join("a/d").join(name)) {
        thread::spawn(move || fs::write(&path, "x").and_then(|()| fs::remove_file(&path))).join().unwrap().unwrap();
    }
    assert_eq!(volume.query("trash list served", "[.[].pid] | unique[]"), std::process::id().to_string());
    assert_eq!(volume.query("trash restore served/d --yes", ".restored, .temporary"), "4 0");
    fs::remove_dir_all(volume.join("a/d")).unwrap();
    assert_eq!(volume.ok("holdfast trash restore served/d >&2; cat b/d/*"), "xxxx");
    volume.unmount();
}

fn a_restore_mentions_the_logs_and_replaced_versions_that_it_leaves(room: &mut Room) {
    let mut volume = Volume::new(room, "left");
    volume.ok("holdfast volume set left --trash 1d; cd a; mkdir d e; touch db db-wal d/f d/g d/new e/db e/db-journal");
    volume.ok("rm a/db a/db-wal; holdfast trash restore left/db --to left/new; rm b/new b/new-wal");
    volume.ok("holdfast trash restore left/new --all; test -e a/new-wal");
    fs::remove_file(volume.join("a/e/db-journal")).and_then(|()| fs::remove_dir_all(volume.join("a/e"))).unwrap();
    volume.ok("holdfast trash restore left/e 2>&1 | grep 'left/e/db-journal stays'");
    volume.ok("rm a/d/f; mv a/d/new a/d/g");
    assert_eq!(volume.query("trash restore left/d --yes", ".restored, .replaced"), "1 1");
    volume.unmount();
}
