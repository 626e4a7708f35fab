//! All commands take the same addresses.

use holdfast_tests::{Claim, Room, claims};

use super::Volume;

pub(super) const CLAIMS: &[Claim] = &claims![120 => a_path_on_a_mount_and_a_full_address_name_the_same_place];

fn a_path_on_a_mount_and_a_full_address_name_the_same_place(room: &mut Room) {
    let mut volume = Volume::new(room, "named");
    volume.ok("mkdir a/d; holdfast image create ./a/d/i --size 1M; holdfast snapshot create :/named/d s");
    for at in ["./a", ":/named"] {
        assert_eq!(volume.query(&format!("volume set {at} --quota off"), ".name"), "named");
        assert_eq!(volume.query(&format!("image list {at}/d"), ".[].size_bytes"), "1048576");
        volume.ok(&format!("holdfast info {at}/d/i; holdfast dedupe status {at}; holdfast replication list {at}"));
        volume.ok(&format!("holdfast fsck {at}/d; holdfast replication list {at}/d"));
        let create = format!("holdfast credential create named-{} --volume named --directory {at}", at.len());
        volume.fails(&create, "has no directory");
        assert!(volume.ok(&format!("{create}/d")).contains("named/d"));
        volume.fails(&format!("holdfast volume remove {at}/d --yes --force"), "whole volumes");
    }
    volume.fails("holdfast credential create part --volume ./a/d", "whole volumes");
    assert_eq!(volume.query("volume show ./a/d/i", ".name"), "named");
    volume.fails("holdfast volume delete named/ --yes --force", "whole volumes");
    assert_eq!(volume.ok("holdfast image list ./nowhere || echo $?").trim(), "2");
    volume.ok("touch bound; mount --bind a/d/i bound");
    assert_eq!(volume.query("storage show ./bound", ".path"), "/d/i");
    volume.ok("umount bound");
    volume.ok("holdfast credential create named-service --service 'named-*' --out service.pem");
    volume.fails("holdfast volume create named-2 --code 2+1 --trash 1d --credential service.pem", "access denied");
    volume.fails("holdfast volume show named-2", "no volume");
    for list in ["snapshot list", "replication list", "dedupe status"] {
        volume.fails(&format!("holdfast {list} --credential service.pem"), "give its name or a path");
    }
    // Other tests may be deleting their volumes.
    let all = volume.ok("holdfast snapshot list --json || true");
    assert!(all.contains(r#""volume":"named""#), "{all}");

    assert!(volume.ok("holdfast sync :/named 2>&1 || true").contains("more than once"));
    volume.mounts.pop().unwrap().unmount();
    volume.ok("holdfast sync :/named/d");
    assert!(volume.ok("holdfast rm -rf named/d 2>&1").contains("write :/named/d"));
    volume.ok("holdfast du :/named/d");
    volume.ok("mkdir sub; holdfast mount ./a/d sub; ls sub > listed; holdfast umount sub; grep -x i listed");
    assert_eq!(volume.query("volume create :/named-2 --code 2+1 --change-feed on", ".change_feed"), "true");

    volume.ok("mkdir a/y; ln -s d a/l; holdfast mount :/named-2 a/y");
    volume.fails("holdfast umount :/named/y", "another mount covers");
    volume.fails("holdfast sync :/named/l", "symbolic link");
    volume.ok("holdfast volume set named-2 --rename named-3; holdfast volume create named-2 --code 2+1");
    volume.fails("holdfast umount :/named-2", "found no mount");
    volume.ok("mkdir a/y/old; holdfast mount ./a/y/old sub; mv a/y/old a/y/new; holdfast umount :/named-3");
    volume.fails("holdfast umount :/named-3/old", "found no mount");
    volume.ok("holdfast umount :/named-3/new");
    volume.unmount();
}
