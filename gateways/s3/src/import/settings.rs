//! Imports the settings of a bucket. Each is checked as if a client had put it, and is installed whole or not at all.

use std::collections::BTreeMap;

use holdfast_objects::Element;
use holdfast_proto::object::{Settings, Versioning};
use s3s::{dto, s3_error};

use super::client::{Client, Request};
use super::error::{Error, Result};
use super::ledger::Ledger;
use super::{Report, Run, metadata};
use crate::api::{ACTIONS, BUCKET_TAGS_MAX};
use crate::error::require;
use crate::settings::policy::Policy;
use crate::settings::{acl, cors, encryption, lifecycle, lock, to_xml};
use crate::xml;

/// A bucket cannot lose these.
const PERMANENT: [&str; 2] = ["versioning", "object-lock"];
/// Installed before the objects, which they may protect.
const EARLY: [&str; 6] = ["publicAccessBlock", "ownershipControls", "policy", "encryption", "cors", "tagging"];
/// Rules would misjudge an incomplete history.
const LAST: &str = "lifecycle";
const UNSUPPORTED: [&str; 12] = [
    "acl",
    "notification",
    "uploads",
    "replication",
    "website",
    "logging",
    "accelerate",
    "requestPayment",
    "inventory",
    "analytics",
    "metrics",
    "intelligent-tiering",
];

/// The most uploads whose bucket is checked.
const UPLOAD_CHECKS_MAX: usize = 100;

/// Whether a document states more than the default.
fn is_set(name: &str, document: &Element) -> bool {
    match name {
        "acl" => metadata::grants_access(document),
        "uploads" => !document.all("Upload").is_empty(),
        "publicAccessBlock" => document.children.iter().any(|it| it.text != "false"),
        "accelerate" => document.get("Status") == "Enabled",
        "requestPayment" => document.get("Payer") == "Requester",
        "versioning" => !document.get("Status").is_empty(),
        "notification" => !document.children.is_empty(),
        _ => document.children.iter().any(|it| it.name != "IsTruncated" && !it.is_blank()),
    }
}

/// Whether any of the listed uploads may belong to the bucket. Without a prefix, MinIO lists those of all buckets.
async fn has_own_upload(client: &Client, bucket: &str, listing: &[u8]) -> Result<bool> {
    let listing = Element::parse(listing)?;
    let uploads = listing.all("Upload");
    if uploads.len() > UPLOAD_CHECKS_MAX {
        return Ok(true);
    }
    for upload in uploads {
        let key = upload.get("Key");
        let request = Request::get(bucket).with("uploads", "").with("prefix", key);
        // A key that XML cannot represent cannot be checked.
        if key.contains(char::REPLACEMENT_CHARACTER) || is_set("uploads", &client.document(&request).await?) {
            return Ok(true);
        }
    }
    Ok(listing.get("IsTruncated") == "true")
}

fn lifecycle_of(text: &[u8]) -> Result<dto::BucketLifecycleConfiguration> {
    let mut document = Element::parse(text)?;
    // MinIO's time of the last change.
    document.children.retain(|it| it.name != "ExpiryUpdatedAt");
    document.name = "LifecycleConfiguration".into();
    Ok(lifecycle::accept(xml::document(document.to_xml().as_bytes())?)?)
}

/// Its resources get the volume's name.
fn policy_of(run: &Run, text: &[u8]) -> Result<String> {
    let mut policy = String::from_utf8_lossy(text).into_owned();
    for end in ['"', '/', '*'] {
        policy = policy
            .replace(&format!("\"arn:aws:s3:::{}{end}", run.source), &format!("\"arn:aws:s3:::{}{end}", run.volume));
    }
    Policy::validate(&policy, &run.volume, ACTIONS).map_err(|error| s3_error!(MalformedPolicy, "{}", error))?;
    Ok(policy)
}

