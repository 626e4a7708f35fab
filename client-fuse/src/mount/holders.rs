//! Processes and mounts that keep a mount busy. Nothing here touches the mount itself, and the look is over after a
//! while whatever happens: a process that hangs can make reading its `/proc/PID/maps` hang.

use crate::mountinfo::{self, MountEntry};
use crate::proc::{describe, number_in, processes};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Sender};
use std::time::{Duration, Instant};

/// Longest search: a process may hang in a way that hangs its observers.
const LOOK_LIMIT: Duration = Duration::from_secs(3);
/// Most holders named.
const HOLDERS_MAX: usize = 16;

/// Finds the holders of `mount` as far as the time allows; one line for each process.
pub(super) fn of(mount: &MountEntry) -> Vec<String> {
    let (sender, found) = mpsc::channel();
    let mount = mount.clone();
    crate::patience::spawn("holdfast-holders", move || look(&mount, &sender));
    let end = Instant::now() + LOOK_LIMIT;
    // The sender is dropped when the look is over.
    let next = || found.recv_timeout(end.saturating_duration_since(Instant::now())).ok();
    std::iter::from_fn(next).take(HOLDERS_MAX).collect()
}

fn look(mount: &MountEntry, found: &Sender<String>) {
    for below in mountinfo::read().unwrap_or_default().into_iter().filter(|other| other.parent == mount.id) {
        let _ = found.send(format!("another file system is mounted at {}", below.point.display()));
    }
    let mut unclear = Vec::new();
    for pid in processes() {
        match links(pid, mount) {
            Some(holding) => _ = found.send(format!("{} {holding}", describe(pid))),
            None => unclear.push(pid),
        }
    }
    // Last, because this is what can hang.
    for pid in unclear.into_iter().filter(|pid| maps(*pid, mount)) {
        let _ = found.send(format!("{} has a memory-mapped file there", describe(pid)));
    }
}

/// The use that a process's links show. readlink(2) there answers from the kernel's own memory.
fn links(pid: u32, mount: &MountEntry) -> Option<String> {
    let proc = PathBuf::from(format!("/proc/{pid}"));
    let target = |link: &str| fs::read_link(proc.join(link)).ok().filter(|path| path.starts_with(&mount.point));
    if let Some(path) = target("cwd") {
        return Some(format!("has its working directory in {}", path.display()));
    }
    if target("root").is_some() {
        return Some("has its root directory there".to_owned());
    }
    if let Some(path) = target("exe") {
        return Some(format!("is executing {}", path.display()));
    }
    let files = fs::read_dir(proc.join("fdinfo")).ok()?;
    files.filter_map(|entry| Some(entry.ok()?.file_name())).find_map(|number| {
        // A path does not tell for sure through which mount the file was opened.
        let info = fs::read(proc.join("fdinfo").join(&number)).ok()?;
        (number_in(&info, "mnt_id:") == Some(mount.id)).then(|| {
            let path = fs::read_link(proc.join("fd").join(&number)).unwrap_or_default();
            format!("has {} open", path.display())
        })
    })
}

fn maps(pid: u32, mount: &MountEntry) -> bool {
    let list = fs::read(Path::new("/proc").join(pid.to_string()).join("maps")).unwrap_or_default();
    maps_device(&list, &format!("{:02x}:{:02x}", mount.device.major, mount.device.minor))
}

/// Whether `/proc/PID/maps` has a mapping of a file of this device: `7f00-7f01 r--p 00000000 00:34 99 /path`.
fn maps_device(list: &[u8], device: &str) -> bool {
    list.split(|byte| *byte == b'\n').any(|line| {
        let mut fields = line.split(|byte| *byte == b' ');
        fields.nth(3) == Some(device.as_bytes())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mapping_is_known_by_its_device() {
        let list = b"55d0-55d1 r--p 00000000 fe:00 12 /usr/bin/x\n7f00-7f01 rw-s 00000000 00:34 99 /mnt/demo/db\n";
        assert!(maps_device(list, "00:34"));
        assert!(!maps_device(list, "00:35"));
        assert!(!maps_device(b"", "00:34"));
    }
}
