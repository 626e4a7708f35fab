//! Deleted names come back as they were.

use holdfast_tests::manifest::Manifest;
use holdfast_tests::{Claim, Room, claims, tree};

use super::Volume;

pub(super) const CLAIMS: &[Claim] = &claims![
    120 => a_removed_tree_comes_back_even_if_its_restore_is_interrupted,
    90 => a_restore_selects_versions_and_overwrites_nothing,
    120 => the_trash_is_emptied_only_by_consent_or_expiry,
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
        "cd a; mkdir -p q/e; touch q/f q/e/g; ln q/f link; holdfast quota set ./q --inodes 1; rm -r q; chattr +i link",
    );
    volume.fails("holdfast trash restore versions/q", "skipped 1 path");
    assert_eq!((volume.ok("ls b/q/e"), volume.query("quota list versions", "length")), ("g\n".into(), "0".into()));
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
