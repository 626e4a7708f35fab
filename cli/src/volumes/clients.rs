//! `holdfast client ...`: who has a volume mounted.

mod members;

use anyhow::{Result, bail, ensure};
use clap::{ArgGroup, Subcommand};
use holdfast_admin::{Admin, Table};
use holdfast_metanode::client_name;
use holdfast_proto::control::Volume;
use holdfast_proto::meta::SessionInfo;
use holdfast_proto::volume::{Policy, Rates, UserRates};
use serde_json::json;

use super::rates::{self, RateArgs};
use crate::common::admin::{Administer, cell, print};
use crate::common::lists::{self, List};
use crate::common::location::{Access, Location, VOLUME, VOLUME_OR_ALL};
use crate::common::output::{listing_or, row};
use crate::common::owners::{parse_user, user_name};
use crate::common::place::with_sessions;
use crate::identity::MountIdentity;

/// Limits of disconnected clients are kept while fewer clients have any: a gateway closes its idle sessions.
const REMEMBERED_CLIENTS_MAX: usize = 64;

const CLIENT_EXAMPLES: &str = "\
Evict a client whose host is down, or that must stop writing. If it is still running, it opens a new
session automatically.

Examples:
  holdfast client list photos
  holdfast client set photos 17 --write-limit 20M --ops-limit 500
  holdfast client set photos --user 1001 --ops-limit 500
  holdfast client evict photos 17";

#[derive(Debug, Subcommand)]
#[command(after_help = CLIENT_EXAMPLES)]
pub(crate) enum ClientCommand {
    /// List the clients that have a volume mounted
    List {
        #[arg(help = VOLUME_OR_ALL)]
        volume: Option<Location>,
    },
    /// Change the rate limits of a running client, or of a user
    ///
    /// They replace the client's own, such as mount options; 'off' restores those. They apply to each
    /// client that has the same MOUNT in 'holdfast client list', whatever its pid, so they outlast a restart.
    ///
    /// Those of a user apply to all of the user's programs on all mounts together.
    #[command(group(ArgGroup::new("settings").args(["read_limit", "write_limit", "ops_limit"]).required(true).multiple(true)))]
    Set {
        #[arg(help = VOLUME)]
        volume: Location,
        /// Client ID; see 'holdfast client list'
        #[arg(required_unless_present = "user")]
        client: Option<u64>,
        /// Limit this user instead of a client
        #[arg(long, value_name = "NAME|UID", value_parser = parse_user, conflicts_with = "client")]
        user: Option<u32>,
        #[command(flatten)]
        limits: RateArgs,
    },
    /// Evict a client; its unflushed writes are lost
    Evict {
        #[arg(help = VOLUME)]
        volume: Location,
        /// Client ID; see 'holdfast client list'
        client: u64,
    },
}

/// Runs the command.
pub(crate) async fn run(args: Administer<ClientCommand>) -> Result<()> {
    let (volume, client) = match args.command {
        ClientCommand::List { volume } => return lists::of_volume(&args.admin, volume.as_ref(), list).await,
        ClientCommand::Set { volume, client, user, limits } => {
            let source = volume.volume(&args.admin.volmgr(), Access::Change).await?;
            if let Some(uid) = user {
                let set = Box::pin(set_user_limits(&source.volmgr, &source.volume, uid, &limits)).await?;
                let text = format!("rate limits of user {}: {}", user_name(uid), rates::text(set));
                return print(args.admin.json, json!({ "uid": uid, "rate_limits": rates::json_of(set) }), text);
            }
            let client = client.expect("clap requires one of the two");
            let set = Box::pin(set_limits(&source.volmgr, &source.volume, client, &limits)).await?;
            let text = format!("rate limits of client {client}: {}", rates::text(set));
            return print(args.admin.json, json!({ "id": client, "rate_limits": rates::json_of(set) }), text);
        }
        ClientCommand::Evict { volume, client } => (volume, client),
    };
    let (admin, volume) = volume.connect(&args.admin, Access::Change).await?;
    let mut table = Table::of(&admin, &admin.volume(&volume).await?)?;
    let Some(found) = table.sessions().await?.into_iter().find(|found| found.session == client) else {
        bail!("volume '{volume}' has no client {client}; see 'holdfast client list {volume}'")
    };
    table.evict(found.client_key).await?;
    let text = format!("evicted client {client} at {}; its unflushed writes are lost", found.description);
    print(args.admin.json, json!({ "evicted": client }), text)
}

