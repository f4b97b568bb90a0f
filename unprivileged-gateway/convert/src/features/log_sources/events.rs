//! Converts the sources of Kubernetes events to `logs.events`.

use super::Sources;
use crate::conversion::{Conversion, SourceSection};
use crate::features::kubernetes::discovery::api_server;
use crate::graph::SourceKind;
use crate::value::Text;
use crate::yaml_output::{Map, Yaml};

const IRRELEVANT: [(&str, &str); 5] = [
    ("clustering", "is not needed, because only one gateway reads the events"),
    ("k8s_leader_elector", "is not needed, because only one gateway reads the events"),
    ("cache_path", "is replaced by `storage`"),
    ("informer_resync", "is not needed"),
    ("auth_type", "is replaced by `kubernetes.api` and `kubernetes.kubeconfig`"),
];

pub(crate) fn alloy(conversion: &mut Conversion, part: SourceSection<'_>) -> Sources {
    let mut out = Map::default();
    out.put_list("namespaces", conversion.texts(part, "namespaces"));
    conversion.put_text(part, "log_format", &mut out, "format");
    let job = conversion.text(part, "job_name").unwrap_or_else(|| Text::from("loki.source.kubernetes_events"));
    out.at(&["labels"]).put("job", Yaml::Text(job));
    out.at(&["labels"]).put("instance", Yaml::text(part.id));
    conversion.changed(part, "events about nodes get `namespace=\"default\"`, where they had no namespace", "");
    conversion.changed(part, "its lines have no space at the end, and get the metadata `detected_level`", "");
    if let Some(client) = part.below("client") {
        api_server(conversion, client);
    }
    conversion.finish(part, &IRRELEVANT);
    write(conversion, part, out)
}

/// Converts the integration `eventhandler` of Grafana Agent.
pub(crate) fn agent(conversion: &mut Conversion, part: SourceSection<'_>) -> Sources {
    let mut out = Map::default();
    out.put_list("namespaces", conversion.texts(part, "namespace"));
    conversion.put_text(part, "log_format", &mut out, "format");
    out.at(&["labels"]).put("job", Yaml::text("integrations/kubernetes/eventhandler"));
    conversion.put_text(part, "instance", out.at(&["labels"]), "instance");
    conversion.put_labels(part, "extra_labels", &mut out, "labels");
    conversion.put_text(part, "kubeconfig_path", &mut out, "kubeconfig");
    let kubeconfig = out.remove("kubeconfig");
    conversion.graph.kubernetes.get_or_insert_default().keys.put_if_set("kubeconfig", kubeconfig);
    conversion.changed(part, "events get the label `instance` only if it is configured, and no `agent_hostname`", "");
    conversion.finish(part, &IRRELEVANT);
    write(conversion, part, out)
}

pub(super) fn collector(conversion: &mut Conversion, part: SourceSection<'_>) -> Sources {
    let namespaces = conversion.texts(part, "namespaces");
    as_json(conversion, part, namespaces)
}

/// Converts the receiver `k8sobjects`, as far as it watches events.
pub(super) fn objects(conversion: &mut Conversion, part: SourceSection<'_>) -> Sources {
    let mut sources = Sources::default();
    for object in part.each("objects") {
        let name = conversion.plain(object, "name").unwrap_or_default();
        if name != "events" || conversion.plain(object, "mode").as_deref() != Some("watch") {
            object.body.mark_all_used();
            let what = format!("`{name}` are not read, because the only objects that become logs are watched events");
            conversion.lost(part, object.at, what, "keep a collector for them, and let it send OTLP");
            continue;
        }
        let namespaces = conversion.texts(object, "namespaces");
        conversion.finish(object, &[("group", "is not needed"), ("exclude_watch_type", "is not needed")]);
        sources.add(&as_json(conversion, part, namespaces));
    }
    sources
}

fn as_json(conversion: &mut Conversion, part: SourceSection<'_>, namespaces: Vec<Text>) -> Sources {
    let mut out = Map::default();
    out.put_list("namespaces", namespaces);
    out.put("format", Yaml::word("json"));
    conversion.skip(part, &IRRELEVANT);
    let what = "the body of an event is a line of JSON with its message, its reason and its object";
    conversion.changed(part, what, "check queries for the fields of the body and for the attributes `k8s.event.*`");
    write(conversion, part, out)
}

fn write(conversion: &mut Conversion, part: SourceSection<'_>, out: Map) -> Sources {
    let what = "of all gateways with this file, the one that holds a Lease reads the events";
    if !conversion.is_in_chart() {
        conversion.changed(part, what, "allow it to list and watch `events`, and to create, get and update its Lease");
    }
    super::add(conversion, part, SourceKind::Events, out)
}
