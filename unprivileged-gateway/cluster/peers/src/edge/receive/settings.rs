//! The listener for other gateways as a component.

use super::context::Parts;
use super::listener::Binder;
use crate::query::Queries;
use component::{Component, Endpoint, PrepareError, Prepared, Role, Task};
use config::{Config, EdgeReceiver};
use store::Intake;
use store::budget::Budget;
use telemetry::source::Source;
use tokio_util::sync::CancellationToken;

/// The section `receive.edge`.
#[derive(PartialEq)]
pub struct EdgeListenerSettings {
    receiver: EdgeReceiver,
    /// The value of `node.name`.
    node: String,
}

#[derive(Clone)]
pub struct EdgeListenerServices {
    pub binder: Binder,
    pub intake: Intake,
    pub budget: Budget,
    pub queries: Queries,
}

impl EdgeListenerSettings {
    pub fn of(config: &Config) -> Option<EdgeListenerSettings> {
        Some(EdgeListenerSettings { receiver: config.receive.edge.clone()?, node: config.node.name.clone() })
    }
}

impl Component for EdgeListenerSettings {
    type Services = EdgeListenerServices;
    const ROLE: Role = Role::Listener;

    fn name(&self) -> String {
        "receive.edge".to_owned()
    }

    fn sources(&self) -> Vec<Source> {
        vec![Source::Edge]
    }

    fn prepare(&self, services: &EdgeListenerServices, stop: &CancellationToken) -> Result<Prepared, PrepareError> {
        let EdgeListenerServices { binder, intake, budget, queries } = services;
        let storage = intake.store().directory().path();
        let parts = Parts { intake, telemetry: intake.store().telemetry(), budget, queries, storage, name: &self.node };
        let listener = binder.bind(&self.receiver, &parts)?;
        let addresses =
            [(listener.local_addr(), " (QUIC, with certificates)"), (listener.tcp_addr(), " (the same over TCP)")];
        let endpoints = addresses.into_iter().filter_map(|(address, remark)| {
            Some(Endpoint {
                source: Source::Edge,
                address: address?,
                url: address?.to_string(),
                label: "edges",
                remark,
            })
        });

        // The threads of the other listeners pause between batches, which would delay QUIC's acknowledgements.
        Ok(Prepared { listeners: endpoints.collect(), ..Task::shared(listener.serve(stop.clone())).into() })
    }
}
