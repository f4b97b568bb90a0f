//! Converts the configuration of the OpenTelemetry Collector.
//!
//! A component that no pipeline uses is skipped. Each exporter gets only the receivers of its pipelines. Receivers and
//! exporters that are not built in stay in a Collector [`beside`] the gateway.

mod archives;
mod beside;
mod exporters;
mod pipelines;
mod receivers;
mod routing;

use crate::conversion::{Conversion, SourceSection, slug};
use crate::features::kubernetes::{attributes, metadata};
use crate::features::log_sources::Sources;
use crate::features::log_sources::marks::INDISTINCT;
use crate::features::process::otel;
use crate::features::process::scope::RecordSource;
use crate::features::{connectors, count, filelog, kafka, ports, tail_sampling};
use crate::graph::{Destination, Flow, Signal, SourceName, Tests};
use crate::read::input::Document;
use crate::source::Position;
use crate::value::{Body, Piece, Setting, Text, Value, as_text};
use beside::Collector;
use exporters::{add_destination, exporter, otlp_destination};
use pipelines::{Path, Pipeline};
use receivers::receiver;
use std::collections::{BTreeMap, BTreeSet};

/// The receivers whose metrics are series in the gateway.
const SERIES_RECEIVERS: [&str; 5] =
    ["prometheus", "hostmetrics", "host_metrics", "prometheusremotewrite", "prometheus_remote_write"];

/// Exporters that send nothing.
const LOCAL: [&str; 3] = ["debug", "logging", "nop"];

/// The maximum number of components in one file.
const COMPONENTS_MAX: usize = 1_000;

/// The extensions whose work the gateway does itself.
const EXTENSIONS: [(&str, &str); 4] = [
    ("file_storage", "is replaced by `storage`, and by the state directory of the probe"),
    ("memory_ballast", "is not needed"),
    ("pprof", "is not needed"),
    ("zpages", "is replaced by the web UI"),
];

pub(crate) fn convert(conversion: &mut Conversion, documents: &[Document]) {
    for (at, body) in documents {
        whole(conversion, SourceSection { id: "collector", at: *at, body });
    }
}

/// An entry of `receivers`, `processors`, `exporters`, `connectors` or `extensions`.
struct Component<'a> {
    id: String,
    entry: &'a Setting,
    body: &'a Body,
}

impl Component<'_> {
    fn part(&self) -> SourceSection<'_> {
        SourceSection { id: &self.id, at: self.entry.at, body: self.body }
    }
}

fn components<'a>(root: SourceSection<'a>, list: &str, empty: &'a Body) -> Vec<Component<'a>> {
    let one = |entry: &'a Setting| Component {
        id: format!("{list}.{}", entry.name),
        entry,
        body: entry.body().unwrap_or(empty),
    };
    root.below(list).into_iter().flat_map(|all| &all.body.0).map(one).collect()
}

fn whole(conversion: &mut Conversion, root: SourceSection<'_>) {
    let empty = Body::default();
    let all = ["receivers", "processors", "exporters", "connectors", "extensions"];
    let all = all.map(|list| components(root, list, &empty));
    if all.iter().map(Vec::len).sum::<usize>() > COMPONENTS_MAX {
        let what = format!("there are more than {COMPONENTS_MAX} components");
        return conversion.lose(root, what, "check that this is the right file");
    }
    let [receivers, processors, exporters, connectors, extensions] = &all;
    let pipelines = &pipelines::read(conversion, root);
    let paths = &pipelines::paths(conversion, root, pipelines);
    let (origins, file_logs, collector) = Default::default();
    let mut service = Service { root, processors, pipelines, paths, origins, file_logs, collector };
    for one in receivers {
        service.receiver(conversion, one);
    }
    let is_only_receiver = service.origins.len() == 1;
    for one in processors {
        service.processor(conversion, one);
    }
    for one in exporters {
        service.exporter(conversion, one);
    }
    for one in connectors {
        service.connector(conversion, one);
    }
    crate::features::kubernetes::pod_selection::write(conversion);
    operators(conversion, &service.file_logs, is_only_receiver);
    pipelines::processors(conversion, processors, paths, &service.origins);
    for one in connectors.iter().filter(|one| kind(&one.entry.name) == count::KIND) {
        pipelines::counter(conversion, one, paths, &service.origins);
    }
    if service.collector.is_empty() {
        own_metrics(conversion, root);
    }
    service.collector.write(conversion, root);
    for one in extensions {
        extension(conversion, one);
    }
    for one in all.iter().flatten() {
        one.entry.mark_used();
    }
    conversion.account_for(all.iter().flatten().map(Component::part));
    let lost = conversion.lost_parts();
    for path in paths.iter().filter(|path| !path.is_local()) {
        path.check_connections(conversion, root, &lost);
    }
    if let Some(service) = root.below("service") {
        service.body.take("extensions");
        conversion.finish(service, &[("telemetry", "is replaced by `/metrics` and the process log")]);
    }
    conversion.finish(root, &[]);
}

