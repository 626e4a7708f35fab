//! ACLs, ownership controls, public access blocks and the policy status.

use hyper::StatusCode;
use s3s::{dto, s3_error};

use super::settings::change;
use super::{Context, metadata, read};
use crate::error::{Result, custom, require};
use crate::settings::{acl, to_xml};
use crate::xml;

pub(super) async fn get_bucket_acl(_: &Context<'_>) -> Result<dto::GetBucketAclOutput> {
    Ok(dto::GetBucketAclOutput { grants: Some(acl::grants()), owner: metadata::owner() })
}

pub(super) async fn get_object_acl(
    context: &Context<'_>,
    input: dto::GetObjectAclInput,
) -> Result<dto::GetObjectAclOutput> {
    read::find(context.bucket(), &input.key, input.version_id.as_deref()).await?;
    Ok(dto::GetObjectAclOutput { grants: Some(acl::grants()), owner: metadata::owner(), request_charged: None })
}

/// The access check has examined the values of the headers.
fn check_acl(context: &Context<'_>, document: Option<&dto::AccessControlPolicy>) -> Result<()> {
    xml::normalize(&context.take_body()?)?;
    let has_header = ["x-amz-acl", "x-amz-grant-full-control"].iter().any(|name| context.headers.contains_key(*name));
    require!(has_header || document.is_some(), MalformedACLError, "The request has no ACL.");
    document.map_or(Ok(()), acl::check_document)
}

pub(super) async fn put_bucket_acl(
    context: &Context<'_>,
    input: dto::PutBucketAclInput,
) -> Result<dto::PutBucketAclOutput> {
    check_acl(context, input.access_control_policy.as_ref()).map(|()| Default::default())
}

pub(super) async fn put_object_acl(
    context: &Context<'_>,
    input: dto::PutObjectAclInput,
) -> Result<dto::PutObjectAclOutput> {
    read::find(context.bucket(), &input.key, input.version_id.as_deref()).await?;
    check_acl(context, input.access_control_policy.as_ref()).map(|()| Default::default())
}

pub(super) async fn get_ownership(context: &Context<'_>) -> Result<dto::GetBucketOwnershipControlsOutput> {
    let ownership = context.bucket().known_settings().stored.ownership.clone();
    require!(!ownership.is_empty(), OwnershipControlsNotFoundError);
    let rules = vec![dto::OwnershipControlsRule { object_ownership: ownership.into() }];
    Ok(dto::GetBucketOwnershipControlsOutput { ownership_controls: Some(dto::OwnershipControls { rules }) })
}

pub(super) async fn put_ownership(context: &Context<'_>) -> Result<dto::PutBucketOwnershipControlsOutput> {
    let dto::OwnershipControls { rules } = context.take_document()?;
    let [rule] = &rules[..] else { return Err(s3_error!(MalformedXML, "Ownership controls have one rule.").into()) };
    acl::check_ownership(rule.object_ownership.as_str())?;
    change(context, |it| it.ownership = rule.object_ownership.as_str().to_owned()).await
}

pub(super) async fn delete_ownership(context: &Context<'_>) -> Result<dto::DeleteBucketOwnershipControlsOutput> {
    change(context, |it| it.ownership.clear()).await
}

pub(super) async fn get_block(context: &Context<'_>) -> Result<dto::GetPublicAccessBlockOutput> {
    let settings = context.bucket().known_settings();
    if settings.stored.public_access_block.is_empty() {
        return Err(custom(
            StatusCode::NOT_FOUND,
            "NoSuchPublicAccessBlockConfiguration",
            "The bucket has no public access block.",
        ));
    }
    Ok(dto::GetPublicAccessBlockOutput {
        public_access_block_configuration: Some(settings.public_access_block.clone()),
    })
}

pub(super) async fn put_block(context: &Context<'_>) -> Result<dto::PutPublicAccessBlockOutput> {
    let given: dto::PublicAccessBlockConfiguration = context.take_document()?;
    let document = to_xml(&dto::PublicAccessBlockConfiguration {
        block_public_acls: given.block_public_acls.or(Some(false)),
        block_public_policy: given.block_public_policy.or(Some(false)),
        ignore_public_acls: given.ignore_public_acls.or(Some(false)),
        restrict_public_buckets: given.restrict_public_buckets.or(Some(false)),
    })?;
    change(context, |it| it.public_access_block = document.clone()).await
}

pub(super) async fn delete_block(context: &Context<'_>) -> Result<dto::DeletePublicAccessBlockOutput> {
    change(context, |it| it.public_access_block.clear()).await
}

pub(super) async fn get_policy_status(context: &Context<'_>) -> Result<dto::GetBucketPolicyStatusOutput> {
    let is_public = Some(context.bucket().known_settings().has_public_policy);
    Ok(dto::GetBucketPolicyStatusOutput { policy_status: Some(dto::PolicyStatus { is_public }) })
}
