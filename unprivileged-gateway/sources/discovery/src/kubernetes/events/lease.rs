//! Elects the reader through a Lease, and keeps its positions in an annotation of the same object.
//!
//! Every update names the resource version that it replaces, so a former reader cannot move the positions. Expiry is
//! measured on the observer's own clock, from the last change that it saw, so the members' clocks may differ.

use super::feed::Positions;
use super::{Timing, with_fix};
use crate::kubernetes::status::{ListWatchError, Status, WatchStatus};
use http::{Method, Request, header};
use kube::Client;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

pub(super) const POSITIONS: &str = "bulkhead/event-positions";
/// This is below the time that a component may take to stop.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const FIX: &str = "create, get and update on leases (group coordination.k8s.io) in the namespace of the Lease";

pub(super) struct Election {
    client: Client,
    /// The path of the namespace's Leases.
    collection: String,
    name: String,
    identity: String,
    status: WatchStatus,
    timing: Timing,
    /// The resource version of another gateway's Lease, and the time at which it was first seen.
    observed: Option<(Value, Instant)>,
}

/// The Lease as this gateway last wrote it.
pub(super) struct HeldLease {
    object: Value,
    /// The positions up to which events are synced. The next update saves them.
    pub(super) positions: Positions,
    /// The time at which the last successful update was sent.
    pub(super) renewed_at: Instant,
    /// Whether this gateway was also the previous holder.
    pub(super) was_own: bool,
}

impl HeldLease {
    /// Returns the key of a scope's position in the WAL. A Lease that is created anew has other keys.
    pub(super) fn key(&self, scope: &str) -> String {
        format!("events/{}/{scope}", self.object["metadata"]["uid"].as_str().unwrap_or_default())
    }
}

enum Failure {
    NotFound,
    /// Another gateway was faster.
    Conflict,
    Other(ListWatchError),
}

impl Election {
    pub(super) fn new(
        client: Client,
        settings: &config::Events,
        identity: &str,
        status: &Status,
        timing: Timing,
    ) -> Election {
        let (namespace, name) = settings.lease();
        let namespace = namespace.map(str::to_owned).or_else(crate::own_namespace::read);
        let namespace = namespace.unwrap_or_else(|| client.default_namespace().to_owned());
        let collection = format!("/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases");
        let status = status.watches("Lease", "leases", collection.clone());
        let name = name.to_owned();
        let identity = identity.to_owned();
        Election { client, collection, name, identity, status, timing, observed: None }
    }

    /// Waits until this gateway holds the Lease. Returns `None` if `stop` is cancelled first.
    pub(super) async fn acquire(&mut self, stop: &CancellationToken) -> Option<HeldLease> {
        while !stop.is_cancelled() {
            match self.try_acquire().await {
                Ok(held) => {
                    self.status.works(1);
                    if held.is_some() {
                        return held;
                    }
                }
                Err(failure) => self.report(failure),
            }
            stop.run_until_cancelled(sleep(self.timing.poll)).await;
        }
        None
    }

    async fn try_acquire(&mut self) -> Result<Option<HeldLease>, Failure> {
        let mut object = match self.send(Method::GET, None).await {
            Err(Failure::NotFound) => {
                json!({ "apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": { "name": self.name } })
            }
            found => found?,
        };
        let holder = object["spec"]["holderIdentity"].as_str().unwrap_or_default();
        let was_own = holder == self.identity;
        if !holder.is_empty() && !was_own {
            let version = &object["metadata"]["resourceVersion"];
            self.observed.take_if(|(known, _)| known != version);
            let (_, since) = self.observed.get_or_insert_with(|| (version.clone(), Instant::now()));
            if since.elapsed() < self.timing.lease {
                return Ok(None);
            }
        }
        if !was_own {
            let transitions = object["spec"]["leaseTransitions"].as_u64().map_or(0, |before| before + 1);
            object["spec"]["leaseTransitions"] = json!(transitions);
            object["spec"]["acquireTime"] = json!(now());
        }
        let saved = object["metadata"]["annotations"][POSITIONS].as_str().map(serde_json::from_str::<Positions>);
        let positions = saved.transpose().unwrap_or_else(|_| {
            tracing::warn!("the annotation {POSITIONS} of the Lease is invalid; reading all existing events again");
            None
        });
        let mut lease =
            HeldLease { object, positions: positions.unwrap_or_default(), renewed_at: Instant::now(), was_own };
        self.update(&mut lease, &self.identity).await.map(|()| Some(lease))
    }

