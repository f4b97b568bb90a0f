//! Converts Promtail's configuration.
//!
//! Its sources become those of the probe and the gateway, with Loki as the
//! destination. A job's first parser becomes the `parse` of its sources, and its other stages become stages of
//! `process`, which all logs pass. If there are several jobs, these get a condition that matches only the job's lines.

use crate::connections;
use crate::conversion::{Conversion, SourceSection, slug};
use crate::features::kafka::{self, loki::Naming};
use crate::features::log_files;
use crate::features::log_sources::marks::INDISTINCT;
use crate::features::log_sources::{self, Sources, docker, journal, push, syslog};
use crate::features::process::context::StageContext;
use crate::features::process::lines::stage;
use crate::features::process::pipeline::Pipeline;
use crate::features::{access, beside, ports};
use crate::graph::{Destination, DestinationKind, FileSelection, Tests};
use crate::pod_sources::Reader;
use crate::read::input::Document;
use crate::source::Position;
use crate::value::{Setting, Text, as_text};
use crate::yaml_output::Map;
use std::collections::BTreeSet;

pub(crate) fn convert(conversion: &mut Conversion, documents: &[Document]) {
    let parts: Vec<_> = documents.iter().map(|(at, body)| SourceSection { id: "promtail", at: *at, body }).collect();
    let Some(first) = parts.first().copied() else { return };
    let server = first.body.peek("server").and_then(Setting::body);
    let port = server.and_then(|server| as_text(&server.peek("http_listen_port")?.value));
    conversion.own_port = port.filter(|port| port.plain() != Some("0"));
    if let Some(port) = conversion.own_port.as_ref().and_then(Text::plain).map(str::to_owned) {
        let server = SourceSection { id: "server", ..first };
        ports::report_health(conversion, server, &port);
        ports::report_metrics(conversion, server, &port);
    }
    instances(conversion, &parts, None);
    if let Some(url) = conversion.send_to.take() {
        send_to(conversion, first, &url);
    } else if parts.iter().all(|part| clients(*part).next().is_none()) {
        let fix = "pass the value of Promtail's `-client.url` as `--send-to URL`";
        conversion.lost(first, Position::default(), "it has no client, so the result has no destination", fix);
    }
}

/// Adds the client that Promtail had as a flag, which gets the lines of all jobs.
fn send_to(conversion: &mut Conversion, part: SourceSection<'_>, url: &str) {
    let mut out = Map::default();
    access::put_given_url(conversion, part, url, "/loki/api/v1/push", &mut out);
    conversion.add_destination(part, Destination::new(DestinationKind::Loki, "default", part.at, out));
    for flow in &mut conversion.graph.flows {
        flow.to.insert(part.at);
    }
}

