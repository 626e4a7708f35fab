//! The resources of the host that this process may use.

use std::fs::read_to_string;
use std::path::Path;

use nix::sys::resource::{Resource, getrlimit};
use procfs_core::{FromRead as _, ProcessCGroup, ProcessCGroups};

/// The host's memory, or the limit of a control group if that is lower. `None` if `/proc` cannot be read.
#[must_use]
pub fn memory_bytes() -> Option<u64> {
    usable_bytes(Path::new("/"))
}

pub(crate) fn descriptors_max() -> u64 {
    getrlimit(Resource::RLIMIT_NOFILE).map_or(0, |(soft, _)| soft)
}

fn usable_bytes(root: &Path) -> Option<u64> {
    let groups = ProcessCGroups::from_file(root.join("proc/self/cgroup")).map(|it| it.0).unwrap_or_default();
    groups.iter().filter_map(|group| group_limit_bytes(root, group)).chain(installed_bytes(root)).min()
}

/// procfs-core requires fields that gVisor omits, such as `Slab`.
fn installed_bytes(root: &Path) -> Option<u64> {
    let text = read_to_string(root.join("proc/meminfo")).ok()?;
    let total = text.lines().find_map(|line| line.strip_prefix("MemTotal:")?.strip_suffix("kB"))?;
    total.trim().parse::<u64>().ok()?.checked_mul(1024)
}

/// The lowest limit of a control group and its ancestors. Version 2 names no controllers.
fn group_limit_bytes(root: &Path, group: &ProcessCGroup) -> Option<u64> {
    let (mount, file) = match &group.controllers[..] {
        [] => ("sys/fs/cgroup", "memory.max"),
        [only] if only == "memory" => ("sys/fs/cgroup/memory", "memory.limit_in_bytes"),
        _ => return None,
    };
    let limit = |group: &Path| read_to_string(root.join(mount).join(group).join(file)).ok()?.trim().parse().ok();
    Path::new(group.pathname.strip_prefix('/')?).ancestors().filter_map(limit).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_of_the_hosts_memory_and_the_limits_of_enclosing_control_groups_counts() {
        let root = tempfile::tempdir().unwrap();
        for (file, text, expected) in [
            ("proc/self/cgroup", "4:memory:/container\n3:cpu:/\n0::/slice/service\n", None),
            ("proc/meminfo", "MemTotal:       8 kB\nMemFree: 1 kB\n", Some(8192)),
            ("sys/fs/cgroup/slice/service/memory.max", "max\n", Some(8192)),
            ("sys/fs/cgroup/other/memory.max", "1\n", Some(8192)),
            ("sys/fs/cgroup/slice/memory.max", "5000\n", Some(5000)),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", "4000\n", Some(4000)),
        ] {
            let path = root.path().join(file);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
            assert_eq!(usable_bytes(root.path()), expected, "with {file}");
        }
    }
}
