//! Holdfast's mounts, as the kernel lists them in /proc/self/mountinfo (proc(5)). Nothing here touches a mounted path, which may hang.

use std::path::{Path, PathBuf};

use holdfast_control::Volmgrs;

/// A mounted volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Line {
    /// `major:minor` of its device.
    pub(crate) device: String,
    pub(crate) point: PathBuf,
    /// `HOST[:PORT][,HOST...]/VOLUME`.
    pub(crate) source: String,
}

/// All that are mounted here, the topmost last.
pub(crate) fn read() -> std::io::Result<Vec<Line>> {
    Ok(parse(&std::fs::read_to_string("/proc/self/mountinfo")?))
}

/// Volume managers, volume and directory that a source names: `HOST[:PORT][,HOST...]/VOLUME[/SUBDIR]`.
pub(crate) fn parts_of(source: &str) -> Option<(&str, &str, &str)> {
    let mut parts = source.splitn(3, '/');
    Some((volmgrs_of(parts.next()?), parts.next()?, parts.next().unwrap_or_default()))
}

/// The part of a source before the first slash, without the colon of the NFS form `host:/volume`. An IPv6 address may end in one.
pub(crate) fn volmgrs_of(hosts: &str) -> &str {
    hosts.strip_suffix(':').filter(|_| hosts.parse::<Volmgrs>().is_err()).unwrap_or(hosts)
}

fn parse(text: &str) -> Vec<Line> {
    let line = |line: &str| {
        let (mount, file_system) = line.split_once(" - ")?;
        let (mut mount, mut file_system) = (mount.split(' ').skip(2), file_system.split(' '));
        let (device, point) = (mount.next()?, mount.nth(1)?);
        let is_ours = file_system.next() == Some("fuse.holdfast");
        let source = file_system.next().filter(|_| is_ours)?.to_owned();
        Some(Line { device: device.to_owned(), point: unescaped(point).into(), source })
    };
    text.lines().filter_map(line).collect()
}

/// Space, tab, newline and backslash stand as octal numbers.
fn unescaped(text: &str) -> String {
    [("\\040", " "), ("\\011", "\t"), ("\\012", "\n"), ("\\134", "\\")]
        .iter()
        .fold(text.to_owned(), |text, (escaped, plain)| text.replace(escaped, plain))
}

/// The volume mounted at a path; of several over each other the one that is seen.
pub(crate) fn at(path: &Path) -> std::io::Result<Option<Line>> {
    let path = std::path::absolute(path)?;
    Ok(read()?.into_iter().rev().find(|line| line.point == path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_volumes_are_listed_with_device_place_and_source() {
        let text = "\
36 35 98:0 / / rw,noatime shared:1 - ext4 /dev/root rw
44 36 0:52 / /mnt/my\\040files rw,nosuid shared:9 - fuse.holdfast 10.0.0.1:7400/photos rw,user_id=0
45 36 0:53 / /mnt/other rw - fuse.sshfs host:/x rw
";
        let line = Line { device: "0:52".into(), point: "/mnt/my files".into(), source: "10.0.0.1:7400/photos".into() };
        assert_eq!(parse(text), [line]);
    }

    #[test]
    fn a_colon_before_the_volume_is_optional() {
        for (hosts, volmgrs) in
            [("h:", "h"), ("a,b:7:", "a,b:7"), ("[::1]:", "[::1]"), ("::1:", "::1"), ("fd::", "fd::")]
        {
            assert_eq!(parts_of(&format!("{hosts}/v/a/b")), Some((volmgrs, "v", "a/b")));
        }
    }
}
