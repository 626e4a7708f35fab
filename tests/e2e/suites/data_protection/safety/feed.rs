//! `holdfast watch` prints every change, or a gap.

use std::fs::{File, Permissions};
use std::os::unix::fs::PermissionsExt as _;

use holdfast_tests::{Claim, Room, claims};

use super::Volume;

pub(super) const CLAIMS: &[Claim] = &claims![
    60 => a_watch_shows_the_changes_of_all_mounts_and_resumes,
    180 => missed_changes_are_reported_as_a_gap,
];

fn a_watch_shows_the_changes_of_all_mounts_and_resumes(room: &mut Room) {
    let mut volume = Volume::new(room, "fed");
    volume.fails("holdfast watch fed", "--change-feed on");
    volume.ok("holdfast volume set fed --change-feed on; mkdir a/d");
    let watch = volume.spawn("holdfast watch ./a/d");
    watch.wait_for_line("position");
    volume.ok("mkdir 'b/d/two\nlines'");
    let line = watch.wait_for_line(r"fed/d/two\nlines/");
    assert!(watch.stop());
    assert_eq!(volume.query("client list fed", "length"), "2");

    volume
        .ok("echo x > b/d/f; sync b/d/f; chmod 600 a/d/f; mv a/d/f a/dd; rm b/dd; ln -s x b/d/l; rm a/d/l; mkdir a/e");
    let resume = format!("watch fed/d --once --cursor {}", line.split(' ').next().unwrap());
    assert_eq!(
        volume.query(&resume, ".event, .old_path, .path | values"),
        "position create /d/f write /d/f attributes /d/f rename /d/f /dd create /d/l delete /d/l position"
    );
    volume.unmount();
}

fn missed_changes_are_reported_as_a_gap(room: &mut Room) {
    let mut volume = Volume::new(room, "gaps");
    volume.ok("holdfast volume set gaps --change-feed on");
    let resume = format!("watch gaps/d --once --cursor {}", volume.query("watch gaps --once", ".cursor"));
    let watch = volume.spawn("holdfast watch gaps");
    watch.wait_for_line("position");
    volume.ok("holdfast volume set gaps --change-feed off; mkdir a/d");
    watch.wait_for_line("the change feed is off");
    volume.ok("holdfast volume set gaps --change-feed on; mkdir a/d/seen");
    assert_eq!(volume.query(&resume, ".reason, .path | values"), "unrecorded /d/seen");

    volume.ok("mkdir b/busy");
    let file = File::create(volume.join("b/busy/f")).unwrap();
    (0..1 << 16).for_each(|round| file.set_permissions(Permissions::from_mode(0o600 | round & 1)).unwrap());
    drop(file);
    volume.ok("holdfast sync b/; mkdir a/d/last");
    assert_eq!(volume.query(&resume, ".reason, .path | values"), "overflow /d/last");
    volume.unmount();
}
