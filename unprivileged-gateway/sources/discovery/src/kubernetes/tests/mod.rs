//! Tests the watches against the test API, including a server that fails or stalls.

mod jobs;

use super::*;
use config::Config;
use config::Kubernetes;
use loadgen::kube::{Api, Options, generate};
use loadgen::sink::fault::Fault;
use pods::object::{ObjectKey, Pod};
use serde_json::{Value, json};
use telemetry::kubernetes::{ApiState, KubernetesSnapshot};
use testkit::eventually_async;

/// Longer than any step of these tests takes, even on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(20);

pub(super) fn short_delays() -> RetryDelays {
    let ms = Duration::from_millis;
    RetryDelays {
        error: ms(5),
        error_max: ms(50),
        absent: ms(10),
        absent_max: ms(50),
        watches: ms(20),
        secrets: ms(50),
        settle: ms(20),
        settle_max: ms(200),
        ..RetryDelays::default()
    }
}

/// Returns a list with one target, whose address is the request's token.
struct TokenEcho;

impl crate::http_sd::ListClient for TokenEcho {
    fn get_list<'a>(
        &'a self,
        _: &'a crate::Target,
        settings: &'a crate::Settings,
    ) -> futures_util::future::BoxFuture<'a, Result<crate::http_sd::ListBody, crate::http_sd::ListError>> {
        let crate::Credential::Token { token, .. } = &settings.access.credential else {
            panic!("the request has no token")
        };
        let body = json!([{ "targets": [token.read().unwrap().expose()] }]).to_string();
        Box::pin(async move { Ok(Box::new(body) as crate::http_sd::ListBody) })
    }
}

pub(super) fn clients() -> LookupClients {
    LookupClients { http: Arc::new(TokenEcho), names: net::dns::DnsResolver::system() }
}

/// An API server, a gateway's watches, and their outputs. Dropping it stops the server and the watches.
struct WatchSetup {
    api: Api,
    outputs: WatchOutputs,
    _watches: tokio::task::JoinSet<()>,
}

impl WatchSetup {
    async fn new(options: Options, node: &str, prepare: impl FnOnce(&Api)) -> WatchSetup {
        let api = Api::start(options).await.unwrap();
        prepare(&api);
        WatchSetup::on(api, node)
    }

    fn on(api: Api, node: &str) -> WatchSetup {
        let kubernetes = Kubernetes { api: api.url(), node: node.to_owned(), ..Kubernetes::default() };
        let config = Config { kubernetes: Some(kubernetes), ..Config::default() };
        let outputs = WatchOutputs::default();
        let task_outputs = outputs.clone();
        let mut watches = tokio::task::JoinSet::new();
        watches.spawn(async move { run(&WatchSettings::of(&config), task_outputs, clients(), short_delays()).await });
        WatchSetup { api, outputs, _watches: watches }
    }

    fn snapshot(&self) -> KubernetesSnapshot {
        self.outputs.status.snapshot()
    }

    fn pod(&self, name: &str) -> Option<Arc<Pod>> {
        self.outputs.pods.by_name("default", name)
    }

    /// Waits until `holds` returns true.
    async fn until(&self, what: &str, holds: impl Fn(&WatchSetup) -> bool) {
        eventually_async(what, TIMEOUT, || if holds(self) { Ok(()) } else { Err(Box::new(self.snapshot())) }).await;
    }

    fn lists(&self) -> usize {
        self.api
            .requests()
            .iter()
            .filter(|request| !request.contains("watch=true") && request.contains("/pods?"))
            .count()
    }
}

fn pod(name: &str, ip: &str) -> Value {
    json!({ "apiVersion": "v1", "kind": "Pod", "metadata": { "name": name, "labels": { "app": name } },
            "spec": { "nodeName": "n1", "containers": [{ "name": "main", "image": "i" }] },
            "status": { "phase": "Running", "podIP": ip } })
}

