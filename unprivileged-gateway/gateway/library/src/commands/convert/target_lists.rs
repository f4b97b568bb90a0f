//! Reads target lists: `/api/v1/targets` of Prometheus or a gateway, Alloy's `/api/v0/web/components/`, and the output
//! of `kubectl`.
//!
//! Alloy's format is not stable, so a document that is not recognised is rejected as a whole.

use discovery::kubernetes::kubectl_output;
use discovery::monitor::Cluster;
use discovery::relabel::{self, TargetDefaults};
use discovery::{Settings, Target};
use metrics::relabel::Rules;
use model::labels::Labels;
use serde_json::{Map, Value};
use std::collections::BTreeSet;

/// A target that the old collector scraped.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ScrapedTarget {
    pub(super) url: String,
    /// The labels that are attached to its series.
    pub(super) labels: Labels,
    /// The old collector's name for the job.
    pub(super) pool: String,
    /// The labels before relabelling. They are empty if the old collector does not report them.
    pub(super) discovered: Labels,
}

/// The combined contents of all target lists.
#[derive(Debug, Default)]
pub(super) struct SavedTargets {
    pub(super) scraped: BTreeSet<ScrapedTarget>,
    /// All discovered targets, including dropped ones.
    pub(super) discovered: BTreeSet<Labels>,
    pub(super) cluster: Cluster,
}

impl SavedTargets {
    /// Adds every JSON document in `text`. The error is a message for the user.
    pub(super) fn read(&mut self, text: &str) -> Result<(), String> {
        let mut understood = false;
        for document in serde_json::Deserializer::from_str(text).into_iter::<Value>() {
            let mut document = document.map_err(|e| format!("invalid JSON: {e}"))?;
            if document["kind"] == "List" {
                if let Value::Array(objects) = document["items"].take() {
                    for object in objects {
                        understood |= kubectl_output::add(&mut self.cluster, object).map_err(|e| e.to_string())?;
                    }
                }
                continue;
            }
            let all = if let Value::Array(items) = &document { items.iter().collect() } else { vec![&document] };
            for one in all {
                let data = if one["data"].is_object() { &one["data"] } else { one };
                understood |= match (&data["activeTargets"], data["name"].as_str()) {
                    (Value::Array(_), _) => self.prometheus(data),
                    (_, Some(kind)) => self.alloy(kind, data),
                    _ => false,
                };
            }
        }
        if understood {
            return Ok(());
        }
        let help = "save the response of Prometheus' /api/v1/targets, or of Alloy's /api/v0/web/components/ID for \
            each `prometheus.scrape` and `discovery` component";
        Err(format!("no target list found; {help}"))
    }

    fn prometheus(&mut self, data: &Value) -> bool {
        for target in each(&data["activeTargets"]) {
            let pool = text(&target["scrapePool"]);
            let discovered = labels(&target["discoveredLabels"]);
            self.scraped.insert(ScrapedTarget {
                url: with_port(text(&target["scrapeUrl"])),
                labels: labels(&target["labels"]),
                pool: pool.to_owned(),
                discovered: discovered.clone(),
            });
            self.discovered.insert(without_job(&discovered, pool));
        }
        for target in each(&data["droppedTargets"]) {
            self.discovered.insert(without_job(&labels(&target["discoveredLabels"]), text(&target["scrapePool"])));
        }
        true
    }

