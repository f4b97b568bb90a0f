//! Requests like those of OpenTelemetry's Java agent in a pod of [`crate::kube::generate`].
//!
//! Unlike [`crate::payload`], it generates each record anew, so only what repeats in a real program helps a cache or a
//! compressor. The pod and the record's ID determine everything but the times.

use crate::Signal;
use crate::kube::generate::{PODS_PER_SERVICE, app, pod_name};
use crate::wire::{put_bytes, put_fixed, put_fixed32, put_int};
use fastrand::Rng;
use std::hash::{DefaultHasher, Hash, Hasher};

const SCHEMA: &[u8] = b"https://opentelemetry.io/schemas/1.24.0";
const NOUNS: [&str; 8] = ["order", "cart", "invoice", "shipment", "customer", "product", "voucher", "payment"];
const VERBS: [&str; 6] = ["load", "validate", "update", "reserve", "publish", "calculate"];
const LOGGERS: [&str; 4] = ["web.ApiController", "core.WorkflowService", "data.JdbcRepository", "events.Publisher"];
/// A pod has one span of each for every request that it serves.
const TRACERS: [&str; 4] = ["tomcat-10.0", "spring-webmvc-6.0", "jdbc", "java-http-client"];
/// A trace passes through this many consecutive services. The last one calls a host outside of the cluster.
const TIERS: usize = 3;
const SAMPLED: u32 = 1;

pub(crate) struct Agent {
    pod: usize,
    pods: usize,
    sender: u32,
    /// The time from one pod's request to that of the next pod.
    gap_ns: u64,
    resource: Vec<u8>,
}

impl Agent {
    /// The pods of a run must have consecutive sender numbers.
    pub(crate) fn new(pod: usize, pods: usize, sender: u32, gap_ns: u64) -> Agent {
        Agent { pod, pods, sender, gap_ns, resource: resource(pod) }
    }

    /// Returns a request with the sequence numbers from `from` on. Its records cover the time since the previous one.
    pub(crate) fn request(&self, signal: Signal, from: u64, count: u64, due_ns: u64) -> Vec<u8> {
        let step_ns = (self.gap_ns.saturating_mul(self.pods as u64) / count).max(1);
        let time_of = |seq: u64| due_ns.saturating_sub(step_ns.saturating_mul(from + count - seq));
        let mut scopes: [Vec<u8>; 4] = Default::default();
        let mut record = Vec::new();
        for seq in from..from + count {
            record.clear();
            let scope = match signal {
                Signal::Logs => self.put_log(&mut record, seq, time_of(seq)),
                Signal::Traces => self.put_span(&mut record, seq, time_of(seq - seq % TRACERS.len() as u64)),
            };
            if scopes[scope].is_empty() {
                put_bytes(&mut scopes[scope], 1, &self.scope(signal, scope));
            }
            put_bytes(&mut scopes[scope], 2, &record);
        }
        let (mut group, mut request) = (Vec::new(), Vec::new());
        put_bytes(&mut group, 1, &self.resource);
        for scope in scopes.iter().filter(|scope| !scope.is_empty()) {
            put_bytes(&mut group, 2, scope);
        }
        put_bytes(&mut group, 3, SCHEMA);
        put_bytes(&mut request, 1, &group);
        request
    }

    fn scope(&self, signal: Signal, index: usize) -> Vec<u8> {
        let mut out = Vec::new();
        if signal == Signal::Logs {
            let name = format!("com.example.app{}.{}", self.pod / PODS_PER_SERVICE, LOGGERS[index]);
            put_bytes(&mut out, 1, name.as_bytes());
        } else {
            put_bytes(&mut out, 1, format!("io.opentelemetry.{}", TRACERS[index]).as_bytes());
            put_bytes(&mut out, 2, b"2.20.0-alpha");
        }
        out
    }

    fn id(&self, seq: u64) -> String {
        format!("bh:{:08x}:{seq:012x}", self.sender)
    }

