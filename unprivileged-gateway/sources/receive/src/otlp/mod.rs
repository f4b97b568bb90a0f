//! Receives OTLP over gRPC and over HTTP.
//!
//! A body is read and decompressed within the memory budget ([`crate::listener`]), translated if it is JSON ([`json`]),
//! validated ([`request`]) and appended. Invariant: success is reported only after the sync.
//!
//! The HTTP listener also accepts gRPC, because several SDKs send it to whatever endpoint they are given.

mod cors;
mod errors;
mod grpc;
mod http;
mod ingest;
pub(crate) mod json;
mod original;
mod push;
pub(crate) mod request;
mod via;

#[cfg(test)]
pub(crate) mod tests;

use crate::listener::ListenerServices;
use crate::listener::auth::Authorizer;
use crate::listener::http::{Handler, Http};
use crate::listener::{self, Bound, ListenerContext};
use ::http::{Request, Response, Version};
use bytes::Bytes;
use component::{Component, PrepareError, Prepared, Role};
use config::Config;
use http_body_util::{Either, Full};
use hyper::body::Incoming;
use net::bind::BindError;
use pods::PodIndex;
use request::ReceiverContext;
use std::net::IpAddr;
use std::sync::Arc;
use store::enrich::Attributor;
use store::intake::FrameSink;
use telemetry::source::Source;
use tokio_util::sync::CancellationToken;

fn bind_to(
    config: &config::Otlp,
    hosts: &[String],
    pods: PodIndex,
    intake: impl FrameSink,
    shared: &ListenerContext,
) -> Result<Bound, BindError> {
    let context = ReceiverContext {
        intake,
        attributor: Attributor::new(pods, shared.budget.limit()),
        budget: shared.budget.clone(),
        counters: shared.counters.clone(),
        authorizer: Authorizer::new(&config.receiver(), &shared.refused_senders),
        max_request: usize::try_from(config.max_request).unwrap_or(usize::MAX),
        is_on_loopback: config.http.is_some_and(|address| address.ip().to_canonical().is_loopback()),
        origins: hosts.iter().map(|host| host.to_ascii_lowercase()).collect(),
    };
    listener::bind(&config.receiver(), shared, Http(Arc::new(context)))
}

impl<I: FrameSink> Handler for ReceiverContext<I> {
    type Body = Either<Full<Bytes>, grpc::ResponseBody>;

    fn source(key: &str) -> Source {
        if key == config::Otlp::GRPC_KEY { Source::OtlpGrpc } else { Source::OtlpHttp }
    }

    fn refuses_http1(source: Source) -> Option<&'static str> {
        let text = "this port accepts OTLP over gRPC (HTTP/2); use the HTTP port for HTTP/1.1, usually 4318";
        (source == Source::OtlpGrpc).then_some(text)
    }

    async fn respond(&self, source: Source, peer: IpAddr, request: Request<Incoming>) -> Response<Self::Body> {
        if source == Source::OtlpGrpc || request.version() == Version::HTTP_2 && grpc::is_grpc(&request) {
            grpc::respond(self, peer, request).await.map(Either::Right)
        } else {
            // Boxing keeps this future from enlarging the task of every gRPC request.
            Box::pin(http::respond(self, peer, request)).await.map(Either::Left)
        }
    }
}

/// The section `receive.otlp`.
#[derive(PartialEq)]
pub(crate) struct OtlpSettings {
    receiver: config::Otlp,
    /// The value of `http.hosts`.
    hosts: Vec<String>,
}

impl OtlpSettings {
    pub(crate) fn of(config: &Config) -> Option<OtlpSettings> {
        Some(OtlpSettings { receiver: config.receive.otlp.clone()?, hosts: config.http.hosts.clone() })
    }
}

impl Component for OtlpSettings {
    type Services = ListenerServices;
    const ROLE: Role = Role::Listener;

    fn name(&self) -> String {
        "receive.otlp".to_owned()
    }

    fn sources(&self) -> Vec<Source> {
        vec![Source::OtlpGrpc, Source::OtlpHttp]
    }

    fn prepare(&self, services: &Self::Services, stop: &CancellationToken) -> Result<Prepared, PrepareError> {
        let bound = bind_to(
            &self.receiver,
            &self.hosts,
            services.pods.clone(),
            services.storage.intake.clone(),
            &services.context,
        )?;
        Ok(services.serve(bound, stop, |local| local.endpoint(local.url(), "OTLP")))
    }
}
