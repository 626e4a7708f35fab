//! The operations of Object Lock.

use std::time::Duration;

use backon::Retryable as _;
use holdfast_common::Backoff;
use holdfast_proto::object::{Lock, LockSettings, Versioning};
use s3s::{dto, s3_error};

use super::lock_headers::{bypasses_governance, require_enabled, require_future};
use super::{Context, read};
use crate::error::{Result, require};
use crate::settings::lock;
use crate::store::{Bucket, Cursor, Scope};

const ATTEMPTS_MAX: usize = 16;
/// Ten heartbeats.
const RECORD_TIMEOUT: Duration = Duration::from_secs(10);

/// Part of CreateBucket, which may be repeated. It must not change a bucket that is in use, because that cannot be undone.
pub(super) async fn enable_in_new(context: &Context<'_>, name: &str) -> Result<()> {
    let bucket = context.caller().admit(context.gateway, "PutBucketObjectLockConfiguration", name, None).await?;
    if bucket.known_settings().stored.object_lock.is_some() {
        return Ok(());
    }
    let is_empty = Cursor::objects(&bucket, &Scope::default()).next().await?.is_none();
    require!(is_empty, BucketAlreadyOwnedByYou, "The bucket exists, without Object Lock.");
    configure(context, &bucket, LockSettings::default()).await
}

/// The volume managers learn of Object Lock from a heartbeat. Until then they would delete the volume if its metanodes were down.
async fn configure(context: &Context<'_>, bucket: &Bucket, settings: LockSettings) -> Result<()> {
    let is_new = bucket.known_settings().stored.object_lock.is_none();
    bucket.configure_lock(settings).await?;
    let recorded = || async {
        context.gateway.admin.volume(&bucket.name).await.ok().filter(|it| it.may_have_locks != Some(false)).ok_or(())
    };
    if is_new && tokio::time::timeout(RECORD_TIMEOUT, Box::pin(recorded.retry(Backoff::PROMPT))).await.is_err() {
        tracing::warn!(
            bucket = bucket.name,
            "the volume managers have not yet recorded that the bucket has Object Lock"
        );
    }
    Ok(())
}

pub(super) async fn get_configuration(context: &Context<'_>) -> Result<dto::GetObjectLockConfigurationOutput> {
    let settings = context.bucket().known_settings().stored.object_lock;
    require!(
        settings.is_some(),
        ObjectLockConfigurationNotFoundError,
        "Object Lock configuration does not exist for this bucket"
    );
    Ok(dto::GetObjectLockConfigurationOutput { object_lock_configuration: settings.map(lock::show) })
}

pub(super) async fn put_configuration(context: &Context<'_>) -> Result<dto::PutObjectLockConfigurationOutput> {
    let settings = lock::parse(&context.take_document::<dto::ObjectLockConfiguration>()?)?;
    let is_versioned = context.bucket().known_settings().stored.versioning() == Versioning::Enabled;
    require!(is_versioned, InvalidBucketState, "Enable versioning before Object Lock.");
    configure(context, context.bucket(), settings).await.map(|()| Default::default())
}

async fn find(context: &Context<'_>, key: &str, version: Option<&str>) -> Result<Lock> {
    require_enabled(context)?;
    Ok(read::find(context.bucket(), key, version).await?.record.lock.unwrap_or_default())
}

async fn change(context: &Context<'_>, key: &str, version: Option<&str>, apply: impl Fn(Lock) -> Lock) -> Result<()> {
    require_enabled(context)?;
    for _ in 0..ATTEMPTS_MAX {
        let mut entry = read::find(context.bucket(), key, version).await?;
        entry.record.lock = Some(apply(entry.record.lock.unwrap_or_default()));
        if context.bucket().store_lock(&entry, bypasses_governance(context, context.caller(), key)).await? {
            return Ok(());
        }
    }
    Err(s3_error!(OperationAborted, "The object keeps changing; try again.").into())
}

pub(super) async fn get_retention(
    context: &Context<'_>,
    input: dto::GetObjectRetentionInput,
) -> Result<dto::GetObjectRetentionOutput> {
    let lock = find(context, &input.key, input.version_id.as_deref()).await?;
    require!(lock.has_retention(), NoSuchObjectLockConfiguration, "The version has no retention.");
    let mode = Some(dto::ObjectLockRetentionMode::from_static(lock.mode().as_str_name()));
    let retention = Some(dto::ObjectLockRetention { mode, retain_until_date: lock::date_of(&lock) });
    Ok(dto::GetObjectRetentionOutput { retention })
}

pub(super) async fn put_retention(
    context: &Context<'_>,
    input: dto::PutObjectRetentionInput,
) -> Result<dto::PutObjectRetentionOutput> {
    let dto::ObjectLockRetention { mode, retain_until_date } = context.take_document()?;
    let new = lock::parse_retention(mode.as_ref().map(|it| it.as_str()), retain_until_date).ok_or_else(|| {
        s3_error!(MalformedXML, "A retention needs both the mode GOVERNANCE or COMPLIANCE, and a date.")
    })?;
    require_future(&new)?;
    context.caller().with_new_lock(&new).permit_object("PutObjectRetention", context.bucket(), &input.key)?;
    change(context, &input.key, input.version_id.as_deref(), |old| Lock { is_held: old.is_held, ..new }).await?;
    Ok(Default::default())
}

pub(super) async fn get_hold(
    context: &Context<'_>,
    input: dto::GetObjectLegalHoldInput,
) -> Result<dto::GetObjectLegalHoldOutput> {
    let lock = find(context, &input.key, input.version_id.as_deref()).await?;
    require!(lock.is_held.is_some(), NoSuchObjectLockConfiguration, "The version has never had a legal hold.");
    let status = Some(dto::ObjectLockLegalHoldStatus::from_static(lock::hold_status(lock.is_held())));
    Ok(dto::GetObjectLegalHoldOutput { legal_hold: Some(dto::ObjectLockLegalHold { status }) })
}

pub(super) async fn put_hold(
    context: &Context<'_>,
    input: dto::PutObjectLegalHoldInput,
) -> Result<dto::PutObjectLegalHoldOutput> {
    let dto::ObjectLockLegalHold { status } = context.take_document()?;
    let is_held = status.and_then(|it| lock::parse_hold(it.as_str()));
    require!(is_held.is_some(), MalformedXML, "A legal hold must be ON or OFF.");
    let caller = context.caller().with_new_lock(&Lock { is_held, ..Lock::default() });
    caller.permit_object("PutObjectLegalHold", context.bucket(), &input.key)?;
    change(context, &input.key, input.version_id.as_deref(), |old| Lock { is_held, ..old }).await?;
    Ok(Default::default())
}