    /// Returns the index of the record's scope. Three consecutive records belong to one trace.
    fn put_log(&self, out: &mut Vec<u8>, seq: u64, time_ns: u64) -> usize {
        let (mut own, mut call) = (seeded((self.sender, seq)), seeded(("call", self.sender, seq / 3)));
        let (noun, verb) = (pick(&mut call, &NOUNS), pick(&mut own, &VERBS));
        let (key, user, ms) = (uuid(&mut call), call.u32(..1_000_000), own.u32(1..900));
        let scope = own.usize(..LOGGERS.len() - self.pod / PODS_PER_SERVICE % 2);
        let (severity, level) = match own.u8(..100) {
            0..2 => (17, "ERROR"),
            2..8 => (13, "WARN"),
            _ => (9, "INFO"),
        };
        let n = own.u32(..50_000);
        let text = match (level, scope) {
            ("ERROR", _) => format!(
                "Failed to {verb} {noun} {key}: java.net.SocketTimeoutException: Read timed out after {n} ms\n\
                 \tat com.example.Client.{verb}(Client.java:{ms})"
            ),
            ("WARN", _) => format!("Slow attempt to {verb} the {noun} of user {user} took {n} ms, retry in {ms} ms"),
            (_, 0) => format!("Completed GET /api/v1/{noun}s/{key} with status 200 in {ms} ms, {n} bytes, user={user}"),
            (_, 1) => format!("Step \"{verb}\" of {noun} {key} finished for user{user}@example.com, total={n} EUR"),
            (_, 2) => format!("Executed [select * from {noun}s where owner_id = {user}] in {n} us, returned {ms} rows"),
            _ => format!(
                r#"Sent {{"type":"{noun}.{verb}","id":"{key}","user":{user},"amount":{ms}}} to {noun}-events at {n}"#
            ),
        };
        put_fixed(out, 1, time_ns + own.u64(..100_000));
        put_int(out, 2, severity);
        put_bytes(out, 3, level.as_bytes());
        put_bytes(out, 5, &string(&format!("{text} {}", self.id(seq))));
        put_text(out, 6, "code.function.name", verb);
        put_number(out, 6, "code.line.number", (40 * scope + verb.len()) as u64);
        put_thread(out, 6, &mut call);
        put_fixed32(out, 8, SAMPLED);
        put_bytes(out, 9, &call.u128(1..).to_be_bytes());
        put_bytes(out, 10, &call.u64(1..).to_be_bytes());
        put_fixed(out, 11, time_ns + own.u64(100_000..200_000));
        scope
    }

