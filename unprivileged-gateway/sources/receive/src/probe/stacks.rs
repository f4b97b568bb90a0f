//! Turns the probe's stack tables ([`ipc::stacks`]) into gzipped pprof ([`pprof`]).
//!
//! A table that is too large for Pyroscope is split into several profiles. The last one carries the window's sequence
//! number. The others carry the same number in streams of their own, so that every duplicate is recognised.
//!
//! Limitation: a container that is unknown to the Kubernetes watch is labelled with its ID.

use super::files::PEER;
use crate::listener::ConnectionNumbers;
use bytes::Bytes;
use ipc::Stacks;
use ipc::stacks::{self, Table};
use model::envelope::{FrameKind, IntakeMetadata};
use model::pod_metadata::MetadataTarget;
use model::signal::Signal;
use pods::PodIndex;
use pprof::{Limits, Location, Mapping, ProfileHeader, Stack, Tables};
use store::enrich;
use store::intake::IncomingFrame;
use store::profiles::gzip;
use telemetry::source::Source;
use wal::FrameOrigin;

/// The number of hexadecimal digits of a container ID that are shown.
const CONTAINER_DIGITS: usize = 12;

/// The frames of one window, in the order in which they must be appended.
pub(super) struct Window {
    pub(super) pieces: Vec<IncomingFrame>,
}

/// What the labels of a window are made of. They are added when it is appended, because it may wait for its pod.
pub(super) struct WindowOrigin {
    container: String,
    pod_uid: String,
    comm: String,
    off_cpu: bool,
    node: String,
}

impl WindowOrigin {
    pub(super) fn new(head: &Stacks, node: &str) -> WindowOrigin {
        let Stacks { container, pod_uid, comm, off_cpu, .. } = head;
        WindowOrigin {
            container: container.clone(),
            pod_uid: pod_uid.clone(),
            comm: comm.clone(),
            off_cpu: *off_cpu,
            node: node.to_owned(),
        }
    }

    pub(super) fn must_wait(&self, pods: &PodIndex) -> bool {
        !self.pod_uid.is_empty() && pods.must_wait_for_uid(MetadataTarget::Profiles, &self.pod_uid)
    }
}

/// The metadata that a window is appended with.
pub(super) struct WindowContext<'a> {
    pub(super) start: [u8; 16],
    pub(super) seq: u64,
    pub(super) connections: &'a ConnectionNumbers,
    /// The time at which the window was received, in Unix nanoseconds.
    pub(super) received_at: u64,
}

/// Converts a window to frames. Fails if the table is invalid, which resending cannot fix.
pub(super) fn window(head: &Stacks, bulk: &[u8], from: &WindowContext<'_>, limits: Limits) -> Result<Window, String> {
    let table = Table::decode(bulk).map_err(|e| e.to_string())?;
    if !table.process_indexes_valid(head.processes.len()) {
        return Err("a stack refers to a process that is not listed".into());
    }
    let period_ns = pprof::period_ns(head.hz).ok_or("the window's sampling rate is 0")?;
    let header = ProfileHeader {
        time_ns: head.from_ns,
        duration_ns: head.to_ns.saturating_sub(head.from_ns),
        period_ns,
        off_cpu: head.off_cpu,
        processes: head.processes.iter().map(|p| (p.tgid, p.comm.as_str())).collect(),
    };
    let pieces = build(&header, head, &table, limits)?;
    let sender = |end: &ipc::Connection| Some((from.connections.find(end.local, end.remote_port)?, end.tgid));
    let senders: Vec<(u64, u32)> = head.connections.iter().filter_map(sender).collect();
    let resident_kib: Vec<(u32, u32)> = head.processes.iter().filter_map(|p| Some((p.tgid, p.resident_kib?))).collect();
    let last = pieces.len().saturating_sub(1);
    let frame = |(at, gzip): (usize, Vec<u8>)| IncomingFrame {
        signal: Signal::Profiles,
        kind: FrameKind::Pprof,
        items: 1,
        intake_meta: IntakeMetadata {
            received_at: from.received_at,
            peer: PEER.into(),
            senders: senders.clone(),
            resident_kib: resident_kib.clone(),
            ..IntakeMetadata::default()
        },
        body: vec![Bytes::from(gzip)],
        source: Source::Probe,
        origin: Some(FrameOrigin::Stack { start: stream_of(from.start, last - at), seq: from.seq }),
    };
    Ok(Window { pieces: pieces.into_iter().enumerate().map(frame).collect() })
}

