//! Snapshots, the trash and the feed reveal nothing that permissions or a credential deny.

use holdfast_tests::posix::{Exported, errno};
use holdfast_tests::{Claim, Room, claims};

use super::Volume;

pub(super) const CLAIMS: &[Claim] = &claims![
    60 => permissions_hold_in_snapshots_and_after_a_restore,
    60 => users_see_only_their_own_quotas_through_a_limited_mount,
    60 => users_restore_their_own_files_through_a_limited_mount,
    90 => a_limited_credential_gains_nothing_from_snapshots_trash_or_feed,
];

const AS_USER: &str = "setpriv --reuid 7 --regid 7 --clear-groups";
const DENIED: &str = "Permission denied";

fn permissions_hold_in_snapshots_and_after_a_restore(room: &mut Room) {
    let mut volume = Volume::new(room, "users");
    volume.ok("holdfast volume set users --trash 1d; cd a; chmod 1777 .; mkdir -p closed/d; mkdir -m 700 gone
        echo x | tee public private listed closed/d/f gone/f; chmod 700 private closed; setfacl -m u:7:- listed
        holdfast snapshot create . s; holdfast snapshot create ./closed/d t; setfacl -b listed; chmod 644 private");
    assert_eq!(volume.ok(&format!("cd b; {AS_USER} cat .snapshots/s/public")), "x\n");
    for path in [".snapshots/s/private", ".snapshots/s/listed", ".snapshots/s/closed/d/f", "closed/d/.snapshots/t/f"] {
        volume.fails(&format!("cd b; cat {path}; {AS_USER} cat {path}"), DENIED);
    }
    volume.ok(&format!("cd a; rm -r gone; {AS_USER} mkdir -m 700 gone"));
    volume.fails("holdfast trash restore users/gone --yes", "skipped");
    volume.fails("holdfast trash restore users/gone/f", "skipped");
    volume.fails("holdfast trash restore users/gone --id 1", "skipped");
    volume.ok(&format!("cd a; rm closed/d/f; mv closed moved; {AS_USER} mkdir -p closed/d"));
    volume.fails("holdfast trash restore users/closed/d/f", "skipped");
    assert_eq!(volume.ok("find a/gone a/closed -type f"), "");

    // A rollback that does not fit restores no data under the present permissions.
    volume.ok("cd a; mkdir -p r/d; chmod 700 r/d; echo x | tee r/d/1 r/d/2; holdfast snapshot create ./r s
        rm r/d/*; chmod 755 r/d; holdfast quota set ./r --inodes 2");
    volume.fails("holdfast snapshot rollback users/r s --yes", "quota");
    assert_eq!(volume.ok(&format!("cd b; {AS_USER} ls r/d")), "");
    volume.ok("holdfast quota remove users/r; holdfast snapshot rollback users/r s --yes; cat b/r/d/1 b/r/d/2");
    volume.fails(&format!("cd b; {AS_USER} ls r/d"), DENIED);
    volume.unmount();
}

fn users_see_only_their_own_quotas_through_a_limited_mount(room: &mut Room) {
    let mut volume = Volume::new(room, "mine");
    volume.ok("mkdir -p a/team/d a/team/other; touch a/team/d/f
        for at in mine mine/team/d mine/team/other; do holdfast quota set $at --size 3M; done
        for id in 7 8; do holdfast quota set mine --user $id --size ${id}M; done; holdfast quota set mine --group 7 --size 9M
        holdfast credential create mine --volume mine --directory /team");
    volume.mount(room, "team", "mine", &format!("credential={}.pem", volume.join("mine").display()));
    for path in ["./d", "./d/f"] {
        let listed = volume.ok(&format!(
            "exec 9< $(which holdfast); cd -P team; env -u HOLDFAST_CREDENTIAL {AS_USER} /proc/self/fd/9 quota list {path} --json |
            jq -r '.[] | .kind, .path, .limit_bytes / 1048576' | xargs"
        ));
        assert_eq!(listed, "directory /team/d 3 user / 7 group / 9\n");
    }
    volume.unmount();
}

fn users_restore_their_own_files_through_a_limited_mount(room: &mut Room) {
    let mut volume = Volume::new(room, "own");
    volume.ok("holdfast volume set own --trash 1d; mkdir -m 1777 a/team; mkdir a/team/locked view
        touch a/outside a/team/foreign a/team/locked/f; chown 7 a/outside a/team/locked/f
        rm a/outside a/team/foreign a/team/locked/f; holdfast credential create home --volume own --directory /team");
    volume.mount(room, "team", "own", &format!("asyncdirs,credential={}.pem", volume.join("home").display()));
    // The user may be unable to reach the binary by its path.
    let as_user = |script: &str| {
        format!(
            "exec 9< $(which holdfast); cd -P team; env -u HOLDFAST_CREDENTIAL H=/proc/self/fd/9 {AS_USER} sh -ec '{script}'"
        )
    };
    volume.ok(&as_user("mkdir -p d/e; echo x > d/e/f; (cd d; seq -f %0200g 90 | xargs touch); rm -r d"));
    let restored = volume.ok(&as_user("test ! -e d; $H trash restore ./d >&2; cat d/e/f; ls d | wc -l"));
    assert_eq!((restored, volume.ok("cat a/team/d/e/f")), ("x\n91\n".into(), "x\n".into()));
    assert_eq!(volume.ok(&as_user("$H trash list . --json | jq -r .[].path")), "/team/locked/f\n");
    assert_eq!(volume.ok(&as_user("$H trash list --json | jq -r .[].path")), "/team/locked/f\n");
    for script in ["cd /; $H trash list", "cd /; $H quota list", "$H trash restore note"] {
        volume.fails(&as_user(script), "use --mine");
    }
    for command in ["trash restore", "snapshot list"] {
        volume.fails(&as_user(&format!("$H {command} note")), "write './note'");
    }
    assert_eq!(
        volume.ok(&as_user("echo x > note; rm note; $H trash restore --mine note --to old >&2; cat old")),
        "x\n"
    );
    volume.fails(&as_user("$H trash restore ./foreign"), "no matching entries");
    volume.fails(&as_user("$H trash restore ./locked/f"), "skipped 1 path");
    volume.ok(&as_user(
        "$H trash restore ./locked/f --to ./d/f; rm -r d/f d/e; mkdir d/e; $H trash restore ./d/e --yes; cat d/e/f",
    ));
    volume.fails(
        "unshare -m sh -ec 'mount -o bind,ro team/ view; holdfast trash restore --mine ./view/foreign'",
        "Read-only",
    );
    volume.ok("holdfast trash restore --mine ./team/foreign");

    volume.ok(
        "cd a/team; mkdir -m 777 shared; touch shared/f shared/g shared/h; chown 7 shared/f shared/g; rm -r shared",
    );
    for path in ["./shared", "./shared/f"] {
        volume.ok(&as_user(&format!("$H trash restore {path} | grep \"must restore it first\"; test ! -e shared")));
    }
    volume.ok(&as_user("$H trash restore ./shared/g --to ./g"));
    volume.ok("holdfast trash restore --mine ./team/shared");
    let shared = volume.ok(&as_user("$H trash restore ./shared --yes >&2; stat -c %u:%a shared; ls shared"));
    assert_eq!(shared, "0:777\nf\nh\n");
    volume.unmount();
}

fn a_limited_credential_gains_nothing_from_snapshots_trash_or_feed(room: &mut Room) {
    let mut volume = Volume::new(room, "limited");
    volume.ok("holdfast volume set limited --trash 1d --change-feed on; mkdir a/team
        echo x | tee a/secret a/team/own; chmod 600 a/secret
        holdfast snapshot create limited all; holdfast snapshot create limited/team own
        holdfast credential create team --volume limited --directory /team
        holdfast credential create squashed --volume limited --root-squash
        holdfast credential create whole --volume limited; holdfast credential create viewer --viewer");
    for name in ["team", "squashed"] {
        volume.mount(room, name, "limited", &format!("credential={}.pem", volume.join(name).display()));
    }
    assert_eq!(
        volume.ok("ls team/.snapshots; cat team/.snapshots/own/own squashed/.snapshots/all/team/own"),
        "own\nx\nx\n"
    );
    volume.fails("cat squashed/.snapshots/all/secret", DENIED);
    let handles =
        ["a/secret", "a/.snapshots", "a/.snapshots/all/secret"].map(|path| Exported::of(&volume.join(path)).unwrap());
    volume.ok("rm a/secret");
    assert_eq!(handles.map(|handle| errno(handle.open(&volume.join("team/")))), [libc::ESTALE; 3]);

    for command in ["trash list limited", "snapshot list limited", "quota list limited", "watch limited --once"] {
        volume.ok(&format!("holdfast {command} --credential whole.pem"));
        for name in ["team", "squashed", "viewer"] {
            volume.fails(&format!("holdfast {command} --credential {name}.pem"), "access denied");
        }
    }
    for command in [
        "trash restore limited/secret",
        "trash empty limited --yes",
        "snapshot create limited",
        "snapshot delete limited all --yes",
        "quota set limited --size 1",
        "volume set limited --mode read-only",
    ] {
        volume.fails(&format!("holdfast {command} --credential whole.pem"), "access denied");
    }
    assert_eq!(volume.query("volume show limited --credential viewer.pem", ".name"), "limited");
    assert_eq!(volume.query("volume show limited", ".mode, .snapshots, .trash_items"), "read-write 2 1");
    volume.unmount();
}
