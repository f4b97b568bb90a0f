//! Binds the listeners. Binding is the step of their startup that can fail, so it happens before anything is changed.

use super::SharedServices;
use super::component::Component;
use config::Config;
use peers::edge;
use receive::listener::{Bound, LocalAddress, Stop};
use receive::{loki, otlp, remote_write, syslog};
use std::collections::BTreeMap;
use telemetry::source::Source;
use tokio_util::sync::CancellationToken;

/// Listeners that are bound but do not accept connections yet.
#[derive(Default)]
pub struct BoundListeners(pub(super) BTreeMap<Component, Bound>);

impl BoundListeners {
    /// Binds all listeners of a configuration. Fails if an address cannot be bound or a certificate cannot be loaded.
    pub fn of(config: &Config, services: &SharedServices) -> anyhow::Result<BoundListeners> {
        BoundListeners::of_components(&Component::enabled_in(config), config, services)
    }

    pub(super) fn of_components<'a>(
        components: impl IntoIterator<Item = &'a Component>,
        config: &Config,
        services: &SharedServices,
    ) -> anyhow::Result<BoundListeners> {
        let mut all = BoundListeners::default();
        for component in components {
            all.0.extend(bind(&component.slice(config), services)?.map(|bound| (component.clone(), bound)));
        }
        Ok(all)
    }

    pub fn addresses(&self) -> Vec<LocalAddress> {
        self.0.values().flat_map(|bound| bound.addresses.iter().copied()).collect()
    }
}

/// The slice of a component holds at most one section of `receive`.
fn bind(slice: &Config, services: &SharedServices) -> anyhow::Result<Option<Bound>> {
    let SharedServices { store, listeners, watched, telemetry, .. } = services;
    // The pattern names every field, so that a new listener does not compile until it is bound here.
    let config::Receive { otlp, remote_write, loki, syslog, edge } = &slice.receive;
    let bound = if let Some(otlp) = otlp {
        otlp::bind(otlp, &slice.http.hosts, watched.pods.clone(), store.clone(), listeners)
    } else if let Some(receiver) = remote_write {
        remote_write::bind(receiver, services.remote_write.clone(), store.clone(), listeners)
    } else if let Some(receiver) = loki {
        return Ok(Some(loki::bind(receiver, store.clone(), listeners)?));
    } else if let Some((name, receiver)) = syslog.first_key_value() {
        return Ok(Some(syslog::bind(name, receiver, store.clone(), telemetry.clone(), listeners)?));
    } else {
        return edge.as_ref().map(|edge| bind_edge(edge, slice, services)).transpose();
    };
    Ok(Some(bound?))
}

fn bind_edge(config: &config::EdgeReceiver, slice: &Config, services: &SharedServices) -> anyhow::Result<Bound> {
    let SharedServices { store, telemetry, budget, edges, queries, .. } = services;
    let parts = edge::receive::Parts {
        store,
        telemetry,
        budget,
        queries,
        storage: &slice.storage.path,
        name: &slice.node.name,
    };
    let listener = edges.bind(config, &parts)?;
    let address =
        listener.local_addr().map(|address| LocalAddress { source: Source::Edge, address, is_tls: true, is_udp: true });
    Ok(Bound::new(address.into_iter().collect(), async |stop: Stop| {
        let stopped = CancellationToken::new();
        tokio::join!(listener.serve(stopped.clone()), async {
            stop.await;
            stopped.cancel();
        });
    }))
}
