//! Generates example containers, on which the original relabelling rules and the converted ones are compared.
//!
//! A container is the set of meta labels that Kubernetes discovery would give it. To make it match a rule, the labels
//! that the rule reads are set to an *example*: a text that is generated from the rule's regular expression.

use metrics::relabel::{Action, Rule};
use model::pod_metadata::META_PREFIX;
use regex_syntax::hir::{Class, ClassUnicode, Hir, HirKind};
use std::collections::BTreeMap;

pub(super) type LabelSet = BTreeMap<String, String>;

/// The value of every variable. It is also the name of the node, because rules compare that with a variable.
pub(super) const VARIABLE: &str = "variable";
/// In an example of an expression, this stands for any text.
const ANY: &str = "\u{1}";
const EXAMPLE_BYTES_MAX: usize = 256;
const UID: &str = "0a1b-2c3d";
const CONTAINER_ID: &str = "4e5f";
/// A static pod has this hash in two annotations, and in the name of its directory instead of its UID.
const STATIC_HASH: &str = "0123456789abcdef0123456789abcdef";
const OF_STATIC_POD: [(&str, &str); 6] = [
    ("pod_annotation_kubernetes_io_config_hash", STATIC_HASH),
    ("pod_annotation_kubernetes_io_config_mirror", STATIC_HASH),
    ("pod_annotationpresent_kubernetes_io_config_hash", "true"),
    ("pod_annotationpresent_kubernetes_io_config_mirror", "true"),
    ("pod_annotation_kubernetes_io_config_source", "file"),
    ("pod_annotationpresent_kubernetes_io_config_source", "true"),
];

/// The meta labels of a container before any rule has added to them, without their prefix.
const PLAIN: [(&str, &str); 14] = [
    ("namespace", "shop"),
    ("pod_name", "cart-0"),
    ("pod_uid", UID),
    ("pod_ip", "10.0.0.1"),
    ("pod_node_name", VARIABLE),
    ("pod_phase", "Running"),
    ("pod_ready", "true"),
    ("pod_container_name", "web"),
    ("pod_container_id", "containerd://4e5f"),
    ("pod_container_image", "web:1"),
    ("pod_container_init", "false"),
    ("pod_container_port_name", "http"),
    ("pod_container_port_number", "8"),
    ("pod_container_port_protocol", "TCP"),
];

/// The meta labels that no example changes.
const FIXED: [&str; 2] = ["pod_uid", "pod_container_id"];

pub(super) struct Container {
    /// Its name in a sentence of the report.
    pub(super) description: String,
    pub(super) labels: LabelSet,
}

impl Container {
    fn names(&self) -> [&str; 3] {
        ["namespace", "pod_name", "pod_container_name"]
            .map(|name| self.labels.get(&format!("{META_PREFIX}{name}")).map_or("", String::as_str))
    }

    pub(super) fn instance(&self) -> String {
        let [namespace, pod, container] = self.names();
        format!("{namespace}/{pod}:{container}")
    }

    /// Returns the path of its log below `/var/log/pods`.
    pub(super) fn file_path(&self) -> String {
        let [namespace, pod, container] = self.names();
        let id = if self.labels.values().any(|value| value == STATIC_HASH) { STATIC_HASH } else { UID };
        format!("{namespace}_{pod}_{id}/{container}/0.log")
    }

    /// Returns the logs of another container in its pod, and of a container with its name in another pod.
    pub(super) fn log_files_of_others(&self) -> [String; 4] {
        let [namespace, pod, container] = self.names();
        [
            format!("/var/log/pods/{namespace}_{pod}_{UID}/other/0.log"),
            format!("/var/log/pods/{namespace}_other_9f-9f/{container}/0.log"),
            format!("/var/log/containers/{pod}_{namespace}_other-9f.log"),
            format!("/var/log/containers/other_{namespace}_{container}-9f.log"),
        ]
    }

    pub(super) fn in_static_pod(&self) -> Container {
        let mut labels = self.labels.clone();
        make_static(&mut labels);
        Container { description: "a static pod".to_owned(), labels }
    }

    /// Returns the paths under which a node may have its log.
    pub(super) fn log_files(&self) -> [String; 3] {
        let [namespace, pod, container] = self.names();
        [
            format!("/var/log/pods/{}", self.file_path()),
            format!("/var/log/containers/{pod}_{namespace}_{container}-{CONTAINER_ID}.log"),
            format!("/var/lib/docker/containers/{CONTAINER_ID}/{CONTAINER_ID}-json.log"),
        ]
    }
}

