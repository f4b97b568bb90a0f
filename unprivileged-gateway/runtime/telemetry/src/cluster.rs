//! The metrics of a cluster member, under Alloy's names. A standalone gateway has none of them.

use crate::exposition::Family;
use crate::histogram::Histogram;
use ::cluster::{Counters, MemberState};
use api::OrphanedLog;

/// `targets` holds the number of clustered targets, and the number of those that this member scrapes.
pub(super) fn families(cluster: Option<&ClusterSnapshot>, targets: [u64; 2]) -> Vec<Family> {
    let Some(cluster) = cluster else { return Vec::new() };
    [labelled_families(cluster), gauges(cluster, targets), transport_counters(cluster)].into_iter().flatten().collect()
}

fn with_value(mut family: Family, cluster: &ClusterSnapshot, value: u64) -> Family {
    family.count(vec![("cluster_name", cluster.name.clone())], value);
    family
}

fn labelled_families(cluster: &ClusterSnapshot) -> Vec<Family> {
    let name = || vec![("cluster_name", cluster.name.clone())];
    let counters = &cluster.counters;
    let mut peers = Family::gauge("cluster_node_peers", "Cluster members, including this one, by state.");
    for (state, count) in cluster.members {
        peers.count([name(), vec![("state", state.as_str().to_owned())]].concat(), count);
    }
    let mut info = Family::gauge("cluster_node_info", "State of this member. The value is always 1.");
    info.count([name(), vec![("state", cluster.state.as_str().to_owned())]].concat(), 1);
    let mut refused =
        Family::counter("bulkhead_cluster_refused", "Messages from other members that were refused, by reason.");
    for (why, count) in counters.refused() {
        refused.count([name(), vec![("reason", why.reason().to_owned())]].concat(), count);
    }
    let unknown = counters.refused().map(|(_, count)| count).sum();
    let mut events = Family::counter("cluster_node_gossip_received_events", "Gossip events received, by kind.");
    for (event, count) in [
        ("state_change_message", counters.state_changes),
        ("unknown_message", unknown),
        ("get_local_state", counters.states_given),
        ("merge_remote_state", counters.states_merged),
        ("node_join", counters.joined),
        ("node_leave", counters.left),
        ("node_update", counters.updated),
        ("node_conflict", counters.conflicts),
    ] {
        events.count([name(), vec![("event", event.to_owned())]].concat(), count);
    }
    let mut broadcasts =
        Family::counter("cluster_node_gossip_broadcasts", "Gossip broadcasts that this member started.");
    broadcasts.count([name(), vec![("event", "state_change".to_owned())]].concat(), counters.broadcasts);
    let mut updates = Family::histogram(
        "cluster_node_update_duration_seconds",
        "Time taken to recompute target ownership after a membership change.",
    );
    updates.observe(name(), cluster.updates.clone());
    let mut orphaned = Family::gauge(
        "bulkhead_orphaned_wal_records",
        "Undelivered records on the volume of a member that has left permanently or has not returned.",
    );
    let mut orphaned_bytes = Family::gauge(
        "bulkhead_orphaned_wal_bytes",
        "Size of the undelivered records on the volume of a member that has left.",
    );
    for orphan in &cluster.orphans {
        let labels = || [name(), vec![("node", orphan.node.clone())]].concat();
        orphaned.count(labels(), orphan.records);
        orphaned_bytes.count(labels(), orphan.bytes);
    }
    vec![peers, info, events, broadcasts, updates, refused, orphaned, orphaned_bytes]
}

