//! The web console as a service.

use std::path::Path;

use anyhow::{Result, bail, ensure};
use futures::future::BoxFuture;
use holdfast_admin::text::shell_quoted;
use holdfast_console::{Config, Endpoint, Server, Users};
use holdfast_process::identity;
use holdfast_security::Keyring;
use holdfast_serving::Address;
use serde_json::{Value, json};

use crate::config::ConsoleConfig;
use crate::service::{Context, Service};

/// The default directory of the console's users.
pub const USERS_DEFAULT: &str = "/etc/holdfast/console-users";

/// The users of these settings.
pub fn users_of(section: &ConsoleConfig) -> Users {
    Users(section.users.clone().unwrap_or_else(|| USERS_DEFAULT.into()))
}

/// A checked configuration.
pub struct ConsoleGateway {
    config: Config,
    has_link: bool,
}

impl ConsoleGateway {
    /// Changes nothing, and does not contact the cluster.
    pub fn new(section: ConsoleConfig, volmgr: String, has_link: bool) -> Result<Self> {
        let (users, listen) = (users_of(&section), section.address()?);
        let s3 = section.s3_endpoint.as_deref().map(str::parse::<Endpoint>).transpose()?;
        let ConsoleConfig { tls_cert, tls_key, insecure, domains, credential, .. } = section;
        let tls = match (tls_cert, tls_key) {
            (Some(certificate), Some(key)) => Some(holdfast_security::load_gateway_tls(&certificate, &key, None)?),
            (None, None) if insecure || listen.ip().is_loopback() => None,
            _ => bail!(
                "HTTPS needs --tls-cert and --tls-key; the console requires it beyond loopback, unless you give --insecure"
            ),
        };
        ensure!(
            tls.is_none() || s3.as_ref().is_none_or(Endpoint::has_tls),
            "a console with HTTPS needs an S3 endpoint with HTTPS, because browsers block mixed content"
        );
        for domain in &domains {
            let is_name = !domain.is_empty() && domain.chars().all(|c| c.is_ascii_alphanumeric() || ".-_".contains(c));
            ensure!(
                is_name,
                "invalid domain '{domain}': expected a host name without a port, such as console.example.com"
            );
        }
        let credential = super::credential_or(credential, identity::expected_admin_file())?;
        Ok(Self { config: Config { listen, tls, domains, volmgr, credential, users, s3 }, has_link })
    }
}

impl Service for ConsoleGateway {
    fn title(&self) -> String {
        format!("console at {}", self.config.listen)
    }

    fn address(&self) -> Option<Address> {
        Some(Address::Tcp(self.config.listen))
    }

    fn keyring(&self) -> Result<Keyring> {
        Ok(self.config.keyring()?)
    }

    fn serve<'a>(&'a self, context: &'a Context) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let Some(console) = context.stop.cancels(Console::start(self.config.clone())).await.transpose()? else {
                return Ok(());
            };
            let mut console = if self.has_link { console.with_link()? } else { console };
            context.ready("console", console.json(), console.text());
            let failure = context.stop.cancels(console.server.failed()).await;
            console.server.shutdown().await;
            failure.map_or(Ok(()), |reason| bail!(reason))
        })
    }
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

    /// Its fields in a ready line.
    pub(crate) fn json(&self) -> Value {
        json!({ "url": self.server.url(), "login_url": self.link, "users": self.users.0.to_string_lossy() })
    }

    /// Its ready message.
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
}