/// Returns whether a path avoids a processor, or ends at an exporter whose destination adds up deltas.
fn is_summed(path: &Path, processor: &String) -> bool {
    !path.processors.contains(processor)
        || path.is_local()
        || matches!(kind(&path.end), "prometheusremotewrite" | "prometheus_remote_write" | "prometheus")
}

/// The pipelines of one file, and what their components have become so far.
struct Service<'a> {
    root: SourceSection<'a>,
    processors: &'a [Component<'a>],
    pipelines: &'a [Pipeline],
    paths: &'a [Path],
    origins: BTreeMap<&'a str, RecordSource>,
    file_logs: Vec<(&'a Setting, Sources)>,
    collector: Collector,
}

impl<'a> Service<'a> {
    /// Returns the signals of the pipelines that have a component in this list. If there are none, it reports the
    /// component.
    fn signals(
        &self,
        conversion: &mut Conversion,
        one: &Component<'_>,
        list: fn(&Pipeline) -> &Vec<String>,
    ) -> Option<Vec<Signal>> {
        let part = one.part();
        let name = &one.entry.name;
        let has = |signal: &Signal| self.pipelines.iter().any(|one| one.signal == *signal && list(one).contains(name));
        let signals: Vec<_> = Signal::OF_OTLP.into_iter().filter(has).collect();
        if signals.is_empty() {
            conversion.unconnected(part, "no pipeline uses it");
            return None;
        }
        Some(signals)
    }

    /// Returns the positions of the exporters that a signal reaches from a receiver.
    fn ends(&self, receiver: &str, signal: Signal) -> BTreeSet<Position> {
        let own = self.paths.iter().filter(|path| path.receiver == receiver && path.signal == signal);
        own.filter(|path| !path.is_local()).map(|path| path.end_at).collect()
    }

    /// Returns whether a receiver can send to the gateway's OTLP listener without changing any route.
    fn can_share(&self, receiver: &str) -> bool {
        let is_otlp = |name: &&str| kind(name) == "otlp" || matches!(self.origins.get(name), Some(RecordSource::Otlp));
        let others: BTreeSet<&str> = self.paths.iter().map(|path| &*path.receiver).filter(is_otlp).collect();
        Signal::OF_OTLP.iter().all(|signal| {
            let own = self.ends(receiver, *signal);
            others.iter().all(|other| crate::features::beside::can_share(&own, &self.ends(other, *signal)))
        })
    }

    fn receiver(&mut self, conversion: &mut Conversion, one: &Component<'a>) {
        let Some(signals) = self.signals(conversion, one, |all| &all.receivers) else { return };
        let part = one.part();
        let name = &one.entry.name;
        let origin = if filelog::KINDS.contains(&kind(name)) {
            let sources = filelog::files(conversion, part, &slug(name));
            self.file_logs.push((one.entry, sources.clone()));
            Some(RecordSource::Lines(sources))
        } else if kind(name) == "kafka" {
            kafka::otel::receiver(conversion, part, &signals, &stem(name))
        } else {
            receiver(conversion, part, name, self.root, self.ends(name, Signal::Metrics))
        };
        let flow = |signal| Flow::new(part, signal, SourceName::Otlp, self.ends(name, signal));
        match &origin {
            Some(RecordSource::Otlp) => conversion.graph.flows.extend(Signal::OF_OTLP.map(flow)),
            Some(RecordSource::Kafka(id)) => {
                let of_kafka = |signal: &Signal| Flow { names: vec![id.source_name()], ..flow(*signal) };
                conversion.graph.flows.extend(signals.iter().map(of_kafka));
            }
            Some(RecordSource::Lines(sources)) => {
                sources.connect(&mut conversion.graph, part, &self.ends(name, Signal::Logs))
            }
            Some(_) => {}
            None if !self.can_share(name) => {
                let what = format!("`{}` is not built in, and has other exporters than the OTLP sources", kind(name));
                return conversion.lose(part, what, "keep its pipelines in a Collector");
            }
            None => {
                conversion.graph.flows.extend(signals.iter().copied().map(flow));
                for signal in signals {
                    self.collector.add_input(signal, name);
                }
                crate::features::beside::report(conversion, part, kind(name), beside::PROGRAM);
            }
        }
        self.origins.insert(name, origin.unwrap_or(RecordSource::Otlp));
    }

