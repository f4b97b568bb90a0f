//! Receives Prometheus remote write 1.0 and 2.0.
//!
//! A request is read and decompressed within the memory budget, converted by [`metrics::remote_write::incoming`], and
//! appended as one frame of series. [`protocol`] holds the paths, headers and statuses.
//!
//! Invariants: success is reported only after the sync. Nothing temporary gets a 4xx, because senders then discard the
//! request. A repeated request is stored once ([`repeats`]).

mod newcomers;
mod protocol;
mod repeats;

#[cfg(test)]
mod tests;

pub use protocol::PATH;

use crate::listener::ListenerServices;
use crate::listener::auth::Authorizer;
use crate::listener::body::{RequestMemory, read_whole};
use crate::listener::call::Call;
use crate::listener::errors::RequestError;
use crate::listener::http::{Handler, Http};
use crate::listener::{self, Bound, ListenerContext};
use bytes::Bytes;
use component::{Component, PrepareError, Prepared, Role};
use config::Config;
use config::RemoteWriteReceiver;
use http::{Request, Response};
use http_body_util::Full;
use hyper::body::Incoming;
use metrics::remote_write::Protocol;
use metrics::remote_write::incoming::{self, Catalog, Decoded, Overflow};
use model::envelope::{FrameKind, IntakeMetadata};
use model::signal::Signal;
use net::bind::BindError;
use newcomers::Newcomers;
use parking_lot::Mutex;
use protocol::{Outcome, Route};
use repeats::{Claim, Repeats};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;
use store::Store;
use store::intake::{FrameSink, IncomingFrame, Refusal, RefusalClass, RefusalReason};
use telemetry::now_ns;
use telemetry::source::Source;
use tokio_util::sync::CancellationToken;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

const SOURCE: Source = Source::RemoteWrite;
/// A request may grow to this multiple of `max_request` when the symbols of protocol 2 are expanded.
const GROWTH_MAX: usize = 2;

/// The state that the listener keeps between requests. It is kept across reloads, and clones share it.
#[derive(Clone)]
pub struct RemoteWriteState {
    repeats: Repeats,
    catalog: Arc<Mutex<Catalog>>,
    newcomers: Arc<Mutex<Newcomers>>,
    is_member_leaving: Arc<dyn Fn() -> bool + Send + Sync>,
}

impl RemoteWriteState {
    /// `is_member_leaving` returns whether another member of the cluster may be about to hand its backlog over.
    pub fn new(is_member_leaving: impl Fn() -> bool + Send + Sync + 'static) -> RemoteWriteState {
        RemoteWriteState {
            repeats: Repeats::default(),
            catalog: Arc::default(),
            newcomers: Arc::default(),
            is_member_leaving: Arc::new(is_member_leaving),
        }
    }

    /// Loads the digests of the requests that were stored last before the restart. It blocks on disk I/O.
    pub fn recover(&self, store: &Store) {
        if let Some(metrics) = store.log(Signal::Metrics) {
            self.repeats.recover(&metrics.log);
        }
    }
}

fn bind_to(
    config: &RemoteWriteReceiver,
    state: RemoteWriteState,
    intake: impl FrameSink,
    shared: &ListenerContext,
) -> Result<Bound, BindError> {
    let receiver = Receiver {
        intake,
        state,
        shared: shared.clone(),
        authorizer: Authorizer::new(&config.receiver(), &shared.refused_senders),
        max_request: usize::try_from(config.max_request).unwrap_or(usize::MAX),
    };
    listener::bind(&config.receiver(), shared, Http(Arc::new(receiver)))
}

/// Whether an identical request was stored before.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Arrival {
    First,
    Repeat,
}

struct Receiver<I> {
    intake: I,
    state: RemoteWriteState,
    shared: ListenerContext,
    authorizer: Authorizer,
    /// The maximum size of a request in bytes, before and after decompression.
    max_request: usize,
}

impl<I: FrameSink> Handler for Receiver<I> {
    type Body = Full<Bytes>;

    fn source(_: &str) -> Source {
        SOURCE
    }

