//! The payload of a WAL frame: its kind, the intake metadata, and the received bytes unchanged.
//!
//! ```text
//! kind u8 | version u8 | sidecar_len u16 LE | intake metadata: MessagePack map | raw bytes as received
//! ```
//!
//! [`header`] encodes only the bytes before the raw data, so that the data is never copied. [`decode`] parses the
//! header and borrows the raw data. The metadata has named keys, so a later version can add a key and an earlier
//! version can still read the rest. A request with resources of hundreds of pods needs a length of more than 16 bits,
//! and is written as version 2, which has four more bytes:
//!
//! ```text
//! kind u8 | 2 | 0 u16 | sidecar_len u32 LE | intake metadata | raw bytes
//! ```
//!
//! Limitation: enrichment pairs that do not fit into the 16-bit length are omitted, starting with the last.

use crate::Malformed;
use crate::attributes::{self, ResourceAttributes, TABLE_BYTES_MAX};
use crate::counted::Counted;
use crate::otlp::RequestKind;
use crate::pod_metadata::{MissingMetadata, RULES_MAX};
use crate::record_limit::{self, TOO_MANY_RECORDS};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// The [`IntakeMetadata::peer`] of the frames of a journal.
pub const JOURNAL_PEER: &str = "journal";

/// The format of the raw bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum FrameKind {
    OtlpLogs = 1,
    OtlpTraces = 2,
    OtlpMetrics = 3,
    LogChunk = 4,
    Series = 5,
    Pprof = 6,
    Quarantined = 7,
    /// The body of a request to `/ingest`, in any format.
    PyroscopeIngest = 8,
    /// Records of a log file that were assembled and parsed on receipt; see `logs::record`.
    LogRecords = 9,
    /// What a request adds to sums and to metrics of records, or a step of theirs; see `store::derived`.
    Derived = 10,
}

impl FrameKind {
    /// Whether data of this kind exceeds the [`record_limit`].
    pub fn has_too_many_records(self, data: &[u8]) -> bool {
        match self {
            FrameKind::OtlpLogs => !record_limit::otlp_fits(RequestKind::Logs, data),
            FrameKind::OtlpTraces => !record_limit::otlp_fits(RequestKind::Traces, data),
            FrameKind::OtlpMetrics => !record_limit::otlp_fits(RequestKind::Metrics, data),
            FrameKind::Series => !record_limit::series_fit(data),
            FrameKind::LogChunk => !record_limit::lines_fit(data),
            // A stored log record has a header of its own, and a profile is one record.
            FrameKind::LogRecords | FrameKind::Pprof | FrameKind::PyroscopeIngest => false,
            FrameKind::Quarantined | FrameKind::Derived => false,
        }
    }

    const ALL: [FrameKind; 10] = [
        FrameKind::OtlpLogs,
        FrameKind::OtlpTraces,
        FrameKind::OtlpMetrics,
        FrameKind::LogChunk,
        FrameKind::Series,
        FrameKind::Pprof,
        FrameKind::Quarantined,
        FrameKind::PyroscopeIngest,
        FrameKind::LogRecords,
        FrameKind::Derived,
    ];

    fn from_byte(byte: u8) -> Option<FrameKind> {
        FrameKind::ALL.into_iter().find(|&k| k as u8 == byte)
    }
}

