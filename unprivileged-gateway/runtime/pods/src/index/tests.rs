use super::*;
use crate::{PodIndex, sample as pod};

const LATER: Duration = Duration::from_secs(1);

fn uid_of(found: Option<Arc<Pod>>) -> Option<String> {
    found.map(|pod| pod.meta.uid.clone())
}

fn at(index: &Index, ip: &str) -> Option<String> {
    match index.owner(ip.parse().unwrap(), None, true) {
        AddressOwner::Pod(pod, _) => uid_of(Some(pod)),
        _ => None,
    }
}

/// Returns the UID of the address's pod, or the reason why there is none.
fn owner(index: &Index, ip: &str, waiting_since: Instant) -> String {
    match index.owner(ip.parse().unwrap(), Some(waiting_since), true) {
        AddressOwner::Pod(pod, _) => pod.meta.uid.clone(),
        other => format!("{other:?}"),
    }
}

fn ended(uid: &str, ip: &str) -> Arc<Pod> {
    Arc::new(Pod { phase: "Succeeded".into(), ..pod(uid, ip) })
}

#[test]
fn pod_is_found_by_each_of_its_keys() {
    let pods = PodIndex::default();
    assert!(!pods.has_source() && !pods.is_watched() && pods.by_uid("a").is_none());
    pods.replace_all(vec![Arc::new(pod("a", "10.0.0.1"))]);
    assert!(pods.has_source() && pods.is_watched());
    let found = [
        pods.by_ip("10.0.0.1".parse().unwrap()),
        pods.by_ip("::ffff:10.0.0.1".parse().unwrap()),
        pods.by_uid("a"),
        pods.by_container("c-a"),
        pods.by_container("containerd://c-a"),
        pods.by_name("shop", "cart-a"),
    ];
    assert_eq!(found.map(uid_of), [const { "a" }; 6].map(|uid| Some(uid.to_owned())));
    assert_eq!(pods.runtime_of("n1").as_deref(), Some("containerd"));
    let absent = [pods.by_uid(""), pods.by_container("c"), pods.by_name("cart-a", "shop"), pods.by_uid("c-a")];
    assert_eq!(absent.map(uid_of), [const { None }; 4]);
}

#[test]
fn a_pod_in_its_nodes_network_is_not_found_by_the_nodes_address() {
    let pods = PodIndex::default();
    pods.put(Arc::new(Pod { host_network: true, ..pod("a", "192.168.0.1") }));
    assert!(matches!(pods.by_address("192.168.0.1".parse().unwrap(), None), AddressOwner::Node));
    assert!(pods.by_uid("a").is_some());
}

#[test]
fn a_static_pod_is_found_by_the_hash_in_its_logs_path() {
    let pods = PodIndex::default();
    pods.put(Arc::new(Pod { mirror: Some("0123abcd".into()), ..pod("a", "10.0.0.1") }));
    assert_eq!(uid_of(pods.by_uid("0123abcd")).as_deref(), Some("a"));
    assert_eq!(uid_of(pods.by_uid("a")).as_deref(), Some("a"));
}

#[test]
fn deleted_pod_is_found_for_a_while_and_its_address_is_reassigned_immediately() {
    let mut index = Index::default();
    let now = Instant::now();
    index.put(Arc::new(pod("a", "10.0.0.1")), now);
    index.remove("a", now);
    assert_eq!(at(&index, "10.0.0.1").as_deref(), Some("a"), "a pod's last spans may arrive after its deletion");
    index.put(Arc::new(pod("b", "10.0.0.1")), now + LATER);
    assert_eq!(at(&index, "10.0.0.1").as_deref(), Some("b"));
    assert_eq!(
        uid_of(index.find(&PodLookupKey::Uid("a"))).as_deref(),
        Some("a"),
        "the deleted pod keeps its other keys"
    );
    index.put(Arc::new(pod("c", "10.0.0.3")), now + DELETED_RETENTION);
    assert_eq!(uid_of(index.find(&PodLookupKey::Uid("a"))), None);
    assert_eq!(at(&index, "10.0.0.1").as_deref(), Some("b"), "evicting the old pod keeps the new one's address");
    assert_eq!(index.entries.len(), 2, "the slot is reused");
}

#[test]
fn address_belongs_to_the_pod_that_got_it_last() {
    let mut index = Index::default();
    let now = Instant::now();
    index.put(Arc::new(pod("old", "10.0.0.1")), now);
    index.put(Arc::new(pod("new", "10.0.0.1")), now);
    index.put(Arc::new(Pod { ready: Some(false), ..pod("old", "10.0.0.1") }), now);
    assert_eq!(at(&index, "10.0.0.1").as_deref(), Some("new"));
    index.put(Arc::new(Pod { phase: "Succeeded".into(), ..pod("new", "10.0.0.1") }), now);
    assert_eq!(at(&index, "10.0.0.1").as_deref(), Some("new"), "no other pod has claimed the address");
    index.put(Arc::new(pod("old", "10.0.0.1")), now);
    assert_eq!(at(&index, "10.0.0.1").as_deref(), Some("old"));
    index.put(Arc::new(Pod { phase: "Failed".into(), ..pod("late", "10.0.0.1") }), now);
    assert_eq!(at(&index, "10.0.0.1").as_deref(), Some("old"), "a terminated pod does not displace a running one");
    index.put(Arc::new(pod("old", "10.0.0.9")), now);
    assert_eq!(at(&index, "10.0.0.1"), None, "the pod has another address now");
}