    async fn respond(&self, _: Source, peer: IpAddr, request: Request<Incoming>) -> Response<Full<Bytes>> {
        let mut call = Call::start(&*self.shared.counters, SOURCE, Some(Signal::Metrics));
        let outcome = match protocol::route(&request) {
            Route::Write(protocol) => self.write(protocol, peer, request, &mut call).await,
            Route::Respond(response, reason) => {
                if let Some(reason) = reason {
                    call.refused_because(reason);
                }
                return response;
            }
        };

        match outcome {
            Ok(outcome) => outcome.response(),
            Err(error) => {
                call.refused(&error);
                protocol::refusal(&error, self.authorizer.scheme())
            }
        }
    }
}

impl<I: FrameSink> Receiver<I> {
    /// Reads, converts and stores one request.
    async fn write(
        &self,
        protocol: Protocol,
        peer: IpAddr,
        request: Request<Incoming>,
        call: &mut Call<'_>,
    ) -> Result<Outcome, RequestError> {
        let tenant = self.authorizer.admit(request.headers())?;
        self.check_readiness(peer)?;

        let coding = protocol::content_coding(request.headers())?;
        let (body, mut memory) =
            read_whole(request.into_body(), coding, self.max_request, &self.shared.budget, call).await?;
        let digest = request_digest(&body, tenant.as_bytes());

        let decoded = self.decode(protocol, &body, &mut memory).await?;
        // Senders may send the type, help and unit of a metric apart from its samples. The catalog remembers them, and
        // returns those that this request lacks.
        let families = self.state.catalog.lock().complete(&decoded);
        memory.grow(families.iter().map(|family| family.len() as u64).sum()).await?;

        let Decoded { body: series, written, skipped, .. } = decoded;
        let has_data = !series.is_empty();
        let frame = IncomingFrame {
            signal: Signal::Metrics,
            kind: FrameKind::Series,
            items: written.items(),
            intake_meta: IntakeMetadata {
                received_at: now_ns(),
                peer: peer.to_canonical().to_string(),
                digest: Some(digest),
                tenant,
                ..IntakeMetadata::default()
            },
            body: vec![series.into(), families.concat().into()],
            source: SOURCE,
            origin: None,
        };
        let arrival =
            if has_data { self.store_once(frame, digest, body.len() as u64, memory).await? } else { Arrival::First };

        // What a repeated request skips was counted when it first arrived.
        if arrival == Arrival::First && !skipped.is_empty() {
            for (flaw, skipped) in &skipped {
                self.shared.counters.refused(SOURCE, Some(Signal::Metrics), flaw.reason(), skipped.count);
            }
            self.shared.counters.repaired(SOURCE);
        }
        Ok(Outcome { written, skipped })
    }

    /// Fails if metrics have no destination, or if this sender has to wait for a hand-over.
    fn check_readiness(&self, peer: IpAddr) -> Result<(), RequestError> {
        if !self.intake.serves(Signal::Metrics) {
            let text = "metrics have no destination; configure a destination or the local view";
            return Err(RequestError::Unserved(text.into()));
        }

        let is_member_leaving = (self.state.is_member_leaving)();
        let mut newcomers = self.state.newcomers.lock();
        if newcomers.admit(peer, is_member_leaving, Instant::now()) {
            Ok(())
        } else {
            Err(retry_later(RefusalReason::HandOver, "another member is handing over older samples; retry later", 1))
        }
    }