/// The metadata that is recorded when the bytes are received.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct IntakeMetadata {
    /// The receive time in Unix nanoseconds.
    pub received_at: u64,
    /// The sender's address, truncated to [`PEER_BYTES_MAX`] bytes.
    pub peer: String,
    /// Attributes that apply to the whole frame. In an OTLP request, resource attributes override them.
    pub enrichment: Vec<(String, String)>,
    /// The attributes that the gateway adds to each resource of an OTLP request.
    #[serde(skip_serializing_if = "ResourceAttributes::is_empty")]
    pub resources: ResourceAttributes,
    /// The names of the resource attributes of an OTLP request that become labels of its streams and series.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub promoted: Vec<String>,
    /// Pairs of a resource attribute and the stream label that it becomes. They replace the default mapping for OTLP
    /// logs. At most [`NAMED_LABELS_MAX`] are kept.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub labels: Vec<(String, String)>,
    /// The XXH3-128 hash of a decompressed remote-write request, by which duplicates are detected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub digest: Option<[u8; 16]>,
    /// The file and the position that a log chunk comes from.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file: Option<FileRef>,
    /// The name of the source, unless it follows from the rest; see [`IntakeMetadata::source_name`].
    #[serde(skip_serializing_if = "String::is_empty")]
    pub source: String,
    /// The tenant that the listener has accepted from the sender, if any.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub tenant: String,
    /// The metrics in which a gateway has counted the spans of this frame.
    #[serde(skip_serializing_if = "Counted::is_empty")]
    pub counted: Counted,
    /// The random number of the connection on which an OTLP request arrived, if the gateway has a probe.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub connection: Option<u64>,
    /// For a profile of the probe, such numbers with the PID at the other end. At most [`SENDERS_MAX`] are kept.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub senders: Vec<(u64, u32)>,
    /// For a profile of the probe, PIDs with their resident memory in KiB. At most [`SENDERS_MAX`] are kept.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub resident_kib: Vec<(u32, u32)>,
    /// Set if a release has copied the records (ADR 33). It names the only destination of the copy, and is empty once
    /// the copy has been sent to another gateway.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub released: Option<String>,
    /// Set if a rule reads the pod of an OTLP request, and the gateway did not know all of it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub missing: Option<MissingMetadata>,
    /// A resource attribute for which the sending pod has stated another value than Kubernetes has, so that it must not
    /// choose a tenant. [`crate::pod_metadata::NAMESPACE_ATTRIBUTE`] stands for all attributes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disputed: Option<String>,
    /// The rules under which the destinations of a member that has left passed this frame, as JSON. They are omitted if
    /// the rest leaves no room for them.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub rules: String,
    /// For each destination whose sampler has passed this frame on a member that has left: the traces of which it has
    /// sent records, as the sorted low halves of their keys. They are omitted if the rest leaves no room for them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub sent: Vec<(String, Vec<u32>)>,
    /// Set if the frame was received before this machine's clock was set (ADR 54). Delivery removes it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clock: Option<ClockMark>,
    /// The fingerprints of what the stages have hidden in these records, unless they are those of `hiding.json`
    /// (ADR 55). At most [`HIDDEN_MAX`] are kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hidden: Option<Vec<u32>>,
}

/// Tells by which clock the times of a frame were taken. An offset is the steady clock less the wall clock, in
/// nanoseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClockMark {
    /// The number that `clock.json` gives the boot.
    pub boot: u64,
    /// The offset at the receipt of the frame.
    pub offset: i64,
    /// The offset for the entries of a journal, and for lines that were received before the last step.
    pub earlier_offset: i64,
    /// Whether the clock was probably wrong, so that the time of receipt must not judge the times of the records.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_doubted: bool,
}

impl IntakeMetadata {
    /// Whether a rule reads the pod of these records, and the gateway did not know all of it when they arrived.
    pub fn lacks_pod(&self) -> bool {
        self.missing.is_some() || crate::pod_metadata::has_unknown_pod(&self.enrichment)
    }

