//! `holdfast iam set ...`.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use clap::Subcommand;
use holdfast_proto::definitions::Kind;
use holdfast_proto::security::{Definition, OidcIssuer, RoleTrust};
use holdfast_s3::{ACTIONS, NamedPolicy};

use super::read;
use crate::common::output::parse_duration;

#[derive(Debug, Subcommand)]
pub(crate) enum SetCommand {
    /// Store a policy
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
    /// Set the policies of a role, and who may assume it
    Role(Box<RoleArgs>),
    /// Trust an OpenID Connect issuer
    Issuer(Box<IssuerArgs>),
}

#[derive(Debug, clap::Args)]
pub(crate) struct RoleArgs {
    /// Name of the role; its ARN is arn:aws:iam:::role/NAME
    name: String,
    /// A policy of its sessions; can be repeated, as can all options but --issuer and --max-duration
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
    /// A token must have one of these audiences
    #[arg(long = "audience", value_name = "AUDIENCE")]
    audiences: Vec<String>,
    /// A token's subject must match one of these; '*' and '?' are wildcards
    #[arg(long = "subject", value_name = "PATTERN")]
    subjects: Vec<String>,
    /// A token must list one of these groups
    #[arg(long = "token-group", value_name = "GROUP")]
    token_groups: Vec<String>,
    /// Maximum session duration, up to 12h
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = parse_duration)]
    max_duration: Duration,
}

#[derive(Debug, clap::Args)]
pub(crate) struct IssuerArgs {
    /// Name of the issuer
    name: String,
    /// Its URL, exactly as in the claim 'iss' of its tokens
    url: String,
    /// Fetch its keys from this URL [default: the one that the issuer names]
    #[arg(long, value_name = "URL")]
    jwks_url: Option<String>,
    /// Take its keys from this JSON Web Key Set, and never contact it
    #[arg(long, value_name = "FILE", conflicts_with_all = ["jwks_url", "ca_file"])]
    jwks_file: Option<PathBuf>,
    /// Trust these PEM certificates for its URLs, instead of the system's
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// The claim that lists a token's groups
    #[arg(long, value_name = "CLAIM", default_value = "groups")]
    groups_claim: String,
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

pub(super) fn policy(name: &str, document: String) -> Result<Definition> {
    Ok(Definition {
        buckets: NamedPolicy::validate(&document, ACTIONS)?.buckets(),
        document,
        ..empty(Kind::Policy, name)
    })
}

impl RoleArgs {
    fn definition(self) -> Definition {
        let [keys, groups, audiences, subjects, token_groups] =
            [self.keys, self.groups, self.audiences, self.subjects, self.token_groups].map(sorted);
        let trust =
            RoleTrust { keys, groups, issuer: self.issuer.unwrap_or_default(), audiences, subjects, token_groups };
        let session_s_max = self.max_duration.as_secs().try_into().unwrap_or(u32::MAX);
        Definition { policies: self.policies, trust: Some(trust), session_s_max, ..empty(Kind::Role, &self.name) }
    }
}

impl IssuerArgs {
    async fn definition(self) -> Result<Definition> {
        let [keys, authorities] = [self.jwks_file, self.ca_file].map(|file| file.as_deref().map(read).transpose());
        let (keys, authorities) = (keys?.unwrap_or_default(), authorities?.unwrap_or_default());
        let keys_url = self.jwks_url.unwrap_or_default();
        let given = OidcIssuer { url: self.url, keys_url, keys, authorities, groups_claim: self.groups_claim };
        let issuer = holdfast_s3::discover(given).await.map_err(|message| anyhow!(message))?;
        Ok(Definition { issuer: Some(issuer), ..empty(Kind::Issuer, &self.name) })
    }
}

impl SetCommand {
    pub(super) async fn definition(self) -> Result<Definition> {
        match self {
            Self::Policy { name, file } => {
                policy(&name, read(&file)?).with_context(|| format!("cannot use {}", file.display()))
            }
            Self::Group { name, policies } => Ok(Definition { policies, ..empty(Kind::Group, &name) }),
            Self::Key { name, policies, groups } => Ok(Definition { policies, groups, ..empty(Kind::Key, &name) }),
            Self::Role(role) => Ok(role.definition()),
            Self::Issuer(issuer) => issuer.definition().await,
        }
    }
}
