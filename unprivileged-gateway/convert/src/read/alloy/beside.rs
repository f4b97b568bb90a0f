//! Connects an Alloy that keeps running beside the gateway with the components that are not built in.
//!
//! Its sources send to the gateway, which then processes their records like all others. Unknown exporters get
//! their records from a destination.

use super::graph::{Component, ComponentGraph, is_output};
use super::state::{AlloyConversion, Beside};
use crate::conversion::Conversion;
use crate::features::beside;
use crate::features::exporters;
use crate::features::log_sources::Sources;
use crate::graph::Signal;
use crate::value::Text;
use crate::yaml_output::{Map, Yaml};

/// The address of Alloy's HTTP server. The gateway has taken over its default port.
const ADDRESS: &str = "127.0.0.1:12346";

/// Returns the label of a component in the new file, which has no modules. That of a module's component includes the
/// module, so that it stays unique.
fn label(component: &Component) -> String {
    let module = component.id.rsplit_once('/').map_or(String::new(), |(module, _)| format!("{module}_"));
    format!("{module}{}", component.label).replace(|c: char| !c.is_ascii_alphanumeric(), "_")
}

/// Returns the ID of a component in the new file.
fn id(component: &Component) -> String {
    format!("{}.{}", component.kind, label(component))
}

impl Beside {
    /// Keeps an exporter that has no standalone replacement, and returns the target at which Alloy serves its metrics.
    pub(super) fn exporter(
        &mut self,
        conversion: &mut Conversion,
        graph: &ComponentGraph,
        at: usize,
        job: Text,
    ) -> exporters::Targets {
        let component = &graph.components[at];
        let mut settings = Map::default();
        let mut labels = Map::default();
        self.keep(graph, at, false);
        beside::report(conversion, graph.part(at), &component.kind, "Alloy");
        exporters::report_unknown_instance(conversion, graph.part(at));
        settings.put("path", Yaml::text(format!("/api/v0/component/{}/metrics", id(component))));
        labels.put("job", Yaml::Text(job));
        (Text::from(ADDRESS), vec![(settings, labels)])
    }

    /// Adds a component and all that it refers to. `is_input` says that the gateway takes over its output.
    fn keep(&mut self, graph: &ComponentGraph, at: usize, is_input: bool) {
        let mut open = vec![at];
        while let Some(next) = open.pop() {
            if self.components.insert(next) {
                let is_output = |name: &str| is_input && ["forward_to", "output"].contains(&name);
                let settings = graph.components[next].body.0.iter().filter(|entry| !is_output(&entry.name));
                open.extend(settings.flat_map(|entry| graph.named_in(&entry.value)));
            }
        }
    }
}

/// Connects the sources that are not built in. Call it after all other sources.
pub(super) fn inputs(alloy: &mut AlloyConversion<'_>) {
    let graph = alloy.graph;
    for at in (0..graph.components.len()).filter(|at| is_output(&graph.components[*at]) && graph.has_source(*at)) {
        alloy.beside.keep(graph, at, false);
    }
    let mut pushing: Option<(usize, Sources)> = None;
    for at in graph.sources() {
        let part = graph.part(at);
        let kind = graph.components[at].kind.as_str();
        if alloy.done.contains(&at) || alloy.ends(at, None).is_empty() {
            continue;
        }
        let to = if kind.starts_with("otelcol.receiver.") {
            let ends = |at: usize| Signal::ALL.map(|signal| alloy.ends(at, Some(signal)));
            let is_otlp = |at: &&usize| {
                graph.components[**at].kind.starts_with("otelcol.receiver.") && !alloy.log_sources.contains_key(at)
            };
            let own = ends(at);
            let mut others = alloy.done.iter().filter(is_otlp).map(|other| ends(*other));
            if !others.all(|other| own.iter().zip(&other).all(|(own, other)| beside::can_share(own, other))) {
                continue;
            }
            alloy.beside.exports_otlp = true;
            "the exporter below"
        } else if kind.starts_with("loki.source.") {
            // Sources can share the listener only if their lines took the same way.
            let sources = match &pushing {
                Some((first, sources)) => graph.have_same_successors(*first, at).then(|| sources.clone()),
                None => beside::push_listener(&mut alloy.conversion, part),
            };
            let Some(sources) = sources else { continue };
            pushing.get_or_insert((at, sources.clone()));
            alloy.log_sources.insert(at, sources);
            "loki.write.bulkhead.receiver"
        } else {
            continue;
        };
        alloy.done.insert(at);
        alloy.beside.keep(graph, at, true);
        alloy.beside.lines.push(format!("// Let {} send only to {to}.", id(&graph.components[at])));
        beside::report(&mut alloy.conversion, part, kind, "Alloy");
    }
    if pushing.is_some() {
        let url = format!("  endpoint {{ url = {:?} }}", beside::PUSH_URL);
        alloy.beside.lines.extend(["loki.write \"bulkhead\" {".to_owned(), url, "}".to_owned()]);
    }
}

