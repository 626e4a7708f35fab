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
use crate::common::output::listing;

pub(super) fn policy(name: &str, document: String) -> Result<Definition> {
    let parsed = NamedPolicy::validate(&document, ACTIONS)?;
    let (buckets, claims) = (parsed.buckets(), parsed.claims().map(str::to_owned).collect());
    Ok(Definition { path: Kind::Policy.path(name), document, buckets, claims, ..Definition::default() })
}

/// A different policy with the same name is not replaced.
pub(super) async fn import(admin: &Admin, file: &Path, json: bool) -> Result<()> {
    let exported = holdfast_s3::policies_of_minio(&read(file)?, holdfast_s3::ACTIONS);
    let exported =
        exported.with_context(|| format!("{} is not the policies.json of a MinIO export", file.display()))?;
    let (known, mut outcomes) = (all(admin).await?, Vec::new());
    for (name, document) in exported {
        let outcome = async {
            let policy = policy(&name, document?)?;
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
