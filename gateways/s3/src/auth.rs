//! Signatures, Versions 2 and 4. Pure.
//!
//! s3s never sees one ([decision 30](../../../docs/internals/decisions/0030-s3-gateway.md)).

mod query;
mod v2;
pub(crate) mod v4;

use std::sync::Arc;

use hyper::http::request::Parts;
use ring::hmac;
use s3s::{S3Result, s3_error};

use crate::error::require;
use crate::guard::{self, header};
use crate::iam::Principal;
use query::Query;

/// How far a client's clock may be off, as in AWS.
const SKEW_S_MAX: i64 = 15 * 60;
const IN_HEADER: &str = "REST-HEADER";
pub(crate) const IN_QUERY: &str = "REST-QUERY-STRING";
const IN_FORM: &str = "POST";
pub(crate) const SESSION_TOKEN: &str = "x-amz-security-token";

/// The AWS service in a signature's scope.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Service {
    S3,
    Sts,
}

/// How a request was signed, in the terms of a policy's conditions.
#[derive(Clone, Copy)]
pub(crate) struct Proof {
    pub(crate) version: &'static str,
    pub(crate) place: &'static str,
    /// URLs and forms of Version 2 do not say when they were signed.
    pub(crate) age_s: Option<i64>,
    /// It is in a URL, and includes no digest of the body.
    pub(crate) omits_body: bool,
}

impl Proof {
    /// Refuses a URL whose holder could choose what it reaches. Version 2 does not sign the prefix of a listing, and a document can
    /// name any key or setting of the bucket.
    pub(crate) fn check_covers(self, operation: &str) -> S3Result<()> {
        let has_prefix = matches!(
            operation,
            "ListBuckets" | "ListObjects" | "ListObjectsV2" | "ListObjectVersions" | "ListMultipartUploads"
        );
        require!(
            !has_prefix || (self.version, self.place) != (v2::VERSION, IN_QUERY),
            AccessDenied,
            "A presigned listing needs Signature Version 4. In boto3, pass Config(signature_version='s3v4')."
        );
        let is_open = matches!(operation, "DeleteObjects" | "PutObjectLockConfiguration" | "PutPublicAccessBlock")
            || operation.starts_with("PutBucket");
        require!(
            !(is_open && self.omits_body),
            AccessDenied,
            "A presigned {} would accept any document. Sign its Content-MD5 too, or sign the request in a header.",
            operation
        );
        Ok(())
    }
}

/// The verified sender of a request. The default is anonymous.
#[derive(Clone, Default)]
pub(crate) struct Identity {
    pub(crate) principal: Arc<Principal>,
    pub(crate) proof: Option<Proof>,
}

/// A signature that has yet to be verified.
pub struct Claim {
    pub(crate) key_id: String,
    /// Empty for a permanent key.
    pub(crate) token: String,
    pub(crate) proof: Proof,
    /// `None` for Version 2.
    scope: Option<v4::Scope>,
    /// The strings to sign. There are several where clients spell one request differently.
    texts: Vec<String>,
    signature: String,
}

impl Claim {
    /// Removes the signature from a request, and turns its `x-amz-` parameters into headers. `None` if it is anonymous.
    ///
    /// `host_bucket` is the bucket that the host name addresses.
    pub fn take(request: &mut Parts, host_bucket: Option<&str>, now_s: i64) -> S3Result<Option<Self>> {
        guard::check_unambiguous(&request.headers)?;
        let mut query = Query::of(&request.uri);
        let authorization = header(&request.headers, "authorization").filter(|it| !it.is_empty()).map(str::to_owned);
        request.headers.remove("authorization");
        // A URL's signature comes first: browsers add the Authorization of a proxy or a site to it.
        let v4 = match &authorization {
            _ if query.has("X-Amz-Signature") => Some(v4::of_url(request, &mut query, now_s)?),
            Some(text) if !query.has("Signature") && !text.starts_with("AWS ") => {
                Some(v4::of_header(request, &query, text, now_s)?)
            }
            _ => None,
        };
        // Version 4 signs these as parameters, and Version 2 as headers.
        query.move_to_headers(&mut request.headers)?;
        let claim = match &authorization {
            _ if v4.is_some() => v4,
            _ if query.has("Signature") => Some(v2::of_url(request, &mut query, host_bucket, now_s)?),
            Some(text) => Some(v2::of_header(request, &mut query, host_bucket, text, now_s)?),
            None => None,
        };
        require!(!query.has("Signature"), InvalidArgument, "A URL can have only one signature.");
        request.uri = query.after(request.uri.path())?;
        let token = header(&request.headers, SESSION_TOKEN).unwrap_or_default().to_owned();
        request.headers.remove(SESSION_TOKEN);
        Ok(claim.map(|claim| Self { token, ..claim }))
    }

    /// The signature of a form's policy. `field` looks up a name in lower case.
    pub(crate) fn of_form<'a>(field: impl Fn(&str) -> Option<&'a str>, now_s: i64) -> S3Result<Option<Self>> {
        let has_any = |names: &[&str]| names.iter().any(|name| field(name).is_some());
        let needed =
            |name: &str| field(name).ok_or_else(|| s3_error!(InvalidArgument, "The form lacks the field {}.", name));
        let claim = if has_any(&["x-amz-signature", "x-amz-credential"]) {
            let scope =
                v4::Scope::parse(needed("x-amz-algorithm")?, needed("x-amz-credential")?, needed("x-amz-date")?)?;
            scope.claim(IN_FORM, vec![needed("policy")?.to_owned()], needed("x-amz-signature")?, now_s)
        } else if has_any(&["signature", "awsaccesskeyid", "policy"]) {
            v2::claim(needed("awsaccesskeyid")?, IN_FORM, vec![needed("policy")?.to_owned()], needed("signature")?)
        } else {
            return Ok(None);
        };
        Ok(Some(Self { token: field(SESSION_TOKEN).unwrap_or_default().to_owned(), ..claim }))
    }

    pub(crate) fn service(&self) -> Service {
        self.scope.as_ref().map_or(Service::S3, |scope| scope.service)
    }

    /// Compares in constant time.
    pub fn verify(&self, secret: &str) -> S3Result<()> {
        let (key, given) = match &self.scope {
            Some(scope) => (scope.signing_key(secret), hex::decode(&self.signature).ok()),
            None => (
                hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret.as_bytes()),
                base64_simd::STANDARD.decode_to_vec(&self.signature).ok(),
            ),
        };
        require!(
            given
                .is_some_and(|given| self.texts.iter().any(|text| hmac::verify(&key, text.as_bytes(), &given).is_ok())),
            SignatureDoesNotMatch,
            "The signature does not match the request. Check the secret key, and that no proxy changes the request."
        );
        Ok(())
    }

    /// The verifier of the chunks that follow this signature.
    pub(crate) fn into_chain(self, secret: &str) -> Option<v4::Chain> {
        Some(v4::Chain::new(self.scope?, secret, self.signature))
    }
}

fn check_skew(age_s: i64) -> S3Result<()> {
    require!(
        age_s.abs() <= SKEW_S_MAX,
        RequestTimeTooSkewed,
        "The clocks of client and gateway differ by more than 15 minutes."
    );
    Ok(())
}

fn missing_date() -> s3s::S3Error {
    s3_error!(AccessDenied, "A signed request needs a valid Date or x-amz-date.")
}