#[test]
fn a_new_list_removes_pods_that_are_not_on_it() {
    let mut index = Index::default();
    let now = Instant::now();
    let started = |uid, at: &str| Pod { started: Some(at.into()), ..pod(uid, "10.0.0.1") };
    let terminated = Pod { phase: "Succeeded".into(), ..started("over", "2026-01-01T00:00:09Z") };
    let pods = [started("young", "2026-01-01T00:00:02Z"), terminated, started("old", "2026-01-01T00:00:01Z")];
    index.replace_all(pods.into_iter().map(Arc::new).collect(), now);
    assert_eq!(at(&index, "10.0.0.1").as_deref(), Some("young"));
    index.replace_all(vec![Arc::new(pod("b", "10.0.0.2"))], now);
    assert_eq!(
        uid_of(index.find(&PodLookupKey::Uid("young"))).as_deref(),
        Some("young"),
        "a deleted pod is still found by its UID"
    );
    assert_eq!(at(&index, "10.0.0.1"), None, "the pod may have released its address long ago");
    assert_eq!(index.entries.iter().flatten().filter(|entry| entry.deleted_at.is_none()).count(), 1);
    index.put(Arc::new(started("young", "2026-01-01T00:00:02Z")), now);
    index.expire(now + DELETED_RETENTION);
    assert_eq!(at(&index, "10.0.0.1").as_deref(), Some("young"), "a pod that reappears is not evicted");
}

#[test]
#[ignore = "slow"]
fn pod_churn_does_not_grow_the_index() {
    let mut index = Index::default();
    let now = Instant::now();
    for n in 0..3 * DELETED_MAX {
        let uid = n.to_string();
        let host_ip = Some(IpAddr::from([192, 168, (n / 256) as u8, n as u8]));
        index.put(Arc::new(pod(&uid, "")), now);
        index.put(Arc::new(Pod { host_ip, ..pod(&uid, &format!("10.0.{}.{}", n / 256, n % 256)) }), now);
        index.remove(&uid, now);
    }
    assert!(index.entries.len() <= DELETED_MAX + 2, "{}", index.entries.len());
    assert!(index.by_key.len() <= 4 * (DELETED_MAX + 2), "{}", index.by_key.len());
    assert!(index.by_short_name.len().max(index.node_addresses.len()) <= DELETED_MAX + 2);
    assert!(!index.has_starting_pods());
}

#[test]
fn an_ended_or_deleted_pod_keeps_its_address_for_a_few_seconds() {
    let mut index = Index::default();
    let now = Instant::now();
    index.replace_all(vec![ended("listed", "10.0.0.1"), Arc::new(pod("deleted", "10.0.0.2"))], now);
    index.remove("deleted", now);
    index.put(ended("job", "10.0.0.3"), now);
    let owners = |index: &Index, at| ["10.0.0.1", "10.0.0.2", "10.0.0.3"].map(|ip| owner(index, ip, at));
    assert_eq!(owners(&index, now + LATER), ["Ended", "deleted", "job"]);
    assert!(matches!(index.owner([10, 0, 0, 3].into(), None, false), AddressOwner::Ended), "the watch is down");
    let late = now + ENDED_GRACE;
    index.put(Arc::new(Pod { ready: Some(false), ..(*ended("job", "10.0.0.3")).clone() }), late);
    index.remove("listed", late);
    assert_eq!(owners(&index, late), ["Ended"; 3], "a later update of a terminated pod does not renew its address");
}

#[test]
fn the_address_of_an_ended_pod_is_contested_while_another_pod_starts() {
    let mut index = Index::default();
    let now = Instant::now();
    index.put(ended("first", "10.0.0.1"), now + LATER);
    index.put(Arc::new(Pod { node: "".into(), ..pod("unscheduled", "") }), now);
    assert_eq!(owner(&index, "10.0.0.1", now + LATER), "first");
    index.put(Arc::new(pod("second", "")), now);
    assert_eq!(owner(&index, "10.0.0.1", now + LATER), "Contested");
    assert_eq!(owner(&index, "10.0.0.1", now), "first", "the request predates the pod's termination");
    index.remove("second", now);
    assert_eq!(owner(&index, "10.0.0.1", now + LATER), "first");
}

#[test]
fn a_public_address_outside_the_pod_networks_is_external() {
    let mut index = Index::default();
    let now = Instant::now();
    index.put(Arc::new(pod("a", "198.51.100.1")), now);
    let addresses = ["198.51.100.2", "172.16.0.1", "100.64.0.1", "fd00::1", "203.0.113.1", "2001:db8::1"];
    let expected = ["Unknown", "Unknown", "Unknown", "Unknown", "External", "External"];
    assert_eq!(addresses.map(|ip| owner(&index, ip, now)), expected);
}

#[test]
fn a_short_name_finds_a_pod_only_if_no_other_has_it() {
    let mut index = Index::default();
    let now = Instant::now();
    let named = |uid: &str, namespace: &str| {
        let mut pod = pod(uid, "");
        pod.meta.key = crate::object::ObjectKey { namespace: namespace.into(), name: "web-0".into() };
        Arc::new(pod)
    };
    let find = |index: &Index, name, namespace: &str| match index
        .by_short_name(name, |pod| pod.meta.key.namespace.starts_with(namespace))
    {
        NameMatch::One(pod) => pod.meta.uid.clone(),
        other => format!("{other:?}"),
    };
    index.put(named("old", "shop"), now);
    index.remove("old", now);
    index.put(named("new", "shop"), now);
    assert_eq!(find(&index, "web-0", ""), "new");
    index.put(named("other", "bank"), now);
    assert_eq!([find(&index, "web-0", ""), find(&index, "web-0", "bank")], ["Several", "other"]);
    index.put(Arc::new(Pod { hostname: "db".into(), ..pod("a", "") }), now);
    assert_eq!([find(&index, "db", ""), find(&index, "cart-a", ""), find(&index, "x", "")], ["a", "a", "None"]);
}
