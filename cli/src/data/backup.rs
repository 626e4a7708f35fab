//! `holdfast backup`: archives of snapshots that need no cluster.

mod create;
mod input;
mod list;
mod lock;
mod lost;
mod report;
mod restore;
mod schedule;
mod stored;

use anyhow::Result;
use clap::Subcommand;

use crate::common::admin::Administer;
use crate::common::place::with_sessions;

const BACKUP_HELP: &str = "\
A backup is a pax archive of a snapshot, with S3 headers, object versions and settings.
Plain tar extracts the files of a full backup.

Examples:
  holdfast backup schedule demo --store vault --backup-key backup.key
  holdfast backup create demo monday | restic backup --stdin --stdin-filename monday.tar
  holdfast backup create demo tuesday --since monday --output tuesday.tar
  holdfast backup verify monday.tar tuesday.tar
  holdfast backup restore restored monday.tar tuesday.tar";

#[derive(Debug, Subcommand)]
#[command(after_help = BACKUP_HELP)]
pub(crate) enum BackupCommand {
    /// Have the cluster back up a volume to an object store, or show the schedules
    Schedule(schedule::ScheduleArgs),
    /// Write a snapshot, or its changes since an older one, as an archive
    Create(create::CreateArgs),
    /// Restore a full backup and its incremental backups, or only lost files
    Restore(restore::RestoreArgs),
    /// List the files of a backup, or the backups in a store
    List(list::ListArgs),
    /// Enforce the Object Locks of a restored bucket
    Lock(lock::LockArgs),
    /// Check archives and their order, without a cluster
    Verify(input::InputArgs),
}

pub(crate) async fn run(Administer { command, admin }: Administer<BackupCommand>) -> Result<()> {
    let json = admin.json;
    match command {
        BackupCommand::Schedule(args) => schedule::run(&admin, &args).await,
        BackupCommand::Create(args) => {
            with_sessions(admin.volmgr, async |sessions| Box::pin(create::run(sessions, args, json)).await).await
        }
        BackupCommand::Restore(args) => {
            with_sessions(admin.volmgr.clone(), async |sessions| Box::pin(restore::run(sessions, args, &admin)).await)
                .await
        }
        BackupCommand::List(args) => list::run(args, &admin).await,
        BackupCommand::Lock(args) => {
            with_sessions(admin.volmgr, async |sessions| Box::pin(lock::run(sessions, args, json)).await).await
        }
        BackupCommand::Verify(input) => restore::verify(input, &admin).await,
    }
}
