//! Notes on clients that lack this release's defaults until they are upgraded or mounted again, or that fail their cache group.

use holdfast_proto::control::Levels;

use super::problem::{Grade, Problem};

pub(super) fn of_levels(levels: &Levels) -> impl Iterator<Item = Problem> {
    let note = |kind, advice: &str, clients: &[String]| {
        (!clients.is_empty()).then(|| Grade::Note.of(kind, format!("{advice}: {}", clients.join(", "))))
    };
    let upgrade =
        "these clients run an older release; use 'holdfast upgrade-mount DIR' for a mount, and restart any other";
    let remount = "an older release made these mounts, and they keep its mount flags; unmount and mount them again";
    let sharing =
        "these members of cache groups have trouble, so more reads go to the datanodes; see 'holdfast client list'";
    [
        note("older_clients", upgrade, &levels.older_clients),
        note("older_mounts", remount, &levels.older_mounts),
        note("cache_group", sharing, &levels.troubled_members),
    ]
    .into_iter()
    .flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_client_is_named_with_its_remedy() {
        let levels =
            Levels { older_clients: vec!["a".into(), "b".into()], older_mounts: vec!["c".into()], ..Levels::default() };
        let [upgrade, remount] = <[Problem; 2]>::try_from(Vec::from_iter(of_levels(&levels))).unwrap();
        assert!(upgrade.text.contains("upgrade-mount") && upgrade.text.ends_with(": a, b"), "{upgrade:?}");
        assert!(remount.text.ends_with("mount them again: c"), "{remount:?}");
        assert_eq!(of_levels(&Levels::default()).count(), 0);
    }
}
