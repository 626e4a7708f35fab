//! The layer around the router: request IDs, CORS and authentication.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::FutureExt as _;
use holdfast_common::random_bytes;
use holdfast_metrics::{Layer, Stopwatch};
use holdfast_security::now_s;
use hyper::body::{Body as _, Incoming};
use hyper::header::{CONNECTION, HeaderValue, VARY};
use hyper::{HeaderMap, Method, Request, Response, StatusCode};
use s3s::dto::CORSConfiguration;
use s3s::path::check_bucket_name;
use s3s::{Body, s3_error};
use tracing::Instrument as _;

use super::router::Router;
use super::{post, security_token, snowball};
use crate::auth::{Claim, Service};
use crate::blobs::{IsBlob, ROUTE};
use crate::error::{Result, require};
use crate::gateway::Gateway;
use crate::health::{Check, Health};
use crate::settings::cors;
use crate::transfer::STALL;
use crate::webhook::{Origin, request_id};
use crate::{console_cors, guard, payload};

pub(super) struct Front {
    gateway: Arc<Gateway>,
    router: Router,
    health: Health,
    /// For buckets without rules of their own.
    cors: CORSConfiguration,
    /// It starts at random, so that the IDs of gateways differ.
    next_id: AtomicU64,
}

fn identify(response: &mut Response<Body>, id: &str) {
    response.headers_mut().insert("server", hyper::header::HeaderValue::from_static(crate::SERVER_NAME));
    response.headers_mut().insert("x-amz-request-id", id.parse().expect("it is hexadecimal"));
    if let Some(xml) = response.body().bytes().filter(|_| !response.status().is_success())
        && let Some(start) = xml.strip_suffix(b"</Error>")
    {
        *response.body_mut() = [start, format!("<RequestId>{id}</RequestId></Error>").as_bytes()].concat().into();
    }
}

impl Front {
    pub(super) fn new(gateway: Arc<Gateway>) -> Self {
        let next_id = u64::from_le_bytes(random_bytes().expect("the kernel has random numbers")).into();
        let (router, cors) = (Router::new(Arc::clone(&gateway)), cors::allowing(&gateway.config.cors_origins));
        Self { gateway, router, health: Health::default(), cors, next_id }
    }

    /// The query is not logged, because a presigned URL is a secret.
    pub(super) async fn respond(&self, mut request: Request<Incoming>, peer: SocketAddr) -> Response<Body> {
        let (method, uri, mut granted) = (request.method().clone(), request.uri().clone(), None);
        // hyper sends no 100 Continue for an empty body. botocore then misreads the next response on that connection, and stalls.
        let has_body = !request.body().is_end_stream();
        let must_close = request.headers().contains_key("expect") && !has_body;
        let origin = Origin { address: peer.ip().to_canonical(), id: self.next_id.fetch_add(1, Ordering::Relaxed) };
        request.extensions_mut().insert(origin);
        let entry = self.gateway.access_log.as_ref().map(|log| log.begin((&method, &uri), request.extensions_mut()));
        let id = request_id(origin.id);
        let answer = self.answer(request, &mut granted).boxed().instrument(tracing::warn_span!("request", %id)).await;
        let mut response =
            answer.unwrap_or_else(|failure| failure.0.to_http_response().expect("an error can be serialized"));
        if response.status() == StatusCode::OK && response.headers().contains_key("content-range") {
            *response.status_mut() = StatusCode::PARTIAL_CONTENT;
        }
        identify(&mut response, &id);
        // Otherwise a browser would reuse the cached response to an <img> for a script, and find no grant in it.
        if !self.gateway.config.cors_origins.is_empty() {
            response.headers_mut().insert(VARY, HeaderValue::from_static("Origin"));
        }
        response.headers_mut().extend(granted.unwrap_or_default());
        // A refused body may be unread, or never sent. The next request on that connection would be taken for it.
        let must_close = must_close || (has_body && !response.status().is_success());
        response.headers_mut().extend(must_close.then(|| (CONNECTION, HeaderValue::from_static("close"))));
        // s3s quotes every ETag, but GetObjectAttributes has it bare.
        if guard::parameter(&uri, "attributes").is_some()
            && let Some(xml) = response.body().bytes().filter(|_| !response.headers().contains_key("etag"))
        {
            *response.body_mut() =
                String::from_utf8_lossy(&xml).replace("<ETag>\"", "<ETag>").replace("\"</ETag>", "</ETag>").into();
        }
        match response.status().as_u16() {
            403 => drop(Stopwatch::start(Layer::S3, "denied")),
            500 | 502.. => drop(Stopwatch::start(Layer::S3, "failed")),
            _ => {}
        }
        if let Some(entry) = entry {
            entry.finish(&response);
        }
        tracing::debug!(%id, %peer, %method, path = uri.path(), status = response.status().as_u16(), "S3 request");
        response
    }

    async fn answer(&self, request: Request<Incoming>, granted: &mut Option<HeaderMap>) -> Result<Response<Body>> {
        let (method, headers) = (request.method(), request.headers());
        let host_bucket = self.router.host_bucket(headers).map(str::to_owned);
        let bucket = host_bucket.as_deref().or(request.uri().path().split('/').nth(1)).unwrap_or_default().to_owned();
        if let Some(check) = Check::of(&request).filter(|_| host_bucket.is_none())
            && let Some(response) = self.health.answer(&self.gateway, check).await
        {
            return Ok(response);
        }
        *granted = console_cors::grant(&self.gateway.config.cors_origins, request.uri(), headers);
        if granted.is_none() && headers.contains_key("origin") {
            let found = if check_bucket_name(&bucket) { self.gateway.bucket(&bucket).await? } else { None };
            let own = found.map(|it| it.known_settings()).filter(|it| !it.cors.cors_rules.is_empty());
            *granted = cors::grant(own.as_ref().map_or(&self.cors, |it| &it.cors), method.as_str(), headers);
        }
        if method == Method::OPTIONS {
            require!(
                headers.contains_key("origin") && headers.contains_key("access-control-request-method"),
                InvalidRequest,
                "A preflight request needs an origin and a method."
            );
            return Ok(granted
                .as_ref()
                .map(|_| Response::default())
                .ok_or_else(|| s3_error!(AccessDenied, "No CORS rule allows this request."))?);
        }
        self.serve(request, &bucket, host_bucket.as_deref()).boxed().await
    }

    async fn serve(
        &self,
        request: Request<Incoming>,
        bucket: &str,
        host_bucket: Option<&str>,
    ) -> Result<Response<Body>> {
        let (mut request, body) = request.into_parts();
        let body = payload::pieces(body.into(), STALL);
        if host_bucket.is_none() && security_token::is_requested(&request) {
            return Ok(security_token::serve(&self.router, request, body).boxed().await);
        }
        if guard::is_form(&request.method, &request.headers) {
            guard::check_unambiguous(&request.headers)?;
            return post::upload(&self.router, request, bucket, body).boxed().await;
        }
        let claim = Claim::take(&mut request, host_bucket, now_s())?;
        let identity = self.router.identify(claim.as_ref(), Service::S3, &request.extensions).await?;
        let chain = || claim?.into_chain(&identity.principal.secret);
        let (body, trailers) = payload::verified(body, &mut request.headers, chain)?;
        request.extensions.insert(identity);
        request.extensions.insert(trailers);
        if bucket == ROUTE {
            request.extensions.insert(IsBlob);
        } else if snowball::is_requested(&request) {
            return snowball::upload(&self.router, request, bucket, body).boxed().await;
        }
        self.router.call(request, body).await
    }
}
