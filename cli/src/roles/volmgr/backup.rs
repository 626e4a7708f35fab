//! `holdfast volmgr backup|restore|recover`.

use std::io::{Read as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use clap::{Args, Subcommand};
use holdfast_admin::Admin;
use holdfast_admin::text::counted;
use holdfast_host::config::{CONFIG_DEFAULT, Config};
use holdfast_host::enrollment::LOCAL_ADMIN;
use holdfast_host::roles::RoleKind;
use holdfast_process::identity::ADMIN_FILE;
use holdfast_proto::security::claims::Grant;
use holdfast_proto::security::{AdminGrant, ViewerGrant};
use holdfast_security::Keyring;
use holdfast_volmgr::{CheckedBackup, Restored, StoppedVolmgr};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::common::admin::{AdminArgs, print};
use crate::common::confirm;
use crate::common::output::{show_path, show_time_ns, with_path};

const BACKUP_HELP: &str = "\
The cluster stays online. The file has the nodes, volumes, settings, credentials, S3 secrets and the CA
key, but no files and no master key. For scheduled backups, set backup_dir in [volmgr].

Examples:
  holdfast volmgr backup cluster.backup";

const RESTORE_HELP: &str = "\
Use this when all volume managers are lost, on one host only, while its volume manager is stopped. It
becomes the only member, and the former ones are fenced. When it starts, it recovers later changes from
the nodes, and 'holdfast status' lists the volumes that were created after the backup.

Examples:
  holdfast volmgr restore cluster.backup --dry-run
  holdfast volmgr restore cluster.backup";

const RECOVER_HELP: &str = "\
Use this when a majority of the volume managers is permanently lost, on one survivor only, while it is
stopped. It becomes the only member, and the former ones are fenced. Then add new ones.

Examples:
  holdfast volmgr recover
  holdfast volmgr recover --dir /srv/volmgr --yes";

#[derive(Debug, Subcommand)]
pub(crate) enum BackupCommand {
    /// Save the cluster state to a file
    #[command(after_help = BACKUP_HELP)]
    Backup {
        /// File to write; an existing one is replaced only if it is a backup of this cluster
        file: PathBuf,
        #[command(flatten)]
        admin: AdminArgs,
    },
    /// Restore the cluster state from a backup
    #[command(after_help = RESTORE_HELP)]
    Restore {
        /// Backup file
        file: PathBuf,
        #[command(flatten)]
        target: RestoreTarget,
    },
    /// Continue from one surviving volume manager
    #[command(after_help = RECOVER_HELP)]
    Recover(RestoreTarget),
}

#[derive(Args, Debug)]
pub(crate) struct RestoreTarget {
    /// Configuration file that names the state directory
    #[arg(long, value_name = "FILE", default_value = CONFIG_DEFAULT)]
    pub(crate) config: PathBuf,
    /// State directory of the volume manager
    #[arg(long, value_name = "DIR", conflicts_with = "config")]
    pub(crate) dir: Option<PathBuf>,
    /// Verify and describe the state, and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    pub(crate) yes: bool,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}

/// Longest wait for former members to show that they have a quorum: an election fits into it.
const QUORUM_WAIT: Duration = Duration::from_secs(5);

const FILE_BYTES_MAX: u64 = 1 << 30;

const RESTORED_ADMIN: &str = "admin-restored";

pub(crate) async fn run(command: BackupCommand) -> Result<()> {
    match command {
        BackupCommand::Backup { file, admin } => {
            let backup = CheckedBackup::new(admin.connect().await?.backup().await?)
                .context("the leader's backup is unusable")?;
            write(&file, &backup).with_context(|| format!("cannot write {}", show_path(&file)))?;
            let (value, text) = describe(&backup);
            print(admin.json, with_path(value, "file", &file), format!("saved {text} to {}", show_path(&file)))
        }
        BackupCommand::Restore { file, target } => {
            let backup = read(&file).with_context(|| format!("cannot restore {}", show_path(&file)))?;
            restore(&target, &backup, None).await
        }
        BackupCommand::Recover(target) => {
            let dir = locate(&target)?.0;
            let failure = || format!("cannot recover from {}", show_path(&dir));
            let survivor = StoppedVolmgr::open(&dir, false).with_context(failure)?;
            restore(&target, &survivor.read_state().with_context(failure)?, Some(survivor)).await
        }
    }
}

fn read(file: &Path) -> Result<CheckedBackup> {
    let mut bytes = Vec::new();
    std::fs::File::open(file)?.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(CheckedBackup::decode(&bytes)?)
}

fn write(file: &Path, backup: &CheckedBackup) -> Result<()> {
    if let Ok(existing) = file.symlink_metadata() {
        let is_replaceable = || existing.len() == 0 || read(file).is_ok_and(|it| it.cluster() == backup.cluster());
        ensure!(existing.is_file() && is_replaceable(), "it exists, and is not a backup of this cluster");
    }
    let temporary = file.with_added_extension(format!("{}.tmp", std::process::id()));
    let mut output = std::fs::File::options().write(true).create_new(true).mode(0o600).open(&temporary)?;
    let written = output
        .write_all(&backup.encode())
        .and_then(|()| output.sync_all())
        .and_then(|()| std::fs::rename(&temporary, file));
    written.inspect_err(|_| drop(std::fs::remove_file(&temporary)))?;
    Ok(holdfast_storage::sync_parent(file)?)
}

fn describe(backup: &CheckedBackup) -> (Value, String) {
    let (cluster, (volumes, nodes), time) =
        (backup.cluster().to_string(), backup.counts(), show_time_ns(backup.time_ns()));
    let text = format!(
        "the state of cluster {cluster} ({}, {}, read at {time})",
        counted(volumes, "volume"),
        counted(nodes, "node")
    );
    (json!({ "cluster": cluster, "time": time, "volumes": volumes, "nodes": nodes }), text)
}

/// The directory, and from a configuration file the listen address and the list of volume managers.
fn locate(target: &RestoreTarget) -> Result<(PathBuf, Option<String>, Option<String>)> {
    if let Some(dir) = &target.dir {
        return Ok((dir.clone(), None, None));
    }
    let config = Config::read(&target.config).context("name the volume manager with --dir or --config")?;
    let roles = config.roles(Some(RoleKind::Volmgr), None, false)?;
    Ok((roles[0].dir.clone(), Some(roles[0].listen.to_string()), roles[0].volmgrs.clone()))
}

async fn restore(target: &RestoreTarget, backup: &CheckedBackup, survivor: Option<StoppedVolmgr>) -> Result<()> {
    let (mut value, text) = describe(backup);
    if target.dry_run {
        return print(target.json, value, format!("{text} can be restored"));
    }
    let (dir, address, listed) = locate(target)?;
    refuse_quorum(backup, listed.as_deref()).await?;
    let shown = show_path(&dir);
    let warning = format!("{shown} will hold {text}, and all other volume managers will be fenced permanently.");
    confirm::require(target.yes, warning).await?;
    let stopped = survivor.map_or_else(|| StoppedVolmgr::open(&dir, true), Ok);
    let restored = stopped.and_then(|stopped| stopped.restore(backup, address.as_deref()));
    let Restored { node, fenced, set_aside } = restored.with_context(|| format!("cannot restore into {shown}"))?;
    let credential = provide_admin(&dir, backup).context("the state is restored, but it has no admin credential")?;
    value["credential"] = credential.as_deref().map(Path::to_string_lossy).into();
    value["node"] = node.0.into();
    value["fenced"] = fenced.iter().map(|node| node.0).collect();
    let set_aside = set_aside.as_deref().map(show_path);
    let kept = set_aside.as_ref().map(|path| format!("the former log is kept in {path}\n")).unwrap_or_default();
    value["set_aside"] = set_aside.into();
    let issued = credential.map(|path| format!("a new admin credential is in {}\n", show_path(&path)));
    let issued = issued.unwrap_or_default();
    print(
        target.json,
        value,
        format!(
            "restored {text}\n{kept}{issued}volume manager {node} is the only member; start it, and run 'holdfast status'"
        ),
    )
}

/// Commands, gateways and deduplication on this host use the directory's admin credential, which no backup contains. The cluster
/// records the new one at its first use. Copies of the former one stay valid.
fn provide_admin(dir: &Path, backup: &CheckedBackup) -> Result<Option<PathBuf>> {
    let file = dir.join(ADMIN_FILE);
    let Some(credential) = backup.issue(RESTORED_ADMIN, Grant::Admin(AdminGrant {}))?.filter(|_| !file.exists()) else {
        return Ok(None);
    };
    holdfast_node::security::store_credential(dir, ADMIN_FILE, &credential)?;
    Ok(Some(file))
}

/// Fails if the cluster's volume managers work: a restore would fence them.
async fn refuse_quorum(backup: &CheckedBackup, listed: Option<&str>) -> Result<()> {
    let keyring = backup.issue(LOCAL_ADMIN, Grant::Viewer(ViewerGrant {}))?.map(Keyring::from).unwrap_or_default();
    let addresses =
        backup.volmgrs().map(|(_, address)| address).chain(listed.into_iter().flat_map(|list| list.split(',')));
    let ask = |address: &str| {
        let (address, keyring) = (address.to_owned(), keyring.clone());
        tokio::time::timeout(QUORUM_WAIT, async move {
            Admin::connect(&address, &keyring).await?.cluster().await.map(|cluster| (address, cluster.cluster))
        })
    };
    let answers = addresses.map(ask).collect::<JoinSet<_>>().join_all().await;
    if let Some((address, _)) =
        answers.into_iter().flatten().flatten().find(|(_, id)| *id == backup.cluster().to_string())
    {
        bail!(
            "the volume managers still have a quorum, at {address}; nothing was changed. Replace a lost one with 'holdfast volmgr replace', or stop them all for good. A test copy needs a network that does not reach them"
        );
    }
    Ok(())
}
