//! The names of new buckets.

/// Whether S3 allows a new bucket to have this name.
#[must_use]
pub fn is_bucket_name(name: &str) -> bool {
    s3s::path::check_bucket_name(name) && !name.contains(".-") && !name.contains("-.")
}
