//! Reads and changes the settings of a bucket.

use holdfast_proto::object::{Settings, Versioning};
use hyper::StatusCode;
use s3s::{dto, s3_error};

use super::{ACTIONS, Context, metadata};
use crate::error::{Result, custom, require};
use crate::guard::header;
use crate::settings::policy::Policy;
use crate::settings::{cors, encryption, from_xml, lifecycle, notification, to_xml};

pub(crate) const BUCKET_TAGS_MAX: usize = 50;

pub(super) async fn change<Output: Default>(context: &Context<'_>, change: impl Fn(&mut Settings)) -> Result<Output> {
    context.bucket().change_settings(change).await.map(|()| Output::default())
}

pub(super) async fn get_versioning(context: &Context<'_>) -> Result<dto::GetBucketVersioningOutput> {
    let status = match context.bucket().known_settings().stored.versioning() {
        Versioning::Unversioned => None,
        Versioning::Enabled => Some("Enabled"),
        Versioning::Suspended => Some("Suspended"),
    };
    Ok(dto::GetBucketVersioningOutput {
        status: status.map(dto::BucketVersioningStatus::from_static),
        mfa_delete: None,
    })
}

pub(super) async fn put_versioning(context: &Context<'_>) -> Result<dto::PutBucketVersioningOutput> {
    let dto::VersioningConfiguration { mfa_delete, status } = context.take_document()?;
    require!(mfa_delete.is_none_or(|it| it.as_str() == "Disabled"), NotImplemented, "MFA delete is not supported.");
    let status = status.as_ref().map_or("", |it| it.as_str());
    require!(matches!(status, "Enabled" | "Suspended"), MalformedXML, "The status must be Enabled or Suspended.");
    let has_lock = context.bucket().known_settings().stored.object_lock.is_some();
    require!(status == "Enabled" || !has_lock, InvalidBucketState, "A bucket with Object Lock must keep versioning.");
    change(context, |it| {
        let is_enabled = status == "Enabled" || it.object_lock.is_some();
        it.set_versioning(if is_enabled { Versioning::Enabled } else { Versioning::Suspended })
    })
    .await
}

pub(super) async fn get_policy(context: &Context<'_>) -> Result<dto::GetBucketPolicyOutput> {
    let policy = context.bucket().known_settings().stored.policy.clone();
    require!(!policy.is_empty(), NoSuchBucketPolicy);
    Ok(dto::GetBucketPolicyOutput { policy: Some(policy) })
}

pub(super) async fn put_policy(
    context: &Context<'_>,
    input: dto::PutBucketPolicyInput,
) -> Result<dto::PutBucketPolicyOutput> {
    Policy::validate(&input.policy, &input.bucket, ACTIONS).map_err(|error| s3_error!(MalformedPolicy, "{}", error))?;
    let is_blocked = context.bucket().known_settings().public_access_block.block_public_policy == Some(true)
        && input.policy.parse().is_ok_and(|it: Policy| it.is_public());
    require!(!is_blocked, AccessDenied, "The bucket's public access block forbids public policies.");
    change(context, |it| it.policy = input.policy.clone()).await
}

pub(super) async fn delete_policy(context: &Context<'_>) -> Result<dto::DeleteBucketPolicyOutput> {
    change(context, |it| it.policy.clear()).await
}

pub(super) async fn get_cors(context: &Context<'_>) -> Result<dto::GetBucketCorsOutput> {
    let rules = context.bucket().known_settings().cors.cors_rules.clone();
    require!(!rules.is_empty(), NoSuchCORSConfiguration);
    Ok(dto::GetBucketCorsOutput { cors_rules: Some(rules) })
}

pub(super) async fn put_cors(context: &Context<'_>) -> Result<dto::PutBucketCorsOutput> {
    let rules = context.take_document()?;
    cors::check(&rules)?;
    let document = to_xml(&rules)?;
    change(context, |it| it.cors = document.clone()).await
}

pub(super) async fn delete_cors(context: &Context<'_>) -> Result<dto::DeleteBucketCorsOutput> {
    change(context, |it| it.cors.clear()).await
}

pub(super) async fn get_tags(context: &Context<'_>) -> Result<dto::GetBucketTaggingOutput> {
    let tag_set = metadata::shown_tags(&context.bucket().known_settings().stored.tags);
    require!(!tag_set.is_empty(), NoSuchTagSet);
    Ok(dto::GetBucketTaggingOutput { tag_set })
}

pub(super) async fn put_tags(context: &Context<'_>) -> Result<dto::PutBucketTaggingOutput> {
    let tags = metadata::stored_tags(context.take_document::<dto::Tagging>()?.tag_set, BUCKET_TAGS_MAX)?;
    change(context, |it| it.tags = tags.clone()).await
}