    /// Returns the value of the field `source` for the records of a frame.
    pub fn source_name(&self, kind: FrameKind) -> Cow<'_, str> {
        match (&self.file, kind) {
            _ if !self.source.is_empty() => self.source.as_str().into(),
            (Some(file), _) => crate::file_roots::source_name(&file.root),
            (None, FrameKind::Series) if self.is_pushed() => "remote_write".into(),
            (None, FrameKind::Series) => "scrape".into(),
            (None, _) if [JOURNAL_PEER, "probe"].contains(&self.peer.as_str()) => self.peer.as_str().into(),
            (None, _) => "otlp".into(),
        }
    }

    /// Whether a series frame was received by remote write. It can then hold series of many targets, each repeatedly.
    pub fn is_pushed(&self) -> bool {
        self.digest.is_some()
    }

    /// Returns the enrichment of the resource at this index of an OTLP request, lowest precedence first. The resource's
    /// own attributes override all of it.
    pub fn enrichment_of(&self, resource: usize) -> impl Iterator<Item = (&str, &str)> {
        let frame = self.enrichment.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        frame.chain(attributes::pairs(self.resources.of(resource)))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FileRef {
    /// `pods`, or the name of the file source in the configuration. It is empty for records that come from no file.
    pub root: String,
    /// The path relative to the root, truncated to [`PATH_BYTES_MAX`] bytes. Invalid UTF-8 is written as `\\xNN`.
    pub path: String,
    /// The file's identity, which survives renames.
    pub id: [u8; 16],
    /// Increases when the file is truncated or rewritten in place.
    pub generation: u32,
    /// The file offset of the first byte.
    pub offset: u64,
    /// The reason why the file ends after this chunk: `deleted`, `rotated` or `truncated`. The chunk may be empty.
    pub end: Option<String>,
    /// The number of file bytes that this chunk covers, if decoding or processing stages changed its length.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub len: Option<u64>,
    /// Labels that `kubernetes.metadata` and `process` set on all lines of the chunk. They override all other labels,
    /// and an empty value removes a label. At most [`LABELS_BYTES_MAX`] bytes are kept.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub labels: Vec<(String, String)>,
    /// The `labels` of the file's source on the gateway that has read it. They are added when it is forwarded.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub source_labels: Vec<(String, String)>,
    /// The `logs.pods.labels` of that gateway, which are added in the same way.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pod_labels: Vec<String>,
}

/// The layout with a 16-bit length, which is used whenever the intake metadata fits.
pub const VERSION: u8 = 1;
/// The layout with a 32-bit length.
const VERSION_WIDE: u8 = 2;
/// The number of bytes before the intake metadata or, in the wide layout, before its length.
pub const FIXED_BYTES: usize = 4;
const LENGTH_BYTES: usize = size_of::<u32>();
/// The maximum stored length of a peer's name. An address with port and zone needs fewer than 80 bytes.
pub const PEER_BYTES_MAX: usize = 256;
/// The maximum stored length of a log file's path, which is Linux's `PATH_MAX`.
pub const PATH_BYTES_MAX: usize = 4096;
/// The maximum size of the intake metadata without the resource table, given by its 16-bit length.
pub const INTAKE_META_BYTES_MAX: usize = u16::MAX as usize;
/// The maximum size of the intake metadata with the resource table.
const INTAKE_META_WIDE_BYTES_MAX: usize = INTAKE_META_BYTES_MAX + 3 * TABLE_BYTES_MAX;
/// The maximum MessagePack depth, so that untrusted nesting cannot overflow the stack. Valid metadata needs three.
const DEPTH_MAX: usize = 16;
/// The maximum size of the label names and values that stages can set on a log chunk.
pub const LABELS_BYTES_MAX: usize = 16 << 10;
/// The size of a file reference without its path: keys, numbers, the root's name and the end reason.
const FILE_OVERHEAD_BYTES: usize = 512;
/// The maximum stored length of a file source's name, an end reason or a promoted name.
const NAME_BYTES_MAX: usize = 128;
/// The maximum MessagePack overhead of the map (keys, timestamp, mark and array header), and of each pair.
const MAP_OVERHEAD_BYTES: usize = 80;
const PAIR_OVERHEAD_BYTES: usize = 11;
/// The maximum number of labels that a source may name.
pub const NAMED_LABELS_MAX: usize = 32;
/// The maximum number of senders of a profile.
pub const SENDERS_MAX: usize = 512;
/// The maximum encoded size of a sender, a process's memory or a connection's number, including the key.
const SENDER_BYTES: usize = 26;
/// The maximum number of things that the stages of one signal may hide.
pub const HIDDEN_MAX: usize = 1024;
/// The maximum encoded size of a [`ClockMark`] with its key.
const CLOCK_BYTES: usize = 64;
/// The maximum encoded size of a digest with its key.
const DIGEST_BYTES: usize = 48;
/// The maximum MessagePack overhead of a promoted name, including the key and the header of the list.
const PROMOTED_OVERHEAD_BYTES: usize = 16;

/// Encodes the header that precedes the raw bytes of a frame's payload, with one allocation.
///
/// This cannot fail. The peer's name and the enrichment are truncated to the limits above, so that the logs of a pod
/// with oversized labels are still accepted.
pub fn header(kind: FrameKind, intake_meta: &IntakeMetadata) -> Vec<u8> {
    header_with_hidden(kind, intake_meta, intake_meta.hidden.as_deref())
}

/// Like [`header`], with another value for [`IntakeMetadata::hidden`].
pub fn header_with_hidden(kind: FrameKind, intake_meta: &IntakeMetadata, hidden: Option<&[u32]>) -> Vec<u8> {
    let hidden = hidden.map(|all| &all[..all.len().min(HIDDEN_MAX)]);
    let hidden_bytes = hidden.map_or(0, |all| PAIR_OVERHEAD_BYTES + 5 * all.len());
    let peer = floor_char(&intake_meta.peer, PEER_BYTES_MAX);
    let file = intake_meta.file.as_ref().map(EncodedFile::new);
    let file_bytes = file.as_ref().map_or(0, |f| FILE_OVERHEAD_BYTES + f.path.len() + f.labels_bytes);
    let promoted = intake_meta.promoted.iter().take(RULES_MAX).take_while(|name| name.len() <= NAME_BYTES_MAX).count();
    let promoted = &intake_meta.promoted[..promoted];
    let promoted_bytes: usize = promoted.iter().map(|name| PROMOTED_OVERHEAD_BYTES + name.len()).sum();
    let is_short = |(attribute, label): &&(String, String)| attribute.len().max(label.len()) <= NAME_BYTES_MAX;
    let labels = &intake_meta.labels[..intake_meta.labels.iter().take(NAMED_LABELS_MAX).take_while(is_short).count()];
    let labels_bytes: usize = labels.iter().map(|(a, b)| 2 * PAIR_OVERHEAD_BYTES + a.len() + b.len()).sum();
    let digest_bytes = intake_meta.digest.map_or(0, |_| DIGEST_BYTES);
    let [source, tenant] = [&intake_meta.source, &intake_meta.tenant].map(|name| floor_char(name, PEER_BYTES_MAX));
    let released = intake_meta.released.as_deref().map(|name| floor_char(name, PEER_BYTES_MAX));
    let released_bytes = released.map_or(0, |name| 2 * PAIR_OVERHEAD_BYTES + name.len());
    let disputed = intake_meta.disputed.as_deref().map(|name| floor_char(name, PEER_BYTES_MAX));
    let disputed_bytes = disputed.map_or(0, |name| 2 * PAIR_OVERHEAD_BYTES + name.len());
    let names_bytes =
        2 * PAIR_OVERHEAD_BYTES + peer.len() + source.len() + tenant.len() + released_bytes + disputed_bytes;
    let senders = &intake_meta.senders[..intake_meta.senders.len().min(SENDERS_MAX)];
    let resident_kib = &intake_meta.resident_kib[..intake_meta.resident_kib.len().min(SENDERS_MAX)];
    let numbers = senders.len() + resident_kib.len() + usize::from(intake_meta.connection.is_some());
    let numbers_bytes =
        hidden_bytes + digest_bytes + intake_meta.clock.map_or(0, |_| CLOCK_BYTES) + SENDER_BYTES * numbers;
    let missing = intake_meta.missing.as_ref().map(|missing| missing.shortened(NAME_BYTES_MAX));
    let missing_bytes = missing.as_ref().map_or(0, |missing| {
        MAP_OVERHEAD_BYTES + missing.names.iter().map(|name| PAIR_OVERHEAD_BYTES + name.len()).sum::<usize>()
    });
    let reserved =
        MAP_OVERHEAD_BYTES + missing_bytes + names_bytes + file_bytes + promoted_bytes + labels_bytes + numbers_bytes;
    let mut space = INTAKE_META_BYTES_MAX - reserved;
    let mut used = FIXED_BYTES + reserved;
    let fits = intake_meta.enrichment.iter().take_while(|(name, value)| {
        let bytes = PAIR_OVERHEAD_BYTES.saturating_add(name.len()).saturating_add(value.len());
        let left = space.checked_sub(bytes);
        space = left.unwrap_or(space);
        used += if left.is_some() { bytes } else { 0 };
        left.is_some()
    });
    let enrichment = &intake_meta.enrichment[..fits.count()];
    let rules_bytes = 2 * PAIR_OVERHEAD_BYTES + intake_meta.rules.len();
    let rules = if rules_bytes <= space { intake_meta.rules.as_str() } else { "" };
    used += if rules.is_empty() { 0 } else { rules_bytes };
    let sent_bytes = |(name, keys): &(String, Vec<u32>)| 2 * PAIR_OVERHEAD_BYTES + name.len() + 5 * keys.len();
    let sent_bytes: usize = intake_meta.sent.iter().map(sent_bytes).sum();
    let sent = if rules_bytes + sent_bytes <= space { &intake_meta.sent[..] } else { &[] };
    used += if sent.is_empty() { 0 } else { sent_bytes };
    let resources = &intake_meta.resources;
    let IntakeMetadata { received_at, digest, counted, connection, clock, .. } = *intake_meta;
    let kept = EncodedMetadata {
        released,
        received_at,
        peer,
        enrichment,
        resources,
        promoted,
        labels,
        digest,
        file,
        source,
        tenant,
        counted,
        connection,
        senders,
        resident_kib,
        missing,
        disputed,
        rules,
        sent,
        clock,
        hidden,
    };
    let table = if resources.is_empty() { 0 } else { resources.written_max() };
    let wide = used + table > INTAKE_META_BYTES_MAX && table > 0;
    let fixed = FIXED_BYTES + if wide { LENGTH_BYTES } else { 0 };

    let mut out = Vec::with_capacity(used + table + LENGTH_BYTES);
    out.extend_from_slice(&[kind as u8, if wide { VERSION_WIDE } else { VERSION }]);
    out.resize(fixed, 0);
    let written = kept.serialize(&mut rmp_serde::Serializer::new(&mut out).with_struct_map());
    debug_assert!(written.is_ok(), "writing into a Vec does not fail");
    let len = out.len() - fixed;
    debug_assert!(
        len <= if wide { INTAKE_META_WIDE_BYTES_MAX } else { INTAKE_META_BYTES_MAX },
        "the metadata fits into the reserved size"
    );
    if wide {
        out[FIXED_BYTES..fixed].copy_from_slice(&(len as u32).to_le_bytes());
    } else {
        out[2..FIXED_BYTES].copy_from_slice(&(len as u16).to_le_bytes());
    }
    out
}

/// The borrowed form of [`IntakeMetadata`] for serialisation. It has the same field names.
#[derive(Serialize)]
struct EncodedMetadata<'a> {
    /// This key comes first, so that [`released`] need not decode the others.
    #[serde(skip_serializing_if = "Option::is_none")]
    released: Option<&'a str>,
    received_at: u64,
    peer: &'a str,
    enrichment: &'a [(String, String)],
    #[serde(skip_serializing_if = "ResourceAttributes::is_empty")]
    resources: &'a ResourceAttributes,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    promoted: &'a [String],
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    labels: &'a [(String, String)],
    #[serde(skip_serializing_if = "Option::is_none")]
    digest: Option<[u8; 16]>,
    #[serde(skip_serializing_if = "Option::is_none")]
    file: Option<EncodedFile<'a>>,
    #[serde(skip_serializing_if = "str::is_empty")]
    source: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    tenant: &'a str,
    #[serde(skip_serializing_if = "Counted::is_empty")]
    counted: Counted,
    #[serde(skip_serializing_if = "Option::is_none")]
    connection: Option<u64>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    senders: &'a [(u64, u32)],
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    resident_kib: &'a [(u32, u32)],
    #[serde(skip_serializing_if = "Option::is_none")]
    missing: Option<MissingMetadata>,
    #[serde(skip_serializing_if = "Option::is_none")]
    disputed: Option<&'a str>,
    #[serde(skip_serializing_if = "str::is_empty")]
    rules: &'a str,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    sent: &'a [(String, Vec<u32>)],
    #[serde(skip_serializing_if = "Option::is_none")]
    clock: Option<ClockMark>,
    #[serde(skip_serializing_if = "Option::is_none")]
    hidden: Option<&'a [u32]>,
}

