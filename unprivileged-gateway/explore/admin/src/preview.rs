//! `POST /api/v1/config/diff`: previews what another configuration would change. Nothing is applied and no host is
//! contacted. `POST /api/v1/config/sample` previews what the active rules make of lines of a log.
//!
//! Environment variables come with the request, because a client could otherwise read this process's variables through
//! any key. The preview is an estimate: targets are predicted from those that are discovered now, and rules are tried
//! on recent records, which have already passed the active rules.

use crate::api_error::{ApiError, json};
use crate::changes::changes;
use crate::parameters::Query;
use crate::usage::causes::effect;
use crate::{AdminContext, App, blocking};
use api::parameters::SurveyRange;
use api::{DiffRequest, DiffResponse, DroppedShare, KeyChange, SampleRequest};
use axum::extract::State;
use axum::response::Response;
use config::{Config, Environment, Request, ScrapeSettings, SystemEnvironment};
use discovery::{Jobs, dry_run};
use http::StatusCode;
use model::labels::Labels;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use store::process::sample::{self, Sample};
use view::usage::Change;

/// The maximum size of a sample of a log.
const SAMPLE_TEXT_BYTES_MAX: usize = 512 << 10;
const SAMPLE_LINES_MAX: usize = 2_000;
/// The maximum of [`preview_bytes`].
const PREVIEW_BYTES_MAX: usize = 64 << 20;
/// The variables that are read from this process, because defaults depend on them.
const PUBLIC_VARIABLES: [&str; 7] =
    ["HOSTNAME", "K8S_NODE_NAME", "HOME", "PATH", "STATE_DIRECTORY", "XDG_STATE_HOME", "BULKHEAD_PROBE_SOCKET"];

/// The configuration to preview, which also provides its environment.
struct Candidate(DiffRequest);

impl Environment for Candidate {
    fn variable(&self, name: &str) -> Option<String> {
        if PUBLIC_VARIABLES.contains(&name) {
            SystemEnvironment.variable(name)
        } else {
            self.0.variables.get(name).cloned()
        }
    }

    fn host_name(&self) -> Option<String> {
        SystemEnvironment.host_name()
    }

    fn memory_limit(&self) -> Option<u64> {
        SystemEnvironment.memory_limit()
    }

    fn exists(&self, path: &std::path::Path) -> bool {
        SystemEnvironment.exists(path)
    }
}

