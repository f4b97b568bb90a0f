//! Converts Promtail's configuration.
//!
//! Its sources (files, the journal and pod logs) become those of the probe and the gateway, with Loki as the
//! destination. Its stages become stages of `process`, which all logs pass. If there are several jobs, each job's
//! stages therefore get a condition that matches only its lines.

use crate::conversion::{Conversion, SourceSection, slug};
use crate::process::lines::{StageContext, stage};
use crate::process::{Tests, exactly};
use crate::source::{Files, Position, SyntaxError};
use crate::value::Value;
use crate::yaml_output::{Map, Yaml};
use crate::{access, log_sources, yaml_input};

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
    let jobs: Vec<SourceSection<'_>> = all.iter().flat_map(|part| part.each("scrape_configs")).collect();
    // The condition for one set of files depends on all the others, so all sets are created first.
    let found: Vec<Found> = jobs.iter().map(|config| job(conversion, *config)).collect();
    crate::kubernetes::log_namespaces::write(conversion);
    jobs.iter().zip(&found).for_each(|(config, found)| pipeline(conversion, *config, found, jobs.len() == 1));
    let irrelevant = [
        ("server", "is replaced by `http`, on port 12345"),
        ("positions", "is not imported, so log files are read again from the beginning"),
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
    log_sources::external_labels(conversion, part, &mut out);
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

/// The sources that a job reads.
#[derive(Default)]
struct Found {
    name: String,
    pods: bool,
    journal: bool,
    /// The names of its sets below `logs.files`.
    sets: Vec<String>,
}

fn job(conversion: &mut Conversion, part: SourceSection<'_>) -> Found {
    let name = conversion.plain(part, "job_name").unwrap_or_else(|| "default".to_owned());
    let id = format!("job {name}");
    let part = SourceSection { id: &id, ..part };
    let rules: Vec<SourceSection<'_>> = part.each("relabel_configs").collect();
    let mut found = Found { name: name.clone(), ..Found::default() };
    for group in part.each("static_configs") {
        group.body.take("targets");
        let Some(target) = group.below("labels") else { continue };
        match log_sources::files(conversion, part, target, &rules, &slug(&name)) {
            log_sources::Found::Pods => {
                log_sources::pods(conversion, part);
                found.pods = true;
            }
            log_sources::Found::Files(set) => found.sets.push(set),
            log_sources::Found::Nothing => {}
        }
    }
    for pods in part.each("kubernetes_sd_configs") {
        log_sources::picked_pods(conversion, part, pods, &rules);
        found.pods = true;
    }
    if let Some(journal) = part.below("journal") {
        log_sources::journal(conversion, journal, &rules);
        found.journal = true;
    }
    let _pods = part.body.take("pod_path");
    found
}

/// Converts the stages of a job, with a condition that distinguishes its lines from those of other jobs.
fn pipeline(conversion: &mut Conversion, part: SourceSection<'_>, found: &Found, is_only: bool) {
    let id = format!("job {}", found.name);
    let part = SourceSection { id: &id, ..part };
    let chosen = if is_only { Ok(Tests::new()) } else { mark(conversion, found) };
    let mut pipeline =
        StageContext { stem: slug(&found.name), chosen: chosen.clone().unwrap_or_default(), ..StageContext::default() };
    for inner in part.each("pipeline_stages") {
        log_sources::not_unwrapped(conversion, part, inner.body.0.iter().filter(|_| !found.sets.is_empty()));
        for entry in &inner.body.0 {
            match (entry.name.as_str(), &entry.value, &chosen) {
                ("static_labels", Value::Map(labels), _) if !found.sets.is_empty() && !found.pods && !found.journal => {
                    entry.mark_used();
                    let labels = SourceSection { at: entry.at, body: labels, ..part };
                    found.sets.iter().for_each(|set| of_files(conversion, labels, set));
                }
                (kind, _, Err(why)) if !matches!(kind, "cri" | "docker") => {
                    entry.mark_used();
                    entry.value.body().iter().for_each(|body| body.mark_all_read());
                    conversion.lost(
                        part,
                        entry.at,
                        format!("the stage `{kind}` was not converted: {why}"),
                        log_sources::instead_of(kind),
                    );
                }
                (kind, ..) => stage(conversion, part, kind, entry, &mut pipeline),
            }
        }
    }
    conversion.finish(part, &[("file_watch_config", "is not needed")]);
}

fn mark(conversion: &mut Conversion, found: &Found) -> Result<Tests, String> {
    let unclear = || Err("its lines cannot be distinguished from those of other jobs".to_owned());
    match (&found.sets[..], found.pods, found.journal) {
        // Only lines of containers have a `stream`.
        ([], true, false) => Ok(vec![("stream".to_owned(), "stdout|stderr".to_owned())]),
        (sets @ [_, ..], false, false) => {
            let mut jobs = Vec::new();
            let files = conversion.out.at(&["logs", "files"]).clone();
            for (set, settings) in files.entries() {
                let labels = match settings {
                    Yaml::Map(settings) => settings.get("labels"),
                    _ => None,
                };
                let job = match labels {
                    Some(Yaml::Map(labels)) => match labels.get("job") {
                        Some(Yaml::Text(job)) => job.plain().map(str::to_owned),
                        _ => Some(set.to_owned()),
                    },
                    _ => Some(set.to_owned()),
                };
                jobs.push((sets.iter().any(|mine| mine == set), job));
            }
            let (mine, others): (Vec<_>, Vec<_>) = jobs.into_iter().partition(|(mine, _)| *mine);
            if mine.iter().any(|(_, job)| job.is_none() || others.iter().any(|(_, other)| other == job)) {
                return unclear();
            }
            let names: Vec<String> = mine.iter().filter_map(|(_, job)| job.as_deref()).map(exactly).collect();
            Ok(vec![("job".to_owned(), names.join("|"))])
        }
        _ => unclear(),
    }
}

/// Writes static labels for a set of files.
fn of_files(conversion: &mut Conversion, labels: SourceSection<'_>, set: &str) {
    for label in &labels.body.0 {
        if let Some(text) = conversion.read(labels, label) {
            conversion.out.at(&["logs", "files", set, "labels"]).put(&label.name, Yaml::Text(text));
        }
    }
}
