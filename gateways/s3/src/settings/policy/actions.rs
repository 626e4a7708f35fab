//! What policies can say about each action.

/// Actions of AWS and MinIO whose operations always fail here. Published policies often list them beside supported ones.
const UNSUPPORTED: &str = "RestoreObject ReplicateObject ReplicateDelete ReplicateTags InitiateReplication PauseReplication \
    BypassGovernanceRetention ObjectOwnerOverrideToBucketOwner GetObjectTorrent GetObjectVersionTorrent GetBucketPolicyStatus \
    GetObjectVersionForReplication DeleteBucketWebsite ListenBucketNotification ListTagsForResource TagResource UntagResource";
/// Likewise, each after `Get` and `Put`.
const UNSUPPORTED_SETTINGS: &str = "ObjectAcl ObjectVersionAcl ObjectRetention ObjectLegalHold ObjectAnnotation BucketAcl \
    BucketLogging BucketWebsite BucketRequestPayment BucketPublicAccessBlock BucketOwnershipControls \
    BucketObjectLockConfiguration AccelerateConfiguration AnalyticsConfiguration EncryptionConfiguration \
    IntelligentTieringConfiguration InventoryConfiguration MetricsConfiguration ReplicationConfiguration";

/// It has no operation of its own.
pub(crate) const BYPASS_GOVERNANCE: &str = "BypassGovernanceRetention";

/// Actions on an object, and on a version of it.
pub(crate) const VERSIONED: [[&str; 2]; 6] = [
    ["GetObject", "GetObjectVersion"],
    ["GetObjectAttributes", "GetObjectVersionAttributes"],
    ["DeleteObject", "DeleteObjectVersion"],
    ["GetObjectTagging", "GetObjectVersionTagging"],
    ["PutObjectTagging", "PutObjectVersionTagging"],
    ["DeleteObjectTagging", "DeleteObjectVersionTagging"],
];

pub(super) fn unsupported() -> impl Iterator<Item = String> {
    let settings = UNSUPPORTED_SETTINGS.split(' ').flat_map(|name| [format!("Get{name}"), format!("Put{name}")]);
    UNSUPPORTED.split(' ').map(str::to_owned).chain(settings)
}

/// A policy can neither lock its owners out, nor let others replace it.
pub(crate) fn is_exempt(action: &str) -> bool {
    action.ends_with("BucketPolicy") || matches!(action, "CreateBucket" | "ListAllMyBuckets")
}

pub(super) fn is_on_objects(action: &str) -> bool {
    (action.contains("Object") && !action.contains("Bucket"))
        || matches!(action, BYPASS_GOVERNANCE | "AbortMultipartUpload" | "ListMultipartUploadParts")
}

/// Whether a request for the action can have this condition key.
pub(super) fn has_key(action: &str, key: &str) -> bool {
    let writes = matches!(action, "PutObject" | "PutObjectTagging");
    match key {
        "s3:prefix" | "s3:delimiter" => action.starts_with("ListBucket"),
        "s3:max-keys" => matches!(action, "ListBucket" | "ListBucketVersions"),
        "s3:if-match" => writes || matches!(action, "DeleteObject" | "DeleteObjectVersion"),
        _ => writes || key.starts_with("aws:"),
    }
}
