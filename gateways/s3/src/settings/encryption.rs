//! Server-side encryption. SSE-S3 is the encryption of the volume, so a request can demand it, but cannot turn it on or off.

use hyper::HeaderMap;
use s3s::{dto, s3_error};

use crate::error::{Result, require};
use crate::guard::header;
use crate::operation::{continues_upload, creates_object};

pub(crate) const HEADER: &str = "x-amz-server-side-encryption";
pub(crate) const ALGORITHM: &str = "AES256";

/// Whether the response says that the object is encrypted.
pub(crate) fn is_reported(operation: &str) -> bool {
    creates_object(operation) || continues_upload(operation) || matches!(operation, "GetObject" | "HeadObject")
}

fn check_algorithm(algorithm: Option<&str>, has_kms_options: bool, is_encrypted: bool) -> Result<()> {
    require!(!matches!(algorithm, Some("aws:kms" | "aws:kms:dsse")), NotImplemented, "SSE-KMS is not supported.");
    require!(algorithm.is_none_or(|it| it == ALGORITHM), InvalidArgument, "The encryption algorithm must be AES256.");
    require!(!has_kms_options, InvalidArgument, "A KMS key or context needs the algorithm aws:kms.");
    require!(
        is_encrypted || algorithm.is_none(),
        NotImplemented,
        "The bucket's volume is not encrypted; see --encrypt of 'holdfast volume create' and 'holdfast s3 serve'."
    );
    Ok(())
}

pub(crate) fn check_headers(operation: &str, headers: &HeaderMap, is_encrypted: bool) -> Result<()> {
    let has = |prefix: &str| headers.keys().any(|name| name.as_str().starts_with(prefix));
    let (algorithm, has_customer_key) = (header(headers, HEADER), has("x-amz-server-side-encryption-customer-"));
    require!(
        algorithm.is_none() || ((creates_object(operation) || continues_upload(operation)) && !has_customer_key),
        InvalidArgument,
        "{} is valid only in an upload without a customer key.",
        HEADER
    );
    require!(
        !(has_customer_key || has("x-amz-copy-source-server-side-encryption")),
        NotImplemented,
        "SSE-C is not supported."
    );
    let has_kms_options = has("x-amz-server-side-encryption-aws-kms-") || has("x-amz-server-side-encryption-context");
    check_algorithm(algorithm, has_kms_options, is_encrypted)
}

pub(crate) fn check(configuration: &dto::ServerSideEncryptionConfiguration, is_encrypted: bool) -> Result<()> {
    let [dto::ServerSideEncryptionRule { apply_server_side_encryption_by_default: Some(default), .. }] =
        &configuration.rules[..]
    else {
        return Err(s3_error!(MalformedXML, "The configuration needs one rule, with a default algorithm.").into());
    };
    let has_key = default.kms_master_key_id.as_ref().is_some_and(|id| !id.is_empty());
    check_algorithm(Some(default.sse_algorithm.as_str()), has_key, is_encrypted)
}
