//! Converts Promtail's configuration.
//!
//! Its sources (files, the journal and pod logs) become those of the probe and the gateway, with Loki as the
//! destination. A job's first parser becomes the `parse` of its sources, and its other stages become stages of
//! `process`, which all logs pass. If there are several jobs, these get a condition that matches only the job's lines.

use crate::conversion::{Conversion, SourceSection, slug};
use crate::log_files::{self, Selection};
use crate::log_sources::{self, Sources};
use crate::process::Tests;
use crate::process::lines::{StageContext, stage};
use crate::process::pipeline::Pipeline;
use crate::source::{Files, Position, SyntaxError};
use crate::yaml_output::Map;
use crate::{access, external_labels, yaml_input};

pub(crate) fn convert(files: &Files) -> Result<Conversion, Vec<SyntaxError>> {
    let mut conversion = Conversion::default();
    for (at, input) in files.iter().enumerate() {
        let body = yaml_input::parse(&input.text, at, yaml_input::of_promtail).map_err(|error| vec![error])?;
        let part = SourceSection { id: "promtail", at: Position { file: at, byte: 0 }, body: &body };
        instances(&mut conversion, &[part]);
    }
    crate::derived_sections::sections(&mut conversion);
    Ok(conversion)
}

/// Converts whole configurations of Promtail, of which Grafana Agent has several in one file.
pub(crate) fn instances(conversion: &mut Conversion, all: &[SourceSection<'_>]) {
    for part in all {
        part.each("clients").chain(part.each("client")).for_each(|client| send(conversion, client));
    }
    let jobs = all.iter().flat_map(|part| part.each("scrape_configs"));
    let jobs: Vec<Job<'_>> = jobs.map(|config| job(conversion, config)).collect();
    crate::kubernetes::log_namespaces::write(conversion);
    // The condition for one set of files depends on the labels of all others, which the stages may set.
    let pipelines: Vec<Pipeline> = jobs.iter().map(|job| pipeline(conversion, job, &jobs)).collect();
    for (job, pipeline) in jobs.iter().zip(pipelines).filter(|(_, pipeline)| !pipeline.is_empty()) {
        let scope = if jobs.len() == 1 { Some(Tests::new()) } else { job.sources.mark(conversion) };
        let scope = scope.filter(|_| !job.sources.journal || job.is_sole_reader(&jobs));
        pipeline.write(conversion, job.part(), &scope.ok_or_else(|| log_sources::INDISTINCT.to_owned()));
    }
    let irrelevant = [
        ("server", "is replaced by `http`, on port 12345"),
        ("positions", log_files::POSITIONS),
        ("target_config", "is not needed"),
        ("limits_config", "is not needed, because the backlog is on disk"),
        ("options", "is not needed"),
        ("global", "is not needed"),
        ("tracing", "is not needed, because the gateway's own spans are shown in the web UI"),
    ];
    all.iter().for_each(|part| conversion.finish(*part, &irrelevant));
}

fn send(conversion: &mut Conversion, part: SourceSection<'_>) {
    let name = conversion.plain(part, "name").filter(|name| !name.is_empty()).unwrap_or_else(|| "default".to_owned());
    let id = format!("client {name}");
    let part = SourceSection { id: &id, ..part };
    let mut out = Map::default();
    access::put_address(conversion, part, "url", &mut out, "url");
    conversion.put_text(part, "tenant_id", &mut out, "tenant");
    external_labels::put(conversion, part, &mut out);
    conversion.put_duration(part, "timeout", &mut out, "timeout");
    access::put_destination(conversion, part, &mut out);
    let irrelevant = [
        ("batchwait", "is not needed"),
        ("batchsize", "is not needed"),
        ("backoff_config", "is not needed, because the backlog is on disk and is retried indefinitely"),
        ("drop_rate_limited_batches", "is not needed, because rate-limited batches stay on disk and are retried"),
    ];
    conversion.finish(part, &irrelevant);
    let all = conversion.out.at(&["send", "loki"]);
    let name = all.free(&slug(&name));
    all.put(&name, out);
    conversion.kept(part, &format!("send.loki.{name}"));
}

/// A job and the sources that it reads.
struct Job<'a> {
    name: String,
    id: String,
    config: SourceSection<'a>,
    sources: Sources,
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

fn job<'a>(conversion: &mut Conversion, config: SourceSection<'a>) -> Job<'a> {
    let name = conversion.plain(config, "job_name").unwrap_or_else(|| "default".to_owned());
    let id = format!("job {name}");
    let part = SourceSection { id: &id, ..config };
    let rules: Vec<SourceSection<'_>> = part.each("relabel_configs").collect();
    let mut sources = Sources::default();
    for group in part.each("static_configs") {
        group.body.take("targets");
        let Some(target) = group.below("labels") else { continue };
        sources.add(&log_files::target(conversion, part, target, &rules, Selection::default(), &slug(&name)));
    }
    for pods in part.each("kubernetes_sd_configs") {
        log_sources::picked_pods(conversion, part, pods, &rules);
        sources.pods = true;
    }
    if let Some(journal) = part.below("journal") {
        log_sources::journal(conversion, journal, &rules);
        sources.journal = true;
    }
    let _pods = part.body.take("pod_path");
    Job { name, id, config, sources }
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
