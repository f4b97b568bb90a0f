//! Splits stored frames by the `where` and the `tenant` of one destination (ADR 26).
//!
//! The results are frames again, with the sequence number of their original, so the encoders know nothing of routes.
//! The lines of a file become whole records here, so none of the results depends on another frame. Released
//! records are routed without the conditions of `release_ignores`.
//!
//! The route chooses a [`Target`] for each record. The caller's [`Recipients`] may *redirect* it to another one, and
//! say for which targets a payload is needed.
//!
//! A frame of the kind `LogChunk` has the raw bytes of a file, and may end within a line. The [`LineAssembler`] keeps
//! that line until a later frame *closes* it, by bringing its end or by showing that it has waited too long.

use super::file_lines::Chunk;
use crate::enrich::profiles::labels_of_query;
use crate::frame_codec::{self, DecodedFrame};
use crate::recipient;
use bytes::Bytes;
use config::Routing;
use logs::chunk::FileLabels;
use logs::chunk::join::LineAssembler;
use logs::file::{LogFileInfo, Pairs};
use logs::record::{Line, stored};
use model::envelope::{self, FrameKind, IntakeMetadata, QUERY};
use model::file_roots;
use model::signal::Signal;
use process::route::{AllTenants, Recipients, Route, Routed, Target};
use process::{Finding, FrameFields, StageSignal};
use std::collections::BTreeMap;
use std::sync::Arc;
use wal::{Codec, DestinationId, Frame};

/// The frames of each target, in order. An unwanted frame may lack its payload, and is only counted.
pub type Parts = BTreeMap<Target, Vec<Frame>>;

/// The result of routing frames.
#[derive(Default)]
pub struct Split {
    pub parts: Parts,
    /// The number of records in the parts minus that in the frames. They differ because a line may have several pieces
    /// in the WAL, and may end in a later frame.
    pub surplus: i64,
}

impl Split {
    fn add(&mut self, target: Target, frame: Frame) {
        self.parts.entry(target).or_default().push(frame);
    }
}

/// The invalid keys among a destination's conditions and tenants. The message is phrased as a clause.
#[derive(Debug, thiserror::Error)]
#[error("{}", list_errors(errors))]
pub struct InvalidRoute {
    pub errors: Vec<Finding>,
}

fn list_errors(errors: &[Finding]) -> String {
    let texts: Vec<String> = errors.iter().map(|error| format!("`{}` {}", error.key, error.why)).collect();
    texts.join("; ")
}

/// How a frame of the logs WAL is routed.
enum LogHandling {
    /// All of its lines have this target, so the frame stays as it is.
    Whole(Target),
    /// Each of its lines is routed separately.
    ByLine,
    /// It holds a request instead of the lines of a file.
    AsRequest,
}

pub struct Router {
    id: DestinationId,
    pub(super) signal: Signal,
    pub(super) route: Route,
    /// The route of released records, if it differs.
    release_route: Option<Route>,
    default_tenant: String,
    pub(super) files: FileLabels,
}

impl Router {
    /// Returns `None` if the destination gets all records under one tenant.
    pub fn new(
        id: &DestinationId,
        routing: &Routing,
        files: &FileLabels,
        signal: Signal,
    ) -> Result<Option<Router>, InvalidRoute> {
        let Some(settings) = routing.route() else { return Ok(None) };

        let compile = |settings| Route::new(settings, signal).map_err(|errors| InvalidRoute { errors });
        let release_settings = routing.release_route();
        let route = compile(&settings)?;
        let release_route = release_settings.as_ref().map(compile).transpose()?;

        let default_tenant = settings.default_tenant;
        let files = files.for_conditions();
        Ok(Some(Router { id: id.clone(), signal, route, release_route, default_tenant, files }))
    }

    /// Returns a router that wants every record, and so only assembles the lines of files.
    pub fn assembling(id: &DestinationId, files: &FileLabels, signal: Signal) -> Router {
        let route = Route::new(&Default::default(), signal).expect("a route without conditions has no errors");
        let files = files.for_conditions();
        Router { id: id.clone(), signal, route, release_route: None, default_tenant: String::new(), files }
    }

    /// Returns the router that applies all conditions to copies too, as a sampler does before it makes them.
    pub fn for_sampler(self) -> Router {
        Router { release_route: None, ..self }
    }

    /// Returns the router that treats all records as released ones, if those have another route.
    pub(crate) fn for_releases(self) -> Option<Router> {
        Some(Router { route: self.release_route?, release_route: None, ..self })
    }

    fn route_of(&self, intake_meta: &IntakeMetadata) -> &Route {
        match &self.release_route {
            Some(release_route) if intake_meta.released.is_some() => release_route,
            _ => &self.route,
        }
    }

