//! Tail sampling in the API: the decision about one trace, and what policies would keep of the stored traces (ADR 41).

use crate::api_error::{ApiError, json};
use crate::nodes::Gathering;
use crate::parameters::Query;
use crate::{App, blocking, release};
use ::sampling::message::Survey;
use ::sampling::{Judge, Rules, Summary};
use api::parameters::{DecisionParameters, Parameters, PreviewParameters, Scope};
use api::{NodeAnswer, SamplingPreview, TraceDecision, TraceDecisions, TraceState, TraceTotals};
use axum::body::Body;
use axum::extract::State;
use axum::response::Response;
use config::{CompiledSampling, TailSampling};
use http::StatusCode;
use model::signal::Signal;
use peers::query::Signals;
use prost::Message as _;
use std::sync::Arc;
use std::time::{Duration, Instant};
use store::sampling::{Journal, Sample};
use telemetry::unix_ms;
use view::disk::Storage;

const PREVIEW_PATH: &str = "/api/v1/sampling/preview";
const DEFAULT_RANGE_MS: u64 = 3_600_000;
/// A node reads its spans for this long, which leaves time for its response.
const READ_TIME: Duration = Duration::from_secs(6);
/// The clock of a span may be ahead of the gateway's by this much.
const SKEW_MS: u64 = 600_000;
/// The policy of a trace that only a release has sent.
const RELEASE_POLICY: &str = "_release";

/// Lets the samplers find the earlier records of a trace in the search index.
pub(super) fn offer_index(app: &Arc<App>) {
    let Ok(releases) = app.parts.wal.releases() else { return };
    // The index belongs to the store, so it must not keep the app alive.
    let weak = Arc::downgrade(app);
    let runtime = tokio::runtime::Handle::current();
    releases.samplers().set_index(Box::new(move |signal, log, traces| {
        let app = weak.upgrade();
        let search = runtime.spawn(async move {
            let app = app?;
            let (store, config) = app.parts.wal.store().ok()?;
            app.parts.searcher.frames_of_traces(Storage::of(&store, &config), signal, log, traces).await.ok()
        });
        Box::pin(async { search.await.ok().flatten() })
    }));
}

pub(super) async fn decisions(
    State(app): State<Arc<App>>,
    Query(query): Query<DecisionParameters>,
) -> Result<Response, ApiError> {
    let id = store::release::trace_id(&query.trace_id).map(u128::from_be_bytes);
    let id = id.ok_or_else(|| ApiError::bad("trace_id must have 32 hexadecimal digits, and must not be zero"))?;
    let ended_ms = query.ended_ms;
    let (store, config) = app.parts.wal.store()?;
    let releases = app.parts.wal.releases()?;
    let find = move || {
        let mut destinations = Vec::new();
        for status in store.telemetry().sampling().all() {
            let name = status.destination.split_once('/').map_or("", |(_, name)| name);
            let unreadable = |error| ApiError::busy(format!("cannot read the decisions: {error}"));
            let journal = Journal::open(releases.sampler_files(name)).map_err(unreadable)?;
            let wait =
                config.send.find(&status.destination).and_then(|to| Some(to.facts().tail_sampling?.decision_wait));
            let wait_ms = wait.unwrap_or_default().as_millis() as u64;
            // The journal has the times of the steady clock.
            let offset_ms = store.telemetry().clock().offset_ms();
            let since_ms =
                ended_ms.map_or(0, |at| at.saturating_sub(SKEW_MS + wait_ms).saturating_add_signed(offset_ms));
            let policy = journal.policy_of(id, since_ms).map_err(unreadable)?;
            let known_from_ms = journal.begun_ms().map_or(u64::MAX, |at| at.saturating_add_signed(-offset_ms));
            let state = match ended_ms {
                _ if policy.is_some() => TraceState::Sent,
                Some(at) if at > status.decided_until_ms => TraceState::Undecided,
                Some(at) if at + wait_ms >= known_from_ms => TraceState::NotChosen,
                _ => TraceState::Unknown,
            };
            destinations.push(TraceDecision { destination: status.destination, state, policy });
        }
        Ok::<_, ApiError>(destinations)
    };

    let mut destinations = blocking(find).await??;
    for decision in destinations.iter_mut().filter(|it| it.state == TraceState::NotChosen) {
        if release::has_sent(&app, &query.trace_id, &decision.destination).await {
            decision.state = TraceState::Sent;
            decision.policy = Some(RELEASE_POLICY.to_owned());
        }
    }
    Ok(json(StatusCode::OK, &TraceDecisions { destinations }))
}

