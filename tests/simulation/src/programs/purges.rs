//! Each client purges the files of all clients, while it keeps its own open for a while (decision 42).

use std::time::Duration;

use holdfast_client::{Error, Owner};
use holdfast_common::InodeId;
use holdfast_proto::volume::manage::Change;
use holdfast_proto::volume::{PurgeRule, Removal};

use super::subtrees::{list, root_below};
use super::{Desk, for_all};

const PREFIX: &str = "idle-";
const RULE: PurgeRule = PurgeRule { directory: InodeId::ROOT.0, unused_s: 3 };
/// The rule's time, less the drift of clocks.
const AGE_MIN: Duration = Duration::from_millis(2700);
const PAUSE_MS: u64 = 2_000;
/// The longest that a file stays open, in pauses.
const ROUNDS_MAX: u64 = 10;

/// Runs until the programs are to stop.
pub(crate) async fn purge_idle_files(mut desk: Desk) {
    let name = format!("{PREFIX}{}", desk.client);
    while desk.goes_on() {
        let _ = use_and_leave(&mut desk, name.as_bytes()).await;
        let _ = desk.fs.unlink(InodeId::ROOT, name.as_bytes()).await;
        desk.pause(PAUSE_MS).await;
    }
}

async fn use_and_leave(desk: &mut Desk, name: &[u8]) -> Result<(), Error> {
    let (losses, begun) = (desk.lost_sessions(), desk.runtime.now());
    let (_, handle) = desk.fs.create(InodeId::ROOT, name, 0o644, Owner { uid: 0, gid: 0 }, true, for_all()).await?;
    let open_rounds = desk.random.below(ROUNDS_MAX);
    let is_gone = purge_for_a_while(desk, name, open_rounds).await;
    assert!(!is_gone || desk.lost_sessions() != losses, "an open file was purged");
    desk.fs.release(handle).await?;
    if !is_gone && purge_for_a_while(desk, name, 2 * ROUNDS_MAX).await {
        assert!(desk.runtime.now().saturating_sub(begun) >= AGE_MIN, "a file was purged early");
        desk.truth().counts.files_purged += 1;
    }
    Ok(())
}

/// Returns whether this name is gone.
async fn purge_for_a_while(desk: &mut Desk, own: &[u8], rounds_count: u64) -> bool {
    for _ in 0..rounds_count {
        // It is refused while the trash is off.
        let _ = desk.fs.manage(Change::SetPurgeRule(RULE)).await;
        desk.pause(PAUSE_MS).await;
        let listed = list(desk, RULE.directory).await;
        if !desk.goes_on() {
            break;
        }
        let Some(mut names) = listed else { continue };
        names.retain(|it| it.name.starts_with(PREFIX.as_bytes()));
        if !names.iter().any(|it| it.name == own) {
            return true;
        }
        let removal = Removal { names, requester: root_below(RULE.directory), is_purge: true, ..Removal::default() };
        let _ = desk.fs.remove_names(removal).await;
    }
    false
}
