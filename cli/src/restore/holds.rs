//! Export holds: opening and closing one around an export, `holdfast volume holds` and `release-hold`.

use std::time::{Duration, SystemTime};

use anyhow::{Result, bail, ensure};
use holdfast_common::{ChunkId, random_bytes};
use holdfast_proto::control::Volume;
use holdfast_proto::meta::change_hold::Change;
use holdfast_proto::meta::{Code, ExportHold, HoldList};
use serde_json::json;

use crate::output::{listing, show_duration, show_size};
use crate::table::Table;

/// A hold that covers all chunks. It ends by itself within two hours unless it is closed.
pub(super) struct OpenHold {
    table: Table,
    id: u64,
}

impl OpenHold {
    /// The inner error is the table's reason for refusing a hold.
    pub(super) async fn open(volume: &Volume, duration: Duration) -> Result<Result<Self, &'static str>> {
        let (mut table, id) = (Table::of(volume)?, u64::from_le_bytes(random_bytes()?));
        let duration_ms = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        Ok(match table.change_hold(id, Change::OpenMs(duration_ms)).await? {
            Code::Ok => Ok(Self { table, id }),
            Code::TooBig => Err("the volume has too many holds (see 'holdfast volume release-hold')"),
            _ => Err("holds require all metanodes of the volume to be upgraded"),
        })
    }

    /// Limits the hold to the chunks below an id, and returns its own id as it is shown.
    pub(super) async fn close(mut self, below: ChunkId) -> Result<String> {
        let code = self.table.change_hold(self.id, Change::CloseBelow(below.0)).await?;
        ensure!(code == Code::Ok, "the hold expired or was released before the export was complete");
        Ok(show_id(self.id))
    }

    /// A failure is ignored: the hold ends by itself.
    pub(super) async fn abandon(mut self) {
        let _ = self.table.change_hold(self.id, Change::Release(true)).await;
    }
}

fn show_id(hold: u64) -> String {
    format!("{hold:016x}")
}

/// A time of the table as one of this host.
pub(super) fn time_of(time_ns: i64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_nanos(time_ns.try_into().unwrap_or(0))
}

pub(crate) async fn list(volume: &Volume, json: bool) -> Result<()> {
    let HoldList { holds, retained_bytes, unreclaimed_bytes } = Table::of(volume)?.holds().await?;
    let held_bytes = retained_bytes + unreclaimed_bytes;
    if json {
        let of = |hold: &ExportHold| json!({ "id": show_id(hold.hold), "created_ns": hold.created_ns, "expires_ns": hold.expires_ns });
        let mut all = json!({ "volume": volume.name, "holds": holds.iter().map(of).collect::<Vec<_>>() });
        all["held_bytes"] = held_bytes.into();
        all["retained_bytes"] = retained_bytes.into();
        all["unreclaimed_bytes"] = unreclaimed_bytes.into();
        println!("{all}");
        return Ok(());
    }
    if holds.is_empty() {
        println!("volume '{}' has no export holds", volume.name);
        return Ok(());
    }
    let row = |hold: &ExportHold| {
        let age = time_of(hold.created_ns).elapsed().unwrap_or_default();
        let left = time_of(hold.expires_ns).duration_since(SystemTime::now()).unwrap_or_default();
        vec![show_id(hold.hold), format!("{} ago", show_duration(age)), format!("in {}", show_duration(left))]
    };
    print!("{}", listing(["HOLD", "EXPORTED", "EXPIRES"], holds.iter().map(row)));
    println!(
        "disk space held: {} ({} of repacked chunks that are retained, {} of unused space that is not reclaimed)",
        show_size(held_bytes),
        show_size(retained_bytes),
        show_size(unreclaimed_bytes)
    );
    Ok(())
}

/// Releases one hold, or all of them.
pub(crate) async fn release(volume: &Volume, hold: Option<&str>, json: bool) -> Result<()> {
    let (mut table, name) = (Table::of(volume)?, &volume.name);
    let all = table.holds().await?.holds.into_iter().map(|hold| hold.hold);
    let chosen: Vec<u64> = all.filter(|id| hold.is_none_or(|hold| hold == show_id(*id))).collect();
    if let Some(hold) = hold.filter(|_| chosen.is_empty()) {
        bail!("volume '{name}' has no hold '{hold}'; 'holdfast volume holds {name}' lists them");
    }
    for id in &chosen {
        // NOT_FOUND means that it has expired meanwhile, or that the request was repeated.
        let code = table.change_hold(*id, Change::Release(true)).await?;
        ensure!(matches!(code, Code::Ok | Code::NotFound), "hold {} cannot be released: {code:?}", show_id(*id));
    }
    match json {
        true => println!("{}", json!({ "released": chosen.into_iter().map(show_id).collect::<Vec<_>>() })),
        false => println!("holds released: {}; their space is freed in the background", chosen.len()),
    }
    Ok(())
}
