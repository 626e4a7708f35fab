//! Gives authenticated requests to s3s, which routes them to the access check and their handlers.

use std::sync::Arc;

use futures::{StreamExt as _, TryStreamExt as _};
use holdfast_security::authority::CLOCK_SKEW_S;
use holdfast_security::now_s;
use http_body_util::StreamBody;
use hyper::body::Frame;
use hyper::http::Extensions;
use hyper::http::request::Parts;
use hyper::{HeaderMap, Request, Response};
use s3s::auth::SimpleAuth;
use s3s::config::{S3Config, StaticConfigProvider};
use s3s::host::{S3Host, VirtualHost};
use s3s::service::{S3Service, S3ServiceBuilder};
use s3s::validation::NameValidation;
use s3s::{Body, S3Result, StdError, s3_error};

use crate::access_log::{Access, note};
use crate::api::{Annotations, Api, Recorder, VersionOrder, XML_BYTES_MAX};
use crate::auth::{Claim, Identity, Service};
use crate::blobs::{BlobRoute, ROUTE};
use crate::error::{Failure, Result, require, unavailable};
use crate::gateway::Gateway;
use crate::guard::{self, header};
use crate::payload::{Pieces, Slot};
use crate::webhook::Origin;

/// Any host name outside these domains uses path-style addressing.
#[derive(Clone)]
struct Domains(Vec<String>);

impl Domains {
    fn bucket_in<'a>(&self, host: &'a str) -> Option<&'a str> {
        let host = host.split(':').next()?;
        self.0.iter().filter_map(|domain| host.strip_suffix(domain)).min_by_key(|rest| rest.len())?.strip_suffix('.')
    }
}

impl S3Host for Domains {
    fn parse_host_header<'a>(&'a self, host: &'a str) -> S3Result<VirtualHost<'a>> {
        Ok(self.bucket_in(host).into_iter().fold(VirtualHost::new(host), VirtualHost::with_bucket))
    }
}

impl NameValidation for Domains {
    fn validate_bucket_name(&self, name: &str) -> bool {
        name == ROUTE || s3s::path::check_bucket_name(name)
    }
}

pub(super) struct Router {
    pub(super) gateway: Arc<Gateway>,
    domains: Domains,
    service: S3Service,
}

impl Router {
    pub(super) fn new(gateway: Arc<Gateway>) -> Self {
        let (api, domains, mut config) =
            (Api(Arc::clone(&gateway)), Domains(gateway.config.domains.clone()), S3Config::default());
        (config.xml_max_body_size, config.post_object_max_file_size, config.form_max_fields_size) =
            (XML_BYTES_MAX, 0, 0);
        let mut builder = S3ServiceBuilder::new(api.clone());
        builder.set_config(Arc::new(StaticConfigProvider::new(Arc::new(config))));
        // It knows no key. Without one, s3s would skip the access check.
        builder.set_auth(SimpleAuth::new());
        builder.set_access(api);
        builder.set_host(domains.clone());
        builder.set_validation(domains.clone());
        builder.set_route(BlobRoute(Arc::clone(&gateway)));
        Self { gateway, domains, service: builder.build() }
    }

    pub(super) fn host_bucket<'a>(&self, headers: &'a HeaderMap) -> Option<&'a str> {
        self.domains.bucket_in(header(headers, "host")?)
    }

    /// Also names the caller in the access log. An unknown key ID is left out: it may be a secret in the wrong place.
    pub(super) async fn identify(
        &self,
        claim: Option<&Claim>,
        service: Service,
        extensions: &Extensions,
    ) -> Result<Identity> {
        let Some(claim) = claim else {
            note(extensions, |access| access.identity = Some(String::new()));
            return Ok(Identity::default());
        };
        require!(claim.service() == service, SignatureDoesNotMatch, "The request is signed for another service.");
        let principal = self.gateway.keys.find(|directory| directory.find(&claim.key_id, &claim.token)).await?;
        note(extensions, |access| access.access_key_id = Some(claim.key_id.clone()));
        claim.verify(&principal.secret)?;
        note(extensions, |access| access.identity = Some(principal.id.clone()));
        if let Some(validity_s) = &principal.validity_s {
            require!(now_s() < validity_s.end, ExpiredToken, "The session has expired.");
            require!(validity_s.start <= now_s() + CLOCK_SKEW_S, InvalidToken, "The session is dated in the future.");
            self.gateway.keys.require_recent()?;
        }
        Ok(Identity { principal, proof: Some(claim.proof) })
    }

    pub(super) async fn call(&self, mut request: Parts, body: Pieces) -> Result<Response<Body>> {
        guard::check(&request.method, &request.headers)?;
        let (recorder, failed) = (Recorder::default(), Slot::<Failure>::default());
        request.extensions.insert(recorder.clone());
        let version_order = VersionOrder::default();
        request.extensions.insert(version_order.clone());
        let annotations = Annotations::requested_by(&request);
        if let Some(annotations) = &annotations {
            request.extensions.insert(annotations.clone());
        }
        // PDF viewers ask for several ranges. HTTP lets a server send everything instead, but s3s would refuse.
        if header(&request.headers, "range").is_some_and(|it| it.contains(',')) {
            request.headers.remove("range");
        }
        let report = failed.clone();
        let frames = body.map_ok(move |piece| recorder.record(piece)).map(move |piece| {
            piece.map(Frame::data).map_err(|failure| {
                let error = StdError::from(failure.to_string());
                report.put(failure);
                error
            })
        });
        let request = Request::from_parts(request, Body::http_body_unsync(StreamBody::new(frames)));
        let mut response =
            Box::pin(self.service.call(request)).await.map_err(|error| unavailable(StdError::from(error)))?;
        if let Some(xml) = response.body().bytes().and_then(|body| version_order.apply_to(&body)) {
            *response.body_mut() = xml.into();
        }
        if let Some(xml) = annotations.and_then(|it| it.insert_into(&response.body().bytes()?)) {
            *response.body_mut() = xml.into();
        }
        // s3s would report a bad body as an internal error.
        failed.take().map_or(Ok(response), Err)
    }
}

/// A `PutObject` by the sender of `origin`, with the facts that a bucket policy can test.
pub(super) fn put_for(
    origin: &Parts,
    (bucket, key): (&str, &str),
    headers: HeaderMap,
    size_bytes: u64,
) -> Result<Parts> {
    require!(s3s::path::check_bucket_name(bucket), InvalidBucketName, "The bucket name is not valid.");
    // That would be CreateBucket.
    require!(!key.is_empty(), InvalidArgument, "A key cannot be empty.");
    let built = Request::put(format!("/{bucket}/{}", urlencoding::encode(key))).body(());
    let (mut put, ()) = built.map_err(|_| s3_error!(KeyTooLongError, "A key can have 1,024 bytes."))?.into_parts();
    put.headers = headers;
    put.headers.insert("content-length", size_bytes.into());
    for name in ["referer", "user-agent"] {
        if let Some(value) = origin.headers.get(name) {
            put.headers.insert(name, value.clone());
        }
    }
    put.extensions.insert(*origin.extensions.get::<Origin>().expect("the front sets it"));
    put.extensions.insert(origin.extensions.get::<Identity>().cloned().unwrap_or_default());
    if let Some(slot) = origin.extensions.get::<Slot<Access>>() {
        put.extensions.insert(slot.clone());
    }
    Ok(put)
}
