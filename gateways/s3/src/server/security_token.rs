//! Recognizes and authenticates requests to the Security Token Service.

use futures::TryStreamExt as _;
use holdfast_security::now_s;
use hyper::http::request::Parts;
use hyper::{Method, Response};
use ring::digest::{SHA256, digest};
use s3s::{Body, s3_error};

use super::router::Router;
use crate::auth::v4::CONTENT_SHA256;
use crate::auth::{Claim, Service};
use crate::error::{Result, require};
use crate::guard::{header, parameter};
use crate::payload::Pieces;
use crate::sts::{self, Parameters, REQUEST_BYTES_MAX};
use crate::transfer::STALL;

/// For a request that names no bucket.
pub(super) fn is_requested(request: &Parts) -> bool {
    let has_form =
        header(&request.headers, "content-type").is_some_and(|it| it.starts_with("application/x-www-form-urlencoded"));
    request.uri.path() == "/"
        && ((request.method == Method::POST && has_form) || parameter(&request.uri, "Action").is_some())
}

async fn read(mut body: Pieces) -> Result<Vec<u8>> {
    let mut all = Vec::new();
    while let Some(piece) = body.try_next().await? {
        require!(
            all.len() + piece.len() <= REQUEST_BYTES_MAX,
            MaxMessageLengthExceeded,
            "A request can have at most 64 KiB."
        );
        all.extend_from_slice(&piece);
    }
    Ok(all)
}

async fn answer(router: &Router, mut request: Parts, body: Pieces) -> Result<Response<Body>> {
    let body = tokio::time::timeout(STALL, read(body)).await.map_err(|_| s3_error!(RequestTimeout))??;
    // Only S3 requests state the hash that they sign.
    request.headers.insert(CONTENT_SHA256, hex::encode(digest(&SHA256, &body)).parse().expect("it is hexadecimal"));
    let claim = Claim::take(&mut request, None, now_s())?;
    let identity = router.identify(claim.as_ref(), Service::Sts, &request.extensions).await?;
    let parameters = Parameters::parse(request.uri.query().unwrap_or_default(), &body)?;
    let access = request.extensions.get().cloned().unwrap_or_default();
    sts::answer(&router.gateway, &identity.principal, &parameters, &access).await
}

pub(super) async fn serve(router: &Router, request: Parts, body: Pieces) -> Response<Body> {
    answer(router, request, body).await.unwrap_or_else(|failure| sts::refusal(&failure))
}