    /// Returns the tenant of records that have no other. It is empty unless the destination chooses tenants.
    pub fn default_tenant(&self) -> &str {
        &self.default_tenant
    }

    /// Routes frames for all tenants. `assembler` holds the lines that are unfinished before the first frame.
    pub fn split(&self, frames: &[Frame], assembler: &mut LineAssembler) -> Parts {
        let mut split = Split::default();
        for frame in frames {
            self.route(frame, assembler, &mut AllTenants::default(), &mut split);
        }
        split.parts
    }

    /// Adds the parts of one frame to `split`.
    pub fn route(
        &self,
        frame: &Frame,
        assembler: &mut LineAssembler,
        recipients: &mut dyn Recipients,
        split: &mut Split,
    ) {
        if self.signal == Signal::Logs {
            self.route_logs(frame, assembler, recipients, split);
            return;
        }
        match frame_codec::open(frame) {
            Ok(decoded) => self.route_request(frame, &decoded, recipients, split),
            Err(_) => self.leave_to_encoder(frame, recipients, split),
        }
    }

    /// Gives a frame to the default tenant. The encoder skips it, or quarantines it if it cannot be read.
    fn leave_to_encoder(&self, frame: &Frame, recipients: &mut dyn Recipients, split: &mut Split) {
        split.add(recipients.redirect(Target::Tenant(self.default_tenant.clone())), frame.clone());
    }

    /// Returns the wanted records of a frame for another gateway, which needs one frame for each sequence number.
    /// Returns `None` if there are none. The bytes of a file are sent whole if any of their lines may be wanted.
    pub fn wanted(&self, frame: &Frame) -> Option<Frame> {
        if self.signal == Signal::Logs
            && let Some(chunk) = Chunk::open(frame)
            && chunk.decoded.kind == FrameKind::LogChunk
        {
            let is_wanted = self.file_of(&chunk.decoded.intake_meta).is_none_or(|(source, labels)| {
                self.route.may_want(FrameFields::of(&source, &chunk.decoded.intake_meta), &labels)
            });
            return if is_wanted { Some(frame.clone()) } else { None };
        }

        // Chunks of files were handled above, so the assembler needs no room for lines.
        let mut parts = self.split(std::slice::from_ref(frame), &mut LineAssembler::new(0, 0));
        let part = parts.remove(&Target::Tenant(self.default_tenant.clone()))?.pop()?;
        if part.items == frame.items {
            return Some(frame.clone());
        }

        let (codec, payload) = frame_codec::recompress(frame.codec, part.payload.clone());
        Some(Frame { codec, payload, ..part })
    }

    /// Returns the name of the source and the labels of a frame's file.
    pub(super) fn file_of(&self, intake_meta: &IntakeMetadata) -> Option<(String, Pairs)> {
        let info = LogFileInfo::new(intake_meta.file.as_ref()?, &intake_meta.enrichment);
        Some((intake_meta.source_name(FrameKind::LogChunk).into_owned(), labels_of(&self.files, &info)))
    }

    /// Routes a frame of the logs WAL, and the lines of earlier frames that it closes.
    fn route_logs(
        &self,
        frame: &Frame,
        assembler: &mut LineAssembler,
        recipients: &mut dyn Recipients,
        split: &mut Split,
    ) {
        if frame.is_done(&self.id) {
            self.leave_to_encoder(frame, recipients, split);
            return;
        }
        let Some(chunk) = Chunk::open(frame) else {
            self.leave_to_encoder(frame, recipients, split);
            return;
        };

        // A released frame has its own assembler. Otherwise it could close a line of another frame, which would then be
        // routed as released too.
        let assembler = if recipient::is_released(frame) { &mut assembler.new_empty() } else { assembler };

        let chunk = chunk.before_lines_of(assembler);
        let lines = LineCollector { router: self, frame, chunk: &chunk, recipients, split, file: None };
        match self.handling_of(&chunk) {
            LogHandling::ByLine => lines.route_all(assembler),
            LogHandling::Whole(target) => {
                lines.route_overdue(assembler);
                split.add(recipients.redirect(target), frame.clone());
            }
            LogHandling::AsRequest => {
                lines.route_overdue(assembler);
                self.route_request(frame, &chunk.decoded, recipients, split);
            }
        }
    }

    fn handling_of(&self, chunk: &Chunk<'_>) -> LogHandling {
        if let Some((source, labels)) = self.file_of(&chunk.decoded.intake_meta)
            && let Some(target) = self.common_target(&chunk.decoded, &source, &labels)
        {
            return LogHandling::Whole(target);
        }
        if chunk.has_lines() { LogHandling::ByLine } else { LogHandling::AsRequest }
    }

