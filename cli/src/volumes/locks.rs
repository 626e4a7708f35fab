//! `holdfast lock list`: the file locks that the leader of a volume knows.

use anyhow::Result;
use clap::Subcommand;
use holdfast_admin::{Admin, Table};
use holdfast_proto::control::Volume;
use holdfast_proto::lease::Lock;
use serde_json::json;

use crate::common::admin::Administer;
use crate::common::lists::{self, List};
use crate::common::location::{Location, VOLUME_OR_ALL};
use crate::common::output::{listing_or, row};

#[derive(Debug, Subcommand)]
#[command(
    after_help = "Examples:\n  holdfast lock list photos\n  find /mnt/photos -inum 4711    # find the path of a locked inode"
)]
pub(crate) enum LockCommand {
    /// List the flock(2) and fcntl(2) locks of all clients
    List {
        #[arg(help = VOLUME_OR_ALL)]
        volume: Option<Location>,
    },
}

/// Runs the command.
pub(crate) async fn run(
    Administer { command: LockCommand::List { volume }, admin }: Administer<LockCommand>,
) -> Result<()> {
    lists::of_volume(&admin, volume.as_ref(), list).await
}

async fn list(admin: &Admin, volume: &Volume) -> Result<List> {
    let mut table = Table::of(admin, volume)?;
    let (locks, clients) = (table.locks().await?, table.sessions().await?);
    let mount = |lock: &Lock| {
        clients.iter().find(|client| client.session == lock.session).map_or("", |client| &client.description)
    };
    let family = |lock: &Lock| if lock.is_flock { "flock" } else { "fcntl" };
    let kind = |lock: &Lock| if lock.is_exclusive { "exclusive" } else { "shared" };
    // The kernel has this offset for "up to the end".
    let last = |lock: &Lock| (lock.last < i64::MAX.cast_unsigned()).then_some(lock.last);
    let value = |lock: &Lock| {
        json!({
            "inode": lock.inode, "family": family(lock), "kind": kind(lock), "first_byte": lock.first, "last_byte": last(lock),
            "pid": lock.pid, "client": lock.session, "mount": mount(lock),
        })
    };
    let row = |lock: &Lock| {
        let bytes = format!("{}-{}", lock.first, last(lock).map_or("end".to_owned(), |last| last.to_string()));
        let what = format!("{} {}", family(lock), kind(lock));
        row![lock.inode, what, bytes, lock.pid, lock.session, mount(lock)]
    };
    let empty = format!("volume '{}' has no file locks", volume.name);
    let text = listing_or(["INODE", "LOCK", "BYTES", "PID", "CLIENT", "MOUNT"], locks.iter().map(row), &empty);
    Ok((locks.iter().map(value).collect(), text))
}