pub(super) async fn diff(
    State(app): State<Arc<App>>,
    _: Query<()>,
    body: axum::body::Bytes,
) -> Result<Response, ApiError> {
    let candidate = serde_json::from_slice(&body)
        .map(Candidate)
        .map_err(|e| ApiError::bad(format!(r#"the request body must be {{"files": [[NAME, TEXT]]}}: {e}"#)))?;
    let permit = app.wal_searches.clone().acquire_owned().await;
    let own = app.clone();
    let (mut response, change) = blocking(move || {
        let _permit = permit;
        preview(&own.parts, &candidate)
    })
    .await??;
    if let Some(change) = change {
        let (effect, sums) = effect(&app, &SurveyRange::default(), change).await?;
        response.drops.extend(sums.drops());
        response.effect = Some(effect);
    }
    Ok(json(StatusCode::OK, &response))
}

pub(super) async fn sample(
    State(app): State<Arc<App>>,
    _: Query<()>,
    body: axum::body::Bytes,
) -> Result<Response, ApiError> {
    let request: SampleRequest = serde_json::from_slice(&body)
        .map_err(|e| ApiError::bad(format!(r#"the request body must be {{"text": LINES}}: {e}"#)))?;
    if request.text.len() > SAMPLE_TEXT_BYTES_MAX || request.text.lines().count() > SAMPLE_LINES_MAX {
        let kib = SAMPLE_TEXT_BYTES_MAX >> 10;
        let why = format!("the sample has more than {SAMPLE_LINES_MAX} lines or {kib} KiB; use `gateway parse` for it");
        return Err(invalid_config(why));
    }
    let permit = app.wal_searches.clone().acquire_owned().await;
    blocking(move || {
        let _permit = permit;
        let SampleRequest { text, source, parse } = &request;
        let sample = Sample { text: text.as_bytes(), source: source.as_deref(), parse: parse.as_deref() };
        let records = sample::records(&app.parts.wal.store()?.1, &sample, telemetry::now_ns());
        Ok(json(StatusCode::OK, &records.map_err(invalid_config)?))
    })
    .await?
}

fn invalid_config(why: impl ToString) -> ApiError {
    ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, why.to_string())
}

fn preview(parts: &AdminContext, candidate: &Candidate) -> Result<(DiffResponse, Option<Change>), ApiError> {
    let (_, old) = parts.wal.store()?;
    let status = parts.reloads.status();
    let request = Request { overrides: status.overrides.clone(), ..Request::default() };
    let loaded = config::load_with_texts(&request, &candidate.0.files, candidate).map_err(invalid_config)?;
    let new = &loaded.config;
    if preview_bytes(new) > PREVIEW_BYTES_MAX {
        let mib = PREVIEW_BYTES_MAX >> 20;
        return Err(invalid_config(format!(
            "the configuration is valid, but a preview of its jobs and targets would need more than {mib} MiB; \
             compare the output of `gateway config print` instead"
        )));
    }
    let (_, needs_restart) = config::restart_only::retain_fixed(&old, new.clone());
    let found = discovered(&parts.targets.registry.jobs());
    let [before, after] = [&*old, new].map(|config| {
        dry_run::jobs(&config.scrape.clone().unwrap_or_default(), &found, &Default::default()).map_err(invalid_config)
    });
    let before = urls(&before?);
    let after = after?;
    let changes = changes(&status.active.explain, &loaded.explain(), &needs_restart);
    let is_discovery = |change: &KeyChange| {
        let predicted = ["scrape.static", "scrape.self", "scrape.host", "scrape.containers"];
        change.path.starts_with("scrape.") && !predicted.iter().any(|key| change.path.starts_with(key))
    };
    let drops = dropped_series(parts, &after);
    let is_removed = |stage: &config::Stage| !new.process.contains(stage);
    let sampling = |config: &Config| config.send.sampled().map(|(_, _, sampling)| sampling.clone()).collect::<Vec<_>>();
    let notes = [
        (
            changes.iter().any(is_discovery),
            "targets of monitors, and of files and pods that are not discovered yet, are not predicted",
        ),
        (
            old.process.iter().any(is_removed),
            "what a removed or changed stage has dropped is not stored, so its return is not predicted",
        ),
        (sampling(&old) != sampling(new), "tail sampling is not predicted here; use `gateway sampling`"),
    ];
    let response = DiffResponse {
        notes: notes.into_iter().filter(|(applies, _)| *applies).map(|(_, note)| note.to_owned()).collect(),
        effect: None,
        changes,
        is_same: *old == *new,
        needs_restart: needs_restart.into_iter().map(Into::into).collect(),
        targets_won: only_in(&urls(&after), &before),
        targets_lost: only_in(&before, &urls(&after)),
        drops,
    };
    Ok((response, Change::between(&old, new)))
}

/// Estimates the memory of a preview. It lists every default of a job or destination, compiles every rule, and gives
/// every target a copy of its job's labels.
fn preview_bytes(config: &Config) -> usize {
    const ENTRY_BYTES: usize = 16 << 10;
    const RULE_BYTES: usize = 4 << 10;
    const TEXT_BYTES: usize = 32;
    let job_bytes = |job: &ScrapeSettings, targets: usize| {
        let labels = job.labels.iter().flat_map(|(name, value)| [name, value]);
        let params = job.params.iter().flat_map(|(name, values)| values.iter().flat_map(move |value| [name, value]));
        let written = job.relabel.iter().flat_map(|rule| [&rule.target_label, &rule.replacement]);
        let texts = labels.chain(params).chain(written).chain([&job.path]);
        let target_bytes = 512 + texts.map(|text| TEXT_BYTES + 2 * text.len()).sum::<usize>();
        ENTRY_BYTES + RULE_BYTES * (job.relabel.len() + job.metric_relabel.len()) + targets * target_bytes
    };
    let jobs = config.scrape.iter().flat_map(|scrape| {
        let listed = scrape.listed.values().map(|job| job_bytes(&job.requested, job.targets.len()));
        let discovered = scrape.jobs().filter(|(section, ..)| *section != "static");
        listed.chain(discovered.map(|(.., job)| job_bytes(job, 0)))
    });
    jobs.sum::<usize>() + ENTRY_BYTES * config.send.all().count()
}

fn discovered(jobs: &Jobs) -> Vec<Labels> {
    let all = jobs.values().flat_map(|job| {
        job.targets.iter().map(|target| &target.discovered).chain(job.dropped.iter().map(|dropped| &dropped.discovered))
    });
    // Omit the job's current defaults, which would override the new ones.
    all.map(|target| {
        let mut labels = Default::default();
        target.source.describe(&mut labels);
        labels.finish()
    })
    .collect()
}

/// Returns the URL and the job of each target.
fn urls(jobs: &Jobs) -> BTreeSet<(String, Arc<str>)> {
    jobs.values().flat_map(|job| job.targets.iter().map(|target| (target.url(), job.id.clone()))).collect()
}

/// The URLs are masked after the comparison, because targets may differ in a parameter alone.
fn only_in(these: &BTreeSet<(String, Arc<str>)>, others: &BTreeSet<(String, Arc<str>)>) -> Vec<String> {
    these.difference(others).map(|(url, job)| format!("{} ({job})", config::mask_url(url))).collect()
}

fn dropped_series(parts: &AdminContext, jobs: &Jobs) -> Vec<DroppedShare> {
    let identity = |labels: &Labels| ["job", "instance"].map(|name| labels.get(name).to_owned());
    let with_rules = jobs.values().filter(|job| !job.settings.metric_relabel.is_empty());
    let by_target: HashMap<_, _> =
        with_rules.flat_map(|job| job.targets.iter().map(move |target| (identity(&target.labels), job))).collect();
    let mut counts = BTreeMap::<_, (u64, u64)>::new();
    for view in parts.view.iter().filter(|_| !by_target.is_empty()) {
        view.each_series(|labels| {
            // The synthetic series of a scrape are not relabelled.
            let is_synthetic = labels.get("__name__") == "up" || labels.get("__name__").starts_with("scrape_");
            if let Some(job) = by_target.get(&identity(&labels)).filter(|_| !is_synthetic) {
                let (dropped, of) = counts.entry(&job.id).or_default();
                *dropped += u64::from(!job.settings.metric_relabel.apply(&mut labels.edit()));
                *of += 1;
            }
        });
    }
    counts
        .into_iter()
        .map(|(job, (dropped, of))| DroppedShare {
            by: format!("metric_relabel of {job}, applied to its series"),
            dropped,
            of,
        })
        .collect()
}
