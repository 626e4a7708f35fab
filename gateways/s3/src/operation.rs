//! The kinds of S3 operations, by name.

pub(crate) fn creates_object(operation: &str) -> bool {
    matches!(operation, "PutObject" | "CopyObject" | "CreateMultipartUpload")
}

pub(crate) fn continues_upload(operation: &str) -> bool {
    matches!(operation, "UploadPart" | "UploadPartCopy" | "CompleteMultipartUpload")
}

pub(crate) fn sets_acl(operation: &str) -> bool {
    matches!(operation, "PutObjectAcl" | "PutBucketAcl")
}