    /// Returns the target of all lines in a frame of a file, if it is known without splitting the frame.
    fn common_target(&self, decoded: &DecodedFrame, source: &str, labels: &Pairs) -> Option<Target> {
        let DecodedFrame { kind, intake_meta, raw } = decoded;
        let route = self.route_of(intake_meta);
        let fields = FrameFields::of(source, intake_meta);
        let file_target = route.of_labels(fields, labels);

        let is_assembled = *kind == FrameKind::LogRecords;
        if !is_assembled {
            // The bytes of a file must be assembled into lines, unless none of them can be wanted.
            return if route.may_want(fields, labels) { None } else { Some(Target::Unwanted) };
        }
        if route.reads_lines() {
            return None;
        }

        let mut record_targets = stored::records(raw).filter_map(|record| route.of_record(fields, labels, &record));
        if record_targets.all(|target| target == file_target) { Some(file_target) } else { None }
    }

    /// Routes a frame that holds a request or a profile.
    fn route_request(&self, frame: &Frame, decoded: &DecodedFrame, recipients: &mut dyn Recipients, split: &mut Split) {
        let Some(routed) = self.targets_of_request(decoded, recipients) else {
            self.leave_to_encoder(frame, recipients, split);
            return;
        };

        let DecodedFrame { kind, intake_meta, .. } = decoded;
        match routed {
            Routed::Whole(target) => split.add(target, frame.clone()),
            Routed::Parts(parts) => {
                let mut part_meta = IntakeMetadata { resources: Default::default(), ..intake_meta.clone() };
                for (target, part) in parts {
                    part_meta.resources = part.resources;
                    let mut payload = part.body;
                    if !payload.is_empty() {
                        payload = [envelope::header(*kind, &part_meta), payload].concat();
                    }
                    split.add(target, part_of(frame, payload, part.items));
                }
            }
        }
    }

    /// Returns the one target of a request or a profile, or its part for each target. Returns `None` if it cannot be
    /// read.
    fn targets_of_request(&self, decoded: &DecodedFrame, recipients: &mut dyn Recipients) -> Option<Routed> {
        let DecodedFrame { kind, intake_meta, raw } = decoded;
        let route = self.route_of(intake_meta);
        let source = intake_meta.source_name(*kind);
        let fields = FrameFields::of(&source, intake_meta);
        if let Some(target) = route.of_frame(fields) {
            return Some(Routed::Whole(recipients.redirect(target)));
        }

        match kind {
            FrameKind::OtlpLogs => route.otlp(StageSignal::Logs, fields, raw, intake_meta, recipients).ok(),
            FrameKind::OtlpTraces => route.otlp(StageSignal::Traces, fields, raw, intake_meta, recipients).ok(),
            FrameKind::OtlpMetrics => route.otlp(StageSignal::Metrics, fields, raw, intake_meta, recipients).ok(),
            FrameKind::Series => Some(route.series(fields, raw, recipients)),
            FrameKind::Pprof => {
                Some(Routed::Whole(recipients.redirect(route.of_labels(fields, &intake_meta.enrichment))))
            }
            FrameKind::PyroscopeIngest => {
                let (_, query) = intake_meta.enrichment.iter().find(|(key, _)| key == QUERY)?;
                Some(Routed::Whole(recipients.redirect(route.of_labels(fields, &labels_of_query(query)))))
            }
            FrameKind::LogChunk | FrameKind::LogRecords | FrameKind::Quarantined | FrameKind::Derived => None,
        }
    }
}

/// Returns the labels and the metadata that all lines of a file share.
pub fn labels_of(files: &FileLabels, source: &LogFileInfo) -> Pairs {
    let (mut labels, metadata) = files.of(source, None);
    labels.extend(metadata);
    labels
}

/// Returns the metadata of a frame that holds lines of `source` as records. `closing` is the metadata of the frame that
/// is being read, which may be that of another source.
pub(crate) fn metadata_of_lines(closing: &IntakeMetadata, source: &LogFileInfo) -> IntakeMetadata {
    let (file, enrichment) = source.to_reference();
    let (name, tenant) = if source.is_file() {
        (file_roots::source_name(&source.root).into_owned(), String::new())
    } else {
        (closing.source.clone(), closing.tenant.clone())
    };

    IntakeMetadata {
        received_at: closing.received_at,
        peer: closing.peer.clone(),
        enrichment,
        file: Some(file),
        source: name,
        tenant,
        released: closing.released.clone(),
        rules: closing.rules.clone(),
        hidden: closing.hidden.clone(),
        clock: closing.clock,
        ..IntakeMetadata::default()
    }
}

