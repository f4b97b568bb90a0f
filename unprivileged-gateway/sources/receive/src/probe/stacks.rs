//! Turns the probe's stack tables ([`ipc::stacks`]) into gzipped pprof ([`pprof`]).
//!
//! A *window* is the table of one group of processes for one profiling interval.
//!
//! A table that is too large for Pyroscope is split into several profiles, its *pieces*. The WAL recognises a
//! duplicate by its stream and sequence number. All pieces have the window's number, so each needs a stream of its own.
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
use process::Pairs;
use store::enrich;
use store::enrich::relabel::{ContainerRelabel, Origin};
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

/// The inputs for the labels of a window. The labels are computed when the window is appended, because the metadata of
/// its pod may arrive later.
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

    /// Whether the window has to wait for the metadata of its pod.
    pub(super) fn must_wait(&self, pods: &PodIndex) -> bool {
        !self.pod_uid.is_empty() && pods.must_wait_for_uid(MetadataTarget::Profiles, &self.pod_uid)
    }
}

/// The metadata that a window is appended with.
pub(super) struct WindowContext<'a> {
    /// The ID of this start of the probe, within which `seq` numbers the windows.
    pub(super) start: [u8; 16],
    pub(super) seq: u64,
    pub(super) connections: &'a ConnectionNumbers,
    /// The time at which the window was received, in Unix nanoseconds.
    pub(super) received_at: u64,
}

/// Converts a window to frames. Fails if the table is invalid, which resending cannot fix.
pub(super) fn window(
    head: &Stacks,
    bulk: &[u8],
    context: &WindowContext<'_>,
    limits: Limits,
) -> Result<Window, String> {
    let table = Table::decode(bulk).map_err(|e| e.to_string())?;
    if !table.process_indexes_valid(head.processes.len()) {
        return Err("a stack refers to a process that is not listed".into());
    }

    let period_ns = pprof::period_ns(head.hz).ok_or("the window's sampling rate is 0")?;
    // A closed path is one that the probe may not read.
    let remedies: Vec<String> = head.closed_paths.iter().map(remedy).collect();
    let closed_paths = head.closed_paths.iter().zip(&remedies);
    let header = ProfileHeader {
        time_ns: head.from_ns,
        duration_ns: head.to_ns.saturating_sub(head.from_ns),
        period_ns,
        off_cpu: head.off_cpu,
        processes: head.processes.iter().map(|process| (process.tgid, process.comm.as_str())).collect(),
        closed_paths: closed_paths.map(|(closed, remedy)| pprof::ClosedPath { path: &closed.path, remedy }).collect(),
    };
    let pieces = gzipped_profiles(&header, head, &table, limits)?;

    let senders = senders(head, context.connections);
    let resident_kib: Vec<(u32, u32)> =
        head.processes.iter().filter_map(|process| Some((process.tgid, process.resident_kib?))).collect();

    let last = pieces.len().saturating_sub(1);
    let frames = pieces.into_iter().enumerate().map(|(index, profile)| IncomingFrame {
        signal: Signal::Profiles,
        kind: FrameKind::Pprof,
        items: 1,
        intake_meta: IntakeMetadata {
            received_at: context.received_at,
            peer: PEER.into(),
            senders: senders.clone(),
            resident_kib: resident_kib.clone(),
            ..IntakeMetadata::default()
        },
        body: vec![Bytes::from(profile)],
        source: Source::Probe,
        origin: Some(FrameOrigin::Stack { start: stream_of(context.start, last - index), seq: context.seq }),
    });
    Ok(Window { pieces: frames.collect() })
}

/// Pairs the number of each connection to the gateway's listeners with the ID of the process at its other end.
fn senders(head: &Stacks, numbers: &ConnectionNumbers) -> Vec<(u64, u32)> {
    let mut senders = Vec::new();
    for connection in &head.connections {
        if let Some(number) = numbers.find(connection.local, connection.remote_port) {
            senders.push((number, connection.tgid));
        }
    }
    senders
}

/// Tells the user how to make a path readable for the probe. For a container the image has to change, because a change
/// inside it would be gone with its next start.
fn remedy(closed: &ipc::ClosedPath) -> String {
    match closed.container.as_str() {
        "" => format!("Run `{}`.", closed.fix),
        _ => format!("Add `RUN {}` to the Dockerfile of the image.", closed.fix),
    }
}

