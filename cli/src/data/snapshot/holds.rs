//! `holdfast snapshot hold` and `release`.

use anyhow::{Result, bail, ensure};
use holdfast_mirror::{hold_lasting, holds};
use holdfast_proto::volume::manage::Change;
use holdfast_proto::volume::{Snapshot, SnapshotHold};
use serde_json::{Value, json};

use crate::common::admin::print;
use crate::common::place::Place;
use crate::common::version::Version;

pub(super) async fn hold(place: &Place, found: &Version, tag: &str, json: bool) -> Result<()> {
    let (snapshot, name, top) = (&found.snapshot, &found.snapshot.name, found.show_top(place));
    hold_lasting(&place.fs, snapshot, tag).await?;
    ensure!(
        !on(&holds(&place.fs).await?, snapshot).is_empty(),
        "volume '{}' does not support holds yet; finish the upgrade of its metanodes (see 'holdfast status')",
        place.volume
    );
    print(json, json!({ "held": name, "tag": tag }), format!("snapshot '{name}' of {top} has the hold '{tag}'"))
}

pub(super) async fn release(place: &Place, found: &Version, tag: &str, json: bool) -> Result<()> {
    let (all, name, top) = (on(&holds(&place.fs).await?, &found.snapshot), &found.snapshot.name, found.show_top(place));
    let (chosen, others): (Vec<_>, Vec<_>) = all.into_iter().partition(|it| it.is_lasting && it.name == tag);
    if chosen.is_empty() {
        let others = show(&others).map(|it| format!("; it is held by {it}")).unwrap_or_default();
        bail!("snapshot '{name}' of {top} has no hold '{tag}' to release{others}");
    }
    end(place, chosen).await?;
    print(
        json,
        json!({ "released": name, "tag": tag }),
        format!("released the hold '{tag}' on snapshot '{name}' of {top}"),
    )
}

pub(super) async fn end(place: &Place, holds: Vec<SnapshotHold>) -> Result<()> {
    for hold in holds {
        place.fs.manage(Change::ReleaseSnapshot(hold)).await?;
    }
    Ok(())
}

pub(super) fn on(all: &[SnapshotHold], snapshot: &Snapshot) -> Vec<SnapshotHold> {
    all.iter().filter(|it| it.snapshot == snapshot.id).cloned().collect()
}

/// `None` if there are none.
pub(super) fn show(holds: &[SnapshotHold]) -> Option<String> {
    let one = |it: &SnapshotHold| {
        if it.is_lasting { it.name.clone() } else { format!("{} (client {})", it.name, it.session) }
    };
    (!holds.is_empty()).then(|| Vec::from_iter(holds.iter().map(one)).join(", "))
}

pub(super) fn json_of(holds: &[SnapshotHold]) -> Value {
    holds.iter().map(|it| json!({ "tag": it.name, "session": (!it.is_lasting).then_some(it.session) })).collect()
}
