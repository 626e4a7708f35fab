//! `holdfast du` and `holdfast rm`. The checks are in `walks.sh`.

use holdfast_tests::{Claim, Room, claims, suite_folder};

use super::Volume;

pub(super) const CLAIMS: &[Claim] = &claims![
    180 => du_and_rm_agree_with_coreutils,
];

fn du_and_rm_agree_with_coreutils(room: &mut Room) {
    let mut volume = Volume::new(room, "walks");
    volume.ok(&format!("bash '{}'", suite_folder!().join("walks.sh").display()));
    volume.unmount();
}
