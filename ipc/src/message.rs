//! The probe's six messages, each a MessagePack map.
//!
//! Fields are named, so an older reader skips those it does not know. File bytes and stack tables follow the message.

use crate::{FileReport, StreamId, Text};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// A message from the probe. The numbers of the kinds are part of the wire format.
#[derive(Clone, Debug, PartialEq)]
pub enum Message {
    /// The first message on every connection.
    Hello(Hello),
    /// Precedes the bytes of a file, and is repeated on every new connection while the file is open.
    Opened(Opened),
    /// Carries bytes of a file, and has a sequence number.
    LogBytes(LogBytes),
    /// Marks the end of a file.
    Closed(Closed),
    /// Carries the stacks of one window and label set, and has a sequence number.
    Stacks(Stacks),
    /// Follows `Hello`, and is then sent at the interval of [`crate::Intervals::poll`].
    Status(Box<Status>),
}

impl Message {
    /// The kind's number in the frame header.
    pub fn kind(&self) -> u8 {
        match self {
            Message::Hello(_) => 1,
            Message::Opened(_) => 2,
            Message::LogBytes(_) => 3,
            Message::Closed(_) => 4,
            Message::Stacks(_) => 5,
            Message::Status(_) => 6,
        }
    }

    /// Returns the stream in which this message is numbered, or `None` for unnumbered kinds.
    pub fn stream(&self) -> Option<StreamId> {
        match self {
            Message::LogBytes(_) => Some(StreamId::Logs),
            Message::Stacks(_) => Some(StreamId::Profiles),
            _ => None,
        }
    }
}

/// Identifies the probe.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The probe's [`crate::VERSION`].
    pub version: u8,
    /// A random ID that is generated at each start of the probe. Sequence numbers are relative to it.
    pub start: [u8; 16],
    /// The kernel's boot id.
    pub boot: String,
    pub host: String,
    /// The kernel release, as printed by `uname -r`.
    pub kernel: String,
    /// The number of online CPUs.
    pub cpus: u32,
    /// The requested number of samples per second and CPU.
    pub hz: u32,
    pub features: Vec<Feature>,
    /// Whether the probe accepts [`crate::Ack::keep`].
    #[serde(default)]
    pub can_keep: bool,
    /// Whether the probe accepts [`crate::Ack::delay`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub takes_delay: bool,
    /// Whether the probe reads pods only if [`crate::Ack::pods`] asks for them. Otherwise it does not accept that.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub pods_on_request: bool,
}

/// The state of one feature of the probe on this machine, such as `cpu`, `tables`, `kernel_names` or `logs`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "ProbeFeature"))]
pub struct Feature {
    pub name: String,
    pub on: bool,
    /// Explains why the feature is off and how to enable it. It is empty if the feature is on.
    pub reason: String,
}

/// The root under which a file was found.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Root {
    /// A pod log root; the path below it names namespace, pod and container.
    Pods,
    /// A `NAME=GLOB` given to the probe.
    Files { name: String },
}

/// Announces an open file. Its bytes follow under the number `file`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Opened {
    /// The number of the file. It is not reused until the probe restarts.
    pub file: u32,
    pub root: Root,
    /// The raw path, relative to the root for pods and absolute for files. It may contain invalid UTF-8 and newlines.
    pub path: Vec<u8>,
    /// A 128-bit hash of the first line and either the container or the device, inode and birth time.
    pub id: [u8; 16],
    /// Increases when the content changes but the first line stays the same.
    pub generation: u32,
    pub device: u64,
    pub inode: u64,
    /// The size of the file in bytes when it was opened.
    pub length: u64,
    /// The offset of the first byte that will follow.
    pub position: u64,
    /// Whether the name shows that the file has already been rotated.
    pub rotated: bool,
    /// The state that is needed to split bytes from the middle of the file into lines.
    #[serde(default, skip_serializing_if = "Text::is_plain")]
    pub text: Text,
    /// The container, if the file is below a `--containers` directory. `root` is then the set `docker`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub container: Option<Container>,
}

