//! `holdfast iam ...`: named policies, groups, roles and issuers.

#[cfg(feature = "s3")]
mod explain;
#[cfg(feature = "s3")]
mod policies;
mod set;
mod show;

use std::path::Path;

use anyhow::{Context as _, Result};
use clap::Subcommand;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use holdfast_admin::Admin;
use holdfast_admin::cluster::volmgr_list;
use holdfast_proto::definitions::Kind;
use holdfast_proto::security::Definition;
use holdfast_security::fingerprint;
use serde_json::json;

use crate::common::admin::{AdminArgs, Administer, print, print_all};
use crate::common::output::{listing, shell_quoted};

const HELP: &str = "\
Policies are attached to keys, groups and roles. A client assumes a role with an access key or an OIDC token, and receives temporary credentials for S3. A role can also give credentials for mounts, commands and the console.

Examples:
  holdfast iam set policy readers readers.json
  holdfast iam set key app --policy readers
  holdfast iam set issuer sso https://login.example.com --client-id holdfast
  holdfast iam set role analyst --policy readers --issuer sso --token-group analysts
  holdfast iam set role ops --admin --issuer sso --token-group ops
  holdfast iam explain --key app s3:GetObject photos/cat.jpg";

#[derive(Debug, Subcommand)]
#[command(after_help = HELP)]
pub(crate) enum IamCommand {
    /// Create or replace a definition
    #[command(subcommand)]
    Set(set::SetCommand),
    /// List the definitions
    List {
        /// List only this kind
        #[arg(value_parser = kinds())]
        kind: Option<Kind>,
    },
    /// Show a definition
    Show(Named),
    /// Delete a definition; the sessions and logins of a role or an issuer end, and their mounts lose unflushed writes
    #[command(alias = "remove")]
    Delete {
        #[command(flatten)]
        named: Named,
        /// Delete an issuer even if roles trust it
        #[arg(long)]
        force: bool,
    },
    /// Import the policies that MinIO has exported
    #[cfg(feature = "s3")]
    Import {
        /// The file iam-assets/policies.json of 'mc admin cluster iam export'
        file: std::path::PathBuf,
        /// Replace different policies that have the same names
        #[arg(long)]
        replace: bool,
    },
    /// Show whether a request would be allowed, and why
    #[cfg(feature = "s3")]
    Explain(Box<explain::ExplainArgs>),
}

#[derive(Debug, clap::Args)]
pub(crate) struct Named {
    /// Kind of the definition; 'key' means the policies and groups of a key
    #[arg(value_parser = kinds())]
    kind: Kind,
    /// Name of the definition
    name: String,
}

fn kinds() -> impl TypedValueParser<Value = Kind> {
    let kind =
        |title: String| Kind::IDENTITIES.into_iter().find(|it| it.title() == title).expect("clap has checked it");
    PossibleValuesParser::new(Kind::IDENTITIES.map(Kind::title)).map(kind)
}

fn read(file: &Path) -> Result<String> {
    let text = std::fs::read_to_string(file).with_context(|| format!("cannot read {}", file.display()))?;
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}

async fn all(admin: &Admin) -> Result<Vec<Definition>> {
    Ok(admin.keys_and_definitions(0).await?.definitions.unwrap_or_default().all)
}

impl Named {
    async fn find(&self, admin: &Admin) -> Result<Definition> {
        let path = self.kind.path(&self.name);
        let found = all(admin).await?.into_iter().find(|it| it.path == path);
        found.with_context(|| format!("{} does not exist; see 'holdfast iam list'", path.escape_debug()))
    }
}

/// A role that gives credentials comes with the command that its users need.
async fn print_one(admin: &Admin, args: &AdminArgs, definition: &Definition, mut text: String) -> Result<()> {
    let mut value = show::json_of(definition);
    if let (Some((_, role)), Some(_)) = (Kind::split(&definition.path), &definition.credential) {
        let cluster = admin.cluster().await?;
        // The newest CA lasts longest.
        match cluster.security.as_ref().and_then(|it| it.authorities.last()) {
            Some(authority) => {
                let (volmgrs, fingerprint) = (volmgr_list(&cluster), hex::encode(fingerprint(authority)));
                let (role, volmgrs) = (shell_quoted(role), shell_quoted(&volmgrs));
                text += &format!("\nto log in: holdfast login {role} --volmgr {volmgrs} --fingerprint {fingerprint}");
                value["fingerprint"] = fingerprint.into();
            }
            None => text += "\nthis cluster is open and needs no credentials, so the role applies only to the console",
        }
    }
    print(args.json, value, text)
}

pub(crate) async fn run(Administer { command, admin: args }: Administer<IamCommand>) -> Result<()> {
    let (admin, volume) = match &command {
        IamCommand::Set(set::SetCommand::Role(role)) => role.grant.connect(&args).await?,
        _ => (args.connect().await?, None),
    };
    match command {
        IamCommand::Set(command) => {
            let definition = Box::pin(command.definition(&admin, &args, volume)).await?;
            admin.define(definition.clone()).await?;
            print_one(&admin, &args, &definition, show::confirmation(&definition)).await
        }
        IamCommand::List { kind } => {
            let mut all = all(&admin).await?;
            all.retain(|it| kind.is_none_or(|kind| it.path.starts_with(&kind.path(""))));
            print_all(
                args.json,
                &all,
                show::json_of,
                listing(["KIND", "NAME", "CHANGED", "SETTINGS"], all.iter().map(show::row)),
            )
        }
        IamCommand::Show(named) => {
            let definition = named.find(&admin).await?;
            print_one(&admin, &args, &definition, show::text_of(&definition)).await
        }
        IamCommand::Delete { named, force } => {
            let path = named.find(&admin).await?.path;
            let trusts = |it: &Definition| it.trust.as_ref().is_some_and(|it| Kind::Issuer.path(&it.issuer) == path);
            if let Some(role) = all(&admin).await?.into_iter().find(trusts).filter(|_| !force) {
                anyhow::bail!("{} trusts this issuer; to end all its sessions and logins now, give --force", role.path);
            }
            admin.undefine(&path).await?;
            print(
                args.json,
                json!({ "deleted": path }),
                format!("deleted {path}; gateways apply the change within a few seconds"),
            )
        }
        #[cfg(feature = "s3")]
        IamCommand::Import { file, replace } => Box::pin(policies::import(&admin, &file, replace, args.json)).await,
        #[cfg(feature = "s3")]
        IamCommand::Explain(question) => explain::run(*question, &admin, &args).await,
    }
}
