//! An operator, who makes volumes, restores and deletes them again while everybody else works.

use std::time::Duration;

use holdfast_client::CallFailed;
use holdfast_common::{Incarnation, NodeId};
use holdfast_proto::control::{CreateVolumeRequest, RestoreVolumeRequest, Volume, VolumeState};
use holdfast_proto::meta::mutation::Op;
use holdfast_proto::meta::{Code, Configure, MutateRequest, Mutation};
use holdfast_proto::record::TableCommand;
use holdfast_table::{COMMAND_VERSION, Table};

use super::{Desk, Lines};
use crate::machines::CODE;
use crate::packet::{Request, Response};

/// Pause before the volume manager is asked again.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// Longest life of a volume, and pause between two.
const LIFE_MS_MAX: u64 = 4_000;

/// Asks the volume manager.
pub(crate) type Ask = Box<dyn Fn(Request) -> holdfast_client::network::Call<Response> + Send + Sync>;

/// Runs until the programs are to stop.
pub(crate) async fn work_on_volumes(mut desk: Desk, ask: Ask, lines: Lines) {
    while desk.goes_on() {
        let name = {
            let mut truth = desk.truth();
            truth.volumes.names += 1;
            format!("other{}", truth.volumes.names)
        };
        make(&desk, &ask, &name).await;
        desk.pause(LIFE_MS_MAX).await;
        while desk.goes_on() && desk.random.chance(40) {
            Box::pin(restore(&desk, &ask, &lines, &name)).await;
        }
        delete(&desk, &ask, &name).await;
        desk.truth().volumes.deleted += 1;
        desk.pause(LIFE_MS_MAX).await;
    }
}

/// Makes a volume, and waits until it can be mounted.
async fn make(desk: &Desk, ask: &Ask, name: &str) {
    let (data_shards, parity_shards) = CODE;
    let wanted =
        CreateVolumeRequest { name: name.to_owned(), data_shards, parity_shards, ..CreateVolumeRequest::default() };
    loop {
        if let Ok(Response::Volume(volume)) = ask(Request::CreateVolume(wanted.clone())).await {
            return desk.truth().volumes.told_active(&volume);
        }
        // It may have been made, and nobody was told.
        if let Ok(Response::Volume(volume)) = ask(Request::ShowVolume(name.to_owned())).await
            && volume.state() == VolumeState::Active
        {
            return desk.truth().volumes.told_active(&volume);
        }
        desk.runtime.sleep(RETRY_PAUSE).await;
    }
}

/// Gives a volume an empty table in its next incarnation. Without an answer of the volume manager it is left as it may be; else it has to come about.
async fn restore(desk: &Desk, ask: &Ask, lines: &Lines, name: &str) -> Option<()> {
    let former = ask(Request::ShowVolume(name.to_owned())).await.ok()?.volume()?;
    let request = RestoreVolumeRequest { volume: former.volume, incarnation: former.incarnation, only_if_lost: false };
    let Ok(Response::Restoring(told)) = ask(Request::RestoreVolume(request)).await else { return None };
    let (next, mut copy) = (told.volume?, empty_table(&former));
    copy.reincarnate(Incarnation(next.incarnation), &told.groups, &holdfast_table::Inventory::default())
        .expect("it is of the incarnation before");
    let pieces: Vec<_> = copy.pieces().map(|piece| Op::Import(piece.expect("it reads back"))).collect();
    for piece in pieces {
        let (volume, incarnation, mutation) =
            (next.volume, next.incarnation, Some(Mutation { op: Some(piece), uid: None }));
        let request = MutateRequest { volume, incarnation, mutation, ..MutateRequest::default() };
        for replica in next.metanodes.iter().cycle() {
            match (lines.mutate)(NodeId(replica.node), request.clone()).await.map(|answer| answer.code()) {
                Ok(Code::Ok | Code::Exists) => break,
                Ok(code @ (Code::Changed | Code::Invalid)) => panic!("a piece of an import is refused: {code:?}"),
                _ => desk.runtime.sleep(RETRY_PAUSE / 4).await,
            }
        }
    }
    make(desk, ask, name).await;
    Some(())
}

fn empty_table(of: &Volume) -> Table {
    let Volume { volume, incarnation, data_shards, parity_shards, .. } = *of;
    let op = Op::Configure(Configure { volume, incarnation, data_shards, parity_shards, ..Configure::default() });
    let command = TableCommand {
        version: COMMAND_VERSION,
        mutation: Some(Mutation { op: Some(op), uid: None }),
        ..Default::default()
    };
    let mut table = Table::new();
    table.apply(&command).expect("a first entry");
    table
}

/// Deletes a volume, whether or not it was deleted already.
async fn delete(desk: &Desk, ask: &Ask, name: &str) {
    loop {
        match ask(Request::DeleteVolume(name.to_owned())).await {
            Ok(_) => break,
            Err(CallFailed::Volmgr(why)) if why.contains("no volume") => break,
            Err(_) => desk.runtime.sleep(RETRY_PAUSE).await,
        }
    }
}

/// Deletes what a former life of this program may have left. Nobody else may be at work.
pub(crate) async fn clear_volumes(desk: &Desk, ask: &Ask) {
    let names = desk.truth().volumes.names;
    for number in 1..=names {
        delete(desk, ask, &format!("other{number}")).await;
    }
}