/// A container of Docker or Podman.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Container {
    /// The name of its directory, which is 64 hexadecimal digits.
    pub id: String,
    /// [`ContainerDetails`] in JSON as the parser sandbox wrote them, or an empty string if they are unknown.
    pub details: String,
}

/// The only parts of a container's configuration that leave the parser sandbox.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ContainerDetails {
    /// The name without a leading slash.
    pub name: String,
    pub image: String,
    pub labels: BTreeMap<String, String>,
}

/// Describes bulk data that holds a file's bytes from `offset` on. They end with a newline, or are part of a longer
/// line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogBytes {
    /// The number that [`Opened`] announced.
    pub file: u32,
    pub offset: u64,
    /// Whether further text waits to be read, in this file or in a later one of its container. If that changes between
    /// two chunks, the probe says so with a chunk that has no bytes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_more: bool,
}

/// The reason in [`Closed`] if the probe only frees a descriptor. Another announcement may continue at `end`.
pub const EVICTED: &str = "evicted";
/// The reason in [`Closed`] if the file is deleted, and the probe has given up the text after `end`.
pub const DROPPED: &str = "dropped";
/// The reason in [`Closed`] if a compressed file is truncated or corrupt after `end`.
pub const DAMAGED: &str = "damaged";
/// The reason in [`Closed`] if reading failed at `end`.
pub const UNREADABLE: &str = "unreadable";

/// All bytes up to `end` were sent and no more will come.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Closed {
    /// The number that [`Opened`] announced.
    pub file: u32,
    /// The file offset after the last byte sent.
    pub end: u64,
    /// `deleted`, `rotated`, `truncated`, [`EVICTED`], `quiet` (the text before `end` is a line), `hole` (NUL bytes
    /// follow and are skipped), `renamed` (the container's details have changed), [`DAMAGED`], [`UNREADABLE`],
    /// [`DROPPED`].
    pub reason: String,
}

/// The stacks of one label set and window. The bulk data holds the table ([`crate::stacks`]).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stacks {
    /// The start of the window, in Unix nanoseconds.
    pub from_ns: u64,
    /// The end of the window, in Unix nanoseconds.
    pub to_ns: u64,
    /// The number of samples per second and CPU in this window.
    pub hz: u32,
    /// The command name, for processes outside containers.
    pub comm: String,
    /// The container ID as 64 hexadecimal digits, or an empty string.
    pub container: String,
    /// The pod UID, or an empty string.
    pub pod_uid: String,
    /// The cgroup path.
    pub cgroup: String,
    /// The processes that the table's stacks refer to by index.
    pub processes: Vec<Process>,
    /// The sum of all counts.
    pub samples: u64,
    /// Whether the counts are the time that threads slept, in units of `1 / hz` seconds.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub off_cpu: bool,
    /// TCP connections that the processes had open when they were sampled. The list is not complete.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub connections: Vec<Connection>,
    /// The paths because of which frames of the table lack their names or callers. The list is not complete.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub closed_paths: Vec<ClosedPath>,
}

/// A TCP connection of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Connection {
    pub tgid: u32,
    /// The process's own end. An IPv4 address is never mapped to IPv6.
    pub local: SocketAddr,
    pub remote_port: u16,
}

/// A directory that the probe cannot enter or a file that it cannot read, although a sampled process runs code from it.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ClosedPath {
    /// The path as the process sees it.
    pub path: String,
    pub is_directory: bool,
    /// The ID of the process's container, or an empty string.
    pub container: String,
    /// A shell command that gives the probe access.
    pub fix: String,
}

/// One process of a window.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Process {
    /// The process ID in the probe's PID namespace.
    pub tgid: u32,
    /// The command name.
    pub comm: String,
    /// The resident memory at the end of the window, or `None` if the process has exited.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resident_kib: Option<u32>,
}

/// A counter since the probe's start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "ProbeCounter"))]
pub struct Count {
    /// A name that is usable as a metric label.
    pub name: String,
    pub value: u64,
}

/// The number of samples taken on one CPU since the probe's start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CpuCount {
    pub cpu: u32,
    pub samples: u64,
}

