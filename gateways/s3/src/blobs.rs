//! The blob API over HTTP. Requests are signed as for S3, and a caller uses the blob volumes in which it may act on every object.

use std::io;
use std::sync::Arc;

use async_trait::async_trait;
use futures::StreamExt as _;
use holdfast_client::blob::{BlobError, Blobs, Location};
use holdfast_metrics::{Layer, Stopwatch};
use hyper::http::Extensions;
use hyper::{HeaderMap, Method, StatusCode, Uri};
use s3s::route::S3Route;
use s3s::{Body, S3Request, S3Response, S3Result, s3_error};
use tokio_util::io::StreamReader;

use crate::access::Caller;
use crate::access_log::note;
use crate::auth::{Identity, v4};
use crate::error::{Failure, Result, require};
use crate::gateway::Gateway;
use crate::guard::parameter;
use crate::sending::{self, Content};
use crate::transfer::{Incoming, TRANSFER_BYTES, body_failure};
use crate::webhook::Origin;

/// The first part of the path. No bucket can have this name.
pub(crate) const ROUTE: &str = "_blobs";

/// Marks a request for the blob API.
#[derive(Clone)]
pub(crate) struct IsBlob;

pub(crate) struct BlobRoute(pub(crate) Arc<Gateway>);

impl From<BlobError> for Failure {
    fn from(error: BlobError) -> Self {
        Self(match error {
            BlobError::Volume(error) => return error.into(),
            BlobError::Body(error) => return body_failure(error.into()),
            BlobError::NoSpace => return holdfast_client::Error::NoSpace.into(),
            BlobError::NotFound => s3_error!(NoSuchKey),
            BlobError::Elsewhere(_) => s3_error!(AccessDenied, "{}", error),
            BlobError::InvalidRange => s3_error!(InvalidRange),
            BlobError::WrongDigest => s3_error!(BadDigest),
            _ => s3_error!(InvalidArgument, "{}", error),
        })
    }
}

impl BlobRoute {
    async fn put(&self, blobs: &Blobs, request: S3Request<Body>) -> Result<S3Response<Body>> {
        let (_measuring, incoming) = (Stopwatch::start(Layer::S3, "put_blob"), Incoming::of(&request.headers)?);
        require!(incoming.algorithm.is_none(), NotImplemented, "Blobs support only Content-MD5.");
        let is_for_buckets =
            |name: &str| ["encryption", "-grant-", "object-lock", "bucket-owner"].iter().any(|it| name.contains(it));
        require!(
            !request.headers.keys().any(|name| name.as_str().starts_with("x-amz-") && is_for_buckets(name.as_str())),
            NotImplemented,
            "Blobs support no encryption, grant, lock or owner headers."
        );
        let _memory = self.0.pacing.reserve(ROUTE, incoming.size_bytes.min(2 * TRANSFER_BYTES)).await?;
        let body = StreamReader::new(request.input.map(|piece| piece.map_err(io::Error::other)).boxed());
        let location = blobs.put(incoming.size_bytes, body, incoming.md5).await?;
        note(&request.extensions, |access| access.key = Some(location.to_string()));
        Ok(S3Response::new(format!("{location}\n").into()))
    }

    async fn get(&self, blobs: &Blobs, location: &Location, request: S3Request<Body>) -> Result<S3Response<Body>> {
        let _measuring = Stopwatch::start(Layer::S3, "get_blob");
        require!(!request.headers.contains_key("range"), NotImplemented, "Use the parameters offset and length.");
        let number = |name, default| {
            parameter(&request.uri, name)
                .map_or(Ok(default), |text| text.parse())
                .map_err(|_| s3_error!(InvalidArgument, "offset and length must be numbers."))
        };
        let reader = blobs.get(location, number("offset", 0)?, number("length", u64::MAX)?).await?;
        let size_bytes = reader.remaining_bytes();
        let mut response =
            S3Response::new(sending::send(&self.0, Content::Blob(Box::new(reader), ROUTE)).await?.into());
        response.headers.insert("content-length", size_bytes.into());
        response.headers.insert("content-type", hyper::header::HeaderValue::from_static("application/octet-stream"));
        Ok(response)
    }

    async fn answer(&self, request: S3Request<Body>) -> Result<S3Response<Body>> {
        // Version 2 would sign neither the offset nor the length.
        let identity =
            request.extensions.get::<Identity>().filter(|it| it.proof.is_some_and(|it| it.version == v4::ALGORITHM));
        let identity = identity.ok_or_else(|| s3_error!(AccessDenied, "The blob API needs Signature Version 4."))?;
        let link =
            (request.extensions.get::<Origin>().expect("the front sets it").address, self.0.config.tls.is_some());
        let caller = Caller::new(identity.clone(), link, "", &request.uri, &request.headers);
        let action = match request.method {
            Method::GET => "GetObject",
            Method::DELETE => "DeleteObject",
            _ => "PutObject",
        };
        let volumes = &self.0.config.blob_volumes;
        require!(!volumes.is_empty(), NotImplemented, "This gateway has no blob volume; see its option --blob-volume.");
        let own: Vec<_> = volumes
            .iter()
            .filter(|(name, _)| caller.permit(&Default::default(), action, name, Some("")).is_ok())
            .map(|(_, tree)| tree.clone())
            .collect();
        require!(!own.is_empty(), AccessDenied);
        let (blobs, location) = (
            Blobs::from_iter(own),
            request.uri.path().splitn(3, '/').nth(2).filter(|rest| !rest.is_empty()).map(str::parse).transpose()?,
        );
        match (request.method.clone(), location) {
            (Method::PUT | Method::POST, None) => self.put(&blobs, request).await,
            (Method::GET, Some(location)) => self.get(&blobs, &location, request).await,
            (Method::DELETE, Some(location)) => Ok(blobs
                .delete(&location)
                .await
                .map(|()| S3Response::with_status(Body::empty(), StatusCode::NO_CONTENT))?),
            _ => Err(s3_error!(MethodNotAllowed).into()),
        }
    }
}

#[async_trait]
impl S3Route for BlobRoute {
    fn is_match(&self, _: &Method, _: &Uri, _: &HeaderMap, extensions: &mut Extensions) -> bool {
        extensions.get::<IsBlob>().is_some()
    }

    /// `answer` checks the key.
    async fn check_access(&self, _: &mut S3Request<Body>) -> S3Result<()> {
        Ok(())
    }

    async fn call(&self, request: S3Request<Body>) -> S3Result<S3Response<Body>> {
        Ok(self.answer(request).await?)
    }
}