    /// Reads one Alloy component from its inputs (`arguments`), outputs (`exports`) and state (`debugInfo`).
    fn alloy(&mut self, kind: &str, component: &Value) -> bool {
        let section = |name: &str| statements(&component[name]);
        match kind {
            "prometheus.scrape" => {
                let arguments = section("arguments");
                let Some(Value::Array(targets)) = arguments.get("targets") else { return false };
                let preset = preset(&arguments, component);
                let discovered: Vec<Labels> = targets.iter().map(labels).collect();
                let settings = Settings::default();
                let job = relabel::job("alloy", settings, preset.clone(), &Rules::default(), discovered);
                self.scraped.extend(job.targets.iter().map(|target| scraped_target(target, &preset.job)));
                true
            }
            _ if kind.starts_with("prometheus.operator.") => {
                let Some(Value::Array(blocks)) = section("debugInfo").remove("targets") else { return false };
                self.scraped.extend(blocks.iter().map(|target| ScrapedTarget {
                    url: with_port(text(&target["url"])),
                    labels: labels(&target["labels"]),
                    pool: text(&target["job"]).to_owned(),
                    discovered: Labels::default(),
                }));
                true
            }
            // The converted configuration has the same rules, so only their input matters.
            "discovery.relabel" => true,
            _ if kind.starts_with("discovery.") => {
                let exports = section("exports");
                let Some(Value::Array(targets)) = exports.get("targets") else { return false };
                self.discovered.extend(targets.iter().map(labels));
                true
            }
            _ => false,
        }
    }

    pub(super) fn has_monitors(&self) -> bool {
        self.cluster.service_monitors.iter().next().is_some() || self.cluster.pod_monitors.iter().next().is_some()
    }

    /// Returns the discovered labels. If the lists have none, it returns those of the scraped targets, which are
    /// already relabelled but still have their Kubernetes metadata.
    pub(super) fn discovered_labels(&self) -> Vec<Labels> {
        if self.discovered.is_empty() {
            self.scraped.iter().map(|target| target.discovered.clone()).collect()
        } else {
            self.discovered.iter().cloned().collect()
        }
    }
}

fn preset(arguments: &Map<String, Value>, component: &Value) -> TargetDefaults {
    let given = |name: &str| arguments.get(name).and_then(Value::as_str).filter(|text| !text.is_empty());
    let mut preset =
        TargetDefaults::new(given("job_name").unwrap_or(text(&component["localID"])), &Settings::default());
    preset.https = given("scheme") == Some("https");
    preset.path = given("metrics_path").unwrap_or("/metrics").to_owned();
    for (name, values) in arguments.get("params").and_then(Value::as_object).into_iter().flatten() {
        preset.params.insert(name.clone(), each(values).map(|value| text(value).to_owned()).collect());
    }
    preset
}

fn scraped_target(target: &Target, pool: &str) -> ScrapedTarget {
    ScrapedTarget {
        url: target.url(),
        labels: target.labels.clone(),
        pool: pool.to_owned(),
        discovered: target.discovered.labels(),
    }
}

/// Removes the `job` label that Prometheus adds before relabelling, because the gateway names its jobs differently.
fn without_job(discovered: &Labels, pool: &str) -> Labels {
    Labels::new(discovered.iter().filter(|(name, value)| *name != "job" || *value != pool))
}

/// Turns Alloy's JSON form of statements into an object. Blocks with the same name become a list.
fn statements(body: &Value) -> Map<String, Value> {
    let mut out = Map::new();
    for statement in each(body) {
        let name = text(&statement["name"]);
        if statement["type"] == "block" {
            let inner = Value::Object(statements(&statement["body"]));
            match out.entry(name).or_insert_with(|| Value::Array(Vec::new())) {
                Value::Array(blocks) => blocks.push(inner),
                other => *other = inner,
            }
        } else {
            out.insert(name.to_owned(), plain(&statement["value"]));
        }
    }
    out
}

/// Unwraps an Alloy value: `{"type": "string", "value": "x"}` becomes `"x"`.
fn plain(value: &Value) -> Value {
    let inner = &value["value"];
    match text(&value["type"]) {
        "array" => each(inner).map(plain).collect(),
        "object" => each(inner).map(|field| (text(&field["key"]).to_owned(), plain(&field["value"]))).collect(),
        _ => inner.clone(),
    }
}

fn labels(map: &Value) -> Labels {
    let pairs = map.as_object().into_iter().flatten();
    Labels::new(pairs.filter_map(|(name, value)| Some((name.as_str(), value.as_str()?))))
}

