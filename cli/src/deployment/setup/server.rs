//! `holdfast setup server`.

use std::fs::Permissions;
use std::net::IpAddr;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use holdfast_admin::cluster::{member_volmgrs, nodes_of};
use holdfast_admin::hosts::{grow_quorum, wait_for_spares};
use holdfast_host::config::CONFIG_DEFAULT;
use holdfast_host::enrollment::{LocalAuthority, TOKEN_VARIABLE, invite};
use holdfast_host::ownership::SERVICE_USER;
use holdfast_node::superblock;
use holdfast_process::systemd::SERVICE;
use holdfast_proto::control::Role;
use holdfast_security::Token;
use nix::unistd::User;
use serde_json::json;

use super::layout::{DATANODE_DIR, Layout, STATE_DIR, VOLMGR_DIR};
use super::steps::{Steps, create_file, execute, is_empty, systemctl, warn_of_broken_paths};
use super::{preflight, service};
use crate::deployment::host::args::TokenSource;

/// A host that is interrupted while it enrolls has used the token once in vain.
const TOKEN_USES_PER_HOST: usize = 2;

#[derive(Args, Debug)]
pub(super) struct ServerArgs {
    /// Mount points of the data disks, which must be empty
    #[arg(value_name = "DISK", required = true)]
    disks: Vec<PathBuf>,
    /// The 1, 3 or 5 hosts that run a volume manager; the same list on every server
    #[arg(long, value_name = "HOST[:PORT],...")]
    volmgr: String,
    /// Create the cluster; only on the first of those hosts
    #[arg(long, conflicts_with = "token_file")]
    new: bool,
    #[command(flatten)]
    token: TokenSource,
    /// IP address of this host [default: its entry in --volmgr, or the address that reaches the first]
    #[arg(long, value_name = "IP")]
    address: Option<IpAddr>,
}

/// The remaining steps on other hosts.
#[derive(Default)]
struct Outlook {
    /// Listed hosts whose volume managers are not online.
    awaited: Vec<String>,
    token: Option<Token>,
    /// This host's label, if the cluster still has its nodes from before a reinstallation.
    reinstalled: Option<String>,
    is_spare: bool,
    lacks_volume: bool,
    disks_count: usize,
}

pub(super) async fn run(args: ServerArgs, mut steps: Steps) -> Result<()> {
    let (layout, token) = (preflight::layout(&args.volmgr, args.address, &args.disks)?, args.token.read()?);
    let missing = service::Missing::find()?;
    let is_resumed = preflight::is_resumed(&layout)?;
    if args.new {
        ensure!(token.is_none(), "${TOKEN_VARIABLE} is set: omit --new to join its cluster, or unset it");
        Box::pin(preflight::check_founding(&layout)).await?;
    } else {
        Box::pin(preflight::check_joining(&layout, token.as_ref())).await?;
    }

    missing.install(&mut steps)?;
    // A dry run has not created it.
    let user = User::from_name(SERVICE_USER)?;
    let account = || user.as_ref().with_context(|| format!("the user {SERVICE_USER} does not exist"));
    if !is_resumed && steps.begin(format!("write {CONFIG_DEFAULT} for {}", layout.address)) {
        create_file(Path::new(CONFIG_DEFAULT), layout.config().as_bytes(), 0o644)?;
    }
    for directory in unowned(&layout, user.as_ref())? {
        if steps.begin(format!("give {} to the user {SERVICE_USER}", directory.display())) {
            give(directory, account()?)
                .with_context(|| format!("cannot change the owner of {}", directory.display()))?;
        }
    }
    if steps.begin(format!("format new nodes, and {} the cluster if needed", if args.new { "create" } else { "join" }))
    {
        format_as(account()?, args.new, token.as_ref()).context("correct this, and repeat the command")?;
    }
    if steps.begin(format!("enable and start {SERVICE}")) {
        // The generator orders the service after the disks in the configuration.
        systemctl(&["daemon-reload"])?;
        systemctl(&["enable", "--quiet", "--now", SERVICE]).context("see 'journalctl -u holdfast'")?;
    }
    let mut outlook = Outlook::default();
    if layout.volmgr().is_some() && steps.begin("obtain an admin credential, and form the quorum once all hosts run") {
        outlook = Box::pin(complete(&layout, args.new)).await.context("the service runs, but the last step failed")?;
    }
    let token = outlook.token.as_ref().map(Token::reveal);
    let value = json!({ "config": layout.config(), "awaited_hosts": outlook.awaited, "token": token });
    steps.finish(value, &format!("{} is set up\n{}", layout.address, outlook.advice(&layout)))
}

