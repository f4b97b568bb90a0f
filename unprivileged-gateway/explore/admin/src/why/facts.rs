//! Gathers what this node knows about the records of a question.
//!
//! Limitations: the quarantine knows an item's records only by their labels and their first frame, so a rejected item
//! may have records of other senders too. Only its newest [`REJECTED_ITEMS_MAX`] items are looked at. Samples are not
//! tested against the rules of their destinations.

use super::question::{Question, Subject, has_label_value, mentions};
use crate::api_error::ApiError;
use crate::{App, blocking, problems};
use api::{Problem, QuarantineItem, WhyArrival, WhyDestination, WhyFacts, WhyInput, WhyPod};
use config::Config;
use http::StatusCode;
use model::drop_rule::DropRule;
use model::signal::Signal;
use pods::object::Pod;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use store::release::Trail;
use telemetry::problems::Kind;
use telemetry::{DestinationState, DestinationStatus, StatusSnapshot};
use view::disk::Storage;

/// It leaves time for the response to another node.
const SEARCH_TIME: Duration = Duration::from_secs(5);
const REJECTED_ITEMS_MAX: usize = 1_000;
const LISTED_MAX: usize = 10;

pub(super) async fn gather(app: &Arc<App>, question: Question) -> Result<WhyFacts, ApiError> {
    let deadline = Instant::now() + SEARCH_TIME;
    let snapshot = problems::current_snapshot(app).await?;
    let (store, config) = app.parts.wal.store()?;
    let releases = app.parts.wal.releases()?;
    let storage = Storage::of(&store, &config);
    let search = question.selection().map(|it| (app.parts.searcher.for_release(storage, it.clone()), it));
    let permit = app.wal_searches.clone().acquire_owned().await;

    let app = app.clone();
    blocking(move || {
        let _permit = permit;
        let trail = search.map(|(frames, selection)| releases.trail(&config, &selection, &frames, deadline));
        let trail = trail.transpose().map_err(|why| ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, why))?;
        let mut trail = trail.unwrap_or_default();
        trail.destinations.extend(destinations_of_metrics(&config));
        of_this_node(&app, &question, trail, &snapshot)
    })
    .await?
}

fn of_this_node(app: &App, question: &Question, trail: Trail, snapshot: &StatusSnapshot) -> Result<WhyFacts, ApiError> {
    let parts = &app.parts;
    let mut facts = WhyFacts { knows_pods: parts.pods.has_source(), stored: trail.stored, ..WhyFacts::default() };
    let hosts_pod = add_pods(app, question, &mut facts);
    add_targets(app, question, &mut facts);
    let services = add_arrivals(app, question, &mut facts);

    let depends_on_probe = hosts_pod || question.subject == Subject::File;
    let all = parts.telemetry.problems().list().problems.into_iter();
    facts.problems = all.filter(|it| is_relevant(it, question, depends_on_probe)).take(LISTED_MAX).collect();

    let items = parts.wal.quarantine(REJECTED_ITEMS_MAX, None)?.items;
    let is_of_question = |item: &&QuarantineItem| match question.subject {
        Subject::Trace(_) => trail.frames.iter().any(|(signal, seq)| *seq == item.seq && signal.name() == item.signal),
        _ if item.at_ms < question.from_ms => false,
        _ => has_label_value(&item.labels, &question.name) || services.iter().any(|it| mentions(&item.labels, it)),
    };
    let rejected = Vec::from_iter(items.iter().filter(is_of_question));

    facts.destinations = super::explain::merged(trail.destinations);
    for to in &mut facts.destinations {
        // The items are listed newest first.
        for item in rejected.iter().rev().filter(|item| item.destination == to.name && item.signal == to.signal) {
            to.rejected += item.records;
            to.rejection.clone_from(&item.text);
        }
        to.sent = to.sent.saturating_sub(to.rejected);
        if let Some(status) = snapshot.backends().find(|status| status.info.label() == to.name) {
            add_status(to, status);
        }
    }
    Ok(facts)
}

fn destinations_of_metrics(config: &Config) -> Vec<WhyDestination> {
    let destinations = config.send.all().filter(|(_, to)| to.signals().contains(&Signal::Metrics));
    let row = |(name, to): (&String, config::DestinationRef<'_>)| WhyDestination {
        name: format!("{}/{name}", to.kind()),
        signal: Signal::Metrics.to_string(),
        is_gateway: to.is_gateway(),
        ..WhyDestination::default()
    };
    destinations.map(row).collect()
}

fn add_status(to: &mut WhyDestination, status: &DestinationStatus) {
    let Some(ledger) = status.ledgers.iter().find(|ledger| ledger.signal.name() == to.signal) else { return };
    // Purged records have passed the cursor, and would otherwise look sent.
    let is_loss = |rule: &str| DropRule::from_name(rule).is_none_or(|it| it == DropRule::Purged || !it.is_intended());
    to.given_up = ledger.dropped.clone();
    to.given_up.retain(|rule, records| *records > 0 && is_loss(rule));

    let condition = &status.condition;
    let is_failing = !matches!(status.state, DestinationState::Ok | DestinationState::Idle)
        || condition.suspects.is_some()
        || !condition.failing_tenants.is_empty()
        || !condition.limited.is_empty();
    if is_failing && ledger.waiting.records > 0 {
        to.error = status.last_error.as_ref().map_or("no response", |error| &error.text).to_owned();
    }
}

