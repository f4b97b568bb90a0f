//! Tests gateways that run as pods, find each other through the Kubernetes API, and are replaced as in a rollout. A
//! replica must become ready only after it has joined the others, and its backlog must reach a replica that starts
//! later.
//!
//! The pods use the same gossip port on different loopback addresses, and have no DNS names.

use e2e::gateway::{Gateway, READY_MAX, Setup};
use e2e::load::{Load, sink};
use e2e::{eventually, free_port, http};
use loadgen::kube::Api;
use loadgen::sink::Sink;
use loadgen::sink::fault::Fault;
use loadgen::{Protocol, Signal as Records};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(30);
/// A `join_timeout` that no test outlasts.
const PATIENT: &str = "join_timeout: 1h";

struct Replicas {
    api: Api,
    sink: Sink,
    port: u16,
}

fn address(n: u8) -> IpAddr {
    IpAddr::from([127, 0, 9, n + 1])
}

/// Returns a pod that is running but not ready.
fn pod(n: u8) -> Value {
    let labels = json!({ "app.kubernetes.io/name": "gateway" });
    json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": { "namespace": "telemetry", "name": format!("gateway-{n}"), "labels": labels },
        "status": { "phase": "Running", "podIP": address(n), "conditions": [ { "type": "Ready", "status": "False" } ] },
    })
}

impl Replicas {
    async fn new() -> Replicas {
        let api = Api::start(Default::default()).await.expect("start the test server");
        Replicas { api, sink: sink().await, port: free_port() }
    }

    fn apply(&self, pod: Value) {
        self.api.apply(pod).expect("apply the Kubernetes object");
    }

    /// Configures replica `n`. `join` holds additional entries, each preceded by a comma, and `more` holds additional
    /// keys of `cluster`.
    fn setup(&self, n: u8, join: &str, more: &str) -> Setup {
        let mut setup = Setup::default().loki("logs", self.sink.loki, "");
        let gossip = SocketAddr::new(address(n), self.port);
        setup.name = format!("gateway-{n}");
        if more.contains("transport: http") {
            setup.http = gossip;
        }
        setup.extra = format!(
            "kubernetes: {{ api: '{}' }}\n\
             cluster: {{ listen: '{gossip}', hand_over_port: 0, {more}, \
             join: [ 'kubernetes+telemetry/app.kubernetes.io/name in (gateway)'{join} ] }}\n",
            self.api.url()
        );
        setup
    }

    /// Returns how often the pods were listed for `cluster.join`.
    fn lookups(&self) -> usize {
        self.api.requests().iter().filter(|request| request.contains("/namespaces/telemetry/pods?")).count()
    }
}

/// Starts a replica with ephemeral storage.
fn spawn(setup: &Setup) -> Gateway {
    let pod = ["env".into(), format!("POD_NAME={}", setup.name), "POD_NAMESPACE=telemetry".into()];
    setup.spawn(&[&pod[..], &setup.command(), &["--set".into(), "storage.ephemeral=true".into()]].concat())
}

fn start(setup: &Setup) -> Gateway {
    let mut gateway = spawn(setup);
    gateway.wait_ready(READY_MAX);
    gateway
}

fn members(at: &Setup) -> usize {
    http::get(at.http, "/api/v0/web/peers").expect("send the HTTP request").json().as_array().map_or(0, Vec::len)
}