/// Returns the stream in which a piece of a window is numbered. Pieces count down, so three pieces are appended in the
/// streams `start ^ 2`, `start ^ 1` and `start`. The last one thus always uses the probe's start ID.
pub(super) fn stream_of(start: [u8; 16], piece: usize) -> [u8; 16] {
    (u128::from_le_bytes(start) ^ piece as u128).to_le_bytes()
}

/// Encodes a table as gzipped pprof, in as many profiles as `limits` require.
fn gzipped_profiles(
    header: &ProfileHeader<'_>,
    head: &Stacks,
    table: &Table,
    limits: Limits,
) -> Result<Vec<Vec<u8>>, String> {
    let strings: Vec<&str> = table.strings.iter().map(String::as_str).collect();
    let mappings: Vec<Mapping> = table
        .mappings
        .iter()
        .map(|mapping| Mapping {
            start: mapping.start,
            limit: mapping.limit,
            offset: mapping.offset,
            file: mapping.file,
            build_id: mapping.build_id,
        })
        .collect();
    let locations: Vec<Location> = table
        .locations
        .iter()
        .map(|location| Location {
            address: location.address,
            mapping: location.mapping,
            function: location.function,
            file: location.file,
            line: location.line,
            kind: location_kind(location.kind),
        })
        .collect();

    let stacks = table.stacks.iter().map(|stack| Stack {
        pid: head.processes.get(stack.process as usize).map_or(0, |process| process.tgid),
        count: stack.count.into(),
        end: stack.end as u32,
        locations: &stack.locations,
    });

    let tables = Tables { strings: &strings, mappings: &mappings, locations: &locations };
    let pieces = pprof::build(header, tables, stacks, limits).map_err(|e| e.to_string())?;
    pieces.iter().map(|piece| gzip(&piece.pprof).map_err(|e| format!("gzip failed: {e}"))).collect()
}

fn location_kind(kind: stacks::LocationKind) -> pprof::LocationKind {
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

/// Returns the series labels of a window, or `None` if the rules drop it.
pub(super) fn labels(origin: &WindowOrigin, pods: &PodIndex, rules: Option<&ContainerRelabel>) -> Option<Pairs> {
    let metadata = enrich::stacks::container(pods, &origin.container, &origin.pod_uid);
    let built_in = built_in_labels(origin, metadata.as_ref());
    let Some(rules) = rules else { return Some(built_in) };

    let subject = match &metadata {
        Some(metadata) => Origin::Container(&metadata.pod, &metadata.container),
        None if origin.pod_uid.is_empty() => Origin::Host,
        None => Origin::UnknownPod,
    };
    let mut labels = rules.of_profile(built_in.clone(), subject)?;

    // Pyroscope rejects a profile without these two.
    for (name, value) in built_in.into_iter().filter(|(name, _)| ["__name__", "service_name"].contains(&&name[..])) {
        if labels.iter().all(|(kept, _)| *kept != name) {
            labels.push((name, value));
        }
    }
    Some(labels)
}

/// The service is named after the container, or else after the program.
fn built_in_labels(origin: &WindowOrigin, metadata: Option<&enrich::stacks::Container>) -> Pairs {
    let short_id = origin.container.get(..CONTAINER_DIGITS).unwrap_or(&origin.container);
    let service = match &metadata {
        Some(enrich::stacks::Container { pod, container, service, .. }) => {
            service.clone().unwrap_or_else(|| format!("ebpf/{}/{}", pod.meta.key.namespace, container.name))
        }
        None if !short_id.is_empty() => format!("ebpf/container/{short_id}"),
        None if !origin.comm.is_empty() => format!("ebpf/{}", origin.comm),
        None => "ebpf/unspecified".to_owned(),
    };

    let mut labels = vec![
        ("__name__", if origin.off_cpu { pprof::OFF_CPU } else { pprof::CPU }),
        ("service_name", &service),
        ("node", &origin.node),
    ];
    match &metadata {
        Some(metadata) => {
            labels.extend([
                ("namespace", &*metadata.pod.meta.key.namespace),
                ("pod", &*metadata.pod.meta.key.name),
                ("container", metadata.container.name.as_str()),
            ]);
            // A configured label never replaces a built-in one.
            for (name, value) in &metadata.chosen {
                if labels.iter().all(|(existing, _)| existing != name) {
                    labels.push((name, value));
                }
            }
        }
        None => labels.extend([("container_id", short_id), ("pod_uid", origin.pod_uid.as_str())]),
    }

    labels
        .into_iter()
        .filter(|(_, value)| !value.is_empty())
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect()
}