    /// Converts a processor, unless it becomes stages.
    fn processor(&self, conversion: &mut Conversion, one: &Component<'_>) {
        let part = one.part();
        let name = &one.entry.name;
        if self.signals(conversion, one, |all| &all.processors).is_none() {
            return;
        }
        if matches!(kind(name), "k8sattributes" | "k8s_attributes") {
            let target = |path: &Path| match self.origins.get(&*path.receiver)? {
                RecordSource::Otlp | RecordSource::SpanMetrics => Some(metadata::otlp_target(path.signal)),
                _ if filelog::KINDS.contains(&kind(&path.receiver)) => Some(metadata::POD_LOGS),
                _ => (kind(&path.receiver) == "prometheus").then_some(metadata::SCRAPES),
            };
            let passing = self.paths.iter().filter(|path| path.processors.contains(name));
            attributes::convert(conversion, part, &passing.filter_map(target).collect());
        } else if kind(name) == otel::DELTAS && self.paths.iter().all(|path| is_summed(path, name)) {
            otel::deltas(conversion, part);
        } else if kind(name) == tail_sampling::KIND {
            let is_sent =
                |path: &&Path| !path.is_local() && pipelines::position(self.root, "exporters", &path.end).is_some();
            if !self.paths.iter().filter(is_sent).any(|path| path.processors.contains(name)) {
                conversion.unconnected(part, "no exporter that sends gets its traces");
            }
        } else if !otel::is_known(kind(name)) && !otel::built_in(conversion, part, kind(name)) {
            let fix = crate::read::alloy::advice(&format!("otelcol.processor.{}", kind(name)));
            conversion.lose(part, format!("the processor `{}` is not supported", kind(name)), fix);
        }
    }

    fn exporter(&mut self, conversion: &mut Conversion, one: &Component<'_>) {
        let part = one.part();
        let name = &one.entry.name;
        let signals = self.signals(conversion, one, |all| &all.exporters);
        let Some(signals) = signals else { return };
        let is_series = |path: &Path| path.end_at == part.at && SERIES_RECEIVERS.contains(&kind(&path.receiver));
        let has_series = signals.contains(&Signal::Metrics) && self.paths.iter().any(is_series);
        let mut to = otlp_destination(part, name, signals, has_series);
        if !LOCAL.contains(&kind(name)) {
            self.put_sampling(conversion, name, &mut to);
        }
        if !exporter(conversion, part, name, to.clone(), self.root) {
            self.collector.add_output(name, &mut to);
            add_destination(conversion, part, to);
            crate::features::beside::report(conversion, part, kind(name), beside::PROGRAM);
        }
    }

    /// Gives the destination of an exporter the policies of the sampler before it.
    fn put_sampling(&self, conversion: &mut Conversion, exporter: &str, to: &mut Destination) {
        let paths: Vec<&Path> =
            self.paths.iter().filter(|it| it.end == exporter && it.signal == Signal::Traces).collect();
        let is_passed =
            |one: &&Component<'_>| paths.iter().flat_map(|it| it.samplers()).any(|it| *it == one.entry.name);
        let way = tail_sampling::Way {
            samplers: self.processors.iter().filter(is_passed).map(Component::part).collect(),
            has_bypass: paths.iter().any(|path| path.samplers().next().is_none()),
            has_later_steps: paths.iter().any(|path| path.has_steps_after_sampler()),
        };
        tail_sampling::put(conversion, &way, to);
    }