fn log(of: &Setup) -> String {
    std::fs::read_to_string(of.stderr_path()).unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_is_not_ready_until_it_has_met_a_running_one() {
    let replicas = Replicas::new().await;
    let setups = [0, 1, 2].map(|n| replicas.setup(n, "", PATIENT));
    for n in 0..3 {
        replicas.apply(pod(n));
    }
    let mut first = spawn(&setups[0]);
    eventually("the replica has listed the pods three times", TIMEOUT, || replicas.lookups() >= 3);
    let response = http::get(setups[0].http, "/-/ready").expect("send the HTTP request");
    assert!(response.status == 503 && response.text().contains("cluster.join_timeout"), "{}", response.text());

    let mut others = [spawn(&setups[1]), spawn(&setups[2])];
    for (gateway, setup) in [&mut first].into_iter().chain(&mut others).zip(&setups) {
        gateway.wait_ready(READY_MAX);
        assert!(members(setup) > 1, "{} is ready alone", setup.name);
    }
    eventually("all members see each other", TIMEOUT, || setups.iter().all(|setup| members(setup) == 3));
    for other in others {
        assert!(other.terminate().0.success());
    }
    eventually("the others have left", TIMEOUT, || members(&setups[0]) == 1);
    assert!(first.ready(), "a member that has joined should stay ready");
    for setup in &setups {
        assert!(!log(setup).contains(r#""level":"WARN""#), "a graceful shutdown logged a warning:\n{}", log(setup));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_only_running_replica_is_ready_at_once() {
    let replicas = Replicas::new().await;
    let changes = [
        // The API still has the address of the pod's previous sandbox.
        ("/status/podIP", json!(address(50))),
        ("/status/phase", json!("Pending")),
        ("/status", json!({ "phase": "Pending" })),
        ("/status/phase", json!("Failed")),
        ("/metadata/namespace", json!("other")),
        ("/metadata/labels", json!({ "app.kubernetes.io/name": "collector" })),
    ];
    for (n, (path, value)) in (0..).zip(changes) {
        let mut changed = pod(n);
        *changed.pointer_mut(path).expect("the pod should have the field") = value;
        replicas.apply(changed);
    }
    let mut terminating = pod(9);
    terminating["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
    replicas.apply(terminating);
    // The second entry simulates a stale DNS record.
    start(&replicas.setup(0, &format!(", '{}'", address(51)), PATIENT));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn without_the_right_to_list_pods_the_other_entries_and_the_timeout_apply() {
    let replicas = Replicas::new().await;
    replicas.api.fault(Fault { status: Some(403), ..Fault::default() });
    let first = replicas.setup(0, "", "join_timeout: 2s");
    let mut alone = spawn(&first);
    assert!(
        alone.wait_ready(READY_MAX) >= Duration::from_secs(2),
        "without the pod list, the replica should wait for the join timeout"
    );
    let logged = log(&first);
    assert_eq!(logged.matches("permission to list pods in telemetry").count(), 1, "{logged}");
    assert!(logged.contains("ready alone"), "{logged}");

    let second = replicas.setup(1, &format!(", '{}'", address(0)), PATIENT);
    let _joined = start(&second);
    assert_eq!(members(&second), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_backlog_goes_to_a_replica_that_starts_after_the_signal() {
    // In each case only one of the two is listed, so only the other can make contact.
    for (transport, listed) in [("udp-tcp", 0), ("udp-tcp", 1), ("http", 0), ("http", 1)] {
        let replicas = Replicas::new().await;
        replicas.sink.fault(Fault { status: Some(503), ..Fault::default() });
        let [old, new] = [0, 1].map(|n| replicas.setup(n, "", &format!("{PATIENT}, transport: {transport}")));
        let mut leaving = start(&old);
        let sent = Load::new(&old, Protocol::Grpc, Records::Logs).records(1_000).send().await;
        leaving.signal(Signal::SIGTERM);
        eventually("the leaving replica reports that it has no successor", TIMEOUT, || {
            log(&old).contains("no member can take over")
        });

        let mut pod = pod(listed);
        if listed == 0 {
            pod["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
        }
        replicas.apply(pod);
        let successor = start(&new);
        assert!(leaving.wait_exit(TIMEOUT).success(), "{transport}, pod {listed} is listed:\n{}", log(&old));
        assert_eq!(successor.destination("loki", "logs").waiting, sent.summary.acked);
        replicas.sink.fault(Fault::default());
        eventually("the backlog is empty", TIMEOUT, || successor.destination("loki", "logs").waiting == 0);
        sent.assert_complete_and_once(&replicas.sink);
    }
}
