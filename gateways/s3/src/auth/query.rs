//! The parameters of a URL.

use hyper::{HeaderMap, Uri};
use s3s::{S3Result, s3_error};

use crate::error::require;
use crate::guard::as_header;

/// As many as hyper accepts in a request, and as many again from its URL.
const HEADERS_MAX: usize = 200;

/// Names and values, decoded and in their order.
pub(super) struct Query(pub(super) Vec<(String, String)>);

impl Query {
    pub(super) fn of(uri: &Uri) -> Self {
        Self(form_urlencoded::parse(uri.query().unwrap_or_default().as_bytes()).into_owned().collect())
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.0.iter().any(|(it, _)| it == name)
    }

    /// Removes a parameter that must occur once.
    pub(super) fn take(&mut self, name: &str) -> S3Result<String> {
        let mut found: Vec<_> = self.0.extract_if(.., |(it, _)| it == name).collect();
        require!(found.len() == 1, AccessDenied, "A presigned URL needs one parameter {}.", name);
        Ok(found.remove(0).1)
    }

    /// An `x-amz-` parameter, in any case, means the same as that header.
    pub(super) fn move_to_headers(&mut self, headers: &mut HeaderMap) -> S3Result<()> {
        for (name, value) in self.0.extract_if(.., |(name, _)| name.to_ascii_lowercase().starts_with("x-amz-")) {
            require!(headers.len() < HEADERS_MAX, InvalidArgument, "The URL has too many x-amz- parameters.");
            let (name, value) = as_header(&name, &value)?;
            let agrees = headers.insert(&name, value.clone()).is_none_or(|former| former == value);
            require!(agrees, InvalidArgument, "The request has two values for {}.", name);
        }
        Ok(())
    }

    pub(super) fn after(&self, path: &str) -> S3Result<Uri> {
        let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(&self.0).finish();
        let separator = if query.is_empty() { "" } else { "?" };
        Uri::try_from(format!("{path}{separator}{query}")).map_err(|_| s3_error!(InvalidURI))
    }
}