fn with_pod_a(api: &Api) {
    api.apply(pod("a", "10.0.0.1")).unwrap();
}

#[tokio::test]
#[ignore = "slow"]
async fn pods_are_listed_in_pages_and_followed() {
    let scenario = WatchSetup::new(Options::default(), "", |api| {
        for at in 0..600 {
            api.apply(generate::pod(at)).unwrap();
        }
    })
    .await;
    scenario
        .until("all pods are known", |scenario| {
            scenario.snapshot().kinds.get("pods").is_some_and(|pods| pods.objects == 600)
        })
        .await;
    assert_eq!(scenario.lists(), 3, "600 pods are three pages of 250: {:?}", scenario.api.requests());
    scenario.api.apply(pod("late", "10.9.9.9")).unwrap();
    scenario
        .until("the late pod is known", |scenario| scenario.outputs.pods.by_ip("10.9.9.9".parse().unwrap()).is_some())
        .await;
    let known = generate::pod(7);
    let namespace = known["metadata"]["namespace"].as_str().unwrap();
    let name = known["metadata"]["name"].as_str().unwrap();
    assert!(scenario.outputs.pods.by_name(namespace, name).is_some());
    scenario.api.delete("pods", namespace, name).unwrap();
    scenario.until("the pod is deleted", |scenario| scenario.snapshot().kinds["pods"].objects == 600).await;
    assert_eq!(scenario.snapshot().kinds["pods"].events, [601, 0, 1]);
    assert_eq!(scenario.lists(), 3, "changes must arrive through the watch");
}

#[tokio::test]
async fn an_interrupted_watch_resumes_without_a_new_list() {
    let scenario = WatchSetup::new(Options::default(), "", with_pod_a).await;
    scenario.until("pod a is known", |scenario| scenario.pod("a").is_some()).await;
    for round in 0..30 {
        scenario.api.apply(pod(&format!("p{round}"), &format!("10.1.0.{round}"))).unwrap();
        if round % 10 == 5 {
            let name = format!("p{}", round - 1);
            scenario.until("the previous pod is known", |scenario| scenario.pod(&name).is_some()).await;
            scenario.api.cut_watches();
        }
    }
    scenario
        .until("all pods are known", |scenario| (0..30).all(|round| scenario.pod(&format!("p{round}")).is_some()))
        .await;
    assert_eq!(scenario.lists(), 1, "pods must be listed only once: {:?}", scenario.api.requests());
}

#[tokio::test]
async fn changes_older_than_the_history_are_found_by_a_new_list() {
    let scenario = WatchSetup::new(Options::default(), "", |api| {
        for name in ["stays", "goes"] {
            api.apply(pod(name, "10.0.0.1")).unwrap();
        }
    })
    .await;
    scenario
        .until("both pods are known", |scenario| {
            scenario.snapshot().kinds.get("pods").is_some_and(|pods| pods.objects == 2)
        })
        .await;
    // The watch is cut first, so that it reconnects only after the change has left the history.
    scenario.api.fault(Fault { status: Some(503), ..Fault::default() });
    scenario.api.cut_watches();
    scenario.until("the error is reported", |scenario| scenario.snapshot().kinds["pods"].trouble.is_some()).await;
    scenario.api.delete("pods", "default", "goes").unwrap();
    scenario.api.apply(pod("comes", "10.0.0.2")).unwrap();
    scenario.api.forget_history();
    scenario.api.fault(Fault::default());
    scenario.until("the new pod is known", |scenario| scenario.pod("comes").is_some()).await;
    let snapshot = scenario.snapshot();
    assert_eq!((snapshot.kinds["pods"].objects, snapshot.kinds["pods"].events), (2, [3, 0, 1]));
    assert_eq!(snapshot.kinds["pods"].trouble, None);
    assert!(snapshot.failures > 0, "a 503 must count as a failure");
}

