//! Counts calls, with the names and attributes of the OpenTelemetry Collector's `servicegraph` connector.
//!
//! A *call* is one request between two services. Its client span and its server span are its *halves*, and the names
//! on one side are a *party*. A side without a span, such as a database or a user, is a *virtual node*.
//!
//! The [`Table`] finds a series by a hash, so labels are built only for a new series. When the table is full, it counts
//! new label sets in an *overflow series*, which keeps only the labels that have few values.

use super::call::{Call, Connection};
use super::half::{Half, Party};
use super::{GraphSettings, mix};
use crate::derived::distribution::Observation;
use crate::derived::table::{Content, Labels, Metric, SeriesKey, Table, put_attribute};
use model::any_value::Any;
use model::attributes::put;
use xxhash_rust::xxh3::xxh3_64_with_seed;

const SCOPE: &str = "traces_service_graph";
/// The distributions 0 and 1 hold the durations of the client spans and of the server spans.
const METRICS: [(&str, Content); 6] = [
    ("request_total", Content::Count),
    ("request_client", Content::Distribution(0)),
    ("request_server", Content::Distribution(1)),
    ("request_failed_total", Content::Count),
    ("unpaired_spans_total", Content::Count),
    ("dropped_spans_total", Content::Count),
];
/// The metrics of a successful call: the total and both durations. Bit `i` selects `METRICS[i]`.
const SUCCESS_METRICS: u8 = 0b0111;
/// A failed call also has `request_failed_total`.
const FAILURE_METRICS: u8 = 0b1111;

/// Why a half has not become a call. The value is the bit of its entry in [`METRICS`].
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

    /// Counts a call and its durations. Returns whether it went to an overflow series.
    pub(super) fn count(&mut self, call: &Call, now: u64) -> bool {
        let virtual_node = self.virtual_node_label(call);
        let key = series_key(call, virtual_node);
        let durations =
            call.sides().map(|side| Observation { value: side.duration_ns as f64, weight: 1, id: side.id.as_ref() });
        self.table.add(key, |is_overflow| call_labels(call, virtual_node, is_overflow), durations, now)
    }

    /// Returns the value of the label `virtual_node`, which is empty if the call does not get that label.
    fn virtual_node_label(&self, call: &Call) -> &'static str {
        if !self.has_virtual_node_label {
            ""
        } else if call.is_client_virtual() {
            "client"
        } else if call.is_server_virtual() {
            "server"
        } else {
            ""
        }
    }

    /// Counts a half that has not become a call, under the name of its service.
    pub(super) fn count_loss(&mut self, half: &Half, loss: Loss, now: u64) {
        let party = &*half.party;
        let side = if half.kind.is_caller() { "client" } else { "server" };
        // The tenant's hash is inverted, so that these IDs start from another seed than those of calls.
        let id = xxh3_64_with_seed(side.as_bytes(), mix(!party.tenant_hash, loss as u64));
        let id = xxh3_64_with_seed(party.service.as_bytes(), id);
        let key = SeriesKey { id, group: party.tenant_hash, class: 0, metrics: loss as u8 };
        self.table.add(key, |is_overflow| loss_labels(party, side, is_overflow), [], now);
    }
}

/// Hashes everything that [`call_labels`] writes.
#[inline]
fn series_key(call: &Call, virtual_node: &str) -> SeriesKey {
    let [client, server] = call.sides().map(|side| &*side.party);
    // A virtual node is known by the name that the span of the other side gives to its peer.
    let server_hash = if call.is_server_virtual() { client.peer_hash } else { server.own_hash };
    let client_hash = if !call.is_client_virtual() {
        client.own_hash
    } else if call.connection == Connection::Virtual {
        // No span names this caller, so it is `user`. Hash it like a party: its name, then its empty dimensions.
        let name_hash = xxh3_64_with_seed(call.client().as_bytes(), client.tenant_hash);
        xxh3_64_with_seed(&[], name_hash)
    } else {
        server.peer_hash
    };

    // The class packs the two labels that an overflow series keeps: `connection_type` and `failed`.
    let class = ((call.connection as u64) << 1) | u64::from(call.has_failed);
    let id = xxh3_64_with_seed(virtual_node.as_bytes(), mix(mix(client_hash, server_hash), class));
    let metrics = if call.has_failed { FAILURE_METRICS } else { SUCCESS_METRICS };
    SeriesKey { id, group: client.tenant_hash, class, metrics }
}

fn call_labels(call: &Call, virtual_node: &str, is_overflow: bool) -> Labels {
    let [client, server] = call.sides().map(|side| &*side.party);
    let mut attributes = Vec::new();
    if !is_overflow {
        put(&mut attributes, "client", call.client());
        put(&mut attributes, "server", call.server());
        // The dimensions are the configured attributes of a span, already encoded.
        if !call.is_client_virtual() {
            attributes.extend_from_slice(&client.dimensions);
        }
        if !call.is_server_virtual() {
            attributes.extend_from_slice(&server.dimensions);
        }
        if !virtual_node.is_empty() {
            put(&mut attributes, "virtual_node", virtual_node);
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
}

fn loss_labels(party: &Party, side: &str, is_overflow: bool) -> Labels {
    let mut labels = Labels { tenant: party.tenant.clone(), ..Labels::default() };
    if !is_overflow {
        put(&mut labels.attributes, side, &party.service);
    }
    labels
}