    fn connector(&mut self, conversion: &mut Conversion, one: &Component<'a>) {
        let part = one.part();
        let name = &one.entry.name;
        if self.signals(conversion, one, |all| &all.exporters).is_none() {
            return;
        }
        match (connectors::section_of(kind(name)), kind(name)) {
            (Some(section), _) => {
                let drops = |path: &Path| path.processors.iter().any(|name| connectors::drops_spans(kind(name)));
                let follows_drops = self.paths.iter().any(|path| path.end == *name && drops(path));
                connectors::convert(conversion, part, section, follows_drops);
                let flow = Flow::new(part, Signal::Metrics, SourceName::SpanMetrics, self.ends(name, Signal::Metrics));
                conversion.graph.flows.push(flow);
                self.origins.insert(name, RecordSource::SpanMetrics);
            }
            (_, count::KIND) => {
                conversion.graph.flows.push(Flow::new(
                    part,
                    Signal::Metrics,
                    SourceName::Process,
                    self.ends(name, Signal::Metrics),
                ));
                self.origins.insert(name, RecordSource::Otlp);
            }
            (_, "forward") => conversion.not_needed(part, "is not needed, because its data is routed automatically"),
            (_, "routing") if routing::convert(conversion, part, name, self.root, self.pipelines) => {}
            (_, "routing" | "failover" | "roundrobin") => {
                let what =
                    format!("the connector `{}` is not supported, so all its pipelines get all records", kind(name));
                conversion.lose(part, what, "select the records of each destination with `where`");
            }
            (_, other) => {
                let fix = crate::read::alloy::advice("otelcol.connector.");
                conversion.lose(part, format!("the connector `{other}` is not supported"), fix);
            }
        }
    }
}

/// Reports the port of the Collector's own metrics, unless they were turned off.
fn own_metrics(conversion: &mut Conversion, root: SourceSection<'_>) {
    let below = |body: &'_ Body, path: &str| {
        let (first, rest) = path.split_once('/')?;
        let mut value = &body.peek(first)?.value;
        for key in rest.split('/') {
            let body = if let Value::List(items) = value { items.first()?.value.body() } else { value.body() };
            value = &body?.peek(key)?.value;
        }
        as_text(value)
    };
    let setting = |path: &str| below(root.body, &format!("service/telemetry/metrics/{path}"));
    if setting("level").is_some_and(|level| level.opening().eq_ignore_ascii_case("none")) {
        return;
    }
    let of_reader = setting("readers/pull/exporter/prometheus/port").map(|port| port.opening().to_owned());
    let port = of_reader.or_else(|| port(&setting("address")?)).unwrap_or_else(|| "8888".to_owned());
    let part = SourceSection { id: "service.telemetry", ..root };
    ports::report_metrics(conversion, part, &port);
    ports::replace_targets(conversion, part, &port);
}

/// Returns the port at the end of an address.
fn port(address: &Text) -> Option<String> {
    let Piece::Words(end) = address.0.last()? else { return None };
    Some(end.rsplit_once(':')?.1.to_owned())
}

/// Reports an extension. One for authentication has been read if a converted component refers to it.
fn extension(conversion: &mut Conversion, one: &Component<'_>) {
    let part = one.part();
    let kind = kind(&one.entry.name);
    if kind.starts_with("health_check") || kind == "healthcheckv2" {
        let endpoint = part.body.peek("endpoint").and_then(|entry| as_text(&entry.value));
        ports::report_health(conversion, part, &endpoint.as_ref().and_then(port).unwrap_or_else(|| "13133".into()));
        conversion.without_effect(part, "the gateway has its own health checks");
    } else if let Some((_, why)) = EXTENSIONS.iter().find(|(name, _)| *name == kind) {
        conversion.without_effect(part, "the extension changes no record");
        conversion.not_needed(part, why);
    } else if one.entry.is_handled() {
        conversion.not_needed(part, "was merged into the components that use it");
    } else if kind.contains("auth") || ["headers_setter", "oidc"].contains(&kind) {
        conversion.unconnected(part, "no converted component uses it");
    } else {
        conversion.lose(part, format!("the extension `{kind}` is not supported"), "check whether it is still needed");
    }
}

/// Converts the operators of the `filelog` receivers. `is_only` says that there is a single receiver of any kind.
fn operators(conversion: &mut Conversion, receivers: &[(&Setting, Sources)], is_only: bool) {
    for (entry, sources) in receivers {
        let Some(body) = entry.body() else { continue };
        let part = SourceSection { id: &format!("receivers.{}", entry.name), at: entry.at, body };
        let is_own = receivers.iter().filter(|(_, other)| other.overlaps(sources)).nth(1).is_none();
        let pipeline = filelog::pipeline(conversion, part, slug(&entry.name), sources.clone(), is_own);
        let scope = if is_only { Some(Tests::new()) } else { sources.selector(conversion) };
        pipeline.write(conversion, part, &scope.ok_or_else(|| INDISTINCT.to_owned()));
    }
}

/// Returns the type of a component, such as `otlp` for `otlp/2`.
fn kind(name: &str) -> &str {
    name.split('/').next().unwrap_or_default()
}

/// Returns the name of a component without its type, or its type if it has no name.
fn stem(name: &str) -> String {
    slug(name.split_once('/').map_or(name, |(_, name)| name))
}