    /// Returns the index of the span's scope. The pods of a trace derive the same IDs and times from its first pod.
    fn put_span(&self, out: &mut Vec<u8>, seq: u64, time_ns: u64) -> usize {
        let tier = self.pod / PODS_PER_SERVICE % TIERS;
        let behind = tier * PODS_PER_SERVICE;
        let scope = seq as usize % TRACERS.len();
        let key = (self.sender.wrapping_sub(behind as u32), seq / TRACERS.len() as u64);
        let span_id = |tier: usize, scope: usize| seeded((key, tier, scope)).u64(1..).to_be_bytes();
        let (mut trace, mut own) = (seeded(key), seeded(("own", self.sender, seq)));
        let (noun, item, has_failed) = (pick(&mut trace, &NOUNS), trace.u32(..10_000_000), trace.u8(..50) == 0);
        let verb = pick(&mut own, &VERBS);
        let route = format!("/api/v1/{noun}s/{{id}}");
        // The start and the end are in per cent of the server span. The next tier takes its 40 % to 90 %.
        let (name, kind, parent, shares) = match scope {
            0 => (format!("GET {route}"), 2, tier.checked_sub(1).map(|caller| span_id(caller, 3)), [0, 99]),
            1 => (format!("ApiController.{verb}"), 1, Some(span_id(tier, 0)), [2, 97]),
            2 => (format!("SELECT shop.{noun}s"), 3, Some(span_id(tier, 1)), [5, own.u64(8..30)]),
            _ => ("GET".to_owned(), 3, Some(span_id(tier, 1)), [35, 94]),
        };
        let whole_ns = trace.u64(4_000_000..8_000_000) << trace.u8(1..).leading_zeros();
        let length_ns = whole_ns >> tier;
        let root_ns = time_ns.saturating_sub(self.gap_ns.saturating_mul(behind as u64)).saturating_sub(whole_ns);
        put_bytes(out, 1, &trace.u128(1..).to_be_bytes());
        put_bytes(out, 2, &span_id(tier, scope));
        if let Some(parent) = parent {
            put_bytes(out, 4, &parent);
        }
        put_bytes(out, 5, name.as_bytes());
        put_int(out, 6, kind);
        for (field, share) in [7, 8].into_iter().zip(shares) {
            put_fixed(out, field, root_ns + (whole_ns - length_ns) * 4 / 5 + length_ns * share / 100);
        }
        match scope {
            0 => {
                put_text(out, 9, "http.route", &route);
                put_text(out, 9, "url.path", &format!("/api/v1/{noun}s/{item}"));
                put_text(out, 9, "client.address", &format!("10.0.{}.{}", own.u8(..8), own.u8(..)));
                put_number(out, 9, "network.peer.port", own.u64(32_768..61_000));
            }
            1 => {
                put_text(out, 9, "code.namespace", "com.example.web.ApiController");
                put_text(out, 9, "code.function", verb);
                put_number(out, 9, "app.item.id", item.into());
            }
            2 => {
                put_text(out, 9, "db.system", "postgresql");
                put_text(out, 9, "db.name", "shop");
                put_text(out, 9, "db.statement", &format!("select id, state, {verb}_at from {noun}s where id = ?"));
                put_text(out, 9, "db.operation", "SELECT");
                put_text(out, 9, "server.address", "postgres.data");
            }
            _ => {
                let callee = self.pod + PODS_PER_SERVICE;
                let host = if tier + 1 < TIERS && callee < self.pods { app(callee) } else { "api.example.com".into() };
                put_text(out, 9, "url.full", &format!("http://{host}:8080/api/v1/{noun}s/{item}"));
                put_text(out, 9, "server.address", &host);
                put_number(out, 9, "server.port", 8080);
            }
        }
        let mut status = Vec::new();
        if matches!(scope, 0 | 3) {
            put_text(out, 9, "http.request.method", "GET");
            put_number(out, 9, "http.response.status_code", if has_failed { 503 } else { 200 });
            if has_failed {
                put_int(&mut status, 3, 2);
            }
        }
        put_thread(out, 9, &mut seeded((key, tier)));
        put_text(out, 9, "load.id", &self.id(seq));
        put_bytes(out, 15, &status);
        put_fixed32(out, 16, SAMPLED);
        scope
    }
}

/// Returns the attributes that the agent detects. Those of Kubernetes are left to the gateway.
fn resource(pod: usize) -> Vec<u8> {
    let java = "/opt/java/openjdk/bin/java";
    let mut out = Vec::new();
    for (key, value) in [
        ("container.id", format!("{pod:064x}").as_str()),
        ("deployment.environment.name", "production"),
        ("host.arch", "amd64"),
        ("host.name", &pod_name(pod)),
        ("os.description", "Linux 6.8.0-1021-aws"),
        ("os.type", "linux"),
        ("process.executable.path", java),
        ("process.runtime.description", "Eclipse Adoptium OpenJDK 64-Bit Server VM 21.0.5+11-LTS"),
        ("process.runtime.name", "OpenJDK Runtime Environment"),
        ("process.runtime.version", "21.0.5+11-LTS"),
        ("service.instance.id", &uuid(&mut seeded(pod))),
        ("service.name", &app(pod)),
        ("telemetry.distro.name", "opentelemetry-java-instrumentation"),
        ("telemetry.distro.version", "2.20.0"),
        ("telemetry.sdk.language", "java"),
        ("telemetry.sdk.name", "opentelemetry"),
        ("telemetry.sdk.version", "1.54.0"),
    ] {
        put_text(&mut out, 1, key, value);
    }
    let (mut arguments, mut array) = (Vec::new(), Vec::new());
    for argument in [java, "-javaagent:/otel/javaagent.jar", "-Xmx512m", "-jar", &format!("/srv/{}.jar", app(pod))] {
        put_bytes(&mut arguments, 1, &string(argument));
    }
    put_bytes(&mut array, 5, &arguments);
    put_attribute(&mut out, 1, "process.command_args", &array);
    put_number(&mut out, 1, "process.pid", 1);
    out
}

