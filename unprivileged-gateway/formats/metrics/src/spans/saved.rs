//! The forms in which an [`Analyzer`] and its input are stored, so that it can continue after a crash.
//!
//! The analyzer derives metrics from spans. Its state is its series and its *halves*: the client or server spans that
//! wait for their partner. Its input is stored as OTLP requests that are reduced to the fields that it reads. After a
//! crash the caller restores the state, replays the later input, and calls [`Analyzer::resume`].
//!
//! Limitation: exemplars are not saved.

use super::half::{self, Half};
use super::read::Names;
use super::{Analyzer, Settings, Statistics};
use crate::derived::table::{Series, Table};
use model::any_value::key_value;
use model::proto::otlp::{resource, resource_spans, scope_spans, span, span_event, status, traces_data};
use model::wire::{self, Fields, Value};
use serde::{Deserialize, Serialize};

/// The sizes of the parts of a saved state.
const PART_SERIES: usize = 4_096;
const PART_HALVES_BYTES: usize = 1 << 20;

/// One part of a saved state, in MessagePack. `Start` comes first. `S` is a slice or a `Vec` of [`Series`].
#[derive(Serialize, Deserialize)]
enum Part<S> {
    Start { seed: u64, settings: Box<Settings> },
    Series { table: usize, exported_at: u64, series: S },
    Halves { at: u64, batch: Vec<u8> },
}

/// A kind of message in a request.
#[derive(Clone, Copy)]
enum Level {
    Request,
    ResourceSpans,
    Resource,
    Scope,
    Span,
    Event,
    Status,
}

impl Analyzer {
    /// Returns a request that is counted like this one, without the attributes and texts that no metric uses.
    pub fn essentials(&self, request: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        copy_essentials(Level::Request, request, &self.names, &mut out);
        out
    }

    /// Returns the tables of span metrics and of the service graph. `Part::Series` has an index into this array.
    fn tables(&mut self) -> [Option<&mut Table>; 2] {
        [self.span_metrics.as_mut().map(|it| &mut it.table), self.outputs.graph.as_mut().map(|it| &mut it.table)]
    }

    /// Passes the state to `write`, in parts that [`Analyzer::restore`] reads.
    pub fn save(&mut self, now: u64, mut write: impl FnMut(Vec<u8>)) {
        let mut write = |part: Part<&[Series]>| write(rmp_serde::to_vec(&part).unwrap_or_default());
        write(Part::Start { seed: self.seed, settings: Box::new(self.settings.clone()) });

        for (index, table) in self.tables().into_iter().enumerate() {
            let Some(table) = table else { continue };
            for series in table.series.chunks(PART_SERIES) {
                write(Part::Series { table: index, exported_at: table.exported_at, series });
            }
            // An empty part saves `exported_at` even if the table has no series.
            write(Part::Series { table: index, exported_at: table.exported_at, series: &[] });
        }

        // Halves are saved in the format in which they are sent to another member. Its number, 0, is not used.
        let halves = self.pairing.halves().filter(|half| half.is_exported).map(|half| (0, half.clone()));
        for batch in half::batches(halves.collect(), PART_HALVES_BYTES, now) {
            write(Part::Halves { at: now, batch: batch.bytes });
        }
    }

    /// Returns `None` if the part is invalid.
    pub fn restore(&mut self, part: &[u8]) -> Option<()> {
        match rmp_serde::from_slice::<Part<Vec<Series>>>(part).ok()? {
            Part::Start { seed, settings } => {
                *self = Analyzer::new(seed, self.outputs.facts.is_some());
                self.configure(*settings, 0);
            }
            Part::Series { table, exported_at, series } => {
                let table = self.tables().into_iter().nth(table)??;
                table.exported_at = exported_at;
                for series in series {
                    table.push(series);
                }
            }
            Part::Halves { at, batch } => {
                for half in half::read_batch(&batch, &mut self.parties, self.settings.calls.wait_ns, at)? {
                    // Encoding has added a hop, although the half has not moved to another member.
                    let half = Half { hops: half.hops.saturating_sub(1), ..half };
                    self.pairing.add(half, &self.settings.calls, &mut self.outputs, at);
                }
            }
        }
        Some(())
    }

    /// Call it when the input of the earlier process has been read again. The halves begin their wait anew, because
    /// their partners could not arrive while no process ran.
    pub fn resume(&mut self, now: u64) {
        // Discard what the replay has produced apart from the series.
        self.take_facts();
        self.outputs.statistics = Statistics::default();
        for half in self.pairing.halves() {
            half.is_restored = true;
            half.expires_at = now.saturating_add(self.settings.calls.wait_ns);
        }
    }
}

impl Level {
    /// Returns the kind of the message in a field, if metrics need a part of it.
    fn inner(self, number: u32) -> Option<Level> {
        match (self, number) {
            (Level::Request, traces_data::RESOURCE_SPANS) => Some(Level::ResourceSpans),
            (Level::ResourceSpans, resource_spans::RESOURCE) => Some(Level::Resource),
            (Level::ResourceSpans, resource_spans::SCOPE_SPANS) => Some(Level::Scope),
            (Level::Scope, scope_spans::SPANS) => Some(Level::Span),
            (Level::Span, span::EVENTS) => Some(Level::Event),
            (Level::Span, span::STATUS) => Some(Level::Status),
            _ => None,
        }
    }

    /// Whether metrics need the whole of a field.
    fn needs(self, number: u32, value: &Value<'_>, names: &Names) -> bool {
        match (self, number) {
            (Level::Resource, resource::ATTRIBUTES)
            | (Level::Span, span::ATTRIBUTES)
            | (Level::Event, span_event::ATTRIBUTES) => {
                let Value::Bytes(pair) = value else { return false };
                key_value(pair).is_ok_and(|(name, _)| names.find(name).is_some())
            }
            (Level::Span, span::TRACE_ID..=span::END_TIME_UNIX_NANO) | (Level::Status, status::CODE) => true,
            _ => false,
        }
    }
}

/// Copies the fields of a protobuf message that metrics need, and descends into those of which they need a part.
fn copy_essentials(level: Level, message: &[u8], names: &Names, out: &mut Vec<u8>) {
    let mut fields = Fields(message);
    loop {
        let rest = fields.0;
        let Some(Ok((number, value))) = fields.next() else { return };
        if level.needs(number, &value, names) {
            let field_len = rest.len() - fields.0.len();
            out.extend_from_slice(&rest[..field_len]);
        } else if let (Some(inner), Value::Bytes(content)) = (level.inner(number), value) {
            let opened = wire::open(out, number);
            copy_essentials(inner, content, names, out);
            wire::close(out, opened);
        }
    }
}
