//! Compares the old collector's targets with those of the converted configuration, and finds lost targets, new targets
//! and changed labels.
//!
//! Targets are identified by URL. If several jobs scrape one URL, the targets with the most similar labels are paired.

use super::target_lists::{SavedTargets, ScrapedTarget};
use crate::commands::text::counted;
use config::{Scrape, secret_like};
use discovery::{Target, dry_run};
use metrics::relabel::RuleError;
use model::labels::Labels;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::sync::Arc;

/// The maximum number of URLs that are listed per group.
const LISTED_URLS_MAX: usize = 20;
/// Longer label values are truncated in the report.
const VALUE_CHARS_MAX: usize = 80;

/// The number of targets that share a difference, and the URLs of some of them.
#[derive(Debug, Default)]
struct AffectedTargets {
    count: usize,
    urls: BTreeSet<String>,
    /// The old and new label value of the first target.
    values: Option<(String, String)>,
}

/// The result of comparing the saved targets with the new configuration.
#[derive(Debug, Default)]
pub(super) struct Comparison {
    /// Targets that both configurations scrape with the same labels.
    same: usize,
    /// Targets that both configurations scrape with different labels.
    relabelled: usize,
    /// Targets that both configurations discover through monitors.
    monitored: usize,
    /// Lost targets, by old job and suggested fix.
    lost: BTreeMap<(String, &'static str), AffectedTargets>,
    /// New targets, by job.
    new: BTreeMap<Arc<str>, AffectedTargets>,
    /// Targets with changed labels, by a description of the change.
    labels: BTreeMap<String, AffectedTargets>,
}

impl AffectedTargets {
    fn add(&mut self, url: &str) {
        self.count += 1;
        if self.urls.len() < LISTED_URLS_MAX {
            self.urls.insert(masked_url(url));
        }
    }

    fn named(&self, limit: usize) -> String {
        let urls: Vec<String> = self.urls.iter().take(limit).map(|url| format!("`{url}`")).collect();
        let more = self.count.saturating_sub(urls.len());
        if more > 0 { format!("{} and {more} more", urls.join(", ")) } else { urls.join(", ") }
    }

    fn example(&self) -> &str {
        self.urls.first().map_or("", String::as_str)
    }
}

/// A target of the new configuration with the ID of its job.
type NewTarget<'a> = (&'a Arc<str>, &'a Arc<Target>);

/// Applies the new configuration to the saved targets. Fails on a rule that `gateway check` also rejects.
pub(super) fn compare(scrape: &Scrape, saved: &SavedTargets) -> Result<Comparison, RuleError> {
    let jobs = dry_run::jobs(scrape, &saved.discovered_labels(), &saved.cluster)?;
    let mut new_targets: BTreeMap<String, Vec<NewTarget<'_>>> = BTreeMap::new();
    for (id, job) in &jobs {
        for target in &job.targets {
            new_targets.entry(target.url()).or_default().push((id, target));
        }
    }
    let mut out = Comparison::default();
    let has_probes = jobs.keys().any(|id| id.starts_with("probe/"));
    for old_target in &saved.scraped {
        if let Some(job) = builtin_exporter_job(old_target, scrape) {
            out.compare_labels(old_target, &Labels::new(old_target.labels.iter().chain([("job", job)])));
            continue;
        }
        // Without the operator's objects, we can only check that the new configuration has a section for their kind.
        let is_counted = match old_target.pool.split_once('/') {
            Some(("serviceMonitor", _)) => scrape.servicemonitors.is_some() && !saved.has_monitors(),
            Some(("podMonitor", _)) => {
                (scrape.servicemonitors.is_some() || scrape.podmonitors.is_some()) && !saved.has_monitors()
            }
            Some(("probe", _)) => scrape.probes.is_some() && !has_probes,
            Some(("scrapeConfig", _)) => scrape.scrapeconfigs.is_some(),
            _ => false,
        };
        if is_counted {
            out.monitored += 1;
            continue;
        }
        let candidates = new_targets.get_mut(&old_target.url).filter(|candidates| !candidates.is_empty());
        let Some(candidates) = candidates else {
            out.lost.entry((old_target.pool.clone(), suggest_fix(old_target))).or_default().add(&old_target.url);
            continue;
        };
        let distance =
            |(_, (_, target)): &(usize, &NewTarget<'_>)| differences(&old_target.labels, &target.labels).len();
        let nearest = candidates.iter().enumerate().min_by_key(distance).map_or(0, |(at, _)| at);
        let (_, target) = candidates.swap_remove(nearest);
        out.compare_labels(old_target, &target.labels);
    }
    // A ScrapeConfig may get its targets from files and servers that are not queried here, so it is not compared.
    for (id, target) in new_targets.into_values().flatten().filter(|(id, _)| !id.starts_with("scrapeConfig/")) {
        out.new.entry(id.clone()).or_default().add(&target.url());
    }
    Ok(out)
}

/// Returns the gateway's job that replaces the target, if the target is one of Alloy's built-in exporters.
fn builtin_exporter_job<'a>(old_target: &ScrapedTarget, scrape: &'a Scrape) -> Option<&'a str> {
    let exporter = |name: &str| old_target.url.contains(&format!("/api/v0/component/prometheus.exporter.{name}."));
    match () {
        () if exporter("unix") => scrape.host.as_ref().map(|host| host.job.as_str()),
        () if exporter("cadvisor") => scrape.containers.as_ref().map(|containers| containers.job.as_str()),
        () if exporter("self") && scrape.own.is_some() => Some("bulkhead"),
        () => None,
    }
}