/// The directories that the service's user is yet to get. Once the datanode exists, an empty disk is a bare mount point.
fn unowned<'a>(layout: &'a Layout, user: Option<&User>) -> Result<Vec<&'a Path>> {
    let mut directories = vec![Path::new(STATE_DIR)];
    if !superblock::exists(Path::new(DATANODE_DIR)) {
        for directory in layout.directories().filter(|directory| directory.exists()) {
            directories.extend(is_empty(directory)?.then_some(directory));
        }
    }
    directories
        .retain(|directory| !directory.metadata().is_ok_and(|it| Some(it.uid()) == user.map(|it| it.uid.as_raw())));
    Ok(directories)
}

fn give(directory: &Path, user: &User) -> std::io::Result<()> {
    holdfast_storage::create_directories(directory)?;
    std::fs::set_permissions(directory, Permissions::from_mode(0o750))?;
    chown(directory, Some(user.uid.as_raw()), Some(user.gid.as_raw()))
}

/// Runs `holdfast format` as the service's user, so that no interruption leaves files of root behind.
fn format_as(user: &User, is_new: bool, token: Option<&Token>) -> Result<()> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["format", "--secure"]).args((!is_new).then_some("--join"));
    command.envs(token.map(|token| (TOKEN_VARIABLE, token.reveal())));
    execute(command.current_dir("/").uid(user.uid.as_raw()).gid(user.gid.as_raw()))
}

/// Each host registers before it looks, so the last one sees all, even if they are set up at once.
async fn complete(layout: &Layout, is_new: bool) -> Result<Outlook> {
    let authority = LocalAuthority::obtain(Path::new(VOLMGR_DIR), &layout.volmgrs).await?;
    let admin = authority.admin(&layout.volmgrs).await?;
    authority.ensure_admin(&admin).await?;
    wait_for_spares(&admin).await?;
    let is_complete = grow_quorum(&admin, layout.quorum.len()).await?;
    warn_of_broken_paths(&admin, None).await;
    let cluster = admin.cluster().await?;
    let online: Vec<&String> = nodes_of(&cluster, Role::Volmgr).filter(|it| it.alive).map(|it| &it.address).collect();
    let absent = layout.quorum.iter().filter(|listed| !is_complete && !online.contains(&&listed.to_string()));
    let awaited: Vec<String> = absent.map(|listed| listed.ip().to_string()).collect();
    let token = match is_new && !awaited.is_empty() {
        true => Some(invite(&admin, TOKEN_USES_PER_HOST * awaited.len()).await?),
        false => None,
    };
    let is_spare = !member_volmgrs(&cluster).any(|node| node.alive && node.address.parse().ok() == layout.volmgr());
    // The former node may still count as online.
    let mut own =
        nodes_of(&cluster, Role::Volmgr).filter(|it| !it.removed && it.address.parse().ok() == layout.volmgr());
    let reinstalled = own.nth(1).map(|node| node.host.clone());
    let disks_count = holdfast_admin::cluster::healthy_disks_count(&cluster);
    Ok(Outlook { awaited, token, reinstalled, is_spare, lacks_volume: cluster.volumes_count == 0, disks_count })
}

impl Outlook {
    fn advice(&self, layout: &Layout) -> String {
        if let Some(host) = &self.reinstalled {
            return format!("next, replace this host's former nodes:\n  holdfast host remove {host}");
        }
        let hosts = self.awaited.join(" and ");
        match &self.token {
            Some(token) => format!(
                "within an hour, run this on {hosts}, with their disks:\n  {TOKEN_VARIABLE}={} {}",
                token.reveal(),
                layout.join_command()
            ),
            None if !hosts.is_empty() => format!("next, set up {hosts}"),
            None if layout.volmgr().is_none() => format!(
                "setup installs no credential for commands here. For 'holdfast status' and 'holdfast host can-stop', run this on {}:\n  holdfast credential create NAME --viewer\nand copy NAME.pem to /etc/holdfast/admin.pem on this host",
                layout.quorum[0].ip()
            ),
            None if self.is_spare => "its volume manager is a spare; see 'holdfast volmgr replace --help'".to_owned(),
            None if self.lacks_volume && self.disks_count < 2 => {
                "a volume needs at least two disks; add a disk or a server".to_owned()
            }
            None if self.lacks_volume => format!(
                "the cluster is ready. Create a volume and a credential here:\n  holdfast volume create NAME{}\n  holdfast credential create CLIENT --volume NAME\ncopy CLIENT.pem to the client, and run there:\n  holdfast setup client {}/NAME /mnt/NAME --credential CLIENT.pem",
                // On fewer than three hosts, the default code needs six disks.
                match self.disks_count {
                    2 => " --code 1+1",
                    3..6 if layout.quorum.len() < 3 => " --code 2+1",
                    _ => "",
                },
                layout.volmgrs
            ),
            None => String::new(),
        }
    }
}
