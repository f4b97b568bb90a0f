//! Converts the processor `k8sattributes` of the Collector and of Alloy.

use super::metadata::{self, SCRAPES, Targets, otlp_target};
use crate::conversion::{Conversion, SourceSection};
use crate::graph::Signal;
use model::pod_metadata::{ANNOTATED, BUILT_IN, known_attributes};

/// The processor adds the values of these objects in this order, and never overwrites one.
const OBJECTS: [&str; 3] = ["pod", "namespace", "node"];

/// The attributes that the processor adds if it has no `extract.metadata`.
const DEFAULTS: [&str; 8] = [
    "k8s.namespace.name",
    "k8s.pod.name",
    "k8s.pod.uid",
    "k8s.pod.start_time",
    "k8s.deployment.name",
    "k8s.node.name",
    "container.image.name",
    "container.image.tag",
];
const ADDRESS: &str = "k8s.pod.ip";

const WORKLOADS: [&str; 4] = ["k8s.statefulset.name", "k8s.daemonset.name", "k8s.job.name", "k8s.cronjob.name"];

/// `to` holds the kinds of records that passed the processor.
pub(crate) fn convert(conversion: &mut Conversion, part: SourceSection<'_>, to: &Targets) {
    conversion.graph.kubernetes.get_or_insert_default().note(part.id);
    conversion.kept(part, "kubernetes");
    if conversion.flag(part, "passthrough") == Some(true) {
        conversion.without_effect(part, "`passthrough` adds only the address");
        return add(conversion, part, &[ADDRESS.to_owned()], to);
    }

    let extract = part.below("extract");
    let listed = extract.map(|extract| conversion.texts(extract, "metadata")).unwrap_or_default();
    let mut names: Vec<String> = listed.iter().filter_map(|name| name.plain().map(str::to_owned)).collect();
    if listed.is_empty() {
        names.extend(DEFAULTS.map(str::to_owned));
    }
    if extract.and_then(|extract| conversion.flag(extract, "otel_annotations")) == Some(true) {
        names.push(ANNOTATED.to_owned());
    }
    add(conversion, part, &names, to);

    // The gateway tries every way of finding a record's pod.
    for association in part.each("pod_association") {
        association.body.mark_all_used();
    }

    if let Some(extract) = extract {
        labels_and_annotations(conversion, extract, to);
    }
    if let Some(filter) = part.below("filter") {
        if filter.body.0.iter().any(|entry| !entry.name.starts_with("node")) {
            conversion.changed(filter, "pods outside of its `filter` also get metadata", "");
        }
        filter.body.mark_all_used();
    }
    if let Some(exclude) = part.below("exclude") {
        exclude.body.mark_all_used();
        conversion.changed(exclude, "the pods in its `exclude` also get metadata", "");
    }
    let unneeded = "is not needed";
    let irrelevant = [
        ("auth_type", "is not needed, because the service account or `kubernetes.kubeconfig` is used"),
        ("extract.deployment_name_from_replicaset", unneeded),
        ("wait_for_metadata", unneeded),
        ("wait_for_metadata_timeout", unneeded),
        ("watch_sync_period", unneeded),
        ("pod_delete_grace_period", unneeded),
        ("debug_metrics", unneeded),
    ];
    conversion.finish(part, &irrelevant);
}

/// Adds attributes to the records in `to`.
fn add(conversion: &mut Conversion, part: SourceSection<'_>, names: &[String], to: &Targets) {
    let signals: Vec<Signal> = Signal::OF_OTLP.into_iter().filter(|signal| to.contains(otlp_target(*signal))).collect();
    let others: Targets = to.iter().copied().filter(|records| !records.starts_with("otlp")).collect();

    let mut missing = Vec::new();
    for name in names {
        let Some(known) = known_attributes().find(|known| known == name) else {
            let fix = "set it in the application, with the downward API and OTEL_RESOURCE_ATTRIBUTES";
            conversion.lost(part, part.at, format!("the attribute `{name}` is not added"), fix);
            continue;
        };
        for signal in &signals {
            let listed = conversion.graph.pod_attributes.entry(*signal).or_default();
            listed.extend((!listed.contains(&known)).then_some(known));
        }

        if !others.is_empty() && WORKLOADS.contains(&known) {
            metadata::add(conversion, part, name, vec![name["k8s.".len()..].to_owned()], &others);
        } else if !others.is_empty() && !BUILT_IN.contains(&known) {
            missing.push(known);
        }
    }

    if !missing.is_empty() {
        let what =
            format!("only OTLP records get `{}`, and lines of files and scraped series do not", missing.join("`, `"));
        conversion.changed(part, what, "set the labels that queries need with rules in `relabel`");
    }
}

/// One entry of `labels` or `annotations`.
struct Extraction<'a> {
    part: SourceSection<'a>,
    name: String,
    /// The position of its object in [`OBJECTS`].
    object: usize,
    source: String,
}

fn labels_and_annotations(conversion: &mut Conversion, extract: SourceSection<'_>, to: &Targets) {
    let mut all = Vec::new();
    // The Collector has lists, and Alloy has blocks.
    for (key, kind) in
        [("labels", "label"), ("label", "label"), ("annotations", "annotation"), ("annotation", "annotation")]
    {
        all.extend(extract.each(key).filter_map(|part| extraction(conversion, part, kind)));
    }
    if !all.is_empty() && to.iter().any(|records| ["otlp_logs", "otlp_metrics", SCRAPES].contains(records)) {
        let what = "in Loki and in remote write, the extracted values are labels of every stream and series";
        conversion.changed(extract, what, "limit `to` in `kubernetes.metadata` for values that change often");
    }
    while let Some(first) = all.first().filter(|_| !to.is_empty()) {
        let part = first.part;
        let name = first.name.clone();
        // Within one object, a later entry overwrites an earlier one.
        let mut same: Vec<_> = all.extract_if(.., |one| one.name == name).collect();
        same.reverse();
        same.sort_by_key(|one| one.object);
        metadata::add(conversion, part, &name, same.into_iter().map(|one| one.source).collect(), to);
    }
}

fn extraction<'a>(conversion: &mut Conversion, part: SourceSection<'a>, kind: &str) -> Option<Extraction<'a>> {
    let losses = conversion.report.losses_reported;
    let [name, key, key_regex, regex, from] = ["tag_name", "key", "key_regex", "regex", "from"]
        .map(|key| conversion.plain(part, key).filter(|text| !text.is_empty()));
    if conversion.report.losses_reported > losses {
        return None;
    }
    let from = from.unwrap_or_else(|| "pod".to_owned());
    let (what, fix) = match (OBJECTS.iter().position(|object| *object == from), key) {
        (None, _) => (
            format!("{kind}s of a {from} are not supported"),
            "put the value on the pods, and list it in `kubernetes.metadata`",
        ),
        (_, None) => (
            format!("selecting {kind}s by the expression `{}` is not supported", key_regex.unwrap_or_default()),
            "list each key in `kubernetes.metadata`",
        ),
        (_, Some(key)) if regex.is_some() => (
            format!("extracting a part of the {kind} `{key}` by `regex` is not supported"),
            "add its whole value with `kubernetes.metadata`",
        ),
        (Some(object), Some(key)) => {
            let name = name.unwrap_or_else(|| format!("k8s.{from}.{kind}s.{key}"));
            return Some(Extraction { part, name, object, source: format!("{from}.{kind}.{key}") });
        }
    };
    conversion.lost(part, part.at, what, fix);
    None
}