fn each(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Adds the default port, which Prometheus omits and the gateway does not.
fn with_port(url: &str) -> String {
    let Some((scheme, rest)) = url.split_once("://") else { return url.to_owned() };
    let end = rest.find(['/', '?']).unwrap_or(rest.len());
    let (host, path) = rest.split_at(end);
    match host.rsplit_once(':') {
        Some((_, port)) if !port.ends_with(']') => url.to_owned(),
        _ => format!("{scheme}://{host}:{}{path}", if scheme == "https" { 443 } else { 80 }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn string_value(text: &str) -> Value {
        json!({"type": "string", "value": text})
    }

    fn target(pairs: &[(&str, &str)]) -> Value {
        let field = |(key, value): &(&str, &str)| json!({"key": key, "value": string_value(value)});
        json!({"type": "object", "value": pairs.iter().map(field).collect::<Vec<_>>()})
    }

    fn attribute(name: &str, value: Value) -> Value {
        json!({"name": name, "type": "attr", "value": value})
    }

    #[test]
    fn concatenated_alloy_components_are_read() {
        let discovered = target(&[("__address__", "a:1"), ("__meta_x", "y"), ("env", "e")]);
        let all = json!({"type": "array", "value": [discovered]});
        let scrape = json!({"name": "prometheus.scrape", "localID": "prometheus.scrape.s", "arguments": [
            attribute("targets", all.clone()), attribute("metrics_path", string_value("/m")),
            {"name": "clustering", "type": "block", "body": []},
        ]});
        let kubernetes = json!({
            "name": "discovery.kubernetes", "localID": "discovery.kubernetes.k", "exports": [attribute("targets", all)],
        });
        let one = json!([
            attribute("job", string_value("serviceMonitor/shop/web/0")),
            attribute("url", string_value("https://b/x")),
            attribute("labels", target(&[("job", "web")]))
        ]);
        let monitors = json!({
            "name": "prometheus.operator.servicemonitors", "localID": "m",
            "debugInfo": [{"name": "targets", "type": "block", "body": one}],
        });
        let mut saved = SavedTargets::default();
        saved.read(&format!("{scrape}\n{kubernetes}{monitors}")).expect("all three documents are recognised");
        let shown: Vec<String> =
            saved.scraped.iter().map(|target| format!("{} {} {}", target.url, target.labels, target.pool)).collect();
        let expected = [
            r#"http://a:1/m {env="e", instance="a:1", job="prometheus.scrape.s"} prometheus.scrape.s"#,
            r#"https://b:443/x {job="web"} serviceMonitor/shop/web/0"#,
        ];
        assert_eq!(shown, expected);
        assert_eq!(saved.discovered_labels(), [Labels::new([("__address__", "a:1"), ("__meta_x", "y"), ("env", "e")])]);
    }

    #[test]
    fn input_without_a_target_list_is_rejected() {
        for text in [
            "",
            "{}",
            "[]",
            r#"{"status":"error"}"#,
            r#"{"name":"loki.write"}"#,
            "[1]",
            r#"{"name":"prometheus.scrape"}"#,
        ] {
            assert!(
                SavedTargets::default().read(text).is_err_and(|why| why.contains("no target list found")),
                "{text}"
            );
        }
        assert!(SavedTargets::default().read("<html>").is_err_and(|why| why.contains("invalid JSON")));
    }

    #[test]
    fn the_default_port_is_added() {
        let same = ["http://a:1/m", "http://[::1]:1/m", "x"];
        for url in &same {
            assert_eq!(with_port(url), *url);
        }
        let others = [
            ("http://a/m?x=:1", "http://a:80/m?x=:1"),
            ("https://[::1]/m", "https://[::1]:443/m"),
            ("http://a", "http://a:80"),
        ];
        for (url, expected) in &others {
            assert_eq!(with_port(url), *expected);
        }
    }
}
