//! The default memory limit, from the host's memory and the limits of this process's control groups.

use std::fs::read_to_string;
use std::path::Path;

/// Half of what the process may use. The rest is for the Raft log, leases, and the leaves that change while a snapshot is written.
/// There is no limit if `/proc` cannot be read.
pub(crate) fn default_limit_bytes() -> u64 {
    usable_bytes(Path::new("/")).map_or(u64::MAX, |bytes| bytes / 2)
}

fn usable_bytes(root: &Path) -> Option<u64> {
    let groups = read_to_string(root.join("proc/self/cgroup")).unwrap_or_default();
    groups.lines().filter_map(|line| group_limit_bytes(root, line)).chain(installed_bytes(root)).min()
}

fn installed_bytes(root: &Path) -> Option<u64> {
    let text = read_to_string(root.join("proc/meminfo")).ok()?;
    let total = text.lines().find_map(|line| line.strip_prefix("MemTotal:")?.strip_suffix("kB"))?;
    total.trim().parse::<u64>().ok()?.checked_mul(1024)
}

/// The lowest limit of a control group and its ancestors. `line` is `ID:CONTROLLERS:/PATH`, without controllers in version 2.
fn group_limit_bytes(root: &Path, line: &str) -> Option<u64> {
    let (controllers, group) = line.split_once(':')?.1.split_once(":/")?;
    let (mount, file) = match controllers {
        "" => ("sys/fs/cgroup", "memory.max"),
        "memory" => ("sys/fs/cgroup/memory", "memory.limit_in_bytes"),
        _ => return None,
    };
    let limit = |group: &Path| read_to_string(root.join(mount).join(group).join(file)).ok()?.trim().parse().ok();
    Path::new(group).ancestors().filter_map(limit).min()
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
