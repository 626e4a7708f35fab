//! `holdfast iam set ...`.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::Subcommand;
use clap::builder::NonEmptyStringValueParser;
use holdfast_admin::Admin;
use holdfast_proto::definitions::{CLIENT_SECRETS_LEVEL, Kind};
use holdfast_proto::security::{Claims, Definition, OidcClient, OidcIssuer, RoleTrust};

use super::{all, read};
use crate::common::admin::AdminArgs;
use crate::common::output::parse_duration;
use crate::security::credential::GrantArgs;

#[derive(Debug, Subcommand)]
pub(crate) enum SetCommand {
    /// Store a policy
    #[cfg(feature = "s3")]
    Policy {
        /// Name of the policy
        name: String,
        /// A policy in JSON, without principals
        file: PathBuf,
    },
    /// Set the policies of a group of keys
    Group {
        /// Name of the group
        name: String,
        /// A policy of its members; can be repeated
        #[arg(long = "policy", value_name = "NAME")]
        policies: Vec<String>,
    },
    /// Set the policies and groups of an access key
    Key {
        /// Name of the key, which need not exist yet
        name: String,
        /// A policy of the key; can be repeated
        #[arg(long = "policy", value_name = "NAME")]
        policies: Vec<String>,
        /// A group of the key; can be repeated
        #[arg(long = "group", value_name = "NAME")]
        groups: Vec<String>,
    },
    /// Set the policies and the credential of a role, and who may assume it
    Role(Box<RoleArgs>),
    /// Trust an OpenID Connect issuer
    Issuer(Box<IssuerArgs>),
}

#[derive(Debug, clap::Args)]
pub(crate) struct RoleArgs {
    /// Name of the role; its ARN is arn:aws:iam:::role/NAME
    name: String,
    /// A policy of its sessions; can be repeated, as can --key, --group, --audience, --subject and --token-group
    #[arg(long = "policy", value_name = "NAME")]
    policies: Vec<String>,
    /// Trust the access key with this name
    #[arg(long = "key", value_name = "NAME")]
    keys: Vec<String>,
    /// Trust the keys of this group
    #[arg(long = "group", value_name = "NAME")]
    groups: Vec<String>,
    /// Trust tokens of this issuer
    #[arg(long, value_name = "NAME")]
    issuer: Option<String>,
    /// A token must have one of these audiences [default: the issuer's client IDs]
    #[arg(long = "audience", value_name = "AUDIENCE")]
    audiences: Vec<String>,
    /// A token's subject must match one of these; '*' and '?' are wildcards
    #[arg(long = "subject", value_name = "PATTERN")]
    subjects: Vec<String>,
    /// A token must list one of these groups
    #[arg(long = "token-group", value_name = "GROUP")]
    token_groups: Vec<String>,
    /// Maximum duration of a session, and lifetime of a credential; up to 12h
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = parse_duration)]
    max_duration: Duration,
    #[command(flatten, next_help_heading = "Credential for 'holdfast login' and the console")]
    pub(super) grant: GrantArgs,
}

#[derive(Debug, clap::Args)]
pub(crate) struct IssuerArgs {
    /// Name of the issuer
    name: String,
    /// Its URL, exactly as in the claim 'iss' of its tokens
    url: String,
    /// Fetch its keys from this URL [default: the one that the issuer names]
    #[arg(long, value_name = "URL", value_parser = NonEmptyStringValueParser::new())]
    jwks_url: Option<String>,
    /// Take its keys from this JSON Web Key Set, and never contact it
    #[arg(long, value_name = "FILE", conflicts_with_all = ["jwks_url", "ca_file"])]
    jwks_file: Option<PathBuf>,
    /// Trust these PEM certificates for its URLs, instead of the system's
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// The claim that lists a token's groups, or a path such as realm_access.roles
    #[arg(long, value_name = "CLAIM", default_value = "groups", value_parser = NonEmptyStringValueParser::new())]
    groups_claim: String,
    /// The claim that identifies a token's holder, such as email; users must not be able to choose its value
    #[arg(long, value_name = "CLAIM", default_value = "sub", value_parser = NonEmptyStringValueParser::new())]
    subject_claim: String,
    /// The client with which people log in, by 'holdfast login' and at the console
    #[arg(long, value_name = "ID", conflicts_with = "jwks_file", value_parser = NonEmptyStringValueParser::new())]
    client_id: Option<String>,
    /// A file with that client's secret, which stays on the servers [default: the client is public]
    #[arg(long, value_name = "FILE", requires = "client_id")]
    client_secret_file: Option<PathBuf>,
    /// Another client for 'holdfast login', if the issuer needs one for the device flow
    #[arg(long, value_name = "ID", requires = "client_id", value_parser = NonEmptyStringValueParser::new())]
    device_client_id: Option<String>,
    /// A file with that client's secret [default: the client is public]
    #[arg(long, value_name = "FILE", requires = "device_client_id")]
    device_client_secret_file: Option<PathBuf>,
    /// A scope of their logins; can be repeated [default: those of email, groups, offline_access and profile that the issuer lists]
    #[arg(long = "scope", value_name = "SCOPE", requires = "client_id", value_parser = NonEmptyStringValueParser::new())]
    scopes: Vec<String>,
}

