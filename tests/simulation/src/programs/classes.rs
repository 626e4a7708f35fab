//! An operator changes codes, classes and compression while the other programs work.

use holdfast_proto::classes::STANDARD;
use holdfast_proto::control::{ChangeStorageRequest, ClassChange, FailureDomain};
use holdfast_proto::storage::Compression;

use super::names::directory;
use super::{Ask, Desk};
use crate::bucket::STORE;
use crate::machines::VOLUME;
use crate::packet::Request;

const PAUSE_MS: u64 = 2_000;
const COLD: &str = "cold";
const COMPRESSIONS: [Compression; 4] = [Compression::None, Compression::Lz4, Compression::Zstd, Compression::Inherit];

/// Runs until the programs are to stop. Any request may be refused, or take effect without an answer.
pub(crate) async fn work_on_classes(mut desk: Desk, ask: Ask) {
    let has_store = desk.truth().demands.has_store;
    if has_store {
        let (name, move_to) = (STANDARD.to_owned(), Some(COLD.to_owned()));
        for change in [in_store(&mut desk), ClassChange { name, move_to, after_s: Some(1), ..ClassChange::default() }] {
            let request =
                ChangeStorageRequest { name: VOLUME.to_owned(), set_class: Some(change), ..Default::default() };
            let _ = ask(Request::ChangeStorage(request)).await;
        }
        desk.pause(8 * PAUSE_MS).await;
    }
    while desk.goes_on() {
        let _ = ask(Request::ChangeStorage(change(&mut desk))).await;
        desk.pause(PAUSE_MS).await;
        let (inode, class) = (directory(&mut desk), u32::from(desk.random.chance(50)));
        let compression = COMPRESSIONS.get(desk.random.index(6)).copied();
        let _ = desk.fs.set_storage(&[inode], Some(class), compression).await;
    }
}

fn in_store(desk: &mut Desk) -> ClassChange {
    let (name, store, recalls_on_read) = (COLD.to_owned(), Some(STORE.to_owned()), Some(desk.random.chance(50)));
    ClassChange { name, store, recalls_on_read, allows_plaintext: true, ..ClassChange::default() }
}

fn change(desk: &mut Desk) -> ChangeStorageRequest {
    let layouts = desk.truth().demands.layouts;
    let (data_shards, parity_shards, zones_count) = layouts[desk.random.index(layouts.len())];
    let class = |name: &str| ClassChange {
        name: name.to_owned(),
        data_shards: Some(data_shards),
        parity_shards: Some(parity_shards),
        zones_count: Some(zones_count),
        failure_domain: FailureDomain::Host.into(),
        ..ClassChange::default()
    };
    let mut request = ChangeStorageRequest { name: VOLUME.to_owned(), ..ChangeStorageRequest::default() };
    request.compression = COMPRESSIONS[..3].get(desk.random.index(5)).map(|it| (*it).into());
    let has_store = desk.truth().demands.has_store;
    match desk.random.below(7) {
        _ if has_store && desk.random.chance(30) => request.set_class = Some(in_store(desk)),
        0 | 1 => request.set_class = Some(ClassChange { move_to: Some(String::new()), ..class(STANDARD) }),
        2 | 3 => request.set_class = Some(ClassChange { store: has_store.then(String::new), ..class(COLD) }),
        4 | 5 => {
            let (move_to, after_s) = (Some(COLD.to_owned()), Some(1 + desk.random.below(4)));
            request.set_class = Some(ClassChange { move_to, after_s, ..class(STANDARD) });
        }
        _ => request.remove_class = Some(COLD.to_owned()),
    }
    request
}