    /// Converts a request. The capacity for the result is reserved first, and doubled while it is too small.
    async fn decode<'a>(
        &self,
        protocol: Protocol,
        body: &'a [u8],
        memory: &mut RequestMemory,
    ) -> Result<Decoded<'a>, RequestError> {
        let request = incoming::Request::open(protocol, body).map_err(|e| RequestError::Malformed(e.to_string()))?;

        let max = self.max_request.saturating_mul(GROWTH_MAX);
        let fixed_bytes = body.len() + request.scratch_bytes();
        // An estimate alone must not exceed the budget, since that is reported as a request that is too large.
        let available = (self.shared.budget.limit() as usize).saturating_sub(fixed_bytes).max(body.len());
        let mut capacity = request.typical_capacity().min(max).min(available);

        loop {
            memory.reach((fixed_bytes + capacity) as u64).await?;
            match request.decode(capacity) {
                Ok(decoded) => return Ok(decoded),
                Err(Overflow) if capacity < max => capacity = capacity.saturating_mul(2).clamp(1, max),
                Err(Overflow) => {
                    let text = format!("the series and their labels exceed {max} bytes; send smaller batches");
                    return Err(RequestError::TooLarge(text));
                }
            }
        }
    }

    /// Resolves when the frame is synced, or at once if an identical request was stored before.
    async fn store_once(
        &self,
        frame: IncomingFrame,
        digest: [u8; 16],
        request_bytes: u64,
        mut memory: RequestMemory,
    ) -> Result<Arrival, RequestError> {
        let items = frame.items;
        // While the claim is held, an identical request is told to retry.
        let mut claim = None;
        // Requests with only metadata are identical every minute, and must be forwarded each time.
        if items > 0 {
            match self.state.repeats.claim(digest, Instant::now()) {
                Claim::New(granted) => claim = Some(granted),
                Claim::Storing => {
                    return Err(retry_later(RefusalReason::Slow, "this request is still being stored", items));
                }
                Claim::Stored => {
                    self.shared.counters.repeated(SOURCE);
                    return Ok(Arrival::Repeat);
                }
            }
        }

        memory.shrink_to(request_bytes + frame.body.iter().map(|part| part.len() as u64).sum::<u64>());
        let intake = self.intake.clone();
        let counters = self.shared.counters.clone();
        // A disconnect cancels this future but not the append, so a separate task records the result.
        let storing = tokio::spawn(async move {
            let _memory = memory;
            intake.accept(frame).await?;
            if let Some(claim) = claim {
                claim.stored(Instant::now());
            }
            counters.accepted(SOURCE, Signal::Metrics, items, request_bytes);
            Ok(Arrival::First)
        });

        match storing.await {
            Ok(stored) => stored.map_err(|refusal| RequestError::Refused(refusal, items)),
            Err(_) => {
                Err(retry_later(RefusalReason::Closed, "storing this request was interrupted; retry later", items))
            }
        }
    }
}

/// Returns the digest by which a repeated request is recognised. It includes the tenant, because two tenants may send
/// the same bytes.
fn request_digest(body: &[u8], tenant: &[u8]) -> [u8; 16] {
    let seed = if tenant.is_empty() { 0 } else { xxh3_64(tenant) };
    xxh3_128_with_seed(body, seed).to_be_bytes()
}

/// `records` is the number of records that are counted as refused.
fn retry_later(reason: RefusalReason, message: &str, records: u32) -> RequestError {
    let refusal = Refusal { class: RefusalClass::Unavailable, reason, message: message.to_owned(), retry_after: None };
    RequestError::Refused(refusal, records)
}

/// The section `receive.remote_write`.
#[derive(PartialEq)]
pub(crate) struct RemoteWriteSettings(RemoteWriteReceiver);

impl RemoteWriteSettings {
    pub(crate) fn of(config: &Config) -> Option<RemoteWriteSettings> {
        config.receive.remote_write.clone().map(RemoteWriteSettings)
    }
}

impl Component for RemoteWriteSettings {
    type Services = (ListenerServices, RemoteWriteState);
    const ROLE: Role = Role::Listener;

    fn name(&self) -> String {
        "receive.remote_write".to_owned()
    }

    fn sources(&self) -> Vec<Source> {
        vec![Source::RemoteWrite]
    }

    fn prepare(&self, services: &Self::Services, stop: &CancellationToken) -> Result<Prepared, PrepareError> {
        let (services, state) = services;
        let bound = bind_to(&self.0, state.clone(), services.storage.intake.clone(), &services.context)?;
        Ok(services.serve(bound, stop, |local| component::Endpoint {
            remark: " (remote write)",
            ..local.endpoint(local.url() + PATH, "Prometheus")
        }))
    }
}
