//! Measures the cost of relabelling a series or a target, relative to a baseline that owns every string.
//!
//!     cargo run --release -p metrics --example relabel_bench [ROUNDS]
//!
//! It uses two common rule lists: the metric rules for a cluster's own components (drop by a list of names, by prefix
//! and by bucket; remove a label), and the rules that are generated from a ServiceMonitor. The variants alternate in
//! every round, and the ratio is computed per round.

use metrics::relabel::{Action, Rule, Rules};
use model::labels::{Labels, LabelsBuilder};
use regex::Regex;
use std::collections::BTreeMap;
use std::hint::black_box;
use std::time::Instant;

const SETS: usize = 1_000;

fn rule(source: &[&str], regex: &str, target: &str, action: Action) -> Rule {
    let source_labels = source.iter().map(|name| (*name).to_owned()).collect();
    Rule { source_labels, regex: regex.to_owned(), target_label: target.to_owned(), action, ..Rule::default() }
}

fn metric_rules() -> Vec<Rule> {
    let names: Vec<String> = (0..40).map(|at| format!("apiserver_request_duration_{at}_seconds")).collect();
    let name = ["__name__"];
    vec![
        rule(&name, &names.join("|"), "", Action::Drop),
        rule(&name, "container_(network_tcp_usage_total|tasks_state|memory_failures_total)", "", Action::Drop),
        rule(&name, "etcd_(debugging|disk|server).*", "", Action::Drop),
        rule(
            &["__name__", "le"],
            "http_request_duration_seconds_bucket;(0.15|0.25|0.3|0.35|0.4|0.45)",
            "",
            Action::Drop,
        ),
        Rule {
            source_labels: Vec::new(),
            ..rule(&[], "(pod_template_hash|controller_revision_hash)", "", Action::LabelDrop)
        },
    ]
}

fn target_rules() -> Vec<Rule> {
    let kind = ["kind", "name"];
    let copy = |from: &str, to: &str| rule(&[from], "(.*)", to, Action::Replace);
    vec![
        copy("job", "__tmp_prometheus_job_name"),
        rule(&kind, "Node;(.*)", "node", Action::Replace),
        rule(&kind, "Pod;(.*)", "pod", Action::Replace),
        copy("__meta_kubernetes_namespace", "namespace"),
        copy("__meta_kubernetes_service_name", "service"),
        copy("__meta_kubernetes_pod_container_name", "container"),
        copy("__meta_kubernetes_pod_name", "pod"),
        rule(&["__meta_kubernetes_pod_phase"], "(Failed|Succeeded)", "", Action::Drop),
        rule(&["__meta_kubernetes_service_label_team"], "(.+)", "team", Action::Replace),
        copy("__meta_kubernetes_service_name", "job"),
    ]
}

fn series() -> Vec<Labels> {
    let one = |at: usize| {
        let name = format!("process_metric_{}_total", at % 200);
        let id = format!("{at}");
        Labels::new([("__name__", name.as_str()), ("code", "200"), ("handler", "/api/v1/query"), ("id", &id)])
    };
    (0..SETS).map(one).collect()
}

fn targets() -> Vec<Labels> {
    let one = |at: usize| {
        let mut labels = LabelsBuilder::default();
        for label in 0..30 {
            labels.set(&format!("__meta_kubernetes_pod_label_{label}"), "some-value");
        }
        let pod = format!("web-5d9f-{at}");
        for (name, value) in [("kind", "Pod"), ("name", &pod), ("__meta_kubernetes_pod_name", &pod), ("job", "x")] {
            labels.set(name, value);
        }
        labels.set("__meta_kubernetes_namespace", "shop");
        labels.set("__meta_kubernetes_service_name", "web");
        labels.finish()
    };
    (0..SETS).map(one).collect()
}

/// The baseline uses a map of strings, one compiled expression per rule, and `captures` for every match.
fn baseline(rules: &[(Rule, Regex)], labels: &Labels) -> Option<BTreeMap<String, String>> {
    let mut map: BTreeMap<String, String> =
        labels.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    for (rule, regex) in rules {
        let values: Vec<&str> =
            rule.source_labels.iter().map(|name| map.get(name).map_or("", String::as_str)).collect();
        let joined = values.join(&rule.separator);
        match rule.action {
            Action::Drop if regex.is_match(&joined) => return None,
            Action::LabelDrop => map.retain(|name, _| !regex.is_match(name)),
            Action::Replace => {
                if let Some(found) = regex.captures(&joined) {
                    let mut value = String::new();
                    found.expand(&rule.replacement, &mut value);
                    map.insert(rule.target_label.clone(), value);
                }
            }
            _ => {}
        }
    }
    Some(map)
}

fn main() {
    let rounds = std::env::args().nth(1).and_then(|n| n.parse().ok()).unwrap_or(41);
    for (name, rules, sets) in [("series", metric_rules(), series()), ("target", target_rules(), targets())] {
        let ours = Rules::new(&rules).expect("the rules are valid");
        let compile = |rule: &Rule| Regex::new(&format!("^(?s:{})$", rule.regex)).expect("the rules are valid");
        let baseline_rules: Vec<_> = rules.iter().map(|rule| (rule.clone(), compile(rule))).collect();
        let mut times = [Vec::new(), Vec::new()];
        for round in 0..rounds + 2 {
            for (variant, times) in times.iter_mut().enumerate() {
                let start = Instant::now();
                for labels in &sets {
                    if variant == 0 {
                        let mut editor = black_box(labels).edit();
                        let kept = ours.apply(&mut editor);
                        black_box((kept, editor));
                    } else {
                        black_box(baseline(&baseline_rules, black_box(labels)));
                    }
                }
                if round >= 2 {
                    times.push(start.elapsed().as_nanos() as f64 / SETS as f64);
                }
            }
        }
        let mut ratios: Vec<f64> = times[1].iter().zip(&times[0]).map(|(baseline, ours)| baseline / ours).collect();
        ratios.sort_by(f64::total_cmp);
        for times in &mut times {
            times.sort_by(f64::total_cmp);
        }
        let [ours, baseline] = times.map(|times| (times[0], times[times.len() / 2]));
        println!(
            "{name}, {} rules: best {:.0} ns, median {:.0} ns; baseline {:.0} ns, {:.0} ns",
            rules.len(),
            ours.0,
            ours.1,
            baseline.0,
            baseline.1
        );
        println!("baseline / relabel: median {:.1}", ratios[ratios.len() / 2]);
    }
}
