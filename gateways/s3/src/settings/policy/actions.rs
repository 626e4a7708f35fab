//! The actions of policies, and the condition keys of each.

use super::conditions::{
    EXISTING_TAGS, GENERAL_FACTS, LOCK_DATE, LOCK_DAYS, LOCK_HOLD, LOCK_MODE, REQUEST_TAGS, VERSION_ID,
};

/// Actions that a statement may list beside others even if they never apply, as published policies often do.
const TOLERATED: &str = "RestoreObject ReplicateObject ReplicateDelete ReplicateTags InitiateReplication PauseReplication \
    BypassGovernanceRetention ObjectOwnerOverrideToBucketOwner GetObjectTorrent GetObjectVersionTorrent GetBucketPolicyStatus \
    GetObjectVersionForReplication DeleteBucketWebsite ListenBucketNotification ListTagsForResource TagResource UntagResource";
/// Likewise, each after `Get` and `Put`.
const TOLERATED_SETTINGS: &str = "ObjectAcl ObjectVersionAcl ObjectRetention ObjectLegalHold ObjectAnnotation BucketAcl \
    BucketLogging BucketWebsite BucketRequestPayment BucketPublicAccessBlock BucketOwnershipControls \
    BucketObjectLockConfiguration AccelerateConfiguration AnalyticsConfiguration EncryptionConfiguration \
    IntelligentTieringConfiguration InventoryConfiguration MetricsConfiguration ReplicationConfiguration";

/// It has no operation of its own.
pub(crate) const BYPASS_GOVERNANCE: &str = "BypassGovernanceRetention";

/// Actions on an object, and on a version of it.
pub(crate) const VERSIONED: [[&str; 2]; 8] = [
    ["GetObject", "GetObjectVersion"],
    ["GetObjectAttributes", "GetObjectVersionAttributes"],
    ["GetObjectAcl", "GetObjectVersionAcl"],
    ["PutObjectAcl", "PutObjectVersionAcl"],
    ["DeleteObject", "DeleteObjectVersion"],
    ["GetObjectTagging", "GetObjectVersionTagging"],
    ["PutObjectTagging", "PutObjectVersionTagging"],
    ["DeleteObjectTagging", "DeleteObjectVersionTagging"],
];

/// The actions that some request needs. `served` has those of the operations.
pub(crate) fn supported<'a>(served: &'a [&'a str]) -> impl Iterator<Item = &'a str> {
    served.iter().chain(VERSIONED.as_flattened()).copied().chain([BYPASS_GOVERNANCE])
}

pub(super) fn tolerated() -> impl Iterator<Item = String> {
    let settings = TOLERATED_SETTINGS.split(' ').flat_map(|name| [format!("Get{name}"), format!("Put{name}")]);
    TOLERATED.split(' ').map(str::to_owned).chain(settings)
}

/// A bucket policy can neither lock its owners out, nor let others replace it.
pub(crate) fn is_exempt(action: &str) -> bool {
    action.ends_with("BucketPolicy") || matches!(action, "CreateBucket" | "ListAllMyBuckets")
}

pub(super) fn is_on_objects(action: &str) -> bool {
    (action.contains("Object") && !action.contains("Bucket"))
        || matches!(action, BYPASS_GOVERNANCE | "AbortMultipartUpload" | "ListMultipartUploadParts")
}

/// Whether a request for the action can have this condition key.
pub(crate) fn has_key(action: &str, key: &str) -> bool {
    let writes = matches!(action, "PutObject" | "PutObjectTagging");
    let has_version = || VERSIONED.as_flattened().contains(&action);
    match key {
        "s3:prefix" | "s3:delimiter" => action.starts_with("ListBucket"),
        "s3:max-keys" => matches!(action, "ListBucket" | "ListBucketVersions"),
        "s3:if-match" => writes || matches!(action, "DeleteObject" | "DeleteObjectVersion"),
        LOCK_MODE | LOCK_DATE | LOCK_DAYS => writes || action == "PutObjectRetention",
        LOCK_HOLD => writes || action == "PutObjectLegalHold",
        VERSION_ID => has_version(),
        // As in AWS, tags do not protect an object from being replaced or deleted.
        EXISTING_TAGS => has_version() && !matches!(action, "DeleteObject" | "DeleteObjectVersion"),
        REQUEST_TAGS => writes || action == "PutObjectVersionTagging",
        _ if key == "s3:x-amz-acl" || key.starts_with("s3:x-amz-grant-") => {
            writes || (action.starts_with("Put") && action.ends_with("Acl"))
        }
        _ => writes || GENERAL_FACTS.contains(&key),
    }
}