/// Returns the stream in which a piece of a window is numbered. Piece 0, which is appended last, uses the probe's start
/// ID.
pub(super) fn stream_of(start: [u8; 16], piece: usize) -> [u8; 16] {
    (u128::from_le_bytes(start) ^ piece as u128).to_le_bytes()
}

fn build(header: &ProfileHeader<'_>, head: &Stacks, table: &Table, limits: Limits) -> Result<Vec<Vec<u8>>, String> {
    let strings: Vec<&str> = table.strings.iter().map(String::as_str).collect();
    let mappings: Vec<Mapping> = table
        .mappings
        .iter()
        .map(|m| Mapping { start: m.start, limit: m.limit, offset: m.offset, file: m.file, build_id: m.build_id })
        .collect();
    let locations: Vec<Location> = table
        .locations
        .iter()
        .map(|l| Location {
            address: l.address,
            mapping: l.mapping,
            function: l.function,
            file: l.file,
            line: l.line,
            kind: kind(l.kind),
        })
        .collect();
    let stacks = table.stacks.iter().map(|s| Stack {
        pid: head.processes.get(s.process as usize).map_or(0, |p| p.tgid),
        count: s.count.into(),
        end: s.end as u32,
        locations: &s.locations,
    });
    let tables = Tables { strings: &strings, mappings: &mappings, locations: &locations };
    let pieces = pprof::build(header, tables, stacks, limits).map_err(|e| e.to_string())?;
    pieces.iter().map(|piece| gzip(&piece.pprof).map_err(|e| format!("gzip failed: {e}"))).collect()
}

fn kind(kind: stacks::LocationKind) -> pprof::LocationKind {
    match kind {
        stacks::LocationKind::User => pprof::LocationKind::User,
        stacks::LocationKind::Kernel => pprof::LocationKind::Kernel,
        stacks::LocationKind::Python => pprof::LocationKind::Python,
        stacks::LocationKind::Java => pprof::LocationKind::Java,
        stacks::LocationKind::JavaScript => pprof::LocationKind::JavaScript,
        stacks::LocationKind::Php => pprof::LocationKind::Php,
        stacks::LocationKind::Ruby => pprof::LocationKind::Ruby,
        stacks::LocationKind::Truncated => pprof::LocationKind::Truncated,
    }
}

/// Returns the series labels of a window. The service is named after the container, or else after the program.
pub(super) fn labels(origin: &WindowOrigin, pods: &PodIndex) -> Vec<(String, String)> {
    let known = enrich::stacks::container(pods, &origin.container, &origin.pod_uid);
    let id = origin.container.get(..CONTAINER_DIGITS).unwrap_or(&origin.container);
    let service = match (&known, origin.comm.as_str(), id) {
        (Some(known), ..) => {
            known.service.clone().unwrap_or_else(|| format!("ebpf/{}/{}", known.namespace, known.container))
        }
        (None, "", "") => "ebpf/unspecified".to_owned(),
        (None, comm, "") => format!("ebpf/{comm}"),
        (None, _, id) => format!("ebpf/container/{id}"),
    };
    let mut labels = vec![
        ("__name__", if origin.off_cpu { pprof::OFF_CPU } else { pprof::CPU }),
        ("service_name", &service),
        ("node", &origin.node),
    ];
    match &known {
        Some(known) => labels.extend([
            ("namespace", &*known.namespace),
            ("pod", &*known.pod),
            ("container", known.container.as_str()),
        ]),
        None => labels.extend([("container_id", id), ("pod_uid", origin.pod_uid.as_str())]),
    }
    for (name, value) in known.iter().flat_map(|known| &known.chosen) {
        if labels.iter().all(|(own, _)| own != name) {
            labels.push((name, value));
        }
    }
    labels.into_iter().filter(|(_, v)| !v.is_empty()).map(|(n, v)| (n.to_owned(), v.to_owned())).collect()
}
