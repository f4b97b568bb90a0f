//! Writes numbered records in every form that a WAL stores, and finds their numbers in requests.
//!
//! A record carries a marker of eight bytes. It is text in a line, a name or a label, and is also a finite number, so
//! that it can be the value of a sample.

use model::envelope::{FileRef, FrameKind, IntakeMetadata};
use model::signal::Signal;
use store::intake::IncomingFrame;
use telemetry::source::Source;

/// The records of this team have a namespace that cannot be the name of a tenant.
pub(crate) const INVALID_TEAM: u32 = u32::MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Form {
    OtlpLogs,
    /// The lines of a container, which are cut into pieces and chunks anywhere.
    FileLines,
    Spans,
    Gauges,
    /// Each point adds 1 to a sum, and has its marker in an exemplar.
    Deltas,
    Scrape,
    Profile,
}

impl Form {
    pub(crate) const ALL: [Form; 7] =
        [Form::OtlpLogs, Form::FileLines, Form::Spans, Form::Gauges, Form::Deltas, Form::Scrape, Form::Profile];

    pub(crate) fn signal(self) -> Signal {
        match self {
            Form::OtlpLogs | Form::FileLines => Signal::Logs,
            Form::Spans => Signal::Traces,
            Form::Gauges | Form::Deltas | Form::Scrape => Signal::Metrics,
            Form::Profile => Signal::Profiles,
        }
    }