/// Settings that have only this one.
async fn parse(run: &Run, name: &str, text: &[u8]) -> Result<Settings> {
    let mut it = Settings::default();
    match name {
        "versioning" => {
            let document = Element::parse(text)?;
            let is_on = |it: &&Element| !it.is_blank() && !matches!(&*it.text, "Disabled" | "false");
            for option in document.children.iter().filter(|it| it.name != "Status").filter(is_on) {
                run.report.problem_once(format!("the versioning option {:.64} is not supported", option.name));
            }
            let is_enabled = document.get("Status") == "Enabled";
            let is_locked = run.bucket.as_ref().is_some_and(|it| it.known_settings().stored.object_lock.is_some());
            require!(
                is_enabled || !is_locked,
                InvalidBucketState,
                "the source's versioning is suspended, but the volume has Object Lock"
            );
            it.set_versioning(if is_enabled { Versioning::Enabled } else { Versioning::Suspended });
        }
        "object-lock" => it.object_lock = Some(lock::parse(&xml::document(text)?)?),
        "policy" => it.policy = policy_of(run, text)?,
        "tagging" => it.tags = metadata::tags_of(&Element::parse(text)?, BUCKET_TAGS_MAX)?,
        "publicAccessBlock" => {
            // Ceph RGW gives it another name.
            let text = Element { name: "PublicAccessBlockConfiguration".into(), ..Element::parse(text)? }.to_xml();
            it.public_access_block = to_xml(&xml::document::<dto::PublicAccessBlockConfiguration>(text.as_bytes())?)?;
        }
        "ownershipControls" => {
            it.ownership = Element::parse(text)?.all("ObjectOwnership").iter().map(|it| &*it.text).collect();
            acl::check_ownership(&it.ownership)?;
        }
        "encryption" if !run.is_encrypted => {}
        "encryption" => {
            let mut document = Element::parse(text)?;
            // AWS blocks SSE-C by default, and so does the gateway.
            document
                .children
                .iter_mut()
                .for_each(|rule| rule.children.retain(|it| it.name != "BlockedEncryptionTypes"));
            let configuration = xml::document(document.to_xml().as_bytes())?;
            encryption::check(&configuration, true)?;
            it.encryption = to_xml(&configuration)?;
        }
        "cors" => {
            let rules = xml::document(text)?;
            cors::check(&rules)?;
            it.cors = to_xml(&rules)?;
        }
        _ => {
            let rules = lifecycle_of(text)?;
            for class in lifecycle::transition::classes(&rules) {
                let missing = || s3_error!(InvalidStorageClass, "The bucket has no storage class '{}'.", class);
                run.bucket.as_ref().ok_or_else(missing)?.class_named(class).await?;
            }
            it.lifecycle = to_xml(&rules)?;
        }
    }
    Ok(it)
}

fn assign(name: &str, from: Settings, to: &mut Settings) {
    match name {
        "versioning" => to.versioning = from.versioning,
        "object-lock" => to.object_lock = from.object_lock,
        "policy" => to.policy = from.policy,
        "tagging" => to.tags = from.tags,
        "publicAccessBlock" => to.public_access_block = from.public_access_block,
        "ownershipControls" => to.ownership = from.ownership,
        "encryption" => to.encryption = from.encryption,
        "cors" => to.cors = from.cors,
        _ => to.lifecycle = from.lifecycle,
    }
}

/// One setting of the volume.
fn setting_of(run: &Run, name: &str) -> Settings {
    let mut setting = Settings::default();
    assign(name, run.bucket.as_ref().map(|it| it.known_settings().stored.clone()).unwrap_or_default(), &mut setting);
    setting
}

/// Gives the volume one setting, unless it has its own.
async fn change(run: &Run, ledger: &mut Ledger, name: &'static str, wanted: Settings) -> Result<()> {
    let present = setting_of(run, name);
    if present != wanted {
        require!(!run.options.only_verifies, InvalidBucketState, "it differs in the volume");
        if !(run.options.deletes || ledger.is_untouched(name, &present)) {
            return Err(Error::OwnSetting);
        }
        match (run.writable(), wanted.object_lock) {
            (Some(bucket), Some(lock)) => Box::pin(bucket.configure_lock(lock)).await?,
            (Some(bucket), None) => Box::pin(bucket.change_settings(|it| assign(name, wanted.clone(), it))).await?,
            (None, _) => {}
        }
        run.report.settings.lock().push(name);
    }
    ledger.note(run, name, &wanted).await
}