/// The borrowed form of [`FileRef`] for serialisation.
#[derive(Serialize)]
struct EncodedFile<'a> {
    root: &'a str,
    path: &'a str,
    id: [u8; 16],
    generation: u32,
    offset: u64,
    end: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    len: Option<u64>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    labels: &'a [(String, String)],
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    source_labels: &'a [(String, String)],
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    pod_labels: &'a [String],
    #[serde(skip)]
    labels_bytes: usize,
}

impl EncodedFile<'_> {
    fn new(file: &FileRef) -> EncodedFile<'_> {
        let mut labels_bytes = 0;
        let pair_bytes = |(name, value): &(String, String)| name.len() + value.len();
        let labels = fitting(&file.labels, &mut labels_bytes, pair_bytes);
        let source_labels = fitting(&file.source_labels, &mut labels_bytes, pair_bytes);
        let pod_labels = fitting(&file.pod_labels, &mut labels_bytes, String::len);

        EncodedFile {
            root: floor_char(&file.root, NAME_BYTES_MAX),
            path: floor_char(&file.path, PATH_BYTES_MAX),
            id: file.id,
            generation: file.generation,
            offset: file.offset,
            end: file.end.as_deref().map(|e| floor_char(e, NAME_BYTES_MAX)),
            len: file.len,
            labels,
            source_labels,
            pod_labels,
            labels_bytes,
        }
    }
}

