//! Backends that store the numbers of the records that they accept, and fail as the scenario says.

use crate::oracle::Oracle;
use crate::records::{field, fields, find_markers, number};
use crate::scenario::Behaviour;
use crate::settings::Protocol;
use bytes::Bytes;
use deliver::Transport;
use futures_util::future::BoxFuture;
use http::HeaderMap;
use net::http::{NoReply, Reply, Stage};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;

/// A request that gets no response ends after this time. No destination has a shorter timeout.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);

/// The network of one process.
#[derive(Clone)]
pub(crate) struct Network {
    /// The number of the process, which is new after each start of a member.
    pub(crate) process: usize,
    pub(crate) oracle: Arc<Mutex<Oracle>>,
}

struct Request {
    backend: usize,
    protocol: Protocol,
    tenant: String,
    plain: Vec<u8>,
    ids: Vec<usize>,
}

struct Answer {
    after: Duration,
    reply: Result<Reply, NoReply>,
    stored: Vec<usize>,
    /// Whether the reply tells the gateway that those records are stored.
    is_confirmed: bool,
}

fn reply(status: u16, body: impl Into<Vec<u8>>) -> Result<Reply, NoReply> {
    Ok(Reply { status, headers: HeaderMap::new(), body: body.into() })
}

impl Transport for Network {
    fn post<'a>(&'a self, url: &'a str, headers: HeaderMap, body: Bytes) -> BoxFuture<'a, Result<Reply, NoReply>> {
        let mut oracle = self.oracle.lock();
        let backend: usize = url["http://b".len()..].split('/').next().unwrap().parse().unwrap();
        let protocol = oracle.protocol(backend);
        let is_snappy = matches!(protocol, Protocol::Loki | Protocol::RemoteWrite);
        let plain = if is_snappy { snap::raw::Decoder::new().decompress_vec(&body).unwrap() } else { body.to_vec() };
        let tenant = headers.get("x-scope-orgid").map_or("", |name| name.to_str().unwrap()).to_owned();
        let ids = oracle.records_in(backend, &plain, protocol == Protocol::RemoteWrite);
        let request = Request { backend, protocol, tenant, ids, plain };
        let answer = answer(&mut oracle, &request, url.contains("/wrong"));
        oracle.trace(|| {
            let Request { tenant, ids, .. } = &request;
            let status = answer.reply.as_ref().map(|reply| reply.status).ok();
            format!("process {} sends {ids:?} to {url} for {tenant:?}: {status:?}", self.process)
        });
        oracle.requested(backend, &request.tenant, &request.ids, &answer.stored);
        if protocol == Protocol::RemoteWrite && !answer.stored.is_empty() {
            for (id, sum) in sums(&request.plain) {
                oracle.summed(backend, id, sum);
            }
        }
        Box::pin(async move {
            tokio::time::sleep(answer.after).await;
            if answer.is_confirmed {
                self.oracle.lock().confirmed(self.process, backend, &request.tenant, &answer.stored);
            }
            answer.reply
        })
    }
}

fn answer(oracle: &mut Oracle, request: &Request, has_wrong_path: bool) -> Answer {
    let after = Duration::from_millis(oracle.rng.u64(1..30));
    let refusal = |reply| Answer { after, reply, stored: Vec::new(), is_confirmed: false };
    let bodies: &[&str] = if request.protocol == Protocol::Pyroscope { &["", "{}"] } else { &["", "{}", "OK"] };
    let body = bodies[oracle.rng.usize(..bodies.len())];
    let success = Answer { after, reply: reply(200, body), stored: request.ids.clone(), is_confirmed: true };
    if has_wrong_path {
        return refusal(reply(404, "404 page not found"));
    }
    let mut answer = match oracle.behaviour(request.backend, &request.tenant) {
        Some(Behaviour::Status(status)) => return refusal(reply(status, "no")),
        Some(Behaviour::RetryAfter(seconds)) => {
            let headers = [(http::header::RETRY_AFTER, seconds.into())].into_iter().collect();
            return refusal(Ok(Reply { status: 429, headers, body: Vec::new() }));
        }
        Some(Behaviour::Unreachable) => {
            return refusal(Err(NoReply { text: "connection refused".into(), stage: Stage::Unreachable }));
        }
        Some(Behaviour::Hangs) => {
            return Answer { after: TIMEOUT, ..refusal(Err(NoReply { text: "timed out".into(), stage: Stage::Sent })) };
        }
        Some(Behaviour::ForeignSuccess) => return refusal(reply(200, "Welcome to the default backend\n")),
        Some(Behaviour::Flaky(percent)) if oracle.rng.u8(..100) < percent => return refusal(reply(429, "slow down")),
        Some(Behaviour::LosesResponse) => {
            return Answer { reply: reply(504, "timeout"), is_confirmed: false, ..success };
        }
        Some(Behaviour::Slow(ms)) => Answer { after: Duration::from_millis(ms), ..success },
        Some(Behaviour::LimitsStream) if request.protocol == Protocol::Loki => limit_stream(request, success),
        Some(Behaviour::Flaky(_) | Behaviour::LimitsStream) | None => success,
    };
    let poisoned = request.ids.iter().filter(|id| oracle.is_poison(**id)).count();
    if poisoned == 0 {
        return answer;
    }
    oracle.has_failed(request.backend, &request.tenant);
    match request.protocol {
        Protocol::Otlp if answer.reply.as_ref().is_ok_and(|reply| reply.status == 200) => {
            answer.stored.retain(|id| !oracle.is_poison(*id));
            Answer { reply: reply(200, field(1, number(1, poisoned as u64))), ..answer }
        }
        Protocol::RemoteWrite => refusal(reply(400, "out of order sample")),
        _ => refusal(reply(400, "the filter does not like this")),
    }
}

/// Refuses the entries of one stream as Loki does, and stores the others.
fn limit_stream(request: &Request, success: Answer) -> Answer {
    let labels_of = |stream| str::from_utf8(fields(stream, 1)[0]).unwrap();
    let limited = fields(&request.plain, 1).into_iter().find(|stream| labels_of(stream).contains("-p0"));
    let Some(stream) = limited else { return success };
    let labels = labels_of(stream);
    let refused = find_markers(stream);
    let entries = refused.len();
    let text = format!(
        "entry with timestamp 2027-01-15 08:00:00 +0000 UTC ignored, reason: 'Per stream rate limit exceeded (limit: \
         100KB/sec) while attempting to ingest for stream '{labels}' totaling 9B, consider splitting a stream via \
         additional labels or contact your Loki administrator to see if the limit can be increased',\n\
         user 'fake', total ignored: {entries} out of {entries} for stream: {labels}\n"
    );
    let stored = request.ids.iter().copied().filter(|id| !refused.contains(id)).collect();
    Answer { reply: reply(429, text), stored, ..success }
}

/// Returns the running sums in a remote-write request, each with the record whose exemplar it has.
fn sums(request: &[u8]) -> Vec<(usize, f64)> {
    let sum = |series: &[u8]| {
        let id = *find_markers(fields(series, 3).first()?).first()?;
        let value = fields(fields(series, 2).last()?, 1).first()?.to_vec();
        Some((id, f64::from_le_bytes(value.try_into().ok()?)))
    };
    fields(request, 1).into_iter().filter_map(sum).collect()
}
