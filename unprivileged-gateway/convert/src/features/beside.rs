//! Connects the gateway to a program that runs beside it and does what is not built in.
//!
//! Such a part still counts as lost, because its data stops unless the operator starts that program. All connections
//! use loopback.

use crate::conversion::{Conversion, SourceSection};
use crate::features::log_sources::Sources;
use crate::graph::{Flow, Signal, SourceKind, SourceName};
use crate::report::ItemStatus;
use crate::value::Body;
use crate::yaml_output::{Map, Yaml};
use std::collections::BTreeSet;

/// The port at which the program receives the first destination's records. Further ones follow it.
const FIRST_PORT: usize = 14318;
/// The ID of an OTLP listener that exists only for the program.
pub(crate) const LISTENER: &str = "receive.otlp";
/// The comment on a listener that exists only for the program.
pub(crate) const NOTE: &str = "for the program that runs beside the gateway";
/// The URL of a `receive.loki` with its defaults.
pub(crate) const PUSH_URL: &str = "http://127.0.0.1:3500/loki/api/v1/push";

/// Reports a part that keeps running in `program`, with all its settings.
pub(crate) fn report(conversion: &mut Conversion, part: SourceSection<'_>, kind: &str, program: &str) {
    let instead = match kind.rsplit('.').next() {
        Some("jaeger" | "zipkin") => ", or let its senders use OTLP",
        _ => "",
    };
    let fix = format!("run it in {program} beside the gateway, with the commands of the report{instead}");
    conversion.lose(part, format!("`{kind}` is not built in"), fix);
    conversion.report.add(ItemStatus::Beside, part.at, part.id, "", "");
}

/// Reports a part that stays in the program because another one there needs it.
pub(crate) fn follows(conversion: &mut Conversion, part: SourceSection<'_>) {
    part.body.mark_all_used();
    conversion.changed(part, "it runs beside the gateway, together with a part that is not built in", "");
    conversion.report.add(ItemStatus::Beside, part.at, part.id, "", "");
}

/// Reports that the WAL does not protect what the gateway has sent to the program.
pub(crate) fn report_handover(conversion: &mut Conversion, part: SourceSection<'_>) {
    let what = "records count as delivered once the program beside the gateway has accepted them";
    conversion.changed(part, what, "give its exporters a persistent `sending_queue`");
}

/// Writes the keys of an OTLP destination that sends to the program, and returns the program's address.
pub(crate) fn destination(index: usize, out: &mut Map) -> String {
    let address = format!("127.0.0.1:{}", FIRST_PORT + index);
    out.put("protocol", Yaml::word("http"));
    out.put("endpoint", Yaml::text(format!("http://{address}")));
    address
}

/// Returns whether two sources can share `receive.otlp` for a signal, given the ends that it led to from each. No
/// destination can tell them apart, and a record that returned to the exporter which it came from would circle forever.
pub(crate) fn can_share<T: Ord>(one: &BTreeSet<T>, other: &BTreeSet<T>) -> bool {
    one.is_empty() || other.is_empty() || one == other
}

/// How the program reaches `receive.otlp`.
pub(crate) struct Listener {
    pub(crate) is_http: bool,
    pub(crate) url: String,
    /// What the operator must add to the program's exporter, if anything.
    pub(crate) missing: Option<&'static str>,
}

/// Returns the gateway's OTLP listener, and opens one if there is none. Call it after all sources.
pub(crate) fn otlp_listener(conversion: &mut Conversion) -> Listener {
    let graph = &mut conversion.graph;
    if !graph.sources.has(SourceKind::Otlp) {
        graph.sources.entry(SourceKind::Otlp).section.note(NOTE);
        // Without these flows, whatever else arrives at the new listener would go to every destination.
        let part = SourceSection { id: LISTENER, at: Default::default(), body: &Body::default() };
        let flows = &mut graph.flows;
        for signal in Signal::OF_OTLP {
            if !flows.iter().any(|flow| flow.signal == signal && flow.is_from(&SourceName::Otlp)) {
                flows.push(Flow::new(part, signal, SourceName::Otlp, BTreeSet::new()));
            }
        }
    }
    let section = graph.sources.entry(SourceKind::Otlp).keys();
    let is_http = section.has("http") || !section.has("grpc");
    let (key, default) = if is_http { ("http", "127.0.0.1:4318") } else { ("grpc", "127.0.0.1:4317") };
    let address = section.get(key).map_or(Some(default), Yaml::plain);
    let is_guarded = section.has("tls") || section.get("auth").is_some_and(|auth| auth.plain() != Some("none"));
    let missing = match address {
        None => Some("correct the address to that of `receive.otlp`, and add what its `tls` and `auth` require"),
        Some(_) => is_guarded.then_some("add the certificates and credentials that `receive.otlp` requires"),
    };
    let address = address.unwrap_or(default).replace("0.0.0.0:", "127.0.0.1:").replace("[::]:", "[::1]:");
    let scheme = if section.has("tls") { "https" } else { "http" };
    Listener { is_http, url: format!("{scheme}://{address}"), missing }
}

/// Opens `receive.loki` for the lines of a part. Returns `None` if another source has that listener, because stages and
/// destinations could not tell the lines of the two apart.
pub(crate) fn push_listener(conversion: &mut Conversion, part: SourceSection<'_>) -> Option<Sources> {
    if conversion.graph.sources.has(SourceKind::Push) {
        return None;
    }
    conversion.has_unknown_labels = true;
    Some(crate::features::log_sources::add(conversion, part, SourceKind::Push, Map::default()))
}