/// Returns the leading labels that fit into [`LABELS_BYTES_MAX`] after `used` bytes, and adds their size to those.
fn fitting<'a, T>(labels: &'a [T], used: &mut usize, bytes: impl Fn(&T) -> usize) -> &'a [T] {
    let mut kept = 0;
    for more in labels.iter().map(|label| PAIR_OVERHEAD_BYTES + bytes(label)) {
        if *used + more > LABELS_BYTES_MAX {
            break;
        }
        *used += more;
        kept += 1;
    }
    &labels[..kept]
}

/// Truncates `s` to at most `max` bytes at a character boundary.
fn floor_char(s: &str, max: usize) -> &str {
    s.get(..s.floor_char_boundary(max)).unwrap_or(s)
}

/// Splits a frame's payload into its kind, its intake metadata and the borrowed raw bytes.
///
/// Fails if the kind or version is unknown, the length exceeds the payload, or the metadata is invalid. Never panics.
pub fn decode(payload: &[u8]) -> Result<(FrameKind, IntakeMetadata, &[u8]), Malformed> {
    let malformed = |what, at| Malformed { part: "frame envelope", what, at };
    let Some((&[kind, version, low, high], rest)) = payload.split_first_chunk() else {
        return Err(malformed("the frame is shorter than four bytes", payload.len()));
    };
    let kind = FrameKind::from_byte(kind).ok_or(malformed("unknown kind, possibly written by a newer version", 0))?;
    let (fixed, len, rest) = match version {
        VERSION => (FIXED_BYTES, usize::from(u16::from_le_bytes([low, high])), rest),
        VERSION_WIDE => {
            let (len, rest) = rest
                .split_first_chunk()
                .ok_or(malformed("the frame ends inside the length of the intake metadata", payload.len()))?;
            (FIXED_BYTES + LENGTH_BYTES, u32::from_le_bytes(*len) as usize, rest)
        }
        _ => return Err(malformed("unknown version, possibly written by a newer version", 1)),
    };
    let (intake_meta, raw) =
        rest.split_at_checked(len).ok_or(malformed("the intake metadata is longer than the frame", 2))?;
    let mut reader = intake_meta;
    let mut decoder = rmp_serde::Deserializer::new(&mut reader);
    decoder.set_max_depth(DEPTH_MAX);
    let metadata = IntakeMetadata::deserialize(&mut decoder)
        .map_err(|_| malformed("the intake metadata is not a MessagePack map", fixed))?;
    if !reader.is_empty() {
        return Err(malformed("unexpected bytes after the intake metadata", fixed + len - reader.len()));
    }
    if kind.has_too_many_records(raw) {
        return Err(malformed(TOO_MANY_RECORDS, fixed + len));
    }
    Ok((kind, metadata, raw))
}

