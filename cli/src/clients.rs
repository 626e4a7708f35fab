//! `holdfast client ...`: who has a volume mounted.

use anyhow::{Result, bail};
use holdfast_admin::Table;
use holdfast_proto::meta::SessionInfo;
use serde_json::{Value, json};

use crate::admin::cell;
use crate::args::{ClientArgs, ClientCommand};
use crate::output::listing;

/// Runs the command.
pub(crate) async fn run(args: ClientArgs) -> Result<()> {
    let admin = args.admin.connect().await?;
    let (ClientCommand::List { volume: name } | ClientCommand::Evict { volume: name, .. }) = &args.command;
    let volume = admin.volume(name).await?;
    let mut table = Table::of(&admin, &volume)?;
    let clients = table.sessions().await?;
    match args.command {
        ClientCommand::List { volume } => print(&volume, &clients, args.admin.json),
        ClientCommand::Evict { volume, client } => {
            let Some(found) = clients.into_iter().find(|found| found.session == client) else {
                bail!("volume '{volume}' has no client {client}; see 'holdfast client list {volume}'")
            };
            table.evict(found.client_key).await?;
            if args.admin.json {
                println!("{}", json!({ "evicted": client }));
            } else {
                println!("evicted client {client} at {}; its unflushed writes are lost", found.description);
            }
        }
    }
    Ok(())
}

fn print(volume: &str, clients: &[SessionInfo], json: bool) {
    if json {
        let line = |client: &SessionInfo| json!({ "id": client.session, "mount": client.description, "since_ns": client.opened_ns, "protocol_level": client.protocol_level, "credential": client.credential });
        println!("{}", clients.iter().map(line).collect::<Value>());
    } else if clients.is_empty() {
        println!("volume '{volume}' has no clients");
    } else {
        let rows = clients.iter().map(|client| {
            vec![
                client.session.to_string(),
                client.description.clone(),
                cell(client.protocol_level),
                cell(client.credential.as_ref()),
            ]
        });
        print!("{}", listing(["CLIENT", "MOUNT", "LEVEL", "CREDENTIAL"], rows));
    }
}