fn is_monitored(old_target: &ScrapedTarget) -> bool {
    ["serviceMonitor/", "podMonitor/", "probe/", "scrapeConfig/"].iter().any(|kind| old_target.pool.starts_with(kind))
}

fn suggest_fix(old_target: &ScrapedTarget) -> &'static str {
    let has = |name: &str| !old_target.discovered.get(name).is_empty();
    match () {
        () if is_monitored(old_target) => {
            "check that its Kubernetes object still exists and that `scrape` has a section for its kind"
        }
        () if has("__meta_kubernetes_namespace") || has("__meta_kubernetes_node_name") => {
            "check the role, the namespaces and the rules of their job in `scrape.kubernetes`"
        }
        () if has("__meta_url") => "add their discovery endpoint to `scrape.http`",
        () if has("__meta_filepath") => "add their file to `scrape.files`",
        () => "add them to `scrape.static`, or to a file in `scrape.files`",
    }
}

/// Returns the name, old value and new value of each label that differs.
fn differences<'a>(before: &'a Labels, after: &'a Labels) -> Vec<(&'a str, &'a str, &'a str)> {
    let names: BTreeSet<&str> = before.iter().chain(after.iter()).map(|(name, _)| name).collect();
    let values = names.into_iter().map(|name| (name, before.get(name), after.get(name)));
    values.filter(|(_, before, after)| before != after).collect()
}

impl Comparison {
    fn compare_labels(&mut self, old_target: &ScrapedTarget, after: &Labels) {
        let found = differences(&old_target.labels, after);
        *if found.is_empty() { &mut self.same } else { &mut self.relabelled } += 1;
        for (name, before, after) in found {
            let description = match (name, before, after) {
                // The values are the same for a whole job, so they can be part of the group's description.
                ("job", ..) => format!("`job` is `{after}` instead of `{before}`"),
                (_, _, "") => format!("`{name}` is missing"),
                (_, "", _) => format!("`{name}` is added"),
                _ => format!("`{name}` has a different value"),
            };
            let group = self.labels.entry(description).or_default();
            group.add(&old_target.url);
            let both = !before.is_empty() && !after.is_empty() && name != "job" && !secret_like(name);
            let short = |value: &str| clean(&value.chars().take(VALUE_CHARS_MAX).collect::<String>());
            group.values = group.values.take().or_else(|| both.then(|| (short(before), short(after))));
        }
    }

    /// Returns one line for each job that loses targets.
    pub(super) fn losses(&self) -> Vec<String> {
        let line = |((pool, fix), group): (&(String, &str), &AffectedTargets)| {
            format!(
                "job {pool}: {} would no longer be scraped, such as {} ({fix})",
                counted(group.count as u64, "target"),
                group.example()
            )
        };
        self.lost.iter().map(line).map(|line| clean(&line)).collect()
    }

    /// Returns the totals in one line.
    pub(super) fn sum(&self) -> String {
        let count = |groups: &mut dyn Iterator<Item = &AffectedTargets>| groups.map(|group| group.count).sum::<usize>();
        format!(
            "unchanged: {}, changed labels: {}, through monitors: {}, lost: {}, new: {}",
            self.same,
            self.relabelled,
            self.monitored,
            count(&mut self.lost.values()),
            count(&mut self.new.values())
        )
    }

