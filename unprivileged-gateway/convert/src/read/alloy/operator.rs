//! Converts `prometheus.operator.*`: the components for ServiceMonitors, PodMonitors, Probes and ScrapeConfigs.

use super::scrape::INTERVAL;
use super::state::AlloyConversion;
use crate::conversion::{Conversion, SourceSection};
use crate::features::kubernetes::discovery::api_server;
use crate::features::scrape_job::{self, section};
use crate::graph::SourceKind;
use crate::report::Cost;
use crate::value::Text;
use crate::yaml_output::{Map, Yaml, can_be_unquoted};

pub(super) fn convert(alloy: &mut AlloyConversion<'_>, at: usize) {
    let part = alloy.part(at);
    let graph = alloy.graph;
    let kind = match graph.components[at].kind.trim_start_matches("prometheus.operator.") {
        "servicemonitors" => SourceKind::ServiceMonitors,
        "podmonitors" => SourceKind::PodMonitors,
        "probes" => SourceKind::Probes,
        _ => SourceKind::ScrapeConfigs,
    };
    let clustered = alloy.note_clustering(part);
    let has_podmonitors = (0..graph.components.len())
        .any(|at| graph.components[at].kind == "prometheus.operator.podmonitors" && !alloy.ends(at, None).is_empty());
    let conversion = &mut alloy.conversion;
    let mut out = Map::default();
    let namespaces = conversion.texts(part, "namespaces");
    // An empty name stands for all namespaces.
    if !namespaces.is_empty() && !namespaces.iter().any(Text::is_empty) {
        out.put("namespaces", Yaml::list(namespaces.into_iter().map(Yaml::Text)));
    }
    out.put_if_set("selector", part.below("selector").and_then(|block| selector(conversion, block)).map(Yaml::Text));
    defaults(conversion, part, &mut out);
    out.put("clustered", Yaml::word(clustered));
    for rule in part.each("rule") {
        rule.body.mark_all_used();
        let what = "relabelling rules that apply to the targets of all objects are not supported";
        conversion.lost(part, rule.at, what, "add the rule to `relabelings` of each object");
    }
    if let Some(client) = part.below("client") {
        api_server(conversion, client);
    }
    if conversion.plain(part, "kubernetes_role").as_deref() == Some("endpointslice")
        && kind == SourceKind::ServiceMonitors
    {
        let fix = "set `serviceDiscoveryRole: EndpointSlice` in the monitors that need it";
        conversion.changed(part, "monitors use the role `endpoints`, which skips terminating pods", fix);
    }
    if kind == SourceKind::ServiceMonitors {
        out.put_if_set("files", conversion.flag(part, "allow_arbitrary_file_access").map(Yaml::word));
    }
    conversion.finish(part, &[("informer_sync_timeout", "is not needed")]);
    if kind == SourceKind::ServiceMonitors && !has_podmonitors {
        let fix = "restrict them with `scrape.podmonitors.selector` if some of them must not be scraped";
        conversion.costly(Cost::Volume, part, "PodMonitors are now scraped too", fix);
    }
    merge_with_earlier(conversion, part, kind, &mut out);
    section(conversion, part, kind, out);
}

fn defaults(conversion: &mut Conversion, part: SourceSection<'_>, out: &mut Map) {
    out.put("interval", Yaml::word(INTERVAL));
    out.put("native_histograms", Yaml::word(false));
    let Some(scrape) = part.below("scrape") else { return };
    conversion.put_duration(scrape, "default_scrape_interval", out, "interval");
    if conversion.text(scrape, "default_scrape_timeout").is_some_and(|timeout| timeout.plain() != Some("10s")) {
        let fix = "set `scrapeTimeout` in the monitors that need another value";
        conversion.changed(part, "the default scrape timeout of monitors is 10s", fix);
    }
    scrape_job::put_histograms(conversion, scrape, out);
    conversion.finish(scrape, &scrape_job::IRRELEVANT);
}

/// Each section exists once. Components with the same selector are merged by joining their namespaces. Otherwise the
/// first component is used.
fn merge_with_earlier(conversion: &mut Conversion, part: SourceSection<'_>, kind: SourceKind, out: &mut Map) {
    if !conversion.graph.sources.has(kind) {
        return;
    }
    let earlier = conversion.graph.sources.entry(kind).keys();
    if earlier.get("selector") != out.get("selector") {
        let what =
            format!("there is only one `{kind}`, and it uses the selector and namespaces of an earlier component");
        return conversion.lost(part, part.at, what, "write a selector that matches the objects of both");
    }
    if let (Some(Yaml::List(mut all)), Some(Yaml::List(more))) =
        (earlier.remove("namespaces"), out.remove("namespaces"))
    {
        let new: Vec<Yaml> = more.into_iter().filter(|name| !all.contains(name)).collect();
        all.extend(new);
        for section in [earlier, out] {
            section.put("namespaces", Yaml::List(all.clone()));
            section.order(&["namespaces"]);
        }
    }
}

/// Returns a label selector in the form of `kubectl -l`, unless it is empty or cannot be read.
fn selector(conversion: &mut Conversion, part: SourceSection<'_>) -> Option<Text> {
    let join = |texts: Vec<Text>| texts.into_iter().reduce(|all, next| all.join(Text::from(",")).join(next));
    let mut terms = Vec::new();
    match part.below("match_labels") {
        Some(labels) => {
            terms.extend(
                labels.body.0.iter().filter_map(|label| {
                    Some(Text::from(format!("{}=", label.name)).join(conversion.read(labels, label)?))
                }),
            )
        }
        // This reports a value that is not a map.
        None => drop(conversion.text(part, "match_labels")),
    }
    for expression in part.each("match_expression") {
        let [key, operator] = ["key", "operator"].map(|name| conversion.plain(expression, name).unwrap_or_default());
        match (operator.as_str(), join(conversion.texts(expression, "values"))) {
            ("In" | "NotIn", Some(values)) => {
                let start = Text::from(format!("{key} {} (", operator.to_ascii_lowercase()));
                terms.push(start.join(values).join(Text::from(")")));
            }
            ("Exists", _) => terms.push(Text::from(key)),
            ("DoesNotExist", _) => terms.push(Text::from(format!("!{key}"))),
            _ => {
                let what = format!("its condition on `{key}` could not be converted, so more objects are selected");
                conversion.lost(part, expression.at, what, "add it to `selector` manually");
            }
        }
    }
    let selector = join(terms)?;
    if selector.plain().is_none() && !can_be_unquoted(&selector) {
        let what = "its selector contains a variable that cannot be converted, so all objects are selected";
        conversion.lost(part, part.at, what, "set `selector` manually");
        return None;
    }
    Some(selector)
}