/// Returns the limits that the client then has.
async fn set_limits(volmgr: &str, volume: &str, client: u64, limits: &RateArgs) -> Result<Rates> {
    with_sessions(None, async |sessions| {
        let fs = sessions.open(volmgr, volume, &MountIdentity::of_command(volume)).await?;
        let all = fs.sessions().await?;
        let Some(SessionInfo { description, .. }) = all.iter().find(|it| it.session == client) else {
            bail!("volume '{volume}' has no client {client}; see 'holdfast client list {volume}'")
        };
        let name = client_name(description);
        let change = |policy: &mut Policy| {
            if let Some(stored) = policy.rates.as_mut().filter(|it| it.clients.len() >= REMEMBERED_CLIENTS_MAX) {
                stored
                    .clients
                    .retain(|limited| all.iter().any(|it| client_name(&it.description) == limited.description));
            }
            policy.set_client_rates(name, limits.applied_to(policy.client_rates(name).unwrap_or_default()));
            anyhow::Ok(())
        };
        fs.change_policy(change).await?;
        let set = fs.sessions().await?.into_iter().find(|it| it.session == client);
        Ok(set.and_then(|it| it.rates).unwrap_or_default())
    })
    .await
}

async fn set_user_limits(volmgr: &str, volume: &str, uid: u32, limits: &RateArgs) -> Result<Rates> {
    with_sessions(None, async |sessions| {
        let (fs, mut set) =
            (sessions.open(volmgr, volume, &MountIdentity::of_command(volume)).await?, Rates::default());
        let change = |policy: &mut Policy| {
            set = limits.applied_to(UserRates::find(policy.user_rates(), uid));
            policy.set_user_rates(uid, set);
            ensure!(
                policy.user_rates().len() <= UserRates::COUNT_MAX,
                "at most {} users of a volume can have limits; see 'holdfast volume show {volume}'",
                UserRates::COUNT_MAX
            );
            Ok(())
        };
        fs.change_policy(change).await?;
        // Metanodes of an earlier release drop the field.
        let stored = UserRates::find(fs.summary().await?.policy.unwrap_or_default().user_rates(), uid);
        ensure!(stored == set, "volume '{volume}' does not support limits of users yet; finish the upgrade");
        Ok(set)
    })
    .await
}

fn suspension(ms: u64) -> String {
    format!(" (suspended for {})", crate::common::output::show_duration(std::time::Duration::from_secs(ms / 1000)))
}

async fn list(admin: &Admin, volume: &Volume) -> Result<List> {
    let mut table = Table::of(admin, volume)?;
    let clients = table.sessions().await?;
    let line = |client: &SessionInfo| json!({ "id": client.session, "mount": client.description, "since_ns": client.opened_ns, "protocol_level": client.protocol_level, "credential": client.credential, "suspended_ms": client.suspended_ms, "needs_remount": client.needs_remount, "rate_limits": rates::json_of(client.rates.unwrap_or_default()), "cache_group": client.cache.as_deref().map(members::json_of) });
    let rows = clients.iter().map(|client| {
        row![
            client.session,
            client.description.clone() + &client.suspended_ms.map(suspension).unwrap_or_default(),
            cell(client.protocol_level) + if client.needs_remount { " (needs a remount)" } else { "" },
            cell(client.credential.as_ref()),
            cell(client.rates.map(rates::text))
        ]
    });
    let empty = format!("volume '{}' has no clients", volume.name);
    let text = listing_or(["CLIENT", "MOUNT", "LEVEL", "CREDENTIAL", "LIMITS"], rows, &empty);
    Ok((clients.iter().map(line).collect(), members::below(text, &clients)))
}