    /// Returns the "Targets" section of the report.
    pub(super) fn markdown(&self, names: &str) -> String {
        let mut out = format!(
            "\n## Targets\n\nThe new configuration was applied to the targets in {}. Result: {}.\n",
            clean(names),
            self.sum()
        );
        if self.monitored > 0 {
            out += "Targets of ServiceMonitors and PodMonitors are discovered from the same objects. To compare them \
                too, also pass the output of `kubectl get \
                servicemonitors,podmonitors,services,endpointslices,pods,nodes -A -o json` with `--targets`.\n";
        }
        let mut section = |title: &str, lines: Vec<String>| {
            if !lines.is_empty() {
                let _ = write!(out, "\n### {title}\n\n{}", lines.concat());
            }
        };
        let lost = |((pool, fix), group): (&(String, &str), &AffectedTargets)| {
            format!("- `{}` ({}): {}\n  *Do:* {fix}\n", clean(pool), group.count, group.named(LISTED_URLS_MAX))
        };
        section("Lost targets", self.lost.iter().map(lost).collect());
        let labels = |(description, group): (&String, &AffectedTargets)| {
            let values =
                group.values.as_ref().map(|(before, after)| format!(", such as `{after}` instead of `{before}`"));
            format!("- {} ({}){}: {}\n", clean(description), group.count, values.unwrap_or_default(), group.named(3))
        };
        section("Changed labels", self.labels.iter().map(labels).collect());
        let new = |(id, group): (&Arc<str>, &AffectedTargets)| {
            format!("- `{}` ({}): {}\n", clean(id), group.count, group.named(LISTED_URLS_MAX))
        };
        section("New targets", self.new.iter().map(new).collect());
        out
    }
}

/// Masks the secrets in a URL and removes control characters.
fn masked_url(url: &str) -> String {
    clean(&config::mask_url(url))
}

