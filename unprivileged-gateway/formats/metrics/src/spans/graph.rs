//! Counts calls, with the names and attributes of the OpenTelemetry Collector's `servicegraph` connector.

use super::call::{Call, Connection};
use super::half::Half;
use super::{GraphSettings, mix};
use crate::derived::distribution::Observation;
use crate::derived::table::{Content, Labels, Metric, SeriesKey, Table, put_attribute};
use model::any_value::Any;
use model::attributes::put;
use xxhash_rust::xxh3::xxh3_64_with_seed;

const SCOPE: &str = "traces_service_graph";
const METRICS: [(&str, Content); 6] = [
    ("request_total", Content::Count),
    ("request_client", Content::Distribution(0)),
    ("request_server", Content::Distribution(1)),
    ("request_failed_total", Content::Count),
    ("unpaired_spans_total", Content::Count),
    ("dropped_spans_total", Content::Count),
];
/// The sets of [`METRICS`] that a call's series has.
const OF_SUCCESS: u8 = 0b0111;
const OF_FAILURE: u8 = 0b1111;

/// Why a half has not become a call. The value is the bit of its metric.
#[derive(Clone, Copy)]
pub(super) enum Loss {
    Unpaired = 1 << 4,
    Dropped = 1 << 5,
}

pub(super) struct Graph {
    pub(super) table: Table,
    has_virtual_node_label: bool,
}

impl Graph {
    pub(super) fn new(settings: &GraphSettings, now: u64) -> Graph {
        let metrics = METRICS.map(|(name, content)| Metric { name: format!("{SCOPE}_{name}"), content });
        let table = Table::new(&settings.series, SCOPE, metrics.into(), now);
        Graph { table, has_virtual_node_label: settings.has_virtual_node_label }
    }

    /// Returns whether the call went to an overflow series.
    pub(super) fn count(&mut self, call: &Call, now: u64) -> bool {
        let sides = call.sides();
        let [client, server] = sides.map(|side| &*side.party);
        let (client_hash, server_hash, virtual_node) = match (call.is_client_virtual(), call.is_server_virtual()) {
            (true, _) if call.connection == Connection::Virtual => {
                let user = xxh3_64_with_seed(&[], xxh3_64_with_seed(call.client().as_bytes(), client.tenant_hash));
                (user, server.own_hash, "client")
            }
            (true, _) => (server.peer_hash, server.own_hash, "client"),
            (_, true) => (client.own_hash, client.peer_hash, "server"),
            _ => (client.own_hash, server.own_hash, ""),
        };
        let label = if self.has_virtual_node_label { virtual_node } else { "" };
        let class = (call.connection as u64) << 1 | u64::from(call.has_failed);
        let id = xxh3_64_with_seed(label.as_bytes(), mix(mix(client_hash, server_hash), class));
        let metrics = if call.has_failed { OF_FAILURE } else { OF_SUCCESS };
        let describe = |is_overflow: bool| {
            let mut attributes = Vec::new();
            if !is_overflow {
                put(&mut attributes, "client", call.client());
                put(&mut attributes, "server", call.server());
                for (party, is_virtual) in [(client, call.is_client_virtual()), (server, call.is_server_virtual())] {
                    attributes.extend(party.dimensions.iter().filter(|_| !is_virtual));
                }
                if !label.is_empty() {
                    put(&mut attributes, "virtual_node", label);
                }
            }
            let connection = match call.connection {
                Connection::Direct => "",
                Connection::Database => "database",
                Connection::Messaging => "messaging_system",
                Connection::Virtual => "virtual_node",
            };
            put(&mut attributes, "connection_type", connection);
            put_attribute(&mut attributes, "failed", Any::Bool(call.has_failed));
            Labels { tenant: client.tenant.clone(), resource: Vec::new(), attributes }
        };
        let observations =
            sides.map(|side| Observation { value: side.duration_ns as f64, weight: 1, id: side.id.as_ref() });
        self.table.add(SeriesKey { id, group: client.tenant_hash, class, metrics }, describe, observations, now)
    }

    pub(super) fn count_loss(&mut self, half: &Half, loss: Loss, now: u64) {
        let party = &*half.party;
        let side = if half.kind.is_caller() { "client" } else { "server" };
        let id = xxh3_64_with_seed(side.as_bytes(), mix(!party.tenant_hash, loss as u64));
        let id = xxh3_64_with_seed(party.service.as_bytes(), id);
        let describe = |is_overflow: bool| {
            let mut labels = Labels { tenant: party.tenant.clone(), ..Labels::default() };
            if !is_overflow {
                put(&mut labels.attributes, side, &party.service);
            }
            labels
        };
        self.table.add(SeriesKey { id, group: party.tenant_hash, class: 0, metrics: loss as u8 }, describe, [], now);
    }
}
