//! Watches against the test API: what is told, what is kept, and what happens when the server misbehaves.

use super::*;
use config::Kubernetes;
use loadgen::kube::{Api, Options, generate};
use loadgen::sink::fault::Fault;
use pods::object::{Key, Pod};
use serde_json::{Value, json};
use telemetry::kubernetes::{Look, Reach};

/// Longer than anything here takes, even on a busy machine.
const PATIENCE: Duration = Duration::from_secs(20);

pub(super) fn hurried() -> Pace {
    let ms = Duration::from_millis;
    Pace {
        error: ms(5),
        error_max: ms(50),
        absent: ms(10),
        absent_max: ms(50),
        watches: ms(20),
        secrets: ms(50),
        settle: ms(20),
        settle_max: ms(200),
        ..Pace::default()
    }
}

/// A server, a gateway's watches, and what they feed. Dropping it ends both.
struct Scene {
    api: Api,
    outlets: Outlets,
    _watches: tokio::task::JoinSet<()>,
}

impl Scene {
    async fn new(options: Options, node: &str, prepare: impl FnOnce(&Api)) -> Scene {
        let api = Api::start(options).await.unwrap();
        prepare(&api);
        Scene::on(api, node)
    }

    fn on(api: Api, node: &str) -> Scene {
        let kubernetes = Kubernetes { api: api.url(), node: node.to_owned(), ..Kubernetes::default() };
        let config = Config { kubernetes: Some(kubernetes), ..Config::default() };
        let outlets = Outlets::default();
        let (fed, mut watches) = (outlets.clone(), tokio::task::JoinSet::new());
        watches.spawn(async move { run(&config, fed, hurried()).await });
        Scene { api, outlets, _watches: watches }
    }

    fn look(&self) -> Look {
        self.outlets.status.look()
    }

    fn pod(&self, name: &str) -> Option<Arc<Pod>> {
        self.outlets.pods.by_name("default", name)
    }

