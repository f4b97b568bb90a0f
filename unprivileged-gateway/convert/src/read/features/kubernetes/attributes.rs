//! Converts the processor `k8sattributes` of the Collector and of Alloy.

use super::metadata::{self, BUILT_IN, SCRAPES, Targets};
use crate::conversion::{Conversion, SourceSection};

/// The processor adds the values of these objects in this order, and never overwrites one.
const OBJECTS: [&str; 3] = ["pod", "namespace", "node"];

const WORKLOADS: [&str; 4] = ["k8s.statefulset.name", "k8s.daemonset.name", "k8s.job.name", "k8s.cronjob.name"];

/// `to` holds the kinds of records that passed the processor.
pub(crate) fn convert(conversion: &mut Conversion, part: SourceSection<'_>, to: &Targets) {
    conversion.graph.kubernetes.get_or_insert_default().note(part.id);
    conversion.kept(part, "kubernetes");
    if conversion.flag(part, "passthrough") == Some(true) {
        part.body.pass_over();
        let what =
            "it only added `k8s.pod.ip` for a later collector, but the gateway now adds the pod's metadata itself";
        return conversion.changed(part, what, "");
    }
    if let Some(extract) = part.below("extract") {
        for name in conversion.texts(extract, "metadata") {
            let Some(name) = name.plain().filter(|name| !BUILT_IN.contains(name)) else { continue };
            if WORKLOADS.contains(&name) {
                if !to.is_empty() {
                    metadata::add(conversion, part, name, vec![name["k8s.".len()..].to_owned()], to);
                }
            } else {
                let fix = "set it in the application, with the downward API and OTEL_RESOURCE_ATTRIBUTES";
                conversion.lost(part, extract.at, format!("the attribute `{name}` is not added"), fix);
            }
        }
        if conversion.flag(extract, "otel_annotations") == Some(true) {
            let what = "the annotations `resource.opentelemetry.io/NAME` do not become attributes";
            conversion.lost(part, extract.at, what, "list each one in `kubernetes.metadata`");
        }
        labels_and_annotations(conversion, extract, to);
    }
    if let Some(filter) = part.below("filter") {
        if filter.body.0.iter().any(|entry| !entry.name.starts_with("node")) {
            conversion.changed(filter, "pods outside of its `filter` also get metadata", "");
        }
        filter.body.pass_over();
    }
    if let Some(exclude) = part.below("exclude") {
        exclude.body.pass_over();
        conversion.changed(exclude, "the pods in its `exclude` also get metadata", "");
    }
    let unneeded = "is not needed";
    let irrelevant = [
        ("pod_association", "is not needed, because pods are matched by pod, container or address, whichever is known"),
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
