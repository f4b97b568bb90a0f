//! Converts a received remote write 1.0 or 2.0 request to the body of a series frame ([`crate::series`]).
//!
//! Invariants: [`crate::series::parts`] can read all output. Labels are sorted and never empty, so a series has the
//! same bytes in every frame. The order of the entries is kept. An invalid series, histogram or exemplar is skipped and
//! counted, and does not affect the rest.
//!
//! A 2.0 request can grow a thousandfold when its symbols are expanded, so the caller sets the capacity of the result.
//! Skipped series also use up capacity, which bounds the work.

mod catalog;
mod frame_writer;

pub use catalog::Catalog;

use super::{ItemCounts, Protocol};
use crate::series::Family;
use frame_writer::FrameWriter;
use model::Malformed;
use model::proto::remote_write::write_request;
use model::proto::remote_write_v2;
use model::wire::{Fields, Value, WireError};
use std::collections::{BTreeMap, HashMap, HashSet};

/// The maximum size of one encoded histogram. It holds tens of thousands of buckets.
const HISTOGRAM_BYTES_MAX: usize = 256 << 10;
/// The factor by which labels and buckets can expand in memory while their series is validated.
const SCRATCH_FACTOR: usize = 24;

/// The reason why an item of a request is skipped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Flaw {
    Malformed,
    NoName,
    Label,
    DuplicateLabel,
    LabelLimit,
    Histogram,
    Exemplar,
}

impl Flaw {
    /// Returns the value of the metric label `reason`.
    pub const fn reason(self) -> &'static str {
        match self {
            Flaw::Malformed => "malformed",
            Flaw::NoName => "no_metric_name",
            Flaw::Label => "invalid_label",
            Flaw::DuplicateLabel => "duplicate_label",
            Flaw::LabelLimit => "label_limit",
            Flaw::Histogram => "invalid_histogram",
            Flaw::Exemplar => "invalid_exemplar",
        }
    }
}

/// The items that were skipped because of one [`Flaw`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Skipped {
    /// The number of samples and histograms, or of exemplars for [`Flaw::Exemplar`].
    pub count: u32,
    /// The error of the first skipped item, with its metric name.
    pub first: String,
}

#[derive(Debug, Default)]
pub struct Decoded<'a> {
    /// An uncompressed `prometheus.WriteRequest`, with the families after the series.
    pub body: Vec<u8>,
    pub written: ItemCounts,
    pub skipped: BTreeMap<Flaw, Skipped>,
    /// The metric names of the series that were written.
    names: HashSet<&'a str>,
    /// The families that the request itself describes.
    families: HashMap<&'a str, Family<'a>>,
}

/// The result does not fit the capacity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Overflow;

/// A decompressed request whose outermost message is well-formed.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    protocol: Protocol,
    body: &'a [u8],
    symbols: usize,
    largest_series: usize,
}

impl<'a> Request<'a> {
    /// Checks the top-level fields without allocating. Fails if `body` is not a request of this protocol.
    pub fn open(protocol: Protocol, body: &'a [u8]) -> Result<Request<'a>, Malformed> {
        let mut request = Request { protocol, body, symbols: 0, largest_series: 0 };
        let mut fields = Fields(body);
        let mut has_own = false;
        let mut has_other = false;
        let malformed = |what, at| Malformed { part: "remote-write request", what, at };
        loop {
            let at = body.len() - fields.0.len();
            let Some(field) = fields.next() else { break };
            let (number, value) = field.map_err(|error| malformed(error.text(), at))?;
            let field_protocol = match number {
                write_request::TIMESERIES | write_request::METADATA => Protocol::One,
                remote_write_v2::request::SYMBOLS | remote_write_v2::request::TIMESERIES => Protocol::Two,
                _ => continue,
            };
            if field_protocol != protocol {
                has_other = true;
                continue;
            }
            let Value::Bytes(content) = value else { return Err(malformed(WireError::Type.text(), at)) };
            has_own = true;
            match number {
                remote_write_v2::request::SYMBOLS => request.symbols += 1,
                _ => request.largest_series = request.largest_series.max(content.len()),
            }
        }
        // The two messages share no field, so one version would otherwise parse as an empty request of the other.
        if has_other && !has_own {
            Err(malformed("the protocol version does not match the Content-Type", 0))
        } else {
            Ok(request)
        }
    }

    /// Returns the memory that [`Request::decode`] needs in addition to its capacity.
    pub fn scratch_bytes(&self) -> usize {
        self.symbols * size_of::<Option<&str>>() + self.largest_series.min(HISTOGRAM_BYTES_MAX) * SCRATCH_FACTOR
    }

    /// Returns a capacity that is sufficient for typical requests.
    pub fn typical_capacity(&self) -> usize {
        let growth = match self.protocol {
            Protocol::One => self.body.len() / 4,
            Protocol::Two => self.body.len() * 6,
        };
        self.body.len() + growth + 4096
    }

    /// Writes the frame's body into at most `capacity` bytes.
    pub fn decode(&self, capacity: usize) -> Result<Decoded<'a>, Overflow> {
        let mut symbols = Vec::with_capacity(self.symbols);
        if self.protocol == Protocol::Two {
            symbols.extend(self.fields(remote_write_v2::request::SYMBOLS).map(|symbol| str::from_utf8(symbol).ok()));
        }
        let mut writer = FrameWriter::new(self.protocol, symbols, capacity);
        self.fields(self.protocol.series()).try_for_each(|series| writer.series(series))?;
        if self.protocol == Protocol::One {
            self.fields(write_request::METADATA).try_for_each(|metadata| writer.metadata_v1(metadata))?;
        }
        Ok(writer.finish())
    }

    fn fields(&self, number: u32) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        Fields(self.body).flatten().filter_map(move |field| match field {
            (found, Value::Bytes(content)) if found == number => Some(content),
            _ => None,
        })
    }
}
