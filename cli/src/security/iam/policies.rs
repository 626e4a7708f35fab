//! Reads S3 policies, and `holdfast iam import`.

use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use holdfast_admin::Admin;
use holdfast_proto::definitions::Kind;
use holdfast_proto::security::Definition;
use holdfast_s3::{ACTIONS, NamedPolicy};
use serde_json::json;

use super::{all, read};
use crate::common::admin::print_all;
use crate::common::output::{listing, row};

pub(super) fn policy(name: &str, document: String) -> Result<Definition> {
    let parsed = NamedPolicy::validate(&document, ACTIONS)?;
    for resource in parsed.resources_without_bucket() {
        let (name, resource) = (name.escape_debug(), resource.escape_debug());
        eprintln!("holdfast: warning: no bucket can match {resource} in policy {name}; it applies only to blobs");
    }
    let (buckets, claims) = (parsed.buckets(), parsed.claims().map(str::to_owned).collect());
    Ok(Definition { path: Kind::Policy.path(name), document, buckets, claims, ..Definition::default() })
}

pub(super) async fn import(admin: &Admin, file: &Path, replace: bool, json: bool) -> Result<()> {
    let exported = holdfast_s3::policies_of_minio(&read(file)?, holdfast_s3::ACTIONS);
    let exported =
        exported.with_context(|| format!("{} is not the policies.json of a MinIO export", file.display()))?;
    let (known, mut outcomes) = (all(admin).await?, Vec::new());
    for (name, document) in exported {
        let outcome = async {
            let policy = policy(&name, document?)?;
            let differs = known.iter().any(|it| it.path == policy.path && it.document != policy.document);
            ensure!(replace || !differs, "a different policy with this name exists; to replace it, give --replace");
            Ok(admin.define(policy).await?)
        };
        outcomes.push((Box::pin(outcome).await.err().map(|error| format!("{error:#}")), name));
    }
    let row = |(error, name): &(Option<String>, String)| {
        row![name.escape_debug(), error.as_ref().map_or("imported".into(), |it| format!("refused: {it}"))]
    };
    let value =
        |(error, name): &(Option<String>, String)| json!({ "name": name, "imported": error.is_none(), "error": error });
    print_all(json, &outcomes, value, listing(["POLICY", "RESULT"], outcomes.iter().map(row)))?;
    let refused_count = outcomes.iter().filter(|(error, _)| error.is_some()).count();
    ensure!(refused_count == 0, "{refused_count} of {} policies were refused", outcomes.len());
    Ok(())
}
