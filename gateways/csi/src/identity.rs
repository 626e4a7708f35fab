//! The Identity service, which both plugins offer beside their own.

use hyper::body::Incoming;
use tonic::codegen::Service as _;
use tonic::{Request, Response};

use crate::server::{Reply, Route};
use crate::wire::identity_server::{Identity, IdentityServer, SERVICE_NAME};
use crate::wire::{Empty, Feature, FeatureNumber, Features, PluginInfo};

const CONTROLLER_SERVICE: i32 = 1;
const ONLINE_EXPANSION: i32 = 1;

struct Driver {
    name: String,
}

pub(crate) fn with_identity(name: String, other: impl Route) -> impl Route {
    let identity = IdentityServer::new(Driver { name });
    move |request: hyper::Request<Incoming>| match request.uri().path().split('/').nth(1) {
        Some(SERVICE_NAME) => identity.clone().call(request),
        _ => other(request),
    }
}

pub(crate) fn features(numbers: &[i32]) -> Response<Features> {
    let feature = |&number| Feature { supported: Some(FeatureNumber { number }), expansion: None };
    Response::new(Features { capabilities: numbers.iter().map(feature).collect() })
}

#[tonic::async_trait]
impl Identity for Driver {
    async fn get_plugin_info(&self, _: Request<Empty>) -> Reply<PluginInfo> {
        Ok(Response::new(PluginInfo { name: self.name.clone(), vendor_version: env!("CARGO_PKG_VERSION").to_owned() }))
    }

    async fn get_plugin_capabilities(&self, _: Request<Empty>) -> Reply<Features> {
        let (mut all, expansion) = (features(&[CONTROLLER_SERVICE]), Some(FeatureNumber { number: ONLINE_EXPANSION }));
        all.get_mut().capabilities.push(Feature { supported: None, expansion });
        Ok(all)
    }

    /// Ignores the cluster's health, which restarting the plugin would not improve.
    async fn probe(&self, _: Request<Empty>) -> Reply<Empty> {
        Ok(Response::new(Empty {}))
    }
}
