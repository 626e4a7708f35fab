//! Lists and removes names in batches, while other programs replace them and move their directories (decision 27).

use std::collections::BTreeMap;

use holdfast_proto::volume::query::Subject;
use holdfast_proto::volume::{Query, Removal, RemovedName, Requester, TreePosition};

use super::Desk;
use super::names::directory;

/// Runs until the programs are to stop.
pub(crate) async fn remove_in_batches(mut desk: Desk) {
    while desk.goes_on() {
        // The directories need not be below the top.
        let [top, one, other] = [(); 3].map(|()| directory(&mut desk).0);
        let mut names = list(&desk, one).await.unwrap_or_default();
        names.extend(list(&desk, other).await.unwrap_or_default());
        let shared = desk.features().shared_names();
        names.retain(|it| shared.iter().any(|name| it.name == *name) && desk.random.chance(50));
        desk.pause(1500).await;
        let _ = desk.fs.remove_names(Removal { names, requester: root_below(top), ..Removal::default() }).await;
    }
}

pub(super) fn root_below(top: u64) -> Option<Requester> {
    Some(Requester { top, ..Requester::default() })
}

pub(super) async fn list(desk: &Desk, parent: u64) -> Option<Vec<RemovedName>> {
    let low = desk.truth().observed;
    let positions = vec![TreePosition { directory: parent, ..TreePosition::default() }];
    let query =
        Query { subject: Some(Subject::TreeNames(true)), requester: root_below(parent), positions, ..Query::default() };
    let entries = desk.fs.report(query).await.ok()?.listings.pop()?.entries;
    let seen: BTreeMap<_, _> = entries.iter().map(|it| (it.name.to_vec(), it.inode)).collect();
    desk.truth().listed(low, parent, &seen);
    let names = entries.into_iter().map(|it| RemovedName {
        parent,
        name: it.name,
        inode: it.inode,
        is_directory: it.is_directory,
    });
    Some(names.collect())
}