    /// Waits for changes of the pods until `holds`.
    async fn until(&self, what: &str, holds: impl Fn(&Scene) -> bool) {
        let mut changes = self.outlets.pods.changes();
        let waiting = async {
            while !holds(self) {
                // The status has no bell of its own.
                let _ = tokio::time::timeout(Duration::from_millis(20), changes.changed()).await;
            }
        };
        let in_time = tokio::time::timeout(PATIENCE, waiting).await;
        assert!(in_time.is_ok(), "waited in vain until {what}; {:#?}", self.look());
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

fn with_a(api: &Api) {
    api.apply(pod("a", "10.0.0.1")).unwrap();
}

#[tokio::test]
async fn pods_are_listed_in_pages_and_followed() {
    let scene = Scene::new(Options::default(), "", |api| {
        for at in 0..600 {
            api.apply(generate::pod(at)).unwrap();
        }
    })
    .await;
    scene
        .until("all pods are known", |scene| scene.look().kinds.get("pods").is_some_and(|pods| pods.objects == 600))
        .await;
    assert_eq!(scene.lists(), 3, "600 pods are three pages of 250: {:?}", scene.api.requests());
    scene.api.apply(pod("late", "10.9.9.9")).unwrap();
    scene.until("the late one is known", |scene| scene.outlets.pods.by_ip("10.9.9.9".parse().unwrap()).is_some()).await;
    let known = generate::pod(7);
    let (namespace, name) =
        (known["metadata"]["namespace"].as_str().unwrap(), known["metadata"]["name"].as_str().unwrap());
    assert!(scene.outlets.pods.by_name(namespace, name).is_some());
    scene.api.delete("pods", namespace, name).unwrap();
    scene.until("it is gone", |scene| scene.look().kinds["pods"].objects == 600).await;
    assert_eq!(scene.look().kinds["pods"].events, [601, 0, 1]);
    assert_eq!(scene.lists(), 3, "changes come through the watch");
}

#[tokio::test]
async fn a_watch_that_is_cut_goes_on_where_it_was() {
    let scene = Scene::new(Options::default(), "", with_a).await;
    scene.until("a is known", |scene| scene.pod("a").is_some()).await;
    for round in 0..30 {
        scene.api.apply(pod(&format!("p{round}"), &format!("10.1.0.{round}"))).unwrap();
        if round % 10 == 5 {
            let name = format!("p{}", round - 1);
            scene.until("the one before is known", |scene| scene.pod(&name).is_some()).await;
            scene.api.cut_watches();
        }
    }
    scene.until("all are known", |scene| (0..30).all(|round| scene.pod(&format!("p{round}")).is_some())).await;
    assert_eq!(scene.lists(), 1, "nothing was listed again: {:?}", scene.api.requests());
}

#[tokio::test]
async fn what_happened_before_the_history_is_found_by_a_new_list() {
    let scene = Scene::new(Options::default(), "", |api| {
        for name in ["stays", "goes"] {
            api.apply(pod(name, "10.0.0.1")).unwrap();
        }
    })
    .await;
    scene.until("both are known", |scene| scene.look().kinds.get("pods").is_some_and(|pods| pods.objects == 2)).await;
    // The change and its disappearance from the history are one moment for the watch: its connection is cut before.
    scene.api.fault(Fault { status: Some(503), ..Fault::default() });
    scene.api.cut_watches();
    scene.until("the trouble is seen", |scene| scene.look().kinds["pods"].trouble.is_some()).await;
    scene.api.delete("pods", "default", "goes").unwrap();
    scene.api.apply(pod("comes", "10.0.0.2")).unwrap();
    scene.api.forget_history();
    scene.api.fault(Fault::default());
    scene.until("the new one is known", |scene| scene.pod("comes").is_some()).await;
    let look = scene.look();
    assert_eq!((look.kinds["pods"].objects, look.kinds["pods"].events), (2, [3, 0, 1]));
    assert_eq!(look.kinds["pods"].trouble, None);
    assert!(look.failures > 0, "503 is a failure");
}

#[tokio::test]
async fn bookmarks_keep_a_quiet_watch_from_listing_again() {
    let options = Options { history: 5, bookmarks: Duration::from_millis(10), ..Options::default() };
    let scene = Scene::new(options, "", with_a).await;
    scene.until("a is known", |scene| scene.pod("a").is_some()).await;
    // Other kinds push the pod's version out of the history; only bookmarks tell the watch.
    for round in 0..20 {
        scene
            .api
            .apply(json!({ "apiVersion": "v1", "kind": "Node", "metadata": { "name": format!("n{round}") } }))
            .unwrap();
        // The second one from now on was written after the change.
        let before = scene.api.bookmarks();
        scene.until("a bookmark", |scene| scene.api.bookmarks() >= before + 2).await;
    }
    scene.api.cut_watches();
    scene.api.apply(pod("b", "10.0.0.2")).unwrap();
    scene.until("b is known", |scene| scene.pod("b").is_some()).await;
    assert_eq!(scene.lists(), 1, "{:?}", scene.api.requests());
}

#[tokio::test]
async fn a_server_that_is_away_is_picked_up_when_it_appears() {
    let first = Api::start(Options::default()).await.unwrap();
    let listen = first.address();
    drop(first);
    let kubernetes = Kubernetes { api: format!("http://{listen}"), ..Kubernetes::default() };
    let config = Config { kubernetes: Some(kubernetes), ..Config::default() };
    let outlets = Outlets::default();
    let (fed, mut watches) = (outlets.clone(), tokio::task::JoinSet::new());
    watches.spawn(async move { run(&config, fed, hurried()).await });
    until(|| matches!(outlets.status.look().reach, Reach::Unreachable(_))).await;
    assert!(outlets.status.awaited().is_some(), "readiness waits for the first list");
    assert!(!outlets.pods.is_watched(), "nobody waits for a pod that cannot come");
    let api = Api::start(Options { listen, ..Options::default() }).await.unwrap();
    api.apply(pod("a", "10.0.0.1")).unwrap();
    until(|| outlets.pods.by_name("default", "a").is_some()).await;
    assert_eq!((outlets.status.look().reach, outlets.status.awaited()), (Reach::Reachable, None));
    assert!(outlets.pods.is_watched());
}

async fn until(holds: impl Fn() -> bool) {
    let waiting = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(PATIENCE, waiting).await.unwrap();
}

#[tokio::test]
async fn a_node_asks_for_its_own_pods_only() {
    let scene = Scene::new(Options::default(), "n1", |api| {
        api.apply(pod("mine", "10.0.0.1")).unwrap();
        let mut other = pod("other", "10.0.0.2");
        other["spec"]["nodeName"] = json!("n2");
        api.apply(other).unwrap();
    })
    .await;
    scene.until("mine is known", |scene| scene.pod("mine").is_some()).await;
    assert!(scene.pod("other").is_none());
    let requests = scene.api.requests();
    let own =
        |request: &&String| request.contains("/api/v1/pods?") && request.contains("fieldSelector=spec.nodeName%3Dn1");
    assert_eq!(requests.iter().filter(own).count(), requests.len(), "{requests:?}");
}

#[tokio::test]
async fn rights_that_are_missing_are_said_and_noticed_when_they_come() {
    let forbidden =
        Fault { status: Some(403), text: Some("pods is forbidden: User \"x\" cannot list".into()), ..Fault::default() };
    let scene = Scene::new(Options::default(), "", |api| api.fault(forbidden)).await;
    scene.until("it is said", |scene| scene.look().kinds.get("pods").is_some_and(|pods| pods.trouble.is_some())).await;
    let look = scene.look();
    assert!(look.kinds["pods"].trouble.as_ref().unwrap().contains("cannot list"), "{look:?}");
    assert_eq!(look.reach, Reach::Reachable, "a refusal is an answer");
    scene.api.fault(Fault::default());
    scene.api.apply(pod("a", "10.0.0.1")).unwrap();
    scene.until("a is known", |scene| scene.pod("a").is_some()).await;
}

#[tokio::test]
async fn a_server_that_ends_every_watch_at_once_is_not_asked_without_a_pause() {
    let options = Options { watch_max: Duration::ZERO, ..Options::default() };
    let scene = Scene::new(options, "", with_a).await;
    let watches = |scene: &Scene| scene.api.requests().iter().filter(|request| request.contains("watch=true")).count();
    scene.until("a watch was ended", |scene| watches(scene) > 0).await;
    let (begun, before) = (std::time::Instant::now(), watches(&scene));
    scene.until("it was opened ten times more", |scene| watches(scene) >= before + 10).await;
    assert!(begun.elapsed() >= hurried().watches * 8, "ten watches in {:?}", begun.elapsed());
    scene.api.apply(pod("b", "10.0.0.2")).unwrap();
    scene.until("b is known nevertheless", |scene| scene.pod("b").is_some()).await;
}

#[test]
fn only_what_is_read_is_kept_of_a_pod() {
    let mut raw = generate::pod(3);
    raw["metadata"]["annotations"]["kubectl.kubernetes.io/last-applied-configuration"] = json!("{}");
    raw["spec"]["initContainers"] = json!([{ "name": "first", "image": "i", "ports": null }]);
    let arrived: wire::Arrived<wire::Pods> = serde_json::from_str(&raw.to_string()).unwrap();
    let kept = arrived.object;
    assert_eq!(kept.meta.key, Key { namespace: "team-0".into(), name: "app-0-5d9f8b7c6d-00003".into() });
    assert_eq!((kept.ips.as_slice(), &*kept.node), (&["10.0.0.4".parse().unwrap()][..], "node-0"));
    assert_eq!((kept.phase.as_str(), kept.ready), ("Running", Some(true)));
    assert_eq!(kept.controller, Some(("ReplicaSet".to_owned(), "app-0-5d9f8b7c6d".to_owned())));
    assert!(!kept.meta.annotations.keys().any(|key| key.contains("last-applied")), "{:?}", kept.meta.annotations);
    let names: Vec<(&str, bool, usize)> =
        kept.containers.iter().map(|c| (c.name.as_str(), c.init, c.ports.len())).collect();
    assert_eq!(names, [("first", true, 0), ("main", false, 1)]);
    assert!(kept.containers[1].id.starts_with("containerd://"));
}