fn empty(kind: Kind, name: &str) -> Definition {
    Definition { path: kind.path(name), ..Definition::default() }
}

/// So that the order of options is no change of trust.
fn sorted(mut all: Vec<String>) -> Vec<String> {
    all.sort();
    all.dedup();
    all
}

impl RoleArgs {
    async fn definition(mut self, admin: &Admin, args: &AdminArgs, volume: Option<String>) -> Result<Definition> {
        if let (Some(name), []) = (&self.issuer, &self.audiences[..]) {
            let issuer = all(admin).await?.into_iter().find(|it| it.path == Kind::Issuer.path(name));
            let issuer = issuer.ok_or_else(|| {
                anyhow::anyhow!("issuer/{} does not exist; see 'holdfast iam list'", name.escape_debug())
            })?;
            let ids = issuer.issuer.and_then(|it| it.client).into_iter().flat_map(|it| [it.id, it.device_id]);
            self.audiences.extend(ids.filter(|it| !it.is_empty()));
        }
        let grant = self.grant.resolve(admin, args, volume).await?;
        let credential = grant.map(|grant| Box::new(Claims { grant: Some(grant), ..Claims::default() }));
        let [keys, groups, audiences, subjects, token_groups] =
            [self.keys, self.groups, self.audiences, self.subjects, self.token_groups].map(sorted);
        let trust =
            RoleTrust { keys, groups, issuer: self.issuer.unwrap_or_default(), audiences, subjects, token_groups };
        let session_s_max = self.max_duration.as_secs().try_into().unwrap_or(u32::MAX);
        Ok(Definition {
            policies: self.policies,
            trust: Some(trust),
            session_s_max,
            credential,
            ..empty(Kind::Role, &self.name)
        })
    }
}

/// The text of an option's file, or none. An empty file must not count as an option that was not given.
fn content(file: Option<PathBuf>, expected: &str, is_valid: fn(&str) -> bool) -> Result<String> {
    let Some(file) = file else { return Ok(String::new()) };
    let text = read(&file)?.trim().to_owned();
    ensure!(!text.is_empty(), "{} is empty; expected {expected}", file.display());
    ensure!(is_valid(&text), "cannot use {}: expected {expected}", file.display());
    Ok(text)
}

fn secret(file: Option<PathBuf>) -> Result<String> {
    content(file, "only the client secret, on one line", |it| !it.contains(char::is_control) && !it.starts_with("{\""))
}

impl IssuerArgs {
    async fn definition(self, admin: &Admin) -> Result<Definition> {
        let keys = content(self.jwks_file, "a JSON Web Key Set", |_| true)?;
        let authorities =
            content(self.ca_file, "certificates in PEM", |it| it.contains("-----BEGIN CERTIFICATE-----"))?;
        let keys_url = self.jwks_url.unwrap_or_default();
        let client = OidcClient {
            scopes: self.scopes,
            secret: secret(self.client_secret_file)?,
            device_id: self.device_client_id.unwrap_or_default(),
            device_secret: secret(self.device_client_secret_file)?,
            ..OidcClient::default()
        };
        // An older volume manager would drop those fields.
        ensure!(
            !client.needs_secrets_level()
                || admin.cluster().await?.levels.is_some_and(|it| it.current >= CLIENT_SECRETS_LEVEL),
            "client secrets and device clients need protocol level {CLIENT_SECRETS_LEVEL}; upgrade the volume managers"
        );
        let client = self.client_id.map(|id| Box::new(OidcClient { id, ..client }));
        let (url, groups_claim, subject_claim) = (self.url, self.groups_claim, self.subject_claim);
        let given = OidcIssuer { url, keys_url, keys, authorities, groups_claim, subject_claim, client };
        let issuer = Box::pin(holdfast_oidc::discover(given)).await?;
        Ok(Definition { issuer: Some(issuer), ..empty(Kind::Issuer, &self.name) })
    }
}

impl SetCommand {
    pub(super) async fn definition(
        self,
        admin: &Admin,
        args: &AdminArgs,
        volume: Option<String>,
    ) -> Result<Definition> {
        match self {
            #[cfg(feature = "s3")]
            Self::Policy { name, file } => super::policies::policy(&name, read(&file)?)
                .map_err(|it| it.context(format!("cannot use {}", file.display()))),
            Self::Group { name, policies } => Ok(Definition { policies, ..empty(Kind::Group, &name) }),
            Self::Key { name, policies, groups } => Ok(Definition { policies, groups, ..empty(Kind::Key, &name) }),
            Self::Role(role) => role.definition(admin, args, volume).await,
            Self::Issuer(issuer) => issuer.definition(admin).await,
        }
    }
}