/// Returns the clients of a configuration.
pub(crate) fn clients(part: SourceSection<'_>) -> impl Iterator<Item = SourceSection<'_>> {
    part.each("clients").chain(part.each("client"))
}

/// Converts whole configurations of Promtail, of which Grafana Agent has several in one file. One that has no clients
/// uses those of `global`, or else those of the others.
pub(crate) fn instances(conversion: &mut Conversion, all: &[SourceSection<'_>], global: Option<SourceSection<'_>>) {
    for client in global.iter().chain(all).flat_map(|part| clients(*part)) {
        send(conversion, client);
    }
    let has_other_sources = conversion.graph.sources.labelled().next().is_some();
    let mut jobs = Vec::new();
    let mut others = Vec::new();
    for part in all {
        let to = destinations(*part, all, global);
        for config in part.each("scrape_configs") {
            match OTHER_INPUTS.into_iter().find(|key| config.body.peek(key).is_some()) {
                Some(key) => others.push((config, key, to.clone())),
                None => jobs.push(job(conversion, config, to.clone())),
            }
        }
    }
    beside(conversion, &others);
    crate::features::kubernetes::pod_selection::write(conversion);
    // The condition for one set of files depends on the labels of all others, which the stages may set.
    let pipelines: Vec<Pipeline> = jobs.iter().map(|job| pipeline(conversion, job, &jobs)).collect();
    for (job, pipeline) in jobs.iter().zip(pipelines).filter(|(_, pipeline)| !pipeline.is_empty()) {
        let is_all = jobs.len() == 1 && !has_other_sources && others.is_empty();
        let scope = if is_all { Some(Tests::new()) } else { job.sources.selector(conversion) };
        pipeline.write(conversion, job.part(), &scope.ok_or_else(|| INDISTINCT.to_owned()));
        conversion.graph.tenants.bind(&job.to.iter().map(|to| (job.config.at, *to)).collect());
    }
    let irrelevant = [
        ("server", "is replaced by `http`, on port 12345"),
        ("positions", log_files::POSITIONS),
        ("target_config", "is not needed"),
        ("options", "is not needed"),
        ("global", "is not needed"),
        ("tracing", "is not needed, because the gateway's own spans are shown in the web UI"),
    ];
    for part in global.iter().chain(all) {
        if let Some(limits) = part.below("limits_config") {
            conversion.finish_with(
                limits,
                &[("max_streams", "is not needed")],
                "add a `quota` or a `drop` stage to `process`",
            );
        }
        conversion.finish(*part, &irrelevant);
    }
}

const INPUTS: [&str; 8] = [
    "static_configs",
    "kubernetes_sd_configs",
    "docker_sd_configs",
    "journal",
    "syslog",
    "loki_push_api",
    "kafka",
    "azure_event_hubs",
];
/// The inputs that are not built in.
const OTHER_INPUTS: [&str; 5] = ["gelf", "gcplog", "cloudflare", "heroku_drain", "windows_events"];

/// Connects a Promtail that keeps running these whole jobs. Each has the key of its input, and its clients.
fn beside(conversion: &mut Conversion, jobs: &[(SourceSection<'_>, &str, BTreeSet<Position>)]) {
    let mut connected: Vec<String> = Vec::new();
    for (config, key, to) in jobs {
        let name = conversion.plain(*config, "job_name").unwrap_or_else(|| "default".to_owned());
        let part = SourceSection { id: &format!("job {name}"), ..*config };
        if let Some(sources) = connected.is_empty().then(|| beside::push_listener(conversion, part)).flatten() {
            sources.connect(&mut conversion.graph, part, to);
        } else if connected.is_empty() || *to != jobs[0].2 {
            conversion.lose(part, format!("`{key}` is not built in"), "keep this job in Promtail, with its clients");
            continue;
        }
        beside::report(conversion, part, key, "Promtail");
        connected.push(name);
    }
    if !connected.is_empty() {
        let about = format!("Restart Promtail with only the jobs `{}`, and with this client:", connected.join("`, `"));
        conversion.report.command(about, [format!("clients: [ {{ url: \"{}\" }} ]", beside::PUSH_URL)]);
    }
}

/// Returns the positions of the clients that one of the configurations sends to.
pub(crate) fn destinations(
    part: SourceSection<'_>,
    all: &[SourceSection<'_>],
    global: Option<SourceSection<'_>>,
) -> BTreeSet<Position> {
    let of = |parts: &[SourceSection<'_>]| parts.iter().flat_map(|part| clients(*part)).map(|to| to.at).collect();
    let mut candidates = [&[part][..], global.as_slice(), all].map::<_, BTreeSet<_>>(of).into_iter();
    candidates.find(|found| !found.is_empty()).unwrap_or_default()
}

fn send(conversion: &mut Conversion, part: SourceSection<'_>) {
    let name = conversion.plain(part, "name").filter(|name| !name.is_empty()).unwrap_or_else(|| "default".to_owned());
    let id = format!("client {name}");
    let part = SourceSection { id: &id, ..part };
    let mut out = Map::default();
    access::put_address(conversion, part, "url", &mut out, "url");
    conversion.put_text(part, "tenant_id", &mut out, "tenant");
    access::put_external_labels(conversion, part, &mut out);
    conversion.put_duration(part, "timeout", &mut out, "timeout");
    access::put_destination(conversion, part, &mut out);
    let irrelevant = [
        ("batchwait", "is not needed"),
        ("batchsize", "is not needed"),
        ("backoff_config", "is not needed, because the backlog is on disk and is retried indefinitely"),
        ("drop_rate_limited_batches", "is not needed, because rate-limited batches stay on disk and are retried"),
    ];
    conversion.finish(part, &irrelevant);
    conversion.add_destination(part, Destination::new(DestinationKind::Loki, &slug(&name), part.at, out));
}

/// A job and the sources that it reads.
struct Job<'a> {
    name: String,
    id: String,
    config: SourceSection<'a>,
    sources: Sources,
    /// The clients that it sends to.
    to: BTreeSet<Position>,
}

impl Job<'_> {
    fn part(&self) -> SourceSection<'_> {
        SourceSection { id: &self.id, ..self.config }
    }

    /// Returns whether no other job reads the same lines.
    fn is_sole_reader(&self, all: &[Job<'_>]) -> bool {
        all.iter().filter(|other| other.sources.overlaps(&self.sources)).nth(1).is_none()
    }
}

fn job<'a>(conversion: &mut Conversion, config: SourceSection<'a>, to: BTreeSet<Position>) -> Job<'a> {
    let name = conversion.plain(config, "job_name").unwrap_or_else(|| "default".to_owned());
    let id = format!("job {name}");
    let part = SourceSection { id: &id, ..config };
    let rules: Vec<SourceSection<'_>> = part.each("relabel_configs").collect();
    let mut sources = Sources::default();
    for group in part.each("static_configs") {
        group.body.take("targets");
        let Some(target) = group.below("labels") else { continue };
        sources.add(&log_files::target(conversion, part, target, &rules, FileSelection::default(), &slug(&name)));
    }
    for pods in part.each("kubernetes_sd_configs") {
        sources.add(&log_sources::picked_pods(conversion, part, pods, &rules, Reader::Files));
    }
    for found in part.each("docker_sd_configs") {
        // Promtail's job has no `labels`, so its settings are those of the discovery.
        sources.add(&docker::convert(conversion, found, found, &rules, &[]));
    }
    let stem = slug(&name);
    for inner in part.each("journal") {
        sources.add(&journal::loki(conversion, inner, &rules, &stem, None));
    }
    for inner in part.each("syslog") {
        sources.add(&syslog::loki(conversion, inner, &rules, &stem));
    }
    for inner in part.each("loki_push_api") {
        sources.add(&push::promtail(conversion, inner, &rules));
    }
    let naming = Naming { stem: &stem, default_group: "promtail" };
    for inner in part.each("kafka") {
        sources.add(&kafka::loki::kafka(conversion, inner, &rules, naming));
    }
    for inner in part.each("azure_event_hubs") {
        sources.add(&kafka::loki::event_hubs(conversion, inner, &rules, naming));
    }
    sources.connect(&mut conversion.graph, part, &to);
    for key in INPUTS.into_iter().filter(|key| part.body.peek(key).is_some()) {
        connections::check(conversion, part, "logs", &format!("promtail.{key}"), "clients");
    }
    let _pods = part.body.take("pod_path");
    Job { name, id, config, sources, to }
}

/// Reads the stages of a job.
fn pipeline(conversion: &mut Conversion, job: &Job<'_>, all: &[Job<'_>]) -> Pipeline {
    let part = job.part();
    let is_own = job.is_sole_reader(all);
    let mut context = StageContext::new(Pipeline::new(conversion, slug(&job.name), job.sources.clone(), is_own));
    for entry in part.each("pipeline_stages").flat_map(|inner| &inner.body.0) {
        stage(conversion, part, &entry.name, entry, &mut context);
    }
    conversion.finish(part, &[("file_watch_config", "is not needed")]);
    context.pipeline
}