/// Returns six general containers, and one for each rule that needs other labels to match.
pub(super) fn made_up(rules: &[Rule]) -> Vec<Container> {
    let mut plain = LabelSet::new();
    insert_all(&mut plain, PLAIN);
    plain.insert("__address__".to_owned(), "10.0.0.1:8".to_owned());
    let selected = matching(plain.clone(), rules, |_, rule| rule.action == Action::Keep);
    let complete = matching(selected.clone(), rules, |_, rule| rule.action != Action::Drop);

    let mut without_port = selected.clone();
    without_port.retain(|name, _| !name.contains("_container_port_"));
    without_port.insert("__address__".to_owned(), "10.0.0.1".to_owned());

    // A path may happen to contain the names of the plain container.
    let mut renamed = plain.clone();
    insert_all(&mut renamed, [("namespace", "bank"), ("pod_name", "db-1"), ("pod_container_name", "sql")]);
    let renamed = matching(renamed, rules, |_, rule| rule.action == Action::Keep);

    let mut of_static_pod = selected.clone();
    make_static(&mut of_static_pod);

    let mut all = vec![
        ("a pod without labels and annotations".to_owned(), plain),
        ("a pod with only what the `keep` rules demand".to_owned(), selected.clone()),
        ("a container without a port".to_owned(), without_port),
        ("a pod with all that the rules read".to_owned(), complete),
        ("a pod with other names".to_owned(), renamed),
        ("a static pod".to_owned(), of_static_pod),
    ];
    for number in 0..rules.len() {
        let labels = matching(selected.clone(), rules, |at, _| at == number);
        if all.iter().all(|(_, known)| *known != labels) {
            all.push((format!("a pod that matches rule {}", number + 1), labels));
        }
    }
    all.into_iter().map(|(description, labels)| Container { description, labels }).collect()
}

fn insert_all<const N: usize>(labels: &mut LabelSet, without_prefix: [(&str, &str); N]) {
    labels.extend(without_prefix.map(|(name, value)| (format!("{META_PREFIX}{name}"), value.to_owned())));
}

fn make_static(labels: &mut LabelSet) {
    insert_all(labels, OF_STATIC_POD);
}

/// Sets the meta labels that the chosen rules read to values that their expressions match.
fn matching(mut labels: LabelSet, rules: &[Rule], is_chosen: impl Fn(usize, &Rule) -> bool) -> LabelSet {
    for (at, rule) in rules.iter().enumerate().filter(|(at, rule)| is_chosen(*at, rule)) {
        let Ok(expression) = regex_syntax::parse(&rule.regex) else { continue };
        let example = example_of(&expression);
        if rule.action == Action::LabelMap {
            // The expression of `labelmap` matches the name of a label, and not its value.
            set(&mut labels, &example.replace(ANY, "x"), ANY);
        }

        // A rule matches the values of its source labels, joined by its separator.
        let mut values = example.splitn(rule.source_labels.len(), &rule.separator);
        for name in &rule.source_labels {
            set(&mut labels, origin(name, &rules[..at]), values.next().unwrap_or(ANY));
        }
    }
    labels
}

/// Sets a meta label to an example. Other labels are ignored, because discovery does not provide them.
fn set(labels: &mut LabelSet, name: &str, example: &str) {
    let Some(short) = name.strip_prefix(META_PREFIX) else { return };
    let is_always_set = PLAIN.iter().any(|(plain, _)| *plain == short);
    let already_matches = example == ANY && labels.contains_key(name);
    let is_impossible = example.is_empty() && is_always_set;
    if already_matches || is_impossible || FIXED.contains(&short) {
        return;
    }

    if OF_STATIC_POD.iter().any(|(name, _)| *name == short) {
        make_static(labels);
    } else {
        labels.insert(name.to_owned(), example.replace(ANY, "x"));
    }
}

/// Returns the label from which earlier rules have copied this one.
fn origin<'r>(mut name: &'r str, earlier: &'r [Rule]) -> &'r str {
    for rule in earlier.iter().rev() {
        if let Some(source) = rule.source_labels.first()
            && rule.target_label == name
        {
            name = source;
        }
    }
    name
}

/// Returns a short text that an expression matches.
fn example_of(expression: &Hir) -> String {
    let mut example = match expression.kind() {
        HirKind::Empty | HirKind::Look(_) | HirKind::Class(Class::Bytes(_)) => String::new(),
        HirKind::Literal(literal) => String::from_utf8_lossy(&literal.0).into_owned(),
        HirKind::Class(Class::Unicode(class)) => example_of_class(class),
        HirKind::Repetition(repetition) => match example_of(&repetition.sub) {
            // This is `.*` or the like.
            any if any == ANY && repetition.min == 0 => any,
            once => once.repeat((repetition.min as usize).min(EXAMPLE_BYTES_MAX)),
        },
        HirKind::Capture(capture) => example_of(&capture.sub),
        HirKind::Concat(parts) => parts.iter().map(example_of).collect(),
        HirKind::Alternation(choices) => example_of(&choices[0]),
    };
    example.truncate(example.floor_char_boundary(EXAMPLE_BYTES_MAX));
    example
}

/// Returns one character of a class. It prefers [`ANY`], which only wide classes such as `.` contain.
fn example_of_class(class: &ClassUnicode) -> String {
    for preferred in ANY.chars().chain(['x', '8']) {
        if class.iter().any(|range| (range.start()..=range.end()).contains(&preferred)) {
            return preferred.to_string();
        }
    }
    class.iter().next().map(|range| range.start().to_string()).unwrap_or_default()
}