/// Returns [`IntakeMetadata::released`] of a payload by reading only its first bytes.
pub fn released(payload: &[u8]) -> Option<&str> {
    let fixed = FIXED_BYTES + if *payload.get(1)? == VERSION_WIDE { LENGTH_BYTES } else { 0 };
    // The header of a map has one byte for up to 15 keys, and three bytes for more.
    let ([0x80..=0x8f, keys @ ..] | [0xde, _, _, keys @ ..]) = payload.get(fixed..)? else { return None };
    let value = keys.strip_prefix(b"\xa8released")?;
    <&str>::deserialize(&mut rmp_serde::Deserializer::from_read_ref(value)).ok()
}

/// Enrichment keys for the parts of an HTTP request that are not in its body.
pub const QUERY: &str = "query";

pub const CONTENT_TYPE: &str = "content_type";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::attributes::ResourceAttributesBuilder;
    use proptest::prelude::*;

    fn intake_metas() -> impl Strategy<Value = IntakeMetadata> {
        let enrichment = prop::collection::vec((".{0,20}", ".{0,200}"), 0..12);
        let promoted = prop::collection::vec(".{0,20}", 0..3);
        let of_source =
            (prop::collection::vec((".{0,20}", ".{0,20}"), 0..3), any::<Option<[u8; 16]>>(), ".{0,9}", ".{0,9}");
        let numbers = (any::<u64>(), any::<Option<u64>>(), prop::collection::vec(any::<(u64, u32)>(), 0..3));
        (numbers, ".{0,40}", enrichment, tables(), promoted, of_source, prop::option::of(files())).prop_map(
            |(numbers, peer, enrichment, resources, promoted, (labels, digest, source, tenant), file)| {
                let (received_at, connection, senders) = numbers;
                IntakeMetadata {
                    counted: if digest.is_some() { Counted::ALL } else { Counted::default() },
                    released: connection.map(|_| source.clone()),
                    disputed: connection.map(|_| source.clone()),
                    missing: digest.map(|_| MissingMetadata { names: promoted.clone(), lacks_objects: true }),
                    rules: if digest.is_some() { r#"{"loki/main":{}}"#.to_owned() } else { String::new() },
                    sent: Vec::from_iter(digest.map(|_| (source.clone(), vec![7, u32::MAX]))),
                    connection,
                    resident_kib: senders.iter().map(|(number, pid)| (*pid, *number as u32)).collect(),
                    senders,
                    source,
                    tenant,
                    labels,
                    digest,
                    promoted,
                    clock: connection.map(|boot| ClockMark {
                        boot,
                        offset: i64::MIN,
                        earlier_offset: i64::MAX,
                        is_doubted: true,
                    }),
                    hidden: digest.map(|_| vec![0, u32::MAX]),
                    received_at,
                    peer,
                    enrichment,
                    resources,
                    file,
                }
            },
        )
    }

    /// Generates tables up to the size that hundreds of pods produce.
    fn tables() -> impl Strategy<Value = ResourceAttributes> {
        let sets = prop::collection::vec((1..40usize).prop_map(|n| vec![7; n * n * n]), 0..4);
        (sets, prop::collection::vec(0..5u32, 0..9)).prop_map(|(sets, of)| {
            let mut writer = ResourceAttributesBuilder::default();
            let numbers: Vec<u32> = sets.into_iter().map(|set| writer.add(set)).collect();
            for n in of {
                writer.next(numbers.get(n as usize).copied().unwrap_or_default());
            }
            writer.finish()
        })
    }

    fn files() -> impl Strategy<Value = FileRef> {
        let end = prop::option::of("[a-z]{0,12}");
        let written = (prop::option::of(any::<u64>()), prop::collection::vec((".{0,20}", ".{0,40}"), 0..3));
        (".{0,20}", ".{0,200}", any::<[u8; 16]>(), any::<u32>(), any::<u64>(), end, written).prop_map(
            |(root, path, id, generation, offset, end, (len, labels))| FileRef {
                root,
                path,
                id,
                generation,
                offset,
                end,
                len,
                labels,
                ..FileRef::default()
            },
        )
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(1024))]

        #[test]
        #[ignore = "slow"]
        fn envelope_round_trips(
            intake_meta in intake_metas(),
            raw in prop::collection::vec(any::<u8>(), 0..100),
            kind in prop::sample::select(FrameKind::ALL.to_vec()),
        ) {
            let mut payload = header(kind, &intake_meta);
            prop_assert!(payload.len() <= payload.capacity());
            payload.extend_from_slice(&raw);
            prop_assert_eq!(released(&payload), intake_meta.released.as_deref());
            prop_assert_eq!(decode(&payload), Ok((kind, intake_meta, &raw[..])));
        }

        #[test]
        fn decoding_arbitrary_bytes_never_panics(
            mut bytes in prop::collection::vec(any::<u8>(), 0..300),
            valid_header in any::<bool>(),
        ) {
            if valid_header && bytes.len() > FIXED_BYTES {
                let len = (bytes.len() - FIXED_BYTES) as u16;
                bytes[..2].copy_from_slice(&[1, VERSION]);
                bytes[2..4].copy_from_slice(&len.to_le_bytes());
            }
            let _ = (decode(&bytes), released(&bytes));
        }

        #[test]
        #[ignore = "slow"]
        fn decoding_a_damaged_header_never_panics(
            intake_meta in intake_metas(), at in any::<prop::sample::Index>(), bit in 0..8u32,
        ) {
            let mut payload = header(FrameKind::OtlpLogs, &intake_meta);
            let at = at.index(payload.len());
            payload[at] ^= 1 << bit;
            let _ = decode(&payload);
            let _ = decode(&payload[..at]);
        }
    }

    #[test]
    fn deep_nesting_does_not_overflow_the_stack() {
        let mut payload = vec![1, VERSION, 0xff, 0xff];
        // The map has one unknown key, whose value is nested to the end of the metadata.
        payload.extend_from_slice(b"\x81\xa1x");
        payload.resize(FIXED_BYTES + INTAKE_META_BYTES_MAX, 0x91);
        assert_eq!(decode(&payload).unwrap_err().at, FIXED_BYTES);
    }

    #[test]
    fn only_enrichment_that_does_not_fit_is_omitted() {
        let pair = |n: usize| (format!("name-{n}"), "é".repeat(1_000));
        let intake_meta = IntakeMetadata {
            received_at: u64::MAX,
            peer: "ü".repeat(400),
            enrichment: (0..100).map(pair).collect(),
            ..IntakeMetadata::default()
        };
        let written = header(FrameKind::OtlpTraces, &intake_meta);
        let (_, read, raw) = decode(&written).unwrap();
        assert_eq!(read.peer, "ü".repeat(PEER_BYTES_MAX / 2));
        assert_eq!(read.enrichment, intake_meta.enrichment[..read.enrichment.len()]);
        assert_eq!(read.enrichment.len(), 32);
        assert!(raw.is_empty());
    }

    #[test]
    fn envelope_of_the_first_version_is_read() {
        let mut payload = b"\x02\x01\x33\x00\x83\xabreceived_at\x07\xa4peer\xa1p\xaaenrichment\x91\x92".to_vec();
        payload.extend_from_slice(b"\xa9host.name\xa1hraw");
        payload[2] = (payload.len() - FIXED_BYTES - 3) as u8;
        let intake_meta = IntakeMetadata {
            received_at: 7,
            peer: "p".into(),
            enrichment: vec![("host.name".into(), "h".into())],
            ..IntakeMetadata::default()
        };
        assert_eq!(decode(&payload), Ok((FrameKind::OtlpTraces, intake_meta.clone(), &b"raw"[..])));
        assert_eq!(
            header(FrameKind::OtlpTraces, &intake_meta),
            payload[..payload.len() - 3],
            "without pod attributes the encoding is unchanged"
        );
    }

    #[test]
    fn a_later_writer_may_add_keys() {
        let mut payload = vec![FrameKind::Pprof as u8, VERSION, 0, 0];
        payload.extend_from_slice(b"\x82\xa4next\x93\x01\x02\x03\xabreceived_at\x07raw");
        payload[2] = (payload.len() - FIXED_BYTES - 3) as u8;
        let (kind, intake_meta, raw) = decode(&payload).unwrap();
        assert_eq!((kind, intake_meta.received_at, raw), (FrameKind::Pprof, 7, &b"raw"[..]));
    }

    #[test]
    fn error_names_the_invalid_part_of_the_header() {
        assert!(decode(&[99, 1, 0, 0]).unwrap_err().to_string().contains("kind"));
        assert!(decode(&[1, 3, 0, 0]).unwrap_err().to_string().contains("version"));
        assert!(decode(&[1, 2, 0, 0]).unwrap_err().to_string().contains("length"));
        assert!(decode(&[1, 1]).unwrap_err().to_string().contains("four bytes"));
    }
}
