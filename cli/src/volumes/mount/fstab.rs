//! Finds the options `suid` and `dev` of a mount in fstab. mount(8) takes them for defaults, and does not pass them to a helper.

use std::path::Path;

/// Those of the line with this source and mount point.
pub(super) fn omitted_options(source: &str, target: &Path) -> Vec<String> {
    let table = std::fs::read("/etc/fstab").unwrap_or_default();
    omitted_in(&String::from_utf8_lossy(&table), source, target)
}

fn omitted_in(table: &str, source: &str, target: &Path) -> Vec<String> {
    let unescape = |field: &str| field.replace(r"\040", " ").replace(r"\011", "\t").replace(r"\134", r"\");
    let mut lines = table.lines().map(|line| Vec::from_iter(line.split_ascii_whitespace().map(unescape)));
    let options = lines.find_map(|fields| match &fields[..] {
        [from, to, _, options, ..] if from == source && Path::new(to) == target => Some(options.clone()),
        _ => None,
    });
    options.unwrap_or_default().split(',').filter(|it| ["suid", "dev"].contains(it)).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_line_of_the_same_source_and_mount_point_counts() {
        let table = "#h/v /a holdfast dev\nh/v /a/ holdfast _netdev,suid 0 0\n\nh/v /b\\040c holdfast defaults,dev";
        let found = |source, target: &str| omitted_in(table, source, target.as_ref()).join(",");
        assert_eq!([found("h/v", "/a"), found("h/v", "/b c"), found("h/w", "/a")], ["suid", "dev", ""]);
    }
}
