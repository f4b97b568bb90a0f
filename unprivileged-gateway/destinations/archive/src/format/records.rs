//! Finds the records of a frame, each with its time and with what it shares with others.
//!
//! Invariant: a frame that cannot be read yields no record, so it can be quarantined as a whole.

use super::origin::{self, Origin, Parent};
use logs::chunk::FileLabels;
use logs::cri::Stream;
use logs::file::LogFileInfo;
use logs::record::{self as lines, stored};
use model::Malformed;
use model::envelope::{FrameKind, IntakeMetadata};
use model::proto::otlp::{log_record, request, resource_group, scope_group, span};
use model::signal::Signal;
use model::wire::{Fields, Value, WireError};
use std::sync::Arc;
use store::frame_codec::{self, DecodedFrame};
use wal::Frame;

/// The records of one resource and scope, or of one stream of a file.
pub(crate) struct Group {
    /// It differs for each group of one reader, so that their origins need not be compared.
    pub(super) serial: u64,
    pub(super) origin: Vec<u8>,
    /// For the lines of a file, what their resource is made from.
    pub(super) file: Option<(Arc<LogFileInfo>, Option<Stream>, Arc<FileLabels>)>,
}

pub(crate) struct Record<'a> {
    /// The time by which a search orders it, in Unix nanoseconds.
    pub(crate) at: u64,
    pub(super) received_at: u64,
    pub(super) content: Content<'a>,
}

pub(super) enum Content<'a> {
    Otlp(&'a [u8]),
    Line(&'a lines::Record<'a>),
}

impl<'a> Record<'a> {
    fn new(at: u64, received_at: u64, content: Content<'a>) -> Record<'a> {
        // Parquet's timestamps are signed.
        Record { at: at.min(i64::MAX as u64), received_at, content }
    }

    pub(crate) fn is_cut(&self) -> bool {
        matches!(self.content, Content::Line(line) if line.cut)
    }
}

type Visit<'v> = &'v mut dyn FnMut(&Group, &Record<'_>);

pub(crate) struct RecordReader {
    signal: Signal,
    files: Arc<FileLabels>,
    groups: u64,
}

impl RecordReader {
    pub(crate) fn new(signal: Signal, files: Arc<FileLabels>) -> RecordReader {
        RecordReader { signal, files, groups: 0 }
    }

    /// The lines of the frame must have been assembled by a router.
    pub(crate) fn read(&mut self, frame: &Frame, tenant: &str, visit: Visit<'_>) -> Result<(), Malformed> {
        let decoded = frame_codec::open(frame)?;
        let malformed = |what| Malformed { part: "frame", what, at: 0 };
        match (self.signal, decoded.kind) {
            (Signal::Logs, FrameKind::LogRecords) => self.read_lines(decoded, tenant, visit),
            (Signal::Logs, FrameKind::OtlpLogs) | (Signal::Traces, FrameKind::OtlpTraces) => {
                self.read_request(decoded, tenant, visit).map_err(|error| malformed(error.text()))
            }
            _ if frame.items == 0 => Ok(()),
            _ => Err(malformed("its kind cannot be archived")),
        }
    }

    fn group(&mut self, origin: &Origin<'_>) -> Group {
        self.groups += 1;
        Group { serial: self.groups, origin: origin.encode(), file: None }
    }

    fn read_lines(&mut self, decoded: DecodedFrame, tenant: &str, visit: Visit<'_>) -> Result<(), Malformed> {
        let DecodedFrame { kind, mut intake_meta, raw } = decoded;
        stored::check(&raw)?;
        let received_at = intake_meta.received_at;
        // The gateway that reads the lines may not have the settings of their source.
        let file = intake_meta.file.get_or_insert_default();
        self.files.attach(file);
        let source = Arc::new(LogFileInfo::new(file, &intake_meta.enrichment));
        let header = origin::header(kind, intake_meta);

        let mut groups: [Option<Group>; 3] = Default::default();
        for line in stored::records(&raw) {
            let group = groups[line.stream.map_or(0, |stream| 1 + stream as usize)].get_or_insert_with(|| {
                let stream = line.stream.map_or("", Stream::name).as_bytes();
                let origin = Origin { header: &header, tenant: tenant.as_bytes(), stream, ..Origin::default() };
                Group { file: Some((source.clone(), line.stream, self.files.clone())), ..self.group(&origin) }
            });
            visit(group, &Record::new(line.at, received_at, Content::Line(&line)));
        }
        Ok(())
    }

    fn read_request(&mut self, decoded: DecodedFrame, tenant: &str, visit: Visit<'_>) -> Result<(), WireError> {
        let DecodedFrame { kind, mut intake_meta, raw } = decoded;
        let request = Parent::read(&raw, request::RESOURCE_GROUPS)?;
        for resource in request.children() {
            for scope in Parent::read(resource, resource_group::SCOPE_GROUPS)?.children() {
                Parent::read(scope, scope_group::ITEMS)?;
            }
        }

        let IntakeMetadata { received_at, .. } = intake_meta;
        let enrichments = std::mem::take(&mut intake_meta.resources);
        let header = origin::header(kind, intake_meta);
        for (number, resource) in request.children().enumerate() {
            let resource = Parent::read(resource, resource_group::SCOPE_GROUPS)?;
            for scope in resource.children() {
                let scope = Parent::read(scope, scope_group::ITEMS)?;
                let group = self.group(&Origin {
                    header: &header,
                    enrichment: enrichments.of(number),
                    resource: resource.surrounding(),
                    scope: scope.surrounding(),
                    tenant: tenant.as_bytes(),
                    stream: &[],
                });
                for record in scope.children() {
                    visit(&group, &Record::new(self.time_of(record, received_at), received_at, Content::Otlp(record)));
                }
            }
        }
        Ok(())
    }

    fn time_of(&self, record: &[u8], received_at: u64) -> u64 {
        let time_in = |wanted| {
            Fields(record).readable().find_map(|field| match field {
                (number, Value::Fixed64(time @ 1..)) if number == wanted => Some(time),
                _ => None,
            })
        };
        if self.signal == Signal::Traces {
            return time_in(span::START_TIME_UNIX_NANO).unwrap_or(0);
        }
        let own = time_in(log_record::TIME_UNIX_NANO).or_else(|| time_in(log_record::OBSERVED_TIME_UNIX_NANO));
        own.unwrap_or(received_at)
    }
}
