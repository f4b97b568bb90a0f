//! Starts the components that no reload changes. The supervisor restarts each of them after a failure.

use crate::certificates;
use crate::reload::{Parts, SharedServices};
use arc_swap::ArcSwap;
use component::{MakeTasks, PrepareError, Task};
use config::Config;
use peers::edge::receive::Listener;
use peers::fleet::Reporter;
use std::sync::Arc;
use store::enrich::remembered::RememberedPods;
use tokio_util::sync::CancellationToken;
use view::View;
use view::reader::Readers;

/// What most of these components need.
#[derive(Clone)]
pub(crate) struct Context {
    pub(crate) services: SharedServices,
    pub(crate) config: Arc<ArcSwap<Config>>,
}

pub(crate) fn start(
    parts: &mut Parts,
    context: &Context,
    view: Option<View>,
    remembered: Option<RememberedPods>,
    hand_over_listener: Option<Listener>,
) -> Result<(), PrepareError> {
    let mut start = |name, tasks| parts.supervisor.start_background(name, tasks);
    start("span metrics", one_task(&parts.derived_metrics, |metrics, stop| metrics.run(stop)))?;
    start("storage limits", one_task(context, enforce_storage_limits))?;
    start("certificate expiry", one_task(context, watch_certificates))?;
    start("list of nodes", one_task(context, keep_roster))?;
    start("list of edges", one_task(context, keep_edges))?;
    start("fleet reports", one_task(context, report_to_fleet))?;

    if let Some(remembered) = remembered {
        start("remembered pods", one_task(&remembered, RememberedPods::run))?;
    }
    if let Some(listener) = hand_over_listener {
        start("hand-over listener", one_task(&listener, Listener::serve))?;
    }

    let SharedServices { storage, searcher, .. } = &context.services;
    let readers = Readers::new(
        context.config.clone(),
        storage.store.clone(),
        storage.derived.clone(),
        view.clone(),
        searcher.clone(),
    );
    if readers.has_work() {
        let name = if view.is_some() { "local_view" } else { "search index" };
        start(name, Box::new(move |stop| readers.tasks(&stop)))?;
    }
    if let Some(view) = view {
        start("own traces", one_task(context, move |context, stop| show_own_traces(context, view.clone(), stop)))?;
    }
    Ok(())
}

/// Returns a component with one task. Each instance gets a clone of `state`.
fn one_task<S, F>(state: &S, run: impl Fn(S, CancellationToken) -> F + Send + Sync + 'static) -> MakeTasks
where
    S: Clone + Send + Sync + 'static,
    F: Future<Output = ()> + Send + 'static,
{
    let state = state.clone();
    Box::new(move |stop| vec![Task::shared(run(state.clone(), stop))])
}

async fn enforce_storage_limits(Context { services, config }: Context, stop: CancellationToken) {
    store::watch(services.storage.releases, config, stop).await;
}

async fn watch_certificates(Context { services, config }: Context, stop: CancellationToken) {
    certificates::watch_expiry(config, services.telemetry, stop).await;
}

async fn keep_roster(Context { services, .. }: Context, stop: CancellationToken) {
    services.queries.keep_roster(services.cluster, services.storage.store, stop).await;
}

async fn keep_edges(Context { services, config }: Context, stop: CancellationToken) {
    let has_listener = move || config.load().receive.edge.is_some();
    services.queries.keep_edges(services.cluster, services.storage.store, has_listener, stop).await;
}

async fn report_to_fleet(Context { services, config }: Context, stop: CancellationToken) {
    let SharedServices { storage, telemetry, queries, .. } = services;
    let reporter = Reporter {
        node: storage.store.directory().node(),
        telemetry,
        queries,
        schedule: storage.store.schedule().clone(),
    };
    stop.run_until_cancelled(reporter.run(config)).await;
}

async fn show_own_traces(Context { services, config }: Context, view: View, stop: CancellationToken) {
    let node = config.load().node.name.clone();
    view::own_traces::run(services.telemetry, view, node, services.storage.store.schedule(), stop).await;
}