pub(super) async fn preview(
    State(app): State<Arc<App>>,
    Query(query): Query<PreviewParameters>,
) -> Result<Response, ApiError> {
    let invalid =
        |why: &dyn std::fmt::Display| ApiError::bad(format!("settings must be a valid `tail_sampling`: {why}"));
    let settings: TailSampling = serde_json::from_str(&query.settings).map_err(|error| invalid(&error))?;
    let CompiledSampling { rules, summariser } = settings.compiled().map_err(|error| invalid(&error))?;
    let from_ms = query.from_ms.unwrap_or(unix_ms().saturating_sub(DEFAULT_RANGE_MS));
    let scope = query.scope.unwrap_or(Scope::Cluster);
    let releases = app.parts.wal.releases()?;
    let turn = app.wal_searches.clone().try_acquire_owned();
    let turn = turn.map_err(|_| ApiError::busy("too many searches are running; retry later"))?;
    let own = blocking(move || {
        let _turn = turn;
        let sample = releases.survey(&summariser.with_bytes(), from_ms, Instant::now() + READ_TIME);
        sample.map_err(|error| ApiError::busy(format!("cannot read the WAL of traces: {error}")))
    });
    if query.part {
        return Ok(Response::new(Body::from(own.await??.encode(unix_ms()).encode_to_vec())));
    }
    let passed = PreviewParameters { part: true, from_ms: Some(from_ms), ..query }.encode();
    let counted = Some(Signals::of(&[Signal::Traces]));
    let (sample, others) = tokio::join!(own, Gathering::begin(&app, scope, counted, PREVIEW_PATH, &passed));
    let mut sample = sample??;
    let mut nodes = vec![NodeAnswer { name: app.parts.node.name.clone(), ..NodeAnswer::default() }];
    if let Some(mut others) = others {
        while let Some((survey, _)) = others.next(|body| Survey::decode(body)).await {
            sample.merge(&survey);
        }
        nodes = others.nodes();
    }
    let preview = blocking(move || judge(&sample, rules)).await?;
    Ok(json(StatusCode::OK, &SamplingPreview { nodes, ..preview }))
}

/// Applies the policies to a sample, as the owner of that share of the traces would.
fn judge(sample: &Sample, rules: Rules) -> SamplingPreview {
    let one_in = 1 << sample.zeros;
    let add = |totals: &mut TraceTotals, summary: &Summary| {
        totals.traces += one_in;
        totals.spans += one_in * u64::from(summary.spans);
        totals.bytes += one_in * u64::from(summary.bytes);
    };
    let keeping = rules.policies.iter().filter(|policy| !policy.drops);
    let policies = keeping.map(|policy| (policy.name.clone(), TraceTotals::default())).collect();
    let mut preview = SamplingPreview { from_ms: u64::MAX, sampled_one_in: one_in, policies, ..Default::default() };
    let last_due_ms = unix_ms() + rules.give_up_ms();
    let mut judge = Judge::new(Rules { memory_bytes: usize::MAX, ..rules });
    for (id, summary, arrived_ms) in sample.traces.values().filter(|(.., at_ms)| *at_ms >= sample.from_ms) {
        add(&mut preview.all, summary);
        preview.from_ms = preview.from_ms.min(*arrived_ms);
        judge.add(*id, *summary, (*arrived_ms).min(unix_ms()));
    }
    judge.decide(last_due_ms, 1.0 / one_in as f64, &mut |_, summary, policy, _| {
        add(&mut preview.kept, summary);
        add(preview.policies.entry(policy.to_owned()).or_default(), summary);
    });
    preview.from_ms = if preview.all.traces == 0 { sample.from_ms } else { preview.from_ms };
    preview
}