fn clean(text: &str) -> String {
    text.chars().map(|c| if model::visible::is_hidden(c) { ' ' } else { c }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use config::read_section;
    use serde_json::{Value, json};

    fn active(pool: &str, url: &str, labels: Value, found: Value) -> Value {
        json!({"scrapePool": pool, "scrapeUrl": url, "labels": labels, "discoveredLabels": found})
    }

    #[test]
    fn with_a_cluster_dump_monitors_are_evaluated_too() {
        let object_labels = json!({"app": "web", "kubernetes.io/service-name": "web"});
        let meta = |name: &str| json!({"namespace": "shop", "name": name, "labels": object_labels});
        let object = |kind: &str, name: &str, more: Value| {
            let mut object = json!({"kind": kind, "metadata": meta(name)});
            for (key, value) in more.as_object().into_iter().flatten() {
                object[key] = value.clone();
            }
            object
        };
        let monitor =
            json!({"spec": {"selector": {"matchLabels": {"app": "web"}}, "endpoints": [{"port": "metrics"}]}});
        let slice = json!({
            "addressType": "IPv4",
            "ports": [{"name": "metrics", "port": 9090}],
            "endpoints": [{"addresses": ["10.0.0.1"]}],
        });
        let cluster_dump = json!({"kind": "List", "items": [
            object("ServiceMonitor", "m", monitor),
            object("Service", "web", json!({})),
            object("EndpointSlice", "web-x", slice),
            object("Secret", "s", json!({})),
        ]});
        let labels = json!({
            "job": "web", "instance": "10.0.0.1:9090", "namespace": "shop", "service": "web", "endpoint": "metrics",
        });
        let targets = [
            active("serviceMonitor/shop/m/0", "http://10.0.0.1:9090/metrics", labels, json!({})),
            active("serviceMonitor/shop/m/0", "http://10.0.0.2:9090/metrics", json!({"job": "web"}), json!({})),
        ];
        let mut all = SavedTargets::default();
        all.read(&format!("{cluster_dump}{}", json!({"activeTargets": targets})))
            .expect("both documents are recognised");
        let scrape = Scrape { servicemonitors: Some(Default::default()), ..Scrape::default() };
        let result = compare(&scrape, &all).expect("the rules are valid");
        assert_eq!(
            result.sum(),
            "unchanged: 1, changed labels: 0, through monitors: 0, lost: 1, new: 0",
            "{}",
            result.markdown("x")
        );
    }

    #[test]
    fn targets_of_the_operators_objects_are_lost_without_their_section() {
        let target = |kind| active(&format!("{kind}/shop/a"), &format!("http://{kind}/"), json!({}), json!({}));
        let targets = ["serviceMonitor", "podMonitor", "probe", "scrapeConfig"].map(target);
        let mut all = SavedTargets::default();
        all.read(&json!({ "activeTargets": targets }).to_string()).expect("a valid Prometheus target list");
        for (sections, lost) in [("podmonitors: {}, probes: {}", 2), ("servicemonitors: {}, scrapeconfigs: {}", 1)] {
            let scrape = read_section::<Scrape>("x", &format!("scrape: {{ {sections} }}"), &["scrape"], &|_| None);
            let result = compare(&scrape.unwrap_or_else(|e| panic!("{e}")), &all).expect("the rules are valid");
            assert_eq!((result.monitored, result.losses().len()), (4 - lost, lost), "{sections}");
        }
    }

    #[test]
    fn every_target_is_kept_changed_lost_or_new() {
        let pod = |name: &str, port: &str, annotation: &str| {
            json!({
                "__address__": format!("10.0.0.1:{port}"),
                "__meta_kubernetes_namespace": "shop", "__meta_kubernetes_pod_name": name,
                "__meta_kubernetes_pod_ip": "10.0.0.1", "__meta_kubernetes_pod_container_port_number": port,
                "__meta_kubernetes_pod_container_name": "app",
                "__meta_kubernetes_pod_annotation_prometheus_io_scrape": annotation, "job": "pods",
            })
        };
        let named = |job: &str, instance: &str| json!({"job": job, "instance": instance});
        let saved = json!({"status": "success", "data": {
            "activeTargets": [
                active(
                    "node", "http://n:9100/metrics", named("node", "n:9100"),
                    json!({"__address__": "n:9100", "job": "node"}),
                ),
                active(
                    "node", "http://gone/metrics?token=hunter2", named("node", "gone"), json!({"__address__": "gone"}),
                ),
                active(
                    "pods", "http://10.0.0.1:80/metrics",
                    json!({
                        "job": "pods", "instance": "10.0.0.1:80", "namespace": "shop",
                        "zone": "z", "pod": "a", "container": "app",
                    }),
                    pod("a", "80", "true"),
                ),
                active("pods", "http://10.0.0.1:81/metrics", named("pods", "10.0.0.1:81"), pod("b", "81", "false")),
                active("serviceMonitor/shop/web/0", "http://w/metrics", named("web", "w"), json!({})),
                active(
                    "x", "http://alloy.internal:12345/api/v0/component/prometheus.exporter.unix.h/metrics",
                    named("integrations/unix", "n"), json!({}),
                ),
            ],
            "droppedTargets": [{"discoveredLabels": pod("c", "82", "true")}],
        }});
        let text = "scrape: { host: {}, servicemonitors: {}, annotated_pods: {}, static: { node: { targets: [ \
            'n:9100' ] } } }\n";
        let scrape = read_section::<Scrape>("x", text, &["scrape"], &|_| None).unwrap_or_else(|e| panic!("{e}"));
        let mut all = SavedTargets::default();
        all.read(&saved.to_string()).expect("a valid Prometheus target list");
        let result = compare(&scrape, &all).expect("the rules are valid");
        assert_eq!(result.sum(), "unchanged: 1, changed labels: 2, through monitors: 1, lost: 2, new: 1");
        let report = result.markdown("saved.json");
        let expected = [
            "- `node` (1): `http://gone:80/metrics?token=(secret)`\n  *Do:* add them to `scrape.static`",
            "- `pods` (1): `http://10.0.0.1:81/metrics`\n  *Do:* check the role",
            "- `job` is `host` instead of `integrations/unix` (1): `http://alloy.internal",
            "- `job` is `prometheus.scrape.annotated_pods` instead of `pods` (1): `http://10.0.0.1:80/metrics`",
            "- `zone` is missing (1): `http://10.0.0.1:80/metrics`",
            "- `annotated_pods` (1): `http://10.0.0.1:82/metrics`",
        ];
        for line in &expected {
            assert!(report.contains(line), "{line}\n{report}");
        }
        assert!(!format!("{report}{:?}", result.losses()).contains("hunter2"));
        assert_eq!(result.losses().len(), 2);
    }
}