#[tokio::test]
async fn bookmarks_keep_a_quiet_watch_from_listing_again() {
    let options = Options { history: 5, bookmarks: Duration::from_millis(10), ..Options::default() };
    let scenario = WatchSetup::new(options, "", with_pod_a).await;
    scenario.until("pod a is known", |scenario| scenario.pod("a").is_some()).await;
    // Other kinds push the pod's version out of the history; only bookmarks update the watch.
    for round in 0..20 {
        scenario
            .api
            .apply(json!({ "apiVersion": "v1", "kind": "Node", "metadata": { "name": format!("n{round}") } }))
            .unwrap();
        // The second bookmark from now on is written after the change.
        let before = scenario.api.bookmarks();
        scenario.until("two bookmarks are sent", |scenario| scenario.api.bookmarks() >= before + 2).await;
    }
    scenario.api.cut_watches();
    scenario.api.apply(pod("b", "10.0.0.2")).unwrap();
    scenario.until("pod b is known", |scenario| scenario.pod("b").is_some()).await;
    assert_eq!(scenario.lists(), 1, "{:?}", scenario.api.requests());
}

#[tokio::test]
async fn unreachable_server_is_watched_once_it_appears() {
    let first = Api::start(Options::default()).await.unwrap();
    let listen = first.address();
    drop(first);
    let kubernetes = Kubernetes { api: format!("http://{listen}"), ..Kubernetes::default() };
    let config = Config { kubernetes: Some(kubernetes), ..Config::default() };
    let outputs = WatchOutputs::default();
    let task_outputs = outputs.clone();
    let mut watches = tokio::task::JoinSet::new();
    watches.spawn(async move { run(&WatchSettings::of(&config), task_outputs, clients(), short_delays()).await });
    eventually_async("the server is unreachable", TIMEOUT, || {
        matches!(outputs.status.snapshot().reach, ApiState::Unreachable(_))
    })
    .await;
    assert!(outputs.status.awaited().is_some(), "readiness must wait for the first list");
    assert!(!outputs.pods.is_watched(), "records must not wait for pods while the API is unreachable");
    let api = Api::start(Options { listen, ..Options::default() }).await.unwrap();
    api.apply(pod("a", "10.0.0.1")).unwrap();
    eventually_async("pod a is known", TIMEOUT, || outputs.pods.by_name("default", "a").is_some()).await;
    assert_eq!((outputs.status.snapshot().reach, outputs.status.awaited()), (ApiState::Reachable, None));
    assert!(outputs.pods.is_watched());
}

#[tokio::test]
async fn a_node_requests_its_own_pods_only() {
    let scenario = WatchSetup::new(Options::default(), "n1", |api| {
        api.apply(pod("mine", "10.0.0.1")).unwrap();
        let mut other = pod("other", "10.0.0.2");
        other["spec"]["nodeName"] = json!("n2");
        api.apply(other).unwrap();
    })
    .await;
    scenario.until("the local pod is known", |scenario| scenario.pod("mine").is_some()).await;
    assert!(scenario.pod("other").is_none());
    let requests = scenario.api.requests();
    let own =
        |request: &&String| request.contains("/api/v1/pods?") && request.contains("fieldSelector=spec.nodeName%3Dn1");
    assert_eq!(requests.iter().filter(own).count(), requests.len(), "{requests:?}");
}

#[tokio::test]
async fn missing_permissions_are_reported_and_noticed_when_granted() {
    let forbidden =
        Fault { status: Some(403), text: Some("pods is forbidden: User \"x\" cannot list".into()), ..Fault::default() };
    let scenario = WatchSetup::new(Options::default(), "", |api| api.fault(forbidden)).await;
    scenario
        .until("the error is reported", |scenario| {
            scenario.snapshot().kinds.get("pods").is_some_and(|pods| pods.trouble.is_some())
        })
        .await;
    let snapshot = scenario.snapshot();
    assert!(snapshot.kinds["pods"].trouble.as_ref().unwrap().contains("cannot list"), "{snapshot:?}");
    assert_eq!(snapshot.reach, ApiState::Reachable, "a server that responds with 403 is reachable");
    scenario.api.fault(Fault::default());
    scenario.api.apply(pod("a", "10.0.0.1")).unwrap();
    scenario.until("pod a is known", |scenario| scenario.pod("a").is_some()).await;
}

