//! Measures records in the format of a destination, before compression.
//!
//! For Loki, that is the line and its structured metadata, which repeats the attributes of the resource for each line.
//! For all others it is the encoded record, and the first record of a resource or a scope also counts for that.

use config::{Config, DestinationKind};
use logs::chunk::{FileLabels, otlp};
use logs::file::LogFileInfo;
use logs::loki::{MetadataVisitor, Meter, Options, RecordParts};
use logs::record::Line;
use model::envelope::{FrameKind, IntakeMetadata};
use process::stored::{Encoding, Stored};
use std::sync::Arc;
use store::reader::whole::WholeFrame;
use wal::DestinationId;

/// The keys and the lengths that OTLP puts around a message, and around the parts of an attribute.
const MESSAGE_BYTES: usize = 3;
const ATTRIBUTE_BYTES: usize = 8;

pub(super) struct Format {
    loki: Option<Box<Meter>>,
    files: Arc<FileLabels>,
}

/// Measures the records of one frame, in their order.
pub(super) struct FrameMeter<'a> {
    format: &'a mut Format,
    intake_meta: &'a IntakeMetadata,
    source: Option<Arc<LogFileInfo>>,
    has_attributes: bool,
    /// The addresses of the resource and the scope of the previous record.
    previous: Option<[usize; 2]>,
}

impl Format {
    /// A destination that `config` does not have gets the defaults of its kind.
    pub(super) fn of(config: &Config, id: &DestinationId, files: &FileLabels) -> Format {
        let files = Arc::new(files.clone());
        let options = match config.send.find(id.as_str()) {
            Some(to) => to.loki_options(files.clone()),
            None if DestinationKind::from_name(id.kind()).is_some_and(|kind| kind.facts().takes_loki_entries) => {
                Some(Options { files: files.clone(), ..Options::default() })
            }
            None => None,
        };
        Format { loki: options.map(|options| Box::new(Meter::new(options))), files }
    }

    pub(super) fn meter<'a>(&'a mut self, whole: &'a WholeFrame<'_>) -> FrameMeter<'a> {
        let intake_meta = &whole.decoded.intake_meta;
        FrameMeter {
            format: self,
            intake_meta,
            source: intake_meta.file.as_ref().map(|file| Arc::new(LogFileInfo::new(file, &intake_meta.enrichment))),
            has_attributes: !matches!(whole.decoded.kind, FrameKind::Series | FrameKind::OtlpMetrics),
            previous: None,
        }
    }
}

impl FrameMeter<'_> {
    /// Returns the size of a record. `visit` gets the part of it that each attribute of a line or a span has.
    pub(super) fn measure(&mut self, record: &Stored<'_>, visit: MetadataVisitor<'_>) -> usize {
        let line = |record: &_| Some(Line { source: self.source.clone()?, record: Clone::clone(record) });

        let bytes = match (record.encoding(), &mut self.format.loki) {
            (Encoding::Otlp(parts), Some(loki)) => return loki.record(self.intake_meta, parts, visit),
            (Encoding::Line(record), Some(loki)) => return line(record).map_or(0, |line| loki.line(&line, visit)),
            (Encoding::Series(encoded), _) => encoded.len(),
            (Encoding::Otlp(RecordParts { resource, pod_attributes, scope, record }), None) => {
                let addresses = [resource, scope].map(|part| part.as_ptr() as usize);
                let previous = self.previous.replace(addresses).unwrap_or_default();
                let of_resource = if previous[0] == addresses[0] { 0 } else { resource.len() + pod_attributes.len() };
                of_resource + if previous == addresses { 0 } else { scope.len() } + record.len()
            }
            (Encoding::Line(record), None) => {
                let Some(line) = line(record) else { return 0 };
                let is_first = self.previous.replace([0; 2]).is_none();
                otlp::record_bytes(&line) + if is_first { otlp::resource_bytes(&line, &self.format.files) } else { 0 }
            }
        };

        if self.has_attributes {
            record.attributes(&mut |name, value| visit(name, ATTRIBUTE_BYTES + name.len() + value.len()));
        }
        MESSAGE_BYTES + bytes
    }
}