pub(super) async fn delete_tags(context: &Context<'_>) -> Result<dto::DeleteBucketTaggingOutput> {
    change(context, |it| it.tags.clear()).await
}

pub(super) async fn get_lifecycle(context: &Context<'_>) -> Result<dto::GetBucketLifecycleConfigurationOutput> {
    let settings = context.bucket().known_settings();
    let (rules, minimum) = (settings.lifecycle.rules.clone(), settings.transition_minimum);
    require!(!rules.is_empty(), NoSuchLifecycleConfiguration);
    let transition_default_minimum_object_size = minimum.map(dto::TransitionDefaultMinimumObjectSize::from_static);
    Ok(dto::GetBucketLifecycleConfigurationOutput { rules: Some(rules), transition_default_minimum_object_size })
}

pub(super) async fn put_lifecycle(context: &Context<'_>) -> Result<dto::PutBucketLifecycleConfigurationOutput> {
    let lifecycle = lifecycle::accept(context.take_document()?)?;
    for class in lifecycle::transition::classes(&lifecycle) {
        context.bucket().class_named(class).await?;
    }
    let minimum = header(&context.headers, lifecycle::transition::MINIMUM_HEADER);
    let comment = minimum.map(lifecycle::transition::store_minimum).transpose()?.unwrap_or_default();
    let document = bytes::Bytes::from([&to_xml(&lifecycle)?, comment.as_bytes()].concat());
    change::<()>(context, |it| it.lifecycle = document.clone()).await?;
    let transition_default_minimum_object_size = minimum.map(|it| it.to_owned().into());
    Ok(dto::PutBucketLifecycleConfigurationOutput { transition_default_minimum_object_size })
}

pub(super) async fn delete_lifecycle(context: &Context<'_>) -> Result<dto::DeleteBucketLifecycleOutput> {
    change(context, |it| it.lifecycle.clear()).await
}

pub(super) async fn get_notification(context: &Context<'_>) -> Result<dto::GetBucketNotificationConfigurationOutput> {
    let dto::NotificationConfiguration { queue_configurations, topic_configurations, .. } =
        context.bucket().known_settings().notification.clone();
    Ok(dto::GetBucketNotificationConfigurationOutput {
        queue_configurations,
        topic_configurations,
        ..Default::default()
    })
}

pub(super) async fn put_notification(context: &Context<'_>) -> Result<dto::PutBucketNotificationConfigurationOutput> {
    let rules = context.take_document()?;
    notification::check(&rules, |name| context.gateway.config.webhooks.contains_key(name))?;
    let document = to_xml(&rules)?;
    Box::pin(crate::housekeeping::events::discard_pending(context.bucket())).await?;
    change(context, |it| it.notification = document.clone()).await
}

/// A replica or a restored backup can have the configuration of an encrypted volume without being one.
pub(super) async fn get_encryption(context: &Context<'_>) -> Result<dto::GetBucketEncryptionOutput> {
    let document = context.bucket().known_settings().stored.encryption.clone();
    if document.is_empty() || !context.bucket().fs.storage().is_encrypted {
        // s3s gives this code the status 400.
        let code = "ServerSideEncryptionConfigurationNotFoundError";
        return Err(custom(StatusCode::NOT_FOUND, code, "The bucket has no encryption configuration."));
    }
    Ok(dto::GetBucketEncryptionOutput { server_side_encryption_configuration: Some(from_xml(&document)?) })
}

pub(super) async fn put_encryption(context: &Context<'_>) -> Result<dto::PutBucketEncryptionOutput> {
    let configuration: dto::ServerSideEncryptionConfiguration = context.take_document()?;
    encryption::check(&configuration, context.bucket().fs.storage().is_encrypted)?;
    let document = to_xml(&configuration)?;
    change(context, |it| it.encryption = document.clone()).await
}

pub(super) async fn delete_encryption(context: &Context<'_>) -> Result<dto::DeleteBucketEncryptionOutput> {
    change(context, |it| it.encryption.clear()).await
}

/// Tools that describe a bucket also read the settings that cannot be turned on.
pub(super) async fn get_disabled<Output: Default>(_: &Context<'_>) -> Result<Output> {
    Ok(Output::default())
}

pub(super) async fn get_replication(_: &Context<'_>) -> Result<dto::GetBucketReplicationOutput> {
    Err(s3_error!(ReplicationConfigurationNotFoundError, "The bucket has no S3 replication rules.").into())
}

pub(super) async fn get_payer(_: &Context<'_>) -> Result<dto::GetBucketRequestPaymentOutput> {
    Ok(dto::GetBucketRequestPaymentOutput { payer: Some(dto::Payer::from_static("BucketOwner")) })
}
