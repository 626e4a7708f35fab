//! `holdfast console ...`: the web console, which `up` and a host's configuration run too, and its users.

use std::path::Path;

use anyhow::{Result, bail, ensure};
use holdfast_admin::text::word;
use holdfast_console::{Config, Role, Server, User, Users};
use holdfast_security::{Credential, show_time};
use serde_json::{Value, json};

use crate::admin::{print, print_only_copy};
use crate::args::{ConsoleArgs, ConsoleCommand, ConsoleUserCommand, volmgr_address};
use crate::config::{ConsoleConfig, parse_listen};
use crate::output::{listing, shell_quoted};
use crate::signals::Signals;
use crate::{identity, readiness};

const USERS_DEFAULT: &str = "/etc/holdfast/console-users";

pub(crate) async fn run(ConsoleArgs { command, config, no_link, admin }: ConsoleArgs) -> Result<()> {
    if let Some(ConsoleCommand::User(command)) = command {
        return user(command, &users_of(&config), admin.json);
    }
    let console = Console::start(checked(config, volmgr_address(admin.volmgr))?).await?;
    let console = if no_link { console } else { console.with_link()? };
    let mut signals = Signals::listen()?;
    readiness::ready();
    console.serve(admin.json, signals.next()).await
}

fn users_of(section: &ConsoleConfig) -> Users {
    Users(section.users.clone().unwrap_or_else(|| USERS_DEFAULT.into()))
}

fn user(command: ConsoleUserCommand, users: &Users, json: bool) -> Result<()> {
    let directory = users.0.display();
    match command {
        ConsoleUserCommand::Add { name, admin } => {
            let is_placed =
                users.0 == Path::new(USERS_DEFAULT) || std::path::absolute(&users.0)?.parent().is_none_or(Path::exists);
            ensure!(is_placed, "the parent of {directory} does not exist; check --users, or run 'holdfast up' first");
            let role = if admin { Role::Admin } else { Role::Viewer };
            let token = users.add(&name, role)?;
            let text = format!("added {} '{name}' to {directory}; the token is not shown again:\n{token}", word(role));
            print_only_copy(json, json!({ "name": name, "role": role, "token": token }), text)
        }
        ConsoleUserCommand::List => {
            let all = users.list()?;
            let value = |it: &User| json!({ "name": it.name, "role": it.role, "created_s": it.created_s });
            let rows = all.iter().map(|it| vec![it.name.clone(), word(it.role), show_time(it.created_s)]);
            let text = if all.is_empty() {
                format!("no users in {directory}")
            } else {
                listing(["NAME", "ROLE", "CREATED"], rows)
            };
            print(json, all.iter().map(value).collect::<Value>(), text)
        }
        ConsoleUserCommand::Remove { name } => {
            users.remove(&name)?;
            print(json, json!({ "removed": name }), format!("removed user '{name}'"))
        }
    }
}

/// Changes nothing, and does not contact the cluster.
pub(crate) fn checked(section: ConsoleConfig, volmgr: String) -> Result<Config> {
    let users = users_of(&section);
    let ConsoleConfig { listen, tls_cert, tls_key, insecure, domains, credential, .. } = section;
    let listen =
        parse_listen(listen.as_deref().unwrap_or(ConsoleConfig::LISTEN_DEFAULT)).map_err(anyhow::Error::msg)?;
    let tls = match (tls_cert, tls_key) {
        (Some(certificate), Some(key)) => Some(holdfast_security::load_gateway_tls(&certificate, &key, None)?),
        (None, None) if insecure || listen.ip().is_loopback() => None,
        _ => bail!(
            "HTTPS needs --tls-cert and --tls-key; the console requires it beyond loopback, unless you give --insecure"
        ),
    };
    for domain in &domains {
        let is_name = !domain.is_empty() && domain.chars().all(|c| c.is_ascii_alphanumeric() || ".-_".contains(c));
        ensure!(is_name, "invalid domain '{domain}': expected a host name without a port, such as console.example.com");
    }
    let credential = match credential.or_else(identity::named) {
        Some(file) if file == Path::new(identity::NONE) => None,
        Some(file) => Credential::read(&file).map(|_| Some(file))?,
        // Not read here: a default that the service cannot read must not keep the host's roles from starting.
        None => Some(identity::expected_admin_file()),
    };
    Ok(Config { listen, tls, domains, volmgr, credential, users })
}

/// A running console.
pub(crate) struct Console {
    pub(crate) server: Server,
    users: Users,
    link: Option<String>,
}

impl Console {
    pub(crate) async fn start(config: Config) -> Result<Self> {
        if let Err(error) = config.users.list() {
            tracing::warn!("some users cannot log in to the console: {error}");
        }
        Ok(Self { users: config.users.clone(), server: Box::pin(Server::start(config)).await?, link: None })
    }

    /// Not for a service, whose output others can read in the journal.
    pub(crate) fn with_link(self) -> Result<Self> {
        Ok(Self { link: Some(self.server.login_link()?), ..self })
    }

    pub(crate) fn json(&self) -> Value {
        json!({ "url": self.server.url(), "login_url": self.link, "users": self.users.0.to_string_lossy() })
    }

    pub(crate) fn text(&self) -> String {
        let Some(link) = &self.link else { return format!("console ready at {}", self.server.url()) };
        let Users(users) = &self.users;
        let option =
            if users == Path::new(USERS_DEFAULT) { String::new() } else { format!(" --users {}", shell_quoted(users)) };
        format!(
            "The console is ready. This link logs in as an admin once, within an hour:\n  {link}\n\
             To log in later, add a user:\n  holdfast console user add NAME --admin{option}"
        )
    }

    /// Reports that it is ready, and serves until `stop` completes.
    pub(crate) async fn serve(self, json: bool, stop: impl Future<Output = ()>) -> Result<()> {
        let mut value = self.json();
        (value["ready"], value["role"], value["pid"]) = (true.into(), "console".into(), std::process::id().into());
        print(json, value, self.text())?;
        stop.await;
        self.server.shutdown().await;
        Ok(())
    }
}