/// Completes the destination that a component becomes.
pub(super) fn output(alloy: &mut AlloyConversion<'_>, at: usize, out: &mut Map) {
    let part = alloy.part(at);
    let graph = alloy.graph;
    let address = beside::destination(alloy.beside.outputs, out);
    alloy.beside.outputs += 1;
    let lines = &mut alloy.beside.lines;
    lines.push(format!("otelcol.receiver.otlp \"from_bulkhead_{}\" {{", alloy.beside.outputs));
    lines.extend([format!("  http {{ endpoint = {address:?} }}"), "  output {".to_owned()]);
    let input = id(&graph.components[at]);
    lines.extend(graph.arriving(at).map(|signal| format!("    {} = [{input}.input]", signal.word())));
    lines.extend(["  }", "}"].map(str::to_owned));
    beside::report(&mut alloy.conversion, part, &graph.components[at].kind, "Alloy");
    beside::report_handover(&mut alloy.conversion, part);
}

/// Adds its file and its command to the report. Call it after the flows of all sources have been recorded.
pub(super) fn write(alloy: &mut AlloyConversion<'_>) {
    let Beside { components, mut lines, exports_otlp, .. } = std::mem::take(&mut alloy.beside);
    if exports_otlp {
        let listener = beside::otlp_listener(&mut alloy.conversion);
        lines.extend(listener.missing.map(|missing| format!("// To do: {missing}.")));
        lines.push(format!("otelcol.exporter.{} \"bulkhead\" {{", if listener.is_http { "otlphttp" } else { "otlp" }));
        lines.extend(["  client {".to_owned(), format!("    endpoint = {:?}", listener.url)]);
        lines.extend(listener.url.starts_with("http:").then(|| "    tls { insecure = true }".to_owned()));
        lines.extend(["  }", "}"].map(str::to_owned));
    }
    if components.is_empty() {
        return;
    }
    let kept = components.iter().map(|at| &alloy.graph.components[*at]);
    let renamed = kept.clone().filter(|one| one.id.contains('/')).flat_map(|one| {
        let first = format!("// Copy {} out of its module as {} {:?},", one.id, one.kind, label(one));
        [first, "// with values in place of its arguments, and with the new names of what it refers to.".to_owned()]
    });
    lines.splice(..0, renamed);
    let names = Vec::from_iter(kept.map(|one| one.id.as_str())).join("`, `");
    let end = if lines.is_empty() { "." } else { ", and add this:" };
    let about = format!("Copy `{names}` from the old configuration to `beside.alloy`{end}");
    let report = &mut alloy.conversion.report;
    report.command(about, lines);
    report.command(
        "Restart Alloy with that file. The gateway has taken over the port 12345.",
        [format!("alloy run --server.http.listen-addr={ADDRESS} beside.alloy")],
    );
}
