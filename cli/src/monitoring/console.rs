//! `holdfast console ...`: the web console in the foreground, and its users.

use std::io::IsTerminal as _;
use std::path::Path;

use anyhow::{Result, ensure};
use clap::{Args, Subcommand};
use holdfast_admin::text::word;
use holdfast_console::{Role, User, Users};
use holdfast_host::config::ConsoleConfig;
use holdfast_host::gateways::console::{ConsoleGateway, USERS_DEFAULT, users_of};
use holdfast_host::up::layout::running_console_users;
use holdfast_security::show_time;
use serde_json::json;

use crate::common::admin::{AdminArgs, print, print_all, print_only_copy, volmgr_address};
use crate::common::output::{listing_or, row};

const HELP: &str = "\
Without a command, runs the console in the foreground, and on a terminal prints a link that logs in once.

Examples:
  holdfast console
  holdfast console user add ops --admin
  holdfast console --listen 0.0.0.0:7480 --domain console.example.com --tls-cert cert.pem --tls-key key.pem";

#[derive(Args, Debug)]
#[command(after_help = HELP)]
pub(crate) struct ConsoleArgs {
    #[command(subcommand)]
    pub(crate) command: Option<ConsoleCommand>,
    #[command(flatten)]
    pub(crate) config: ConsoleConfig,
    /// Print no login link, even on a terminal or with --json
    #[arg(long)]
    pub(crate) no_link: bool,
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ConsoleCommand {
    /// Add, list or remove the users who can log in
    #[command(subcommand)]
    User(ConsoleUserCommand),
}

#[derive(Debug, Subcommand)]
pub(crate) enum ConsoleUserCommand {
    /// Add a user, and print the token for logging in
    Add {
        /// User name
        name: String,
        /// Allow changes and the audit log; otherwise the user is a viewer
        #[arg(long)]
        admin: bool,
    },
    /// List the users and their roles
    List,
    /// Remove a user, and end the user's sessions
    #[command(alias = "delete")]
    Remove {
        /// User name
        name: String,
    },
}

pub(crate) async fn run(ConsoleArgs { command, mut config, no_link, admin }: ConsoleArgs) -> Result<()> {
    let volmgr = volmgr_address(admin.volmgr);
    if config.users.is_none() {
        config.users = running_console_users(&volmgr).await;
    }
    if let Some(ConsoleCommand::User(command)) = command {
        return user(command, &users_of(&config), admin.json);
    }
    // Other output may be a log that others read.
    let has_link = !no_link && (admin.json || std::io::stdout().is_terminal());
    holdfast_host::service::run(&ConsoleGateway::new(config, volmgr, has_link)?, admin.json).await
}

/// The user of this process, as the audit log names them.
fn local_actor() -> String {
    let uid = nix::unistd::getuid();
    let name = nix::unistd::User::from_uid(uid).ok().flatten().map_or_else(|| uid.to_string(), |user| user.name);
    let sudo = std::env::var("SUDO_USER").map(|user| format!(", by sudo from {user}")).unwrap_or_default();
    format!("(local user {name}{sudo})")
}

fn user(command: ConsoleUserCommand, users: &Users, json: bool) -> Result<()> {
    let directory = users.0.display();
    match command {
        ConsoleUserCommand::Add { name, admin } => {
            let is_placed =
                users.0 == Path::new(USERS_DEFAULT) || std::path::absolute(&users.0)?.parent().is_none_or(Path::exists);
            ensure!(is_placed, "the parent of {directory} does not exist; check --users, or run 'holdfast up' first");
            let role = if admin { Role::Admin } else { Role::Viewer };
            let token = users.add(&name, role, &local_actor())?;
            let text = format!("added {} '{name}' to {directory}; the token is not shown again:\n{token}", word(role));
            print_only_copy(json, json!({ "name": name, "role": role, "token": token }), text)
        }
        ConsoleUserCommand::List => {
            let all = users.list()?;
            let value = |it: &User| json!({ "name": it.name, "role": it.role, "created_s": it.created_s });
            let rows = all.iter().map(|it| row![it.name, word(it.role), show_time(it.created_s)]);
            let text = listing_or(["NAME", "ROLE", "CREATED"], rows, &format!("no users in {directory}"));
            print_all(json, &all, value, text)
        }
        ConsoleUserCommand::Remove { name } => {
            users.remove(&name, &local_actor())?;
            print(json, json!({ "removed": name }), format!("removed user '{name}'"))
        }
    }
}
