//! `holdfast backup list`.

use std::path::PathBuf;

use anyhow::Result;
use bytes::Bytes;
use holdfast_backup::Listed;
use holdfast_proto::bucket::Role;
use holdfast_proto::meta::Kind;
use holdfast_volume::as_path;
use holdfast_volume::feed::with_key;
use serde_json::json;

use super::input::{InputArgs, archived};
use crate::common::admin::{AdminArgs, print_all};
use crate::common::objects::shown;
use crate::common::output::{listing, row, show_path, show_size, show_time_ns, with_path};

const LIST_HELP: &str = "\
Shows the files as they are after the last archive. With --from alone, it shows the scheduled
backups in a store. Only the name of a store needs a cluster.

Examples:
  holdfast backup list monday.tar tuesday.tar --path projects/report
  holdfast backup list --from https://s3.example.com/bucket/holdfast --key-file store.key
  holdfast backup list --from vault --backup photos@42 --backup-key backup.key";

#[derive(clap::Args, Debug)]
#[command(after_help = LIST_HELP)]
pub(crate) struct ListArgs {
    /// Only this file, directory or S3 key, relative to the top of the backup
    #[arg(long, value_name = "PATH")]
    path: Option<PathBuf>,
    #[command(flatten)]
    input: InputArgs,
}

fn kind_of(it: &Listed) -> &'static str {
    match it.kind {
        Kind::File => "file",
        Kind::Directory => "directory",
        Kind::Symlink => "symlink",
        _ => "special",
    }
}

pub(super) async fn run(args: ListArgs, admin: &AdminArgs) -> Result<()> {
    let (stored, json) = (&args.input.stored, admin.json);
    if let (Some(from), None, None) = (&stored.from, &stored.backup, &args.path) {
        return Box::pin(stored.list(from, admin)).await;
    }
    let catalog = args.input.find(admin, None).await?.catalog(json).await?;
    let mut all = catalog.list(&archived(&catalog, &args.path.unwrap_or_default()))?;
    let role = |(path, it): &(Bytes, &Listed)| Role::of(path, it.kind == Kind::Directory);
    all.retain(|entry| !entry.0.is_empty() && !matches!(role(entry), Role::Container(_)));
    let row = |entry @ (path, it): &(Bytes, &Listed)| {
        let role = role(entry);
        let (name, suffix) = shown(&role, as_path(path)).unwrap_or((as_path(path), ""));
        let (mode, owner) = (format!("{:04o}", it.mode), format!("{}:{}", it.uid, it.gid));
        row![
            kind_of(it),
            mode,
            owner,
            show_size(it.size_bytes),
            show_time_ns(it.mtime_ns),
            show_path(name) + if it.is_delete_marker { " (delete marker)" } else { suffix }
        ]
    };
    let value = |entry @ (path, it): &(Bytes, &Listed)| {
        let Listed { mode, uid, gid, size_bytes, mtime_ns, .. } = it;
        let facts = json!({ "kind": kind_of(it), "mode": mode, "uid": uid, "gid": gid, "size_bytes": size_bytes, "mtime_ns": mtime_ns });
        let mut facts = with_key(with_path(facts, "path", as_path(path)), &role(entry));
        if !it.version.is_empty() {
            facts["version"] = it.version.as_str().into();
            facts["is_delete_marker"] = it.is_delete_marker.into();
        }
        facts
    };
    print_all(json, &all, value, listing(["KIND", "MODE", "OWNER", "SIZE", "MODIFIED", "PATH"], all.iter().map(row)))
}
