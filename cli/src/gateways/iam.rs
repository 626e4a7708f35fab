//! `holdfast iam ...`: named policies, groups, roles and issuers.

mod explain;
mod set;
mod show;

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use clap::Subcommand;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use holdfast_admin::Admin;
use holdfast_proto::definitions::Kind;
use holdfast_proto::security::Definition;
use serde_json::json;

use crate::common::admin::{Administer, print, print_all};
use crate::common::output::listing;

const HELP: &str = "\
Policies are attached to keys, groups and roles. A client assumes a role with an access key or an OIDC token, and receives temporary credentials.

Examples:
  holdfast iam set policy readers readers.json
  holdfast iam set key app --policy readers
  holdfast iam set issuer sso https://login.example.com
  holdfast iam set role analyst --policy readers --issuer sso --audience holdfast --token-group analysts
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
    /// Delete a definition; the sessions of a role or an issuer end
    #[command(alias = "remove")]
    Delete(Named),
    /// Import the policies that MinIO has exported
    Import {
        /// The file iam-assets/policies.json of 'mc admin cluster iam export'
        file: PathBuf,
    },
    /// Show whether a request would be allowed, and why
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
    let kind = |title: String| Kind::ALL.into_iter().find(|it| it.title() == title).expect("clap has checked it");
    PossibleValuesParser::new(Kind::ALL.map(Kind::title)).map(kind)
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

pub(crate) async fn run(Administer { command, admin: args }: Administer<IamCommand>) -> Result<()> {
    let admin = args.connect().await?;
    match command {
        IamCommand::Set(command) => {
            let definition = command.definition().await?;
            admin.define(definition.clone()).await?;
            print(args.json, show::json_of(&definition), show::confirmation(&definition))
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
            print(args.json, show::json_of(&definition), show::text_of(&definition))
        }
        IamCommand::Delete(named) => {
            let path = named.find(&admin).await?.path;
            admin.undefine(&path).await?;
            print(
                args.json,
                json!({ "deleted": path }),
                format!("deleted {path}; gateways apply the change within a few seconds"),
            )
        }
        IamCommand::Import { file } => import(&admin, &file, args.json).await,
        IamCommand::Explain(question) => explain::run(*question, &admin, &args).await,
    }
}

/// A different policy with the same name is not replaced.
async fn import(admin: &Admin, file: &Path, json: bool) -> Result<()> {
    let exported = holdfast_s3::policies_of_minio(&read(file)?, holdfast_s3::ACTIONS);
    let exported =
        exported.with_context(|| format!("{} is not the policies.json of a MinIO export", file.display()))?;
    let (known, mut outcomes) = (all(admin).await?, Vec::new());
    for (name, document) in exported {
        let outcome = async {
            let policy = set::policy(&name, document?)?;
            let differs = known.iter().any(|it| it.path == policy.path && it.document != policy.document);
            ensure!(!differs, "a different policy with this name exists; delete it first");
            Ok(admin.define(policy).await?)
        };
        outcomes.push((outcome.await.err().map(|error| format!("{error:#}")), name));
    }
    let row = |(error, name): &(Option<String>, String)| {
        vec![name.escape_debug().to_string(), error.as_ref().map_or("imported".into(), |it| format!("refused: {it}"))]
    };
    let value =
        |(error, name): &(Option<String>, String)| json!({ "name": name, "imported": error.is_none(), "error": error });
    print_all(json, &outcomes, value, listing(["POLICY", "RESULT"], outcomes.iter().map(row)))?;
    let refused_count = outcomes.iter().filter(|(error, _)| error.is_some()).count();
    ensure!(refused_count == 0, "{refused_count} of {} policies were refused", outcomes.len());
    Ok(())
}