fn seeded(key: impl Hash) -> Rng {
    let mut hasher = DefaultHasher::new();
    key.hash(&mut hasher);
    Rng::with_seed(hasher.finish())
}

fn pick(rng: &mut Rng, words: &[&'static str]) -> &'static str {
    words[rng.usize(..words.len())]
}

fn uuid(rng: &mut Rng) -> String {
    let [a, b, c, d, e] = [32, 16, 12, 12, 48].map(|bits| rng.u64(..1 << bits));
    format!("{a:08x}-{b:04x}-4{c:03x}-a{d:03x}-{e:012x}")
}

fn put_thread(out: &mut Vec<u8>, field: u32, rng: &mut Rng) {
    let thread = rng.u64(1..=32);
    put_number(out, field, "thread.id", 40 + thread);
    put_text(out, field, "thread.name", &format!("http-nio-8080-exec-{thread}"));
}

fn string(text: &str) -> Vec<u8> {
    let mut value = Vec::with_capacity(text.len() + 3);
    put_bytes(&mut value, 1, text.as_bytes());
    value
}

fn put_text(out: &mut Vec<u8>, field: u32, key: &str, text: &str) {
    put_attribute(out, field, key, &string(text));
}

fn put_number(out: &mut Vec<u8>, field: u32, key: &str, number: u64) {
    let mut value = Vec::new();
    put_int(&mut value, 3, number);
    put_attribute(out, field, key, &value);
}

fn put_attribute(out: &mut Vec<u8>, field: u32, key: &str, value: &[u8]) {
    let mut pair = Vec::with_capacity(key.len() + value.len() + 5);
    put_bytes(&mut pair, 1, key.as_bytes());
    put_bytes(&mut pair, 2, value);
    put_bytes(out, field, &pair);
}

#[cfg(test)]
mod tests {
    use super::*;
    use opentelemetry_proto::tonic::logs::v1::LogsData;
    use opentelemetry_proto::tonic::trace::v1::TracesData;
    use prost::Message;

    fn request(signal: Signal, pod: usize) -> Vec<u8> {
        let gap_ns = 5_000_000;
        Agent::new(pod, 30, 7 + pod as u32, gap_ns).request(signal, 400, 400, (1 << 60) + pod as u64 * gap_ns)
    }

    #[test]
    fn logs_have_the_attributes_scopes_and_sizes_of_an_agent() {
        for (pod, scopes) in [(0, 4), (10, 3)] {
            let data = LogsData::decode(&request(Signal::Logs, pod)[..]).expect("failed to decode the request");
            let group = &data.resource_logs[0];
            assert_eq!(group.resource.as_ref().map(|resource| resource.attributes.len()), Some(19));
            assert_eq!(group.scope_logs.len(), scopes);
            for record in group.scope_logs.iter().flat_map(|scope| &scope.log_records) {
                assert!((270..=410).contains(&record.encoded_len()), "{record:?}");
            }
        }
    }

    #[test]
    fn the_spans_of_three_pods_lie_within_their_parents() {
        let bytes = [3, 13, 23].map(|pod| request(Signal::Traces, pod)).concat();
        let data = TracesData::decode(&bytes[..]).expect("failed to decode the requests");
        let spans: Vec<_> = data.resource_spans.iter().flat_map(|r| &r.scope_spans).flat_map(|s| &s.spans).collect();
        let children: Vec<_> = spans.iter().filter(|span| !span.parent_span_id.is_empty()).collect();
        assert_eq!(children.len(), 1_100);
        for child in children {
            let parent = spans.iter().find(|span| span.span_id == child.parent_span_id).expect("a parent is missing");
            assert_eq!(parent.trace_id, child.trace_id);
            assert!(parent.start_time_unix_nano < child.start_time_unix_nano);
            assert!(child.end_time_unix_nano < parent.end_time_unix_nano);
        }
    }
}