/// Returns whether one of the pods is on this node.
fn add_pods(app: &App, question: &Question, facts: &mut WhyFacts) -> bool {
    if question.subject != Subject::Pod {
        return false;
    }
    let config = app.parts.reloads.status();
    let own_node = config.kubernetes_node.as_ref().unwrap_or(&app.parts.node.name);
    let is_asked = |pod: &Pod| *pod.meta.key.name == question.name && question.is_in_namespace(&pod.meta.key.namespace);
    let mut pods = app.parts.pods.all();
    pods.retain(|(pod, _)| is_asked(pod));
    // A pod of a StatefulSet has the name of its predecessor.
    if pods.iter().any(|(_, is_deleted)| !is_deleted) {
        pods.retain(|(_, is_deleted)| !is_deleted);
    }

    let mut hosts_pod = false;
    for (pod, is_deleted) in pods.into_iter().take(LISTED_MAX) {
        let (namespace, name) = (pod.meta.key.namespace.to_string(), question.name.clone());
        let phase = if is_deleted { "deleted".to_owned() } else { pod.phase.clone() };
        facts.pods.push(WhyPod { namespace, name, node: pod.node.to_string(), phase });
        if !is_deleted && *pod.node == **own_node {
            hosts_pod = true;
            facts.inputs.extend(app.parts.probe.iter().flat_map(|probe| probe.inputs_of(&pod)));
        }
    }
    hosts_pod
}

fn add_targets(app: &App, question: &Question, facts: &mut WhyFacts) {
    if question.subject != Subject::Target {
        return;
    }
    for active in app.parts.targets.watched() {
        let (url, last) = (active.target.masked_url(), active.last());
        if !question.is_of_target(&url, active.target.labels.get("pod")) || facts.inputs.len() == LISTED_MAX {
            continue;
        }
        let samples = crate::summary::counted(last.samples.scraped.into(), "sample");
        let (state, remedy) = match (&last.skipped, &last.error, last.begun_ms) {
            (Some(why), ..) => (format!("is skipped: {why}"), "give the gateway more CPU time, memory or WAL space"),
            (_, Some(error), _) => (format!("fails: {error}"), "repair the target or its job"),
            (.., None) => ("has not been scraped yet".to_owned(), "wait for one interval"),
            _ if last.samples.scraped == 0 => {
                ("responds without samples".to_owned(), "check its exporter and its path")
            }
            _ if last.samples.kept == 0 => {
                (format!("has {samples}, and its job drops all"), "change its `metric_relabel`")
            }
            _ => (format!("has {samples}, of which its job keeps {}", last.samples.kept), ""),
        };
        facts.inputs.push(WhyInput { name: format!("{url} of {}", active.job), state, remedy: remedy.to_owned() });
    }
}

/// Returns the sender's services as the labels of a quarantined item, which for OTLP has no others.
fn add_arrivals(app: &App, question: &Question, facts: &mut WhyFacts) -> BTreeSet<String> {
    let (senders, now_ms) = (app.parts.telemetry.senders(), telemetry::unix_ms());
    let mut services = BTreeSet::new();
    let mut arrivals = BTreeMap::<(String, Signal), WhyArrival>::new();
    senders.visit(|counts| {
        let sender = counts.sender();
        if !question.is_about(sender) {
            return;
        }
        if !sender.service.is_empty() && services.len() < LISTED_MAX {
            services.insert(format!("service.name={}", sender.service));
        }

        let (source, signal) = (sender.source.to_owned(), counts.signal);
        let new =
            WhyArrival { source: source.clone(), signal: signal.to_string(), idle_ms: u64::MAX, ..Default::default() };
        let sum = arrivals.entry((source, signal)).or_insert(new);
        sum.stored += counts.stored;
        sum.idle_ms = sum.idle_ms.min(now_ms.saturating_sub(counts.last_ms));
        for drops in counts.dropped.iter().filter(|drops| drops.last_ms >= question.from_ms) {
            *sum.dropped.entry(drops.rule.to_string()).or_default() += drops.records;
        }
    });

    facts.arrivals = arrivals.into_values().collect();
    facts.lacks_arrivals = senders.was_full_since(question.from_ms);
    services
}

fn is_relevant(problem: &Problem, question: &Question, depends_on_probe: bool) -> bool {
    match Kind::from_name(&problem.kind) {
        Some(Kind::WalFull | Kind::WalClosed) => true,
        Some(Kind::ProbeDisconnected | Kind::ProbeStalled | Kind::FilesBehind) => depends_on_probe,
        Some(Kind::PatternUnmatched) if question.subject == Subject::File => {
            let directory = |path: &str| path.rsplit_once('/').map(|(directory, _)| directory.to_owned());
            directory(&problem.subject) == directory(&question.name)
        }
        Some(
            Kind::FileSkipped
            | Kind::FileDamaged
            | Kind::ContainerUnread
            | Kind::ProbeDataLost
            | Kind::SenderRefused
            | Kind::SourceSilent
            | Kind::MetricsIncomplete,
        ) => [&problem.subject].into_iter().chain(&problem.examples).any(|it| question.is_named_in(it)),
        _ => false,
    }
}