/// Returns a frame with the sequence number of `frame` and another, uncompressed payload.
pub(super) fn part_of(frame: &Frame, payload: Vec<u8>, items: u32) -> Frame {
    let raw_len = u32::try_from(payload.len()).unwrap_or(u32::MAX);
    Frame { items, codec: Codec::Raw, raw_len, payload: Bytes::from(payload), original: None, ..frame.clone() }
}

/// Collects the lines that one frame holds or closes.
struct LineCollector<'a> {
    router: &'a Router,
    frame: &'a Frame,
    /// The decoded form of `frame`.
    chunk: &'a Chunk<'a>,
    recipients: &'a mut dyn Recipients,
    split: &'a mut Split,
    file: Option<FileLines>,
}

/// Consecutive lines of one file.
struct FileLines {
    source: Arc<LogFileInfo>,
    /// The metadata of the resulting frames, and the values of the fields that the lines share.
    intake_meta: IntakeMetadata,
    labels: Pairs,
    /// The target of the lines that have none of their own, once there is such a line.
    file_target: Option<Target>,
    parts: BTreeMap<Target, TargetLines>,
}

/// Those of a file's consecutive lines that have the same target.
struct TargetLines {
    /// Whether the recipients need a payload. Otherwise the lines are only counted.
    is_wanted: bool,
    payload: Vec<u8>,
    items: u32,
}

impl TargetLines {
    /// Begins the payload with its header if it is needed, and reports that size to `recipients`.
    fn begin(target: &Target, intake_meta: &IntakeMetadata, recipients: &mut dyn Recipients) -> TargetLines {
        let is_wanted = recipients.wants(target);
        let payload = if is_wanted { envelope::header(FrameKind::LogRecords, intake_meta) } else { Vec::new() };
        recipients.note_copy(payload.len());
        TargetLines { is_wanted, payload, items: 0 }
    }

    fn add(&mut self, line: &Line<'_>) {
        self.items += 1;
        if self.is_wanted {
            stored::write(&mut self.payload, &line.record);
        }
    }
}

/// The result with which a callback asks a [`Chunk`] for the next line.
const KEEP_READING: bool = true;

impl LineCollector<'_> {
    /// Routes only the unfinished lines of earlier frames that have waited too long.
    fn route_overdue(mut self, assembler: &mut LineAssembler) {
        let chunk = self.chunk;
        chunk.close_overdue(assembler, &mut |line| {
            self.add(&line);
            KEEP_READING
        });
        self.finish();
    }

    /// Routes all lines that the frame holds or closes.
    fn route_all(mut self, assembler: &mut LineAssembler) {
        let chunk = self.chunk;
        let mut place_in_frame = None;
        chunk.walk(assembler, &mut place_in_frame, &mut |line| {
            self.add(&line);
            KEEP_READING
        });
        self.finish();
        // `add` has counted each line as surplus, but those lines replace the frame's records.
        self.split.surplus -= i64::from(self.frame.items);
    }

    /// Collects a line under its own target, or else under that of its file.
    fn add(&mut self, line: &Line<'_>) {
        if self.file.as_ref().is_some_and(|file| !Arc::ptr_eq(&file.source, &line.source)) {
            self.finish();
        }
        let FileLines { intake_meta, labels, file_target, parts, .. } =
            self.file.get_or_insert_with(|| FileLines::new(self.router, &self.chunk.decoded.intake_meta, &line.source));

        let route = self.router.route_of(intake_meta);
        let fields = FrameFields::of(&intake_meta.source, intake_meta);
        let line_target = route.of_record(fields, labels, &line.record).map(|target| self.recipients.redirect(target));
        let target = match &line_target {
            Some(target) => target,
            None => file_target.get_or_insert_with(|| self.recipients.redirect(route.of_labels(fields, labels))),
        };

        if let Some(part) = parts.get_mut(target) {
            part.add(line);
        } else {
            let mut part = TargetLines::begin(target, intake_meta, self.recipients);
            part.add(line);
            parts.insert(target.clone(), part);
        }
        self.split.surplus += 1;
    }

    /// Adds the collected lines of the current file to the result, as one frame for each target.
    fn finish(&mut self) {
        let Some(file) = self.file.take() else { return };
        for (target, TargetLines { payload, items, .. }) in file.parts {
            self.split.add(target, part_of(self.frame, payload, items));
        }
    }
}

impl FileLines {
    fn new(router: &Router, closing: &IntakeMetadata, source: &Arc<LogFileInfo>) -> FileLines {
        let intake_meta = metadata_of_lines(closing, source);
        let labels = labels_of(&router.files, source);
        FileLines { source: source.clone(), intake_meta, labels, file_target: None, parts: BTreeMap::new() }
    }
}
