//! The limits of one volume. The library makes the many calls up to a limit, and a command or system call the one beyond.

use std::fs;

use holdfast_client::{FileSystem, MountConfig};
use holdfast_common::InodeId;
use holdfast_proto::volume::manage::Change;
use holdfast_proto::volume::{Account, AccountKind, Quota, Schedule, Snapshot};
use holdfast_tests::posix::errno;
use holdfast_tests::{Claim, Room, claims};
use tokio::runtime::Runtime;

use super::{Volume, call_many};

pub(super) const CLAIMS: &[Claim] = &claims![
    60 => volume_names_and_classes_reach_their_limits,
];

pub(super) const LONG_CLAIMS: &[Claim] = &claims![
    60 => a_volume_takes_256_schedules,
    900 => a_volume_takes_16384_snapshots,
    900 => a_volume_takes_65536_quotas,
    900 => a_volume_takes_4096_export_holds,
    1800 => a_file_takes_1048576_names,
];

/// Makes `count` calls through one session.
fn call_library<F>(volume: &Volume<'_>, count: usize, call: impl Fn(FileSystem, usize) -> F + Send + Sync + 'static)
where
    F: Future<Output = ()> + Send,
{
    let runtime = Runtime::new().unwrap();
    let fs = runtime.block_on(FileSystem::mount(MountConfig::new(&volume.volmgr, volume.name).unwrap())).unwrap();
    let shared = fs.clone();
    call_many(&runtime, count, move |number| call(shared.clone(), number));
    runtime.block_on(fs.shutdown()).unwrap();
}

fn manage_many(volume: &Volume<'_>, count: usize, change: impl Fn(usize) -> Change + Send + Sync + 'static) {
    call_library(volume, count, move |fs, number| {
        let change = change(number);
        async move { _ = fs.manage(change).await.unwrap() }
    });
}

fn volume_names_and_classes_reach_their_limits(room: &mut Room) {
    let (name, class) = ("v".repeat(63), "c".repeat(30));
    let volume = Volume::new(room.cluster(), &name);
    volume.fails(&format!("holdfast volume create {name}v"), "63");
    volume.fails(&format!("holdfast volume set {name} --rename {name}v"), "63");

    volume.fails(&format!("holdfast class set {name} {class}100"), "32");
    // The default class is the sixteenth.
    volume.ok(&format!("for number in {{10..24}}; do holdfast class set {name} {class}$number --code 1+1; done"));
    volume.ok(&format!(
        "holdfast storage set ./a/d --class {class}24; head -c 1M /dev/urandom > a/d/file; sync a/d/file"
    ));
    volume.ok(&format!("holdfast class remove {name} {class}10"));
    volume.fails(&format!("holdfast class set {name} surplus"), "16 classes");
    volume.remove_all();
}

/// Creates 256 directories, because the snapshots and schedules of one directory change one at a time.
fn directories(volume: &Volume<'_>) -> [u64; 256] {
    let numbers = volume.ok("mkdir b/d/{1..256}; stat -c %i a/d/*");
    Vec::from_iter(numbers.lines().map(|it| it.parse().unwrap())).try_into().unwrap()
}

fn a_volume_takes_256_schedules(room: &mut Room) {
    let volume = Volume::new(room.cluster(), "schedules");
    let directories = directories(&volume);
    manage_many(&volume, 256, move |number| {
        let name = format!("{number:05}{}", "文".repeat(65));
        Change::SetSchedule(Schedule { directory: directories[number], name, period_s: 1 << 30, keep_count: 1 })
    });
    let named = |length| format!("holdfast snapshot schedule schedules {} --every 1d --keep 1", "n".repeat(length));
    volume.fails(&named(201), "200 bytes");
    volume.fails(&named(200), "256 schedules");
    volume.fails("holdfast snapshot schedule schedules surplus --every 1d --keep 1", "256 schedules");
    volume.wait_for("snapshot list schedules", "length == 257");
    volume.finish();
}

fn a_volume_takes_16384_snapshots(room: &mut Room) {
    let volume = Volume::new(room.cluster(), "snapshots");
    let directories = directories(&volume);
    manage_many(&volume, 16_383, move |number| {
        let name = format!("{number:06}{}", "文".repeat(83));
        Change::TakeSnapshot(Snapshot { directory: directories[number % 256], name, ..Snapshot::default() })
    });
    volume.fails("holdfast snapshot create snapshots surplus", "16,384 snapshots");
    assert_eq!(volume.query("snapshot list snapshots", "length"), "16384");
    assert_eq!(fs::read_dir(volume.join("b/d/1/.snapshots")).unwrap().count(), 64);
    volume.ok("holdfast snapshot delete snapshots first --yes; holdfast snapshot create snapshots surplus");
    volume.finish();
}

fn a_volume_takes_65536_quotas(room: &mut Room) {
    let volume = Volume::new(room.cluster(), "quotas");
    manage_many(&volume, 65_536 - Volume::QUOTAS, |number| {
        let kind = [AccountKind::User, AccountKind::Group][number % 2].into();
        let account = Some(Account { kind, id: u64::from(u32::MAX) - 1 - number as u64 });
        Change::SetQuota(Quota { account, limit_bytes: u64::MAX, limit_inodes: u64::MAX, ..Quota::default() })
    });
    volume.fails("holdfast quota set quotas --user 1 --size 1G", "65,536 quotas");
    assert_eq!(volume.query("quota list quotas", "length >= 65536"), "true");
    volume.ok("echo data > a/d/file");
    volume.remove_all();
}

fn a_volume_takes_4096_export_holds(room: &mut Room) {
    let volume = Volume::new(room.cluster(), "holds");
    let export = "holdfast volume export-metadata holds";
    for _ in 0..16 {
        volume.ok(&format!("seq 256 | xargs -P 8 -n 1 {export} > /dev/null"));
    }
    // The export succeeds without a hold, and says so.
    volume.ok(&format!("{export} surplus 2>&1 | grep 'not protected.*too many holds'"));
    assert_eq!(volume.query("volume holds holds", ".holds | length"), "4096");
    volume.remove_all();
}

fn a_file_takes_1048576_names(room: &mut Room) {
    let volume = Volume::new(room.cluster(), "links");
    let number = |path| InodeId(volume.ok(&format!("stat -c %i {path}")).trim().parse().unwrap());
    volume.ok("touch a/d/file");
    let (directory, file) = (number("a/d"), number("a/d/file"));
    call_library(&volume, (1 << 20) - 1, move |fs, name| async move {
        fs.link(file, directory, name.to_string().as_bytes()).await.unwrap();
    });
    assert_eq!(errno(fs::hard_link(volume.join("a/d/file"), volume.join("a/d/surplus"))), libc::EMLINK);
    assert_eq!(volume.ok("stat -c %h b/d/file"), "1048576\n");
    volume.ok("holdfast snapshot create links full; rm a/d/0; ln a/d/file a/d/surplus");
    volume.finish();
}
