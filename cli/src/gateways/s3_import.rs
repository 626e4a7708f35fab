//! `holdfast s3 import`.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use holdfast_admin::text::{counted, show_duration, show_size};
use holdfast_erasure::CodeMode;
use holdfast_host::job::{limited, observed};
use holdfast_process::signals::Signals;
use holdfast_process::units::parse_bandwidth;
use holdfast_s3::import::{Importer, Options, Pace, Problem, Removal, Report, Signer, SourceUrl};
use holdfast_volume::{MountIdentity, Opener, SessionKind};
use parking_lot::Mutex;
use serde_json::json;

use crate::common::admin::{AdminArgs, print};
use crate::common::progress::Progress;

pub(super) const HELP: &str = "\
Copies all versions and delete markers with their IDs, times, ETags, headers, tags and retention,
and the settings of each bucket. Repeat the command to resume, or to copy later changes.
Each import ends with a comparison of both sides. Objects and settings that have not arrived are
reported, and the exit status is then 1.
Users, their keys and their policies are not imported.

The source's key is read from HOLDFAST_SOURCE_ACCESS_KEY_ID and HOLDFAST_SOURCE_SECRET_ACCESS_KEY,
and optionally HOLDFAST_SOURCE_SESSION_TOKEN. For a private CA, set SSL_CERT_FILE.

Examples:
  holdfast s3 import http://minio:9000 --dry-run
  holdfast s3 import http://minio:9000
  holdfast s3 import http://minio:9000 --verify
  holdfast s3 import https://s3.example.com/photos old-photos --region eu-west-1";

const USERS_NOTE: &str =
    "users, their access keys and their policies are not imported; create keys with 'holdfast s3 key create'";
/// Shown for every source, because a proxy can conceal that it is MinIO.
const HIDDEN_NOTE: &str =
    "MinIO does not list a key such as a/b while an object a exists; to import such keys from it, use --minio-drive";
const BUCKETS_NOTE: &str = "only the buckets that the source lists to this key are covered";

#[derive(clap::Args, Debug)]
pub(crate) struct ImportArgs {
    /// The source, as http[s]://HOST[:PORT][/BUCKET]; without a bucket, all are imported
    url: SourceUrl,
    /// Volume for the bucket; created if it is missing [default: the bucket's name]
    volume: Option<String>,
    /// Report the changes and problems, but change nothing
    #[arg(long)]
    dry_run: bool,
    /// Only compare the volumes with the source, and report what they lack
    #[arg(long, conflicts_with_all = ["dry_run", "delete", "merge", "code", "encrypt", "ignore_etags", "rate"])]
    verify: bool,
    /// Import into a volume that has other files; the bucket's keys, policy and lifecycle rules then apply to them
    #[arg(long)]
    merge: bool,
    /// Delete the objects, versions, tags and settings that the source does not have, and replace changed ones
    #[arg(long)]
    delete: bool,
    /// Do not compare the tags and retention of versions that were imported before
    #[arg(long)]
    quick: bool,
    /// Versions to transfer at once
    #[arg(long, value_name = "COUNT", default_value_t = 128, value_parser = clap::value_parser!(u16).range(1..=512))]
    jobs: u16,
    /// Most data to transfer per second, such as 50M
    #[arg(long, value_name = "SIZE", value_parser = parse_bandwidth)]
    rate: Option<u64>,
    /// Region of the source
    #[arg(long, value_name = "NAME", default_value = "us-east-1")]
    region: String,
    /// Read a public bucket without a key
    #[arg(long)]
    anonymous: bool,
    /// Erasure code of new volumes [default: as for 'volume create']
    #[arg(long, value_name = "K+M")]
    code: Option<CodeMode>,
    /// Encrypt new volumes
    #[arg(long)]
    encrypt: bool,
    /// Allow encrypted objects in a volume that is not encrypted
    #[arg(long)]
    decrypt: bool,
    /// Accept objects whose ETag looks like an MD5 but does not match their data
    #[arg(long)]
    ignore_etags: bool,
    /// Search this data directory of MinIO for keys that it does not list, such as a/b beside a
    #[arg(long, value_name = "DIR")]
    minio_drive: Option<PathBuf>,
}

impl ImportArgs {
    /// The variables of AWS are not read, because they usually hold the key of another server.
    fn signer(&self) -> Result<Signer> {
        let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        let (id, secret) = variable("HOLDFAST_SOURCE_ACCESS_KEY_ID").zip(variable("HOLDFAST_SOURCE_SECRET_ACCESS_KEY")).context(
            "no key for the source; set HOLDFAST_SOURCE_ACCESS_KEY_ID and HOLDFAST_SOURCE_SECRET_ACCESS_KEY, or use --anonymous",
        )?;
        Ok(Signer { id, secret, token: variable("HOLDFAST_SOURCE_SESSION_TOKEN"), region: self.region.clone() })
    }

    fn options(&self) -> Options {
        Options {
            jobs: self.jobs,
            rate: self.rate,
            is_dry_run: self.dry_run,
            deletes: self.delete,
            is_quick: self.quick,
            ignores_etags: self.ignore_etags,
            decrypts: self.decrypt,
            minio_drive: self.minio_drive.clone(),
            only_verifies: self.verify,
            merges: self.merge,
            code: self.code.map(|it| (it.k().into(), it.m().into())),
            encrypts: self.encrypt,
        }
    }

    fn pace(&self) -> Pace {
        let job = Arc::new(limited(self.rate.unwrap_or(0)));
        Arc::new(move |bytes| {
            let job = Arc::clone(&job);
            Box::pin(async move { job.admit(bytes).await })
        })
    }