#[tokio::test]
async fn watches_that_end_immediately_are_reopened_after_a_pause() {
    let options = Options { watch_max: Duration::ZERO, ..Options::default() };
    let scenario = WatchSetup::new(options, "", with_pod_a).await;
    let watches =
        |scenario: &WatchSetup| scenario.api.requests().iter().filter(|request| request.contains("watch=true")).count();
    scenario.until("a watch is opened", |scenario| watches(scenario) > 0).await;
    let started = std::time::Instant::now();
    let before = watches(&scenario);
    scenario.until("the watch is reopened ten times", |scenario| watches(scenario) >= before + 10).await;
    assert!(started.elapsed() >= short_delays().watches * 8, "ten watches in {:?}", started.elapsed());
    scenario.api.apply(pod("b", "10.0.0.2")).unwrap();
    scenario.until("pod b is known", |scenario| scenario.pod("b").is_some()).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_stalled_watch_is_reported_and_replaced() {
    assert!(RetryDelays::default().silence_max() < Duration::from_secs(60));
    let api = Api::start(Options::default()).await.unwrap();
    let kubernetes = Kubernetes { api: api.url(), ..Kubernetes::default() };
    let config = Config { kubernetes: Some(kubernetes), ..Config::default() };
    let outputs = WatchOutputs::default();
    let mut watches = tokio::task::JoinSet::new();
    let task_outputs = outputs.clone();
    let delays = RetryDelays { watch_seconds: 2, ..short_delays() };
    watches.spawn(async move { run(&WatchSettings::of(&config), task_outputs, clients(), delays).await });
    eventually_async("a bookmark is sent", TIMEOUT, || api.bookmarks() > 0).await;
    api.silence_watches();
    with_pod_a(&api);
    eventually_async("pod a is known", TIMEOUT, || outputs.pods.by_name("default", "a").is_some()).await;
    assert_eq!(outputs.status.snapshot().failures, 1, "a stalled watch must count as a failure");
    assert_eq!(
        api.requests().iter().filter(|request| !request.contains("watch=true")).count(),
        1,
        "pods must be listed only once"
    );
}

#[test]
fn only_needed_fields_of_a_pod_are_kept() {
    let mut raw = generate::pod(3);
    raw["metadata"]["annotations"]["kubectl.kubernetes.io/last-applied-configuration"] = json!("{}");
    raw["spec"]["initContainers"] = json!([{ "name": "first", "image": "i", "ports": null }]);
    let arrived: wire::RawObject = serde_json::from_str(&raw.to_string()).unwrap();
    let kept = arrived.parse::<wire::Pods>().unwrap();
    assert_eq!(kept.meta.key, ObjectKey { namespace: "team-0".into(), name: "app-0-5d9f8b7c6d-00003".into() });
    assert_eq!((kept.ips.as_slice(), &*kept.node), (&["10.0.0.4".parse().unwrap()][..], "node-0"));
    assert_eq!((kept.phase.as_str(), kept.ready), ("Running", Some(true)));
    assert_eq!(kept.controller, Some(("ReplicaSet".to_owned(), "app-0-5d9f8b7c6d".to_owned())));
    assert!(!kept.meta.annotations.keys().any(|key| key.contains("last-applied")), "{:?}", kept.meta.annotations);
    let names: Vec<(&str, bool, usize)> =
        kept.containers.iter().map(|c| (c.name.as_str(), c.init, c.ports.len())).collect();
    assert_eq!(names, [("first", true, 0), ("main", false, 1)]);
    assert!(kept.containers[1].id.starts_with("containerd://"));
}
