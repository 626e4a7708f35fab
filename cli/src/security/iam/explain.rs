//! `holdfast iam explain`.

use std::path::PathBuf;

use anyhow::Result;
use holdfast_admin::Admin;
use holdfast_s3::explain::{Explanation, Question, Subject, explain};
use holdfast_volume::{MountIdentity, Opener, SessionKind};
use serde_json::json;

use crate::common::admin::{AdminArgs, print};

#[derive(Debug, clap::Args)]
pub(crate) struct ExplainArgs {
    /// An action of policies, such as s3:GetObject
    action: String,
    /// The bucket or object
    #[arg(value_name = "BUCKET[/KEY]")]
    resource: String,
    /// The request is signed by the key with this name [default: it is anonymous]
    #[arg(long, value_name = "NAME", group = "caller")]
    key: Option<String>,
    /// The request is signed by a session of this role
    #[arg(long, value_name = "NAME", group = "caller")]
    role: Option<String>,
    /// A claim of the session's token; can be repeated
    #[arg(long = "claim", value_name = "NAME=VALUE", requires = "role", conflicts_with = "key", value_parser = parse_pair)]
    claims: Vec<(String, String)>,
    /// The session has this policy
    #[arg(long, value_name = "FILE", requires = "caller")]
    session_policy: Option<PathBuf>,
    /// The value of a condition key; can be repeated [default: now, from 127.0.0.1, with TLS]
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_pair)]
    context: Vec<(String, String)>,
}

fn parse_pair(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned())).ok_or("expected NAME=VALUE")
}

pub(super) async fn run(given: ExplainArgs, admin: &Admin, args: &AdminArgs) -> Result<()> {
    let ExplainArgs { action, resource, key, role, claims, session_policy, context } = given;
    let subject = key.map(Subject::Key).or(role.map(|role| Subject::Role(role, claims))).unwrap_or(Subject::Anonymous);
    let session_policy = session_policy.as_deref().map(super::read).transpose()?.unwrap_or_default();
    let resource = resource.trim_start_matches("s3://").trim_start_matches("arn:aws:s3:::").to_owned();
    let volume = resource.split('/').next().unwrap_or_default();
    let opener = Opener::new(SessionKind::Command, &args.volmgr(), volume, MountIdentity::of_command(volume));
    let question = Question { subject, session_policy, action, resource, context };
    let Explanation { is_allowed, reason, policies } = explain(&question, admin, &opener).await?;
    let considered = if policies.is_empty() { "none".to_owned() } else { policies.join(", ") };
    let text = format!("{}: {reason}\nnamed policies: {considered}", if is_allowed { "allowed" } else { "denied" });
    print(args.json, json!({ "allowed": is_allowed, "reason": reason, "policies": policies }), text)
}