/// The source's settings by subresource. One that is not set is `None`, and one that could not be read is absent.
pub(super) struct Documents(BTreeMap<&'static str, Option<Vec<u8>>>);

impl Documents {
    pub(super) async fn read(client: &Client, bucket: &str, report: &Report) -> Result<Self> {
        let (mut all, mut denied) = (Self(BTreeMap::new()), Vec::new());
        for name in [&PERMANENT[..], &EARLY[..], &[LAST][..], &UNSUPPORTED[..]].concat() {
            match client.subresource(Request::get(bucket), name).await {
                Ok(text) => {
                    all.0
                        .insert(name, text.filter(|text| Element::parse(text).ok().is_none_or(|it| is_set(name, &it))));
                }
                Err(error) if error.is_transient() => return Err(error),
                Err(error) if error.has_status(&[403]) => denied.push(name),
                Err(error) if error.has_status(&[400]) && UNSUPPORTED.contains(&name) => {}
                Err(error) => report.problem(None, None, format!("cannot read the setting '{name}': {error}")),
            }
        }
        if !denied.is_empty() {
            report.problem(None, None, format!("no permission to read these settings: {}", denied.join(", ")));
        }
        if let Some(listing) = all.get("uploads") {
            let is_own = Box::pin(has_own_upload(client, bucket, listing)).await.unwrap_or(true);
            all.0.retain(|name, _| is_own || *name != "uploads");
        }
        for name in UNSUPPORTED.into_iter().filter(|name| all.has(name)) {
            report.problem_once(match name {
                "uploads" => "unfinished multipart uploads are not imported".into(),
                "acl" => "the bucket's ACL is not imported; use a bucket policy".into(),
                "notification" => "notifications are not imported; define webhooks, and put the rules again".into(),
                _ => format!("the setting '{name}' is not supported"),
            });
        }
        Ok(all)
    }

    fn get(&self, name: &str) -> Option<&[u8]> {
        self.0.get(name)?.as_deref()
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    /// Checks whether the import can begin.
    pub(super) fn check(&self, options: &super::Options, is_encrypted: bool) -> Result<()> {
        let may_lose_versions = options.deletes && !self.0.contains_key("versioning");
        require!(!may_lose_versions, AccessDenied, "--delete needs permission to read the source's versioning");
        if self.has("encryption") && !(is_encrypted || options.decrypts) { Err(Error::Encrypted) } else { Ok(()) }
    }

    async fn install(&self, run: &Run, ledger: &mut Ledger, name: &'static str) -> Result<()> {
        let is_permanent = PERMANENT.contains(&name);
        let work = async {
            let wanted = match self.0.get(name) {
                Some(Some(text)) => parse(run, name, text).await?,
                Some(None) if !is_permanent => {
                    let present = setting_of(run, name);
                    if !(run.options.deletes || ledger.is_untouched(name, &present)) {
                        if present != Settings::default() {
                            run.report.note(format!("volume '{}' keeps its own setting '{name}'", run.volume));
                        }
                        return Ok(());
                    }
                    Settings::default()
                }
                _ => return Ok(()),
            };
            change(run, ledger, name, wanted).await
        };
        match Box::pin(work).await {
            // The objects depend on it.
            Err(error) if is_permanent && !matches!(error, Error::OwnSetting) && !run.options.only_verifies => {
                return Err(error);
            }
            Err(error) => run.report.problem(None, None, format!("the setting '{name}' is not imported: {error}")),
            Ok(()) => {}
        }
        Ok(())
    }

    pub(super) async fn install_first(&self, run: &Run, ledger: &mut Ledger) -> Result<()> {
        for name in PERMANENT.into_iter().chain(EARLY) {
            self.install(run, ledger, name).await?;
        }
        Ok(())
    }

    pub(super) async fn install_last(&self, run: &Run, ledger: &mut Ledger) -> Result<()> {
        self.install(run, ledger, LAST).await
    }
}
