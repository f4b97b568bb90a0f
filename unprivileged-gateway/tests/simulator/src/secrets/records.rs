//! Writes records whose secrets can be found in any request, because each value occurs only once.

use crate::records::{attribute, field, file_chunk, fixed, marker, number};
use model::envelope::{FrameKind, IntakeMetadata};
use model::signal::Signal;
use store::intake::IncomingFrame;
use telemetry::source::Source;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    OtlpLog,
    PodLine,
    Span,
    /// A point of the OTLP counter [`COUNTER`], whose name is spelt differently in remote write.
    Point,
    Scraped,
}

pub(super) const COUNTER: &str = "shop.orders";

impl Form {
    pub(super) const ALL: [Form; 5] = [Form::OtlpLog, Form::PodLine, Form::Span, Form::Point, Form::Scraped];

    pub(super) fn signal(self) -> Signal {
        match self {
            Form::OtlpLog | Form::PodLine => Signal::Logs,
            Form::Span => Signal::Traces,
            Form::Point | Form::Scraped => Signal::Metrics,
        }
    }

    pub(super) fn source(self) -> &'static str {
        match self {
            Form::OtlpLog | Form::Span | Form::Point => "otlp",
            Form::PodLine => "pods",
            Form::Scraped => "scrape",
        }
    }
}

/// The fields that every record has. Destinations route by `Customer`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Secret {
    Password,
    Token,
    Customer,
}

impl Secret {
    pub(super) const ALL: [Secret; 3] = [Secret::Password, Secret::Token, Secret::Customer];

    pub(super) fn name(self) -> &'static str {
        match self {
            Secret::Password => "password",
            Secret::Token => "token",
            Secret::Customer => "customer",
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Record {
    pub(super) id: usize,
    pub(super) form: Form,
    pub(super) service: &'static str,
    pub(super) is_of_bank: bool,
    /// Whether strict backends reject it.
    pub(super) is_poison: bool,
}

impl Record {
    /// The password looks like a hash.
    pub(super) fn value(&self, secret: Secret) -> String {
        match secret {
            Secret::Password => format!("5ec2e7ab{:08x}", self.id),
            Secret::Token => format!("tok{:06}z", self.id),
            Secret::Customer => format!("{}{:06}z", if self.is_of_bank { "bank" } else { "mall" }, self.id),
        }
    }

    fn pairs(&self) -> Vec<(&'static str, String)> {
        let mut pairs = Vec::from(Secret::ALL.map(|secret| (secret.name(), self.value(secret))));
        pairs.push(("id", marker(self.id)));
        pairs.sort();
        pairs
    }

    fn attributes(&self, list: u8) -> Vec<u8> {
        let pair = |(name, value): (&str, String)| field(list, [field(1, name), field(2, field(1, value))].concat());
        self.pairs().into_iter().flat_map(pair).collect()
    }

    fn otlp(&self, at_ns: u64) -> Vec<u8> {
        let time = at_ns.to_le_bytes();
        let item = match self.form {
            Form::OtlpLog => [fixed(1, time), field(5, field(1, "paid")), self.attributes(6)].concat(),
            Form::Span => {
                [field(1, [7; 16]), field(2, [7; 8]), field(5, "pay"), fixed(7, time), self.attributes(9)].concat()
            }
            _ => {
                let point = [fixed(3, time), fixed(4, 1_f64.to_le_bytes()), self.attributes(7)].concat();
                [field(1, COUNTER), field(7, [field(1, point), number(2, 2), number(3, 1)].concat())].concat()
            }
        };
        field(1, [field(1, attribute("service.name", self.service)), field(2, field(2, item))].concat())
    }

    fn series(&self, at_ns: u64) -> Vec<u8> {
        let mut pairs = self.pairs();
        pairs.extend([("__name__", "up".to_owned()), ("job", self.service.to_owned())]);
        pairs.sort();
        let label = |(name, value): (&str, String)| field(1, [field(1, name), field(2, value)].concat());
        let sample = field(2, [fixed(1, 1_f64.to_le_bytes()), number(2, at_ns / 1_000_000)].concat());
        field(1, [pairs.into_iter().flat_map(label).collect(), sample].concat())
    }

    fn line(&self) -> String {
        let pairs: Vec<String> = self.pairs().into_iter().map(|(name, value)| format!("{name}={value}")).collect();
        format!("2027-01-15T08:00:00.000000000Z stdout F {}\n", pairs.join(" "))
    }
}

/// Returns the frame of records that have one form. Lines of a pod must also have one service.
pub(super) fn frame(records: &[Record], received_at: u64) -> IncomingFrame {
    let Record { id, form, service, .. } = records[0];
    if form == Form::PodLine {
        let lines: String = records.iter().map(Record::line).collect();
        let mut chunk = file_chunk(1, id as u32, 0, &lines, received_at);
        let file = chunk.intake_meta.file.as_mut().unwrap();
        file.path = file.path.replace("/app/", &format!("/{service}/"));
        return chunk;
    }

    let (kind, source) = match form {
        Form::OtlpLog => (FrameKind::OtlpLogs, Source::OtlpHttp),
        Form::Span => (FrameKind::OtlpTraces, Source::OtlpHttp),
        Form::Point => (FrameKind::OtlpMetrics, Source::OtlpHttp),
        _ => (FrameKind::Series, Source::Scrape),
    };
    let encode = if form == Form::Scraped { Record::series } else { Record::otlp };
    let body: Vec<u8> = records.iter().flat_map(|record| encode(record, received_at)).collect();
    IncomingFrame {
        signal: form.signal(),
        kind,
        items: records.len() as u32,
        intake_meta: IntakeMetadata { received_at, peer: "sender".into(), ..IntakeMetadata::default() },
        body: vec![body.into()],
        source,
        origin: None,
    }
}