fn gauges(cluster: &ClusterSnapshot, [shared, shared_here]: [u64; 2]) -> Vec<Family> {
    let counters = &cluster.counters;
    let gauges = [
        ("cluster_node_updating", "Always 0, because recomputing target ownership does not pause scraping.", 0),
        ("cluster_node_update_observers", "Scrape loops that are notified of membership changes.", cluster.observers),
        ("cluster_node_gossip_proto_version", "Version of the gossip protocol.", 1),
        (
            "cluster_node_gossip_health_score",
            "Gossip health score. 0 is healthy, and higher values mean that this member's probes time out.",
            counters.health,
        ),
        (
            "cluster_node_gossip_alive_peers",
            "Other members that are alive.",
            cluster.members.iter().map(|(_, count)| count).sum::<u64>().saturating_sub(1),
        ),
        ("cluster_node_lamport_time", "Logical clock of the cluster.", counters.lamport),
        (
            "bulkhead_cluster_targets",
            "Targets that are distributed among the members, as known to this member.",
            shared,
        ),
        ("bulkhead_cluster_targets_owned", "Distributed targets that this member scrapes.", shared_here),
        (
            "cluster_minimum_size",
            "Minimum number of members that is required before clustered targets are scraped.",
            cluster.size_wanted,
        ),
        (
            "cluster_ready_for_traffic",
            "1 while this member scrapes its share of the targets, otherwise 0.",
            cluster.at_work.into(),
        ),
        ("cluster_transport_streams", "Stream requests that are waiting for a response.", cluster.streams),
        ("cluster_transport_rx_packet_queue_length", "Always 0, because received packets are not queued.", 0),
        ("cluster_transport_tx_packet_queue_length", "Always 0, because outgoing packets are not queued.", 0),
    ];
    gauges.map(|(name, help, value)| with_value(Family::gauge(name, help), cluster, value)).into()
}

fn transport_counters(cluster: &ClusterSnapshot) -> Vec<Family> {
    let counters = &cluster.counters;
    let unknown = counters.refused().map(|(_, count)| count).sum();
    let totals = [
        ("cluster_transport_rx_packets", "Packets received.", counters.packets_in),
        ("cluster_transport_tx_packets", "Packets sent.", counters.packets_out),
        ("cluster_transport_rx_bytes", "Bytes of received packets.", counters.packet_bytes_in),
        ("cluster_transport_tx_bytes", "Bytes of sent packets.", counters.packet_bytes_out),
        ("cluster_transport_rx_packets_failed", "Received packets that were refused.", unknown),
        ("cluster_transport_tx_packets_failed", "Packets that could not be sent.", cluster.unsent),
        ("cluster_transport_stream_rx_packets", "Messages received over streams.", counters.exchanges_in),
        ("cluster_transport_stream_tx_packets", "Messages sent over streams.", counters.exchanges_out),
        ("cluster_transport_stream_rx_bytes", "Bytes received over streams.", counters.exchange_bytes_in),
        ("cluster_transport_stream_tx_bytes", "Bytes sent over streams.", counters.exchange_bytes_out),
        (
            "cluster_transport_stream_rx_packets_failed",
            "Always 0, because refused stream messages are counted with the packets.",
            0,
        ),
        (
            "cluster_transport_stream_tx_packets_failed",
            "Stream requests that got no response.",
            counters.exchanges_failed,
        ),
    ];
    totals.map(|(name, help, value)| with_value(Family::counter(name, help), cluster, value)).into()
}

/// The state of a cluster member, for `/metrics`.
#[derive(Clone, Debug)]
pub struct ClusterSnapshot {
    pub name: String,
    pub state: MemberState,
    /// How many members are in each state.
    pub members: [(MemberState, u64); 3],
    pub counters: Counters,
    pub unsent: u64,
    /// The number of outgoing exchanges in flight.
    pub streams: u64,
    pub updates: Histogram,
    pub observers: u64,
    pub size_wanted: u64,
    pub at_work: bool,
    pub orphans: Vec<OrphanedLog>,
}

impl ClusterSnapshot {
    /// A snapshot of a new member, for tests.
    #[cfg(test)]
    pub fn fake() -> ClusterSnapshot {
        ClusterSnapshot {
            name: "c1".to_owned(),
            state: MemberState::Participant,
            members: [(MemberState::Viewer, 0), (MemberState::Participant, 3), (MemberState::Terminating, 0)],
            counters: Counters::default(),
            unsent: 0,
            streams: 0,
            updates: Histogram::new([0.1]),
            observers: 2,
            size_wanted: 0,
            at_work: true,
            orphans: vec![OrphanedLog {
                node: "gateway-4".to_owned(),
                records: 7,
                bytes: 900,
                since_ms: 1,
                is_lost: false,
            }],
        }
    }
}