    fn summary(&self, bucket: &str, report: &Report, took: Duration) -> String {
        let (totals, settings) = (report.totals(), report.settings());
        let [copied, updated, deleted, changed] = match self.dry_run || self.verify {
            true => ["to copy", "to update", "to delete", "to change"],
            false => ["copied", "updated", "deleted", "changed"],
        };
        let mut parts = vec![match self.verify {
            true => format!("{} compared", counted(totals.listed, "version")),
            false => format!("{} {copied} ({})", counted(totals.copied, "version"), show_size(totals.copied_bytes)),
        }];
        let others = [
            (totals.unverified, "verified only by size"),
            (totals.updated, updated),
            (totals.unchanged, "unchanged"),
            (totals.extra, "only in the volume"),
            (totals.deleted, deleted),
        ];
        parts.extend(others.iter().filter(|(count, _)| *count > 0).map(|(count, text)| format!("{count} {text}")));
        parts.extend((totals.problems_count > 0).then(|| counted(totals.problems_count, "problem")));
        let settings = (!settings.is_empty()).then(|| format!("; settings {changed}: {}", settings.join(", ")));
        format!("{}: {}{}; {}", printable(bucket), parts.join(", "), settings.unwrap_or_default(), show_duration(took))
    }
}

fn printable(text: &str) -> String {
    text.chars().map(|it| if it.is_control() { it.escape_debug().to_string() } else { it.to_string() }).collect()
}

fn subject(bucket: &str, key: Option<&String>, version_id: Option<&String>) -> String {
    let key = key.map(|key| format!("/{key}")).unwrap_or_default();
    let version = version_id.filter(|id| *id != "null").map(|id| format!(" (version {id})")).unwrap_or_default();
    printable(&format!("{bucket}{key}{version}"))
}

fn warning(bucket: &str, Problem { key, version_id, message }: &Problem) -> String {
    format!("holdfast: warning: {}: {}", subject(bucket, key.as_ref(), version_id.as_ref()), printable(message))
}

pub(super) async fn run(args: &ImportArgs, admin: &AdminArgs) -> Result<()> {
    ensure!(args.url.bucket().is_some() || args.volume.is_none(), "to name a volume, add a bucket to the URL");
    if let Some(drive) = &args.minio_drive {
        ensure!(
            drive.join(".minio.sys").is_dir(),
            "{} is not a readable drive of MinIO: it has no .minio.sys",
            drive.display()
        );
    }
    let signer = (!args.anonymous).then(|| args.signer()).transpose()?;
    let importer = Importer::new(args.url.clone(), signer, admin.connect().await?, args.options(), args.pace());
    let buckets = match args.url.bucket() {
        Some(name) => vec![name.to_owned()],
        None => importer.buckets().await.context("cannot list the buckets")?,
    };
    if args.delete && args.url.bucket().is_none() {
        let volumes = admin.connect().await?.volumes().await?;
        let kept: Vec<String> = volumes.into_iter().map(|it| it.name).filter(|name| !buckets.contains(name)).collect();
        if !kept.is_empty() {
            eprintln!(
                "holdfast: warning: --delete keeps the volumes that the source does not list: {}",
                kept.join(", ")
            );
        }
    }
    let (mut signals, mut results, mut problems_count) = (Signals::listen()?, Vec::new(), 0);
    for bucket in &buckets {
        let volume = args.volume.as_ref().unwrap_or(bucket);
        let opener = Opener {
            description: "s3 import".into(),
            ..Opener::new(SessionKind::Command, &admin.volmgr(), volume, MountIdentity::of_command(volume))
        };
        let (line, begun, mut is_stopped) = (Arc::new(Mutex::new(Progress::begin(admin.json))), Instant::now(), false);
        let (shared, name) = (Arc::clone(&line), bucket.clone());
        let report = Arc::new(Report::new(move |problem| {
            let mut line = shared.lock();
            line.clear();
            eprintln!("{}", warning(&name, problem));
        }));
        let stop = Box::pin(async {
            signals.next().await;
            is_stopped = true;
        });
        let summary = || args.summary(bucket, &report, begun.elapsed());
        observed(importer.import(bucket, opener, Arc::clone(&report), stop), || line.lock().show(|_| summary())).await;
        line.lock().clear();
        if !admin.json {
            for Removal { key, version_id, is_replaced } in &report.removals() {
                let verb = if *is_replaced { "replace" } else { "delete" };
                print(false, (), format!("would {verb} {}", subject(bucket, Some(key), Some(version_id))))?;
            }
            print(false, (), summary())?;
        }
        let mut result = json!(report.totals());
        (result["bucket"], result["volume"], result["problems"]) =
            (json!(bucket), json!(volume), json!(report.problems()));
        (result["settings"], result["notes"]) = (json!(report.settings()), json!(report.notes()));
        if args.dry_run {
            result["removals"] = json!(report.removals());
        }
        report.notes().iter().for_each(|note| eprintln!("holdfast: warning: {note}"));
        results.push(result);
        problems_count += report.totals().problems_count;
        if is_stopped {
            break;
        }
    }
    let mut notes = vec![USERS_NOTE];
    notes.extend(args.minio_drive.is_none().then_some(HIDDEN_NOTE));
    notes.extend(args.url.bucket().is_none().then_some(BUCKETS_NOTE));
    for note in &notes {
        eprintln!("holdfast: note: {note}");
    }
    if admin.json || buckets.is_empty() {
        print(
            admin.json,
            json!({ "dry_run": args.dry_run, "buckets": results, "notes": notes }),
            "the source has no buckets",
        )?;
    }
    let verb = if args.dry_run { "would be" } else { "is" };
    ensure!(problems_count == 0, "the import {verb} incomplete: {}", counted(problems_count, "problem"));
    Ok(())
}
