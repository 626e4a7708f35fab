//! The form of an S3 key.

/// An ID stands unquoted in `Authorization` headers, so it has none of their separators. The minimum lengths are MinIO's.
pub fn check_access_key(id: &str, secret: &str) -> Result<(), &'static str> {
    if !(3..=128).contains(&id.len()) || !id.chars().all(|it| it.is_ascii_alphanumeric() || "._-@+".contains(it)) {
        return Err("invalid access key ID: use 3 to 128 letters, digits, '.', '_', '-', '@' and '+'");
    }
    if !(8..=128).contains(&secret.len()) || secret.contains(char::is_control) || secret.trim() != secret {
        return Err("invalid secret access key: use 8 to 128 bytes, without control characters or surrounding spaces");
    }
    Ok(())
}
