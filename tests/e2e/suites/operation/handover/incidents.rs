//! A mount meets a logout, stray files, a renamed volume and a hung worker.

use super::crashes::WITHOUT_RESEND;
use super::{Kept, PATIENCE, text};
use crate::site::Site;
use holdfast_tests::posix::write_synced;
use holdfast_tests::wait::for_state;
use holdfast_tests::{Claim, Cluster, Room, claims, processes};
use nix::sys::signal::Signal::{SIGCONT, SIGHUP, SIGKILL, SIGSTOP, SIGTERM};
use std::path::PathBuf;
use std::{fs, thread};

pub(super) fn claims() -> Vec<Claim> {
    claims![
        120 => the_signals_of_a_logout_flush_in_either_order,
        120 => entries_of_the_mount_point_are_hidden_with_a_warning,
        240 => a_hung_worker_is_replaced_but_not_a_waiting_one_or_a_frozen_mount,
        240 => a_mount_follows_its_renamed_volume_and_directory,
    ]
    .to_vec()
}

fn the_signals_of_a_logout_flush_in_either_order(room: &mut Room) {
    for signals in [[SIGTERM, SIGHUP], [SIGHUP, SIGTERM]] {
        let (mut kept, data) = (Kept::by(room, "env --default-signal=HUP", "rw"), vec![7; 3_000_000]);
        fs::write(kept.point.join("file"), &data).unwrap();
        assert!(signals.iter().all(|signal| processes::signal(kept.keeper.pid(), *signal)));
        assert_eq!(kept.keeper.exit_code(), Some(0));
        assert!(fs::read(kept.other.join("file")).unwrap() == data);
        fs::remove_file(kept.other.join("file")).unwrap();
    }
}

fn entries_of_the_mount_point_are_hidden_with_a_warning(room: &mut Room) {
    let site = Site::of(room.cluster());
    site.ok("mkdir m; echo mine > m/stray.log");
    site.fails("holdfast mount $HOLDFAST_VOLMGR/demo m -o credential=m/stray.log", "outside the mount point");
    let output = site.ok("holdfast mount $HOLDFAST_VOLMGR/demo m 2>&1; test ! -e m/stray.log; holdfast umount m");
    assert!(output.contains("is not empty") && output.contains("stray.log"), "{output}");
    assert_eq!(site.ok("cat m/stray.log"), "mine\n");
}

fn a_hung_worker_is_replaced_but_not_a_waiting_one_or_a_frozen_mount(room: &mut Room) {
    let mut mounts = [(); 3].map(|()| Kept::new(room, "rw"));
    let ([hung, waiting, frozen], workers) = (&mounts, mounts.each_ref().map(Kept::worker));
    write_synced(&hung.point.join("file"), b"synced").unwrap();
    let mut paused = Vec::from_iter((0..3).map(|index| room.cluster().pid("metanode", index).unwrap()));
    paused.extend([frozen.keeper.pid(), frozen.worker()]);
    assert!(paused.iter().all(|pid| processes::signal(*pid, SIGSTOP)));
    let directory = waiting.point.join("directory");
    let caller = thread::spawn(move || fs::create_dir(directory));
    processes::signal(hung.worker(), SIGSTOP);
    hung.keeper.wait_for_line("hangs, and was killed");
    assert!(paused.iter().all(|pid| processes::signal(*pid, SIGCONT)));
    for_state("the mount works again", PATIENCE, || fs::read(hung.point.join("file")).is_ok_and(|it| it == b"synced"));
    caller.join().unwrap().unwrap();
    assert_eq!([waiting.worker(), frozen.worker()], workers[1..]);
    assert!(!waiting.keeper.output().contains("does not respond"));
    mounts.iter_mut().for_each(Kept::unmount);
}

fn a_mount_follows_its_renamed_volume_and_directory(room: &mut Room) {
    room.drop_cluster();
    let cluster = Cluster::start(&["--secure"]);
    let site = Site::of(&cluster);
    site.ok("holdfast volume create v-first; cp $HOLDFAST_CREDENTIAL admin.pem
        holdfast credential create client --volume v-first; holdfast credential create service --service 'v-*'");
    let mount = |source, wrapper, credential: &str| {
        let option = format!("credential={}/{credential}.pem", site.path().display());
        Kept::of(Site::of(&cluster), source, PathBuf::new(), wrapper, &option)
    };
    let (mut admin, mut service) = (mount("v-first", "", "admin"), mount("v-first", "", "service"));
    admin.site.ok("mkdir m/d; echo data | tee m/file > m/d/file; holdfast sync m");
    let mut client = mount("v-first/d", WITHOUT_RESEND, "client");
    admin.site.ok("mv m/d m/moved; mkdir m/d; holdfast volume set v-first --rename v-second");
    admin.upgrade();
    site.ok("holdfast volume create v-first");
    for kept in [&admin, &service, &client] {
        kept.upgrade();
        kept.crash();
        assert_eq!(text(&kept.point.join("file")), "data\n");
    }
    site.ok("holdfast volume set v-second --rename private");
    for_state("the service has lost the volume", PATIENCE, || fs::read(service.point.join("file")).is_err());
    service.site.fails("holdfast upgrade-mount m", "does not cover");
    service.unmount();
    client.unmount();
    site.ok("holdfast volume delete private --yes --force");
    processes::signal(admin.worker(), SIGKILL);
    admin.keeper.wait_for_line("the volume was deleted");
    assert_eq!(admin.keeper.exit_code(), Some(32));
}