/// Statistics of log reading. `read`, `sent` and `durable` count since the probe's start, and the others are gauges.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LogCounts {
    /// Bytes read from files.
    pub read: u64,
    /// Bytes written to the socket, including retransmissions.
    pub sent: u64,
    /// Bytes that were acknowledged.
    pub durable: u64,
    /// Bytes that were read and are not yet acknowledged, or are kept for a record that is not complete.
    pub waiting: u64,
    /// Bytes of text that are not yet read, in files that still have a name.
    #[serde(default)]
    pub unread: u64,
    /// Bytes of text that are not yet read, in deleted files that the probe keeps open.
    #[serde(default)]
    pub unread_deleted: u64,
    pub files_open: u64,
    /// The number of files with a stored position.
    pub files_known: u64,
}

/// Capability sets as bit masks, read back from the kernel.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct CapabilitySets {
    /// The capabilities that are in effect.
    pub effective: u64,
    /// The capabilities that the process may make effective.
    pub permitted: u64,
    /// The capabilities that are kept across an exec with file capabilities.
    pub inheritable: u64,
    /// The capabilities that are kept across any exec.
    pub ambient: u64,
    /// The upper limit of the capabilities that the process can gain.
    pub bounding: u64,
}

/// The sandbox and its parsers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ParserSandboxStatus {
    /// Whether the sandbox responds.
    pub alive: bool,
    pub parsers_run: u64,
    /// The number of parsers that found nothing usable.
    pub failed: u64,
    /// The number of parsers killed for exceeding a time or memory limit, or for a forbidden system call.
    pub killed: u64,
}

/// The probe's statistics. Counters begin at the probe's start.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "ProbeStatus"))]
pub struct Status {
    /// The time of this report, in Unix nanoseconds.
    pub at_ns: u64,
    /// The current number of samples per second and CPU. It is reduced under pressure.
    pub hz_now: u32,
    pub cpus: Vec<CpuCount>,
    /// Samples lost, by cause.
    pub lost: Vec<Count>,
    /// Stacks, by the reason for which unwinding stopped.
    pub ends: Vec<Count>,
    pub log: LogCounts,
    /// Frames of language runtimes that could not be unwound or symbolised, by reason.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub runtime_faults: Vec<Count>,
    /// Files not opened, by reason.
    pub files_refused: Vec<Count>,
    /// The paths that keep the probe from naming the functions of running processes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub closed_paths: Vec<ClosedPath>,
    /// It is sent once after each scan of the log directories. The API has it as `files` beside the status.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(skip))]
    pub files: Option<FileReport>,
    /// Log bytes that will not be read, by reason.
    pub log_dropped: Vec<Count>,
    /// The capabilities, as reported by the kernel.
    pub caps: CapabilitySets,
    /// The `no_new_privs` flag, as reported by the kernel.
    pub no_new_privs: bool,
    /// The seccomp mode, as reported by the kernel: 0 is off and 2 is a filter.
    pub seccomp: u32,
    pub uid: u32,
    pub gid: u32,
    /// Supplementary groups.
    pub groups: Vec<u32>,
    /// The operations that were attempted after dropping privileges, and whether the kernel denied each.
    pub dropped_proof: Vec<(String, bool)>,
    #[serde(rename = "nursery")]
    pub sandbox: ParserSandboxStatus,
    /// The number of rows in use in the unwind table.
    pub rows_used: u64,
    /// Capacity of the unwind table, in rows.
    pub rows_max: u64,
    /// Processes known to the profiler.
    pub processes: u64,
    pub rss_bytes: u64,
    /// The CPU time of the probe.
    pub cpu_ns: u64,
    /// The CPU time of the probe's BPF programs, or 0 if it is unknown.
    pub bpf_ns: u64,
    /// The size of the stack tables in the socket's ring buffer.
    pub ring_bytes: u64,
    /// The capacity of the ring buffer for stack tables, in bytes.
    pub ring_max: u64,
    /// Samples that were dropped from the stacks ring before they were acknowledged.
    pub stacks_dropped: u64,
}
