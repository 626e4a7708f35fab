//! ACLs and object ownership. Everything has one owner with full control, and no ACL grants more.

use hyper::HeaderMap;
use s3s::dto;

use super::Settings;
use crate::error::{Result, require};
use crate::guard::header;
use crate::operation::{creates_object, sets_acl};

/// The ID and the name of the owner.
pub(crate) const OWNER: &str = "holdfast";
pub(crate) const OWNERSHIP_HEADER: &str = "x-amz-object-ownership";
const ENFORCED: &str = "BucketOwnerEnforced";
const NO_GRANTS: &str = "An ACL cannot grant or revoke access; use a bucket policy.";

pub(crate) fn check_ownership(name: &str) -> Result<()> {
    require!(
        matches!(name, ENFORCED | "BucketOwnerPreferred" | "ObjectWriter"),
        InvalidArgument,
        "The object ownership must be BucketOwnerEnforced, BucketOwnerPreferred or ObjectWriter."
    );
    Ok(())
}

/// The canned ACL of a new bucket or object is accepted without effect. Changing to a public one is refused.
pub(crate) fn check_headers(operation: &str, headers: &HeaderMap, settings: &Settings) -> Result<()> {
    for name in ["x-amz-expected-bucket-owner", "x-amz-source-expected-bucket-owner"] {
        require!(header(headers, name).is_none_or(|it| it == OWNER), AccessDenied, "The bucket's owner is {}.", OWNER);
    }
    if !(creates_object(operation) || sets_acl(operation) || operation == "CreateBucket") {
        return Ok(());
    }
    let canned = header(headers, "x-amz-acl").unwrap_or_default();
    let is_private = matches!(canned, "" | "private" | "bucket-owner-read" | "bucket-owner-full-control");
    let is_public = matches!(canned, "public-read" | "public-read-write" | "authenticated-read");
    let is_known = is_private || is_public || matches!(canned, "aws-exec-read" | "log-delivery-write");
    require!(is_known, InvalidArgument, "The canned ACL is unknown.");
    let is_blocked = is_public && settings.public_access_block.block_public_acls == Some(true);
    require!(!is_blocked, AccessDenied, "The bucket's public access block forbids public ACLs.");
    if operation == "CreateBucket"
        && let Some(ownership) = header(headers, OWNERSHIP_HEADER)
    {
        check_ownership(ownership)?;
        require!(is_private || ownership != ENFORCED, InvalidBucketAclWithObjectOwnership);
    }
    require!(
        settings.stored.ownership != ENFORCED || (is_private && !sets_acl(operation)),
        AccessControlListNotSupported,
        "The bucket's ownership controls forbid ACLs."
    );
    let is_owner = |text: &str| text.strip_prefix("id=").is_some_and(|id| id.trim_matches('"') == OWNER);
    let mut grants = headers.iter().filter(|(name, _)| name.as_str().starts_with("x-amz-grant-"));
    require!(
        grants.all(|(name, value)| name == "x-amz-grant-full-control" && value.to_str().is_ok_and(is_owner))
            && (is_private || !sets_acl(operation)),
        NotImplemented,
        "{}",
        NO_GRANTS
    );
    Ok(())
}

/// The owner must keep full control. Other accounts may be named, because none exists; groups may not.
pub(crate) fn check_document(acl: &dto::AccessControlPolicy) -> Result<()> {
    let is_for_account =
        |grant: &dto::Grant| grant.grantee.as_ref().is_some_and(|it| it.type_.as_str() == "CanonicalUser");
    let is_in_effect = |grant: &dto::Grant| {
        grant.permission.as_ref().is_some_and(|it| it.as_str() == "FULL_CONTROL")
            && grant.grantee.as_ref().is_some_and(|it| it.id.as_deref() == Some(OWNER))
    };
    let (grants, owner) =
        (acl.grants.as_deref().unwrap_or_default(), acl.owner.as_ref().and_then(|it| it.id.as_deref()));
    require!(
        grants.iter().any(is_in_effect) && grants.iter().all(is_for_account) && owner.is_none_or(|id| id == OWNER),
        NotImplemented,
        "{}",
        NO_GRANTS
    );
    Ok(())
}

pub(crate) fn grants() -> Vec<dto::Grant> {
    let grantee = dto::Grantee {
        id: Some(OWNER.into()),
        display_name: Some(OWNER.into()),
        type_: dto::Type::from_static("CanonicalUser"),
        email_address: None,
        uri: None,
    };
    vec![dto::Grant { grantee: Some(grantee), permission: Some(dto::Permission::from_static("FULL_CONTROL")) }]
}