    /// Whether the records come from a sender that retries, and that may have records of several teams.
    pub(crate) fn is_otlp(self) -> bool {
        matches!(self, Form::OtlpLogs | Form::Spans | Form::Gauges | Form::Deltas)
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Record {
    pub(crate) id: usize,
    pub(crate) form: Form,
    /// It determines the namespace.
    pub(crate) team: u32,
    /// It determines the tenant that the sender names.
    pub(crate) sender: u32,
    /// The program within the team, which has a stream of its own.
    pub(crate) program: u8,
    pub(crate) is_poison: bool,
    pub(crate) at_ms: u64,
}

impl Record {
    fn service(&self) -> String {
        format!("{}-s{}-p{}", namespace(self.team), self.sender, self.program)
    }

    pub(crate) fn is_delta_of(&self, series: &[u8]) -> bool {
        self.form == Form::Deltas && fields(series, 1).iter().any(|label| label.ends_with(self.service().as_bytes()))
    }
}

pub(crate) fn namespace(team: u32) -> String {
    if team == INVALID_TEAM { "no tenant".to_owned() } else { format!("t{team}") }
}

pub(crate) fn marker(id: usize) -> String {
    format!("#{id:06}@")
}

/// Returns the numbers of the records in these bytes.
pub(crate) fn find_markers(bytes: &[u8]) -> Vec<usize> {
    let number = |at: usize| match bytes.get(at + 1..at + 8)? {
        [digits @ .., b'@'] if digits.iter().all(u8::is_ascii_digit) => str::from_utf8(digits).ok()?.parse().ok(),
        _ => None,
    };
    memchr::memchr_iter(b'#', bytes).filter_map(number).collect()
}

fn varint(mut value: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    while value >= 128 {
        bytes.push(value as u8 | 128);
        value >>= 7;
    }
    bytes.push(value as u8);
    bytes
}

pub(crate) fn field(number: u8, content: impl AsRef<[u8]>) -> Vec<u8> {
    [&[number << 3 | 2], &varint(content.as_ref().len() as u64)[..], content.as_ref()].concat()
}

pub(crate) fn number(number: u8, value: u64) -> Vec<u8> {
    [vec![number << 3], varint(value)].concat()
}

pub(crate) fn fixed(number: u8, value: impl AsRef<[u8]>) -> Vec<u8> {
    [&[number << 3 | 1], value.as_ref()].concat()
}

fn read_varint(message: &mut &[u8]) -> u64 {
    let end = message.iter().position(|byte| *byte < 128).unwrap() + 1;
    let value = message[..end].iter().rev().fold(0, |value, byte| value << 7 | u64::from(byte & 127));
    *message = &message[end..];
    value
}

/// Returns the series and the time of each running sum in a remote-write request that has no exemplar and is not zero.
pub(crate) fn unmarked_sums(request: &[u8]) -> Vec<(&[u8], u64)> {
    let is_sum = |series: &&[u8]| fields(series, 1).iter().any(|label| label.ends_with(b"calls_total"));
    let time = |sample: &[u8]| {
        let value = fields(sample, 1).into_iter().find(|value| **value != [0; 8])?;
        let mut time = sample.strip_prefix(&*fixed(1, value))?.strip_prefix(&[2 << 3])?;
        Some(read_varint(&mut time))
    };

    let unmarked = fields(request, 1).into_iter().filter(is_sum).filter(|series| fields(series, 3).is_empty());
    unmarked.flat_map(|series| fields(series, 2).into_iter().filter_map(time).map(move |at| (series, at))).collect()
}

/// Returns the contents of the fields of a protobuf message that have this number and are not variable integers.
pub(crate) fn fields(mut message: &[u8], wanted: u64) -> Vec<&[u8]> {
    let mut found = Vec::new();
    while !message.is_empty() {
        let key = read_varint(&mut message);
        let length = match key & 7 {
            0 => {
                read_varint(&mut message);
                continue;
            }
            1 => 8,
            5 => 4,
            _ => read_varint(&mut message) as usize,
        };
        found.extend((key >> 3 == wanted).then_some(&message[..length]));
        message = &message[length..];
    }
    found
}

pub(crate) fn attribute(name: &str, value: &str) -> Vec<u8> {
    field(1, [field(1, name), field(2, field(1, value))].concat())
}

/// Encodes one record as an OTLP request. Requests can be concatenated.
fn otlp(record: &Record, padding: &str) -> Vec<u8> {
    let marker = marker(record.id);
    let time = (record.at_ms * 1_000_000).to_le_bytes();
    let item = match record.form {
        Form::OtlpLogs => [fixed(1, time), field(5, field(1, marker + padding))].concat(),
        Form::Spans => [field(1, [7; 16]), field(2, [7; 8]), field(5, marker + padding), fixed(7, time)].concat(),
        Form::Gauges => {
            let point = [fixed(3, time), fixed(4, marker)].concat();
            [field(1, "level"), field(2, padding), field(5, field(1, point))].concat()
        }
        _ => {
            let exemplar = [fixed(2, time), fixed(3, marker)].concat();
            let point = [fixed(3, time), fixed(4, 1_f64.to_le_bytes()), field(5, exemplar)].concat();
            [field(1, "calls"), field(7, [field(1, point), number(2, 1), number(3, 1)].concat())].concat()
        }
    };
    let resource =
        [attribute("service.name", &record.service()), attribute("k8s.namespace.name", &namespace(record.team))];
    field(1, [field(1, resource.concat()), field(2, field(2, item))].concat())
}

fn series(record: &Record, position: usize) -> Vec<u8> {
    let label = |name: &str, value: &str| field(1, [field(1, name), field(2, value)].concat());
    let sample = field(2, [fixed(1, marker(record.id)), number(2, record.at_ms)].concat());
    let labels =
        [label("__name__", "up"), label("n", &position.to_string()), label("namespace", &namespace(record.team))];
    field(1, [labels.concat(), sample].concat())
}

/// Returns the frame of records that have one form and one sender. A profile has only one record.
pub(crate) fn frame(records: &[Record], padding: usize, received_at: u64) -> IncomingFrame {
    let first = records[0];
    let padding = "x".repeat(padding);
    let peer = format!("sender{}", first.sender);
    let mut intake_meta = IntakeMetadata { received_at, peer, ..IntakeMetadata::default() };
    let (kind, source, body) = match first.form {
        Form::Scrape => {
            let series = records.iter().enumerate().flat_map(|(position, record)| series(record, position));
            (FrameKind::Series, Source::Scrape, series.collect())
        }
        Form::Profile => {
            let labels = [("__name__", "cpu"), ("namespace", &namespace(first.team)), ("service_name", "shop")];
            intake_meta.enrichment = labels.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
            // Delivery looks only at the first and the last bytes of gzip.
            let gzip = [b"\x1f\x8b\x08\0\0\0", marker(first.id).as_bytes(), padding.as_bytes(), &[9, 0, 0, 0]].concat();
            (FrameKind::Pprof, Source::Scrape, gzip)
        }
        form => {
            intake_meta.tenant = format!("t{}", first.sender);
            let kinds = [(Signal::Logs, FrameKind::OtlpLogs), (Signal::Traces, FrameKind::OtlpTraces)];
            let kind = kinds.into_iter().find(|(signal, _)| *signal == form.signal());
            let body = records.iter().flat_map(|record| otlp(record, &padding)).collect();
            (kind.map_or(FrameKind::OtlpMetrics, |(_, kind)| kind), Source::OtlpHttp, body)
        }
    };
    let signal = first.form.signal();
    IncomingFrame {
        signal,
        kind,
        items: records.len() as u32,
        intake_meta,
        body: vec![body.into()],
        source,
        origin: None,
    }
}

/// Returns a line as a container runtime writes it, in this many pieces.
pub(crate) fn file_line(record: &Record, padding: usize, pieces: usize) -> String {
    let piece = |flag: &str, text: &str| format!("2027-01-15T08:00:00.000000000Z stdout {flag} {text}\n");
    piece("P", "x").repeat(pieces - 1) + &piece("F", &(marker(record.id) + &"x".repeat(padding)))
}

/// Returns the frame of a chunk of a team's file.
pub(crate) fn file_chunk(team: u32, generation: u32, offset: u64, bytes: &str, received_at: u64) -> IncomingFrame {
    let path = format!("{}_web{generation}_0a1b2c3d-0000-4000-8000-000000000001/app/0.log", namespace(team));
    let file = FileRef { root: "pods".into(), path, id: [team as u8; 16], generation, offset, ..FileRef::default() };
    IncomingFrame {
        signal: Signal::Logs,
        kind: FrameKind::LogChunk,
        items: bytes.matches('\n').count().max(1) as u32,
        intake_meta: IntakeMetadata { received_at, peer: "probe".into(), file: Some(file), ..Default::default() },
        body: vec![bytes.as_bytes().to_vec().into()],
        source: Source::Probe,
        origin: None,
    }
}