    /// Saves the positions and extends the Lease. After an error the gateway must stop reading.
    pub(super) async fn renew(&self, lease: &mut HeldLease) -> Result<(), ()> {
        self.update(lease, &self.identity).await.map_err(|failure| self.report(failure))
    }

    /// Saves the positions and lets another gateway take over at once. If this fails, the Lease expires.
    pub(super) async fn release(&self, mut lease: HeldLease) {
        if let Err(failure) = self.update(&mut lease, "").await {
            self.report(failure);
        }
    }

    async fn update(&self, lease: &mut HeldLease, holder: &str) -> Result<(), Failure> {
        let mut object = lease.object.clone();
        let sent_at = Instant::now();
        object["metadata"]["annotations"][POSITIONS] = json!(json!(lease.positions).to_string());
        object["spec"]["holderIdentity"] = json!(holder);
        object["spec"]["leaseDurationSeconds"] = json!(self.timing.lease.as_secs().max(1));
        object["spec"]["renewTime"] = json!(now());
        let method = if object["metadata"]["resourceVersion"].is_string() { Method::PUT } else { Method::POST };
        lease.object = self.send(method, Some(&object)).await?;
        lease.renewed_at = sent_at;
        Ok(())
    }

    async fn send(&self, method: Method, body: Option<&Value>) -> Result<Value, Failure> {
        let failed = |why: String| Failure::Other(ListWatchError::Failed(why));
        let is_creation = method == Method::POST;
        let path = if is_creation { self.collection.clone() } else { format!("{}/{}", self.collection, self.name) };
        let request = Request::builder().method(method).uri(path).header(header::CONTENT_TYPE, "application/json");
        let request = request.body(body.map(|body| body.to_string().into_bytes()).unwrap_or_default());
        let response = self.client.request::<Value>(request.map_err(|e| failed(e.to_string()))?);
        match timeout(REQUEST_TIMEOUT, response).await {
            Ok(Ok(object)) if is_lease(&object) => Ok(object),
            Ok(Ok(_)) => Err(failed("the response is not a Lease".to_owned())),
            Ok(Err(kube::Error::Api(status))) if status.code == 409 => Err(Failure::Conflict),
            Ok(Err(kube::Error::Api(status))) if status.code == 404 && is_creation => {
                Err(failed(format!("{}; name an existing namespace in `logs.events.lease`", status.message)))
            }
            Ok(Err(kube::Error::Api(status))) if status.code == 404 => Err(Failure::NotFound),
            Ok(Err(error)) => Err(Failure::Other(with_fix(ListWatchError::of_call(&error), FIX))),
            Err(_) => {
                let why = format!("no response within {} s", REQUEST_TIMEOUT.as_secs());
                Err(Failure::Other(ListWatchError::Unreachable(why)))
            }
        }
    }

    fn report(&self, failure: Failure) {
        if let Failure::Other(error) = failure {
            self.status.fails(&error);
        }
    }
}

/// Whether the members that [`Election::update`] writes to are maps. Writing into another value would panic.
fn is_lease(object: &Value) -> bool {
    let is_map = |value: &Value| value.is_object() || value.is_null();
    object["metadata"].is_object() && is_map(&object["metadata"]["annotations"]) && is_map(&object["spec"])
}

/// Returns the time with exactly six fractional digits, which the API requires.
fn now() -> String {
    let now = telemetry::now_ns();
    let second = logs::cri::time_text(now - now % 1_000_000_000).to_string();
    format!("{}.{:06}Z", second.trim_end_matches('Z'), now % 1_000_000_000 / 1_000)
}
