//! Monitors preselect objects; they must find the same targets as evaluating all generated rules would.

use super::super::fixtures::*;
use crate::monitor::spec::{Monitor, ServiceEndpoint};
use crate::monitor::{Cluster, CompiledEndpoint, Kind};
use crate::relabel::{Outcome, target};
use crate::{DiscoveredTarget, Settings};
use metrics::relabel::{Rule, Rules};
use proptest::prelude::*;
use serde_json::{Value, json};
use std::sync::Arc;

/// Runs every target of the cluster through every generated rule, including the prechecked ones.
fn by_all_rules<E: Kind + Clone + serde::de::DeserializeOwned>(
    cluster: &Cluster,
    monitor: &Arc<Monitor<E>>,
    unfiltered: &Arc<Monitor<E>>,
) -> Vec<String> {
    let endpoint = |monitor: &'_ Monitor<E>| monitor.spec.endpoints[0].clone().expect("the endpoint is valid");
    let wanted = endpoint(monitor);
    let all = endpoint(unfiltered);
    let steps = wanted.steps(monitor).expect("the rules are valid");
    let rules: Vec<Rule> = steps.into_iter().map(|step| step.rule).collect();
    let rules = Rules::new(&rules).expect("the rules are valid");
    let plan =
        CompiledEndpoint::new("x", unfiltered, &all, &Settings::default()).expect("the unfiltered monitor is valid");
    let mut found = Vec::new();
    for source in E::found(unfiltered, &plan, cluster) {
        let discovered = DiscoveredTarget { defaults: plan.defaults.clone(), source: Arc::new(source) };
        if let Outcome::Target(target) = target(discovered, &rules) {
            found.push(format!("{} {}", target.address, target.labels));
        }
    }
    found.sort();
    found.dedup();
    found
}

fn requirement() -> impl Strategy<Value = Value> {
    let values = prop::collection::vec(prop::sample::select(vec!["web", "db", "a.b", "w.b", "", "x|web"]), 1..3);
    let operator = prop::sample::select(vec!["In", "NotIn", "Exists", "DoesNotExist"]);
    (prop::sample::select(vec!["app", "tier", "none"]), operator, values)
        .prop_map(|(key, operator, values)| json!({"key": key, "operator": operator, "values": values}))
}

fn port() -> impl Strategy<Value = Value> {
    prop::sample::select(vec![
        json!({}),
        json!({"port": "metrics"}),
        json!({"port": "http|metrics"}),
        json!({"port": "none"}),
        json!({"targetPort": "web"}),
        json!({"targetPort": "adm.n"}),
        json!({"targetPort": 9090}),
        json!({"targetPort": 15000}),
        json!({"port": "", "targetPort": 0}),
    ])
}

fn labels() -> impl Strategy<Value = Vec<(&'static str, &'static str)>> {
    let one = (prop::sample::select(vec!["app", "tier"]), prop::sample::select(vec!["web", "db", "axb", "a.b", ""]));
    prop::collection::vec(one, 0..3)
}

proptest! {
    #[test]
    #[ignore = "slow"]
    fn preselection_finds_the_same_targets_as_the_generated_rules(
        expressions in prop::collection::vec(requirement(), 0..3),
        exact in labels(),
        port in port(),
        carried in prop::collection::vec(labels(), 4),
        phases in prop::collection::vec(prop::sample::select(vec!["Running", "Succeeded", "Pending"]), 4),
        filter in any::<bool>(),
    ) {
        let mut cluster = cluster();
        for (at, (labels, phase)) in carried.iter().zip(&phases).enumerate() {
            let mut one = pod("shop", &format!("p{at}"), &format!("10.1.0.{at}"), labels);
            one.phase = (*phase).to_owned();
            let name = format!("s{at}");
            cluster.slices.put(endpoint_slice(&name, &[("http", 8080), ("metrics", 9090)], &[&one]).into());
            cluster.services.put(service("shop", &name, labels).into());
            cluster.pods.put(one.into());
        }
        let mut endpoint = port;
        endpoint["filterRunning"] = filter.into();
        let selector = json!({"matchLabels": map(&exact), "matchExpressions": expressions});
        let unfiltered = json!({"selector": {}, "endpoints": [{"filterRunning": false}]});
        let monitor = service_monitor(json!({"selector": selector, "endpoints": [endpoint]}));
        cluster.service_monitors.put(monitor.clone());
        endpoint["port"] = Value::Null;
        let of_pods = pod_monitor(json!({"selector": selector, "podMetricsEndpoints": [endpoint]}));
        cluster.pod_monitors.put(of_pods.clone());
        let jobs = jobs(&cluster);
        let preselected = |id: &str| {
            let mut found = shown(&jobs, id);
            found.sort();
            found
        };
        let expected = by_all_rules::<ServiceEndpoint>(&cluster, &monitor, &service_monitor(unfiltered.clone()));
        prop_assert_eq!(preselected("serviceMonitor/shop/m/0"), expected);
        prop_assert_eq!(preselected("podMonitor/shop/m/0"), by_all_rules(&cluster, &of_pods, &pod_monitor(unfiltered)));
    }
}
