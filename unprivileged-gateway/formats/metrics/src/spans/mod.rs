//! Derives span metrics, the service graph and the figures of the local view from OTLP trace requests (ADR 29).
//!
//! An [`Analyzer`] walks a request once and in place ([`read`]). It counts each span ([`span_metrics`]), pairs the two
//! halves of each call ([`half`], [`pairing`]) and counts the calls ([`call`], [`graph`]). Series live in the
//! tables of [`crate::derived`]. The local view gets the same requests and calls as [`Facts`]. [`saved`] has what
//! is stored in order to continue after a crash.
//!
//! Invariants: every span is counted in exactly one series, and every call at most once. The caller supplies the time,
//! and must pass each request once.
//!
//! Limitation: halves are identified by a seeded 64-bit hash, so a collision would merge two of them.

mod call;
mod facts;
mod graph;
mod half;
mod pairing;
mod read;
mod saved;
mod settings;
mod span_metrics;

pub use crate::derived::{Export, Histogram, INSTANCE, SeriesSettings};
pub use call::{Call, Connection};
pub use facts::{Facts, Request};
pub use half::Batch;
pub use read::Kind;
pub use settings::*;

use crate::derived::{ByHash, mix};
use graph::Graph;
use half::{Half, Parties, Uses};
use model::counted::Counted;
use model::envelope::IntakeMetadata;
use model::passthrough_hasher::PassthroughHasher;
use model::proto::otlp::span;
use pairing::Pairing;
use read::{Attributes, Names, Resource, Span};
use span_metrics::SpanMetrics;
use std::collections::HashSet;
use std::hash::BuildHasherDefault;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The value of the field `source` for the exported metrics.
pub const SOURCE: &str = "span_metrics";

/// One trace request.
pub struct Input<'a> {
    /// The request with all its spans.
    pub request: &'a [u8],
    pub intake_meta: &'a IntakeMetadata,
    /// The request as it is stored, if stages have removed spans. Only stored spans become exemplars.
    pub stored: Option<&'a [u8]>,
    /// The metrics in which another gateway has already counted these spans.
    pub counted: Counted,
}

impl<'a> Input<'a> {
    pub fn new(request: &'a [u8], intake_meta: &'a IntakeMetadata) -> Input<'a> {
        Input { request, intake_meta, stored: None, counted: Counted::default() }
    }
}

/// The sizes and losses of an [`Analyzer`]. Counters are totals since its creation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Statistics {
    /// The number of label sets of span metrics and of the service graph.
    pub series: [u64; 2],
    /// The spans and the calls that were counted in an overflow series.
    pub overflowed: [u64; 2],
    pub waiting: u64,
    /// The spans whose resource has no `service.name`.
    pub without_service: u64,
    /// The server spans whose client span never came.
    pub unpaired: u64,
    /// The halves that could not wait, because too many were waiting.
    pub dropped: u64,
}

/// The receivers of finished calls.
#[derive(Default)]
struct Outputs {
    graph: Option<Graph>,
    facts: Option<Facts>,
    statistics: Statistics,
}

impl Outputs {
    fn call(&mut self, call: Call, uses: Uses, now: u64) {
        if let Some(graph) = self.graph.as_mut().filter(|_| uses.graph) {
            self.statistics.overflowed[1] += u64::from(graph.count(&call, now));
        }
        if let Some(facts) = self.facts.as_mut().filter(|_| uses.view) {
            facts.add_call(call);
        }
    }

    fn lost(&mut self, half: &Half, loss: graph::Loss, now: u64) {
        match loss {
            graph::Loss::Unpaired => self.statistics.unpaired += 1,
            graph::Loss::Dropped => self.statistics.dropped += 1,
        }
        if let Some(graph) = self.graph.as_mut().filter(|_| half.is_exported) {
            graph.count_loss(half, loss, now);
        }
    }
}

/// The state of span metrics and of the service graph. Without settings and facts it does nothing.
pub struct Analyzer {
    seed: u64,
    settings: Settings,
    names: Names,
    span_metrics: Option<SpanMetrics>,
    parties: Parties,
    pairing: Pairing,
    outputs: Outputs,
}

impl Analyzer {
    /// `seed` must be random, so that senders cannot choose colliding names.
    pub fn new(seed: u64, has_facts: bool) -> Analyzer {
        let settings = Settings::default();
        let mut names = Names::default();
        let mut parties = Parties::new(seed);
        parties.configure(&settings.calls, &mut names);
        let outputs = Outputs { facts: has_facts.then(Facts::default), ..Outputs::default() };
        Analyzer { seed, pairing: Pairing::new(seed), settings, names, span_metrics: None, parties, outputs }
    }

    /// Returns an analyzer that only produces [`Facts`].
    pub fn for_view(seed: u64) -> Analyzer {
        Analyzer::new(seed, true)
    }

    /// Applies new settings. Metrics whose settings have changed start again, and their last values are returned.
    pub fn configure(&mut self, settings: Settings, now: u64) -> Vec<Export> {
        let mut last = Vec::new();
        let earlier = std::mem::replace(&mut self.settings, settings);
        if earlier.span_metrics != self.settings.span_metrics {
            self.restart_span_metrics(now, &mut last);
        }
        if earlier.graph != self.settings.graph {
            self.restart_graph(now, &mut last);
        }
        self.register_names();
        last
    }

    /// Ends all series, and returns their last values. Later spans begin new ones.
    pub fn restart(&mut self, now: u64) -> Vec<Export> {
        let mut last = Vec::new();
        self.restart_span_metrics(now, &mut last);
        self.restart_graph(now, &mut last);
        self.register_names();
        last
    }

    fn restart_span_metrics(&mut self, now: u64, last: &mut Vec<Export>) {
        let end = self.span_metrics.take().map_or(now, |old| old.table.finish(now, last));
        self.span_metrics = self.settings.span_metrics.as_ref().map(|new| SpanMetrics::new(new, end));
    }

    fn restart_graph(&mut self, now: u64, last: &mut Vec<Export>) {
        let end = self.outputs.graph.take().map_or(now, |old| old.table.finish(now, last));
        self.outputs.graph = self.settings.graph.as_ref().map(|new| Graph::new(new, end));
    }

    fn register_names(&mut self) {
        self.names = Names::default();
        self.parties.configure(&self.settings.calls, &mut self.names);
        if let Some(span_metrics) = &mut self.span_metrics {
            span_metrics.register(&mut self.names);
        }
    }

    /// Counts the spans of a request. A malformed request is read up to its first error.
    pub fn read(&mut self, input: &Input<'_>, now: u64) {
        let Analyzer { seed, settings, names, span_metrics, parties, pairing, outputs } = self;
        let mut span_metrics = span_metrics.as_mut().filter(|_| !input.counted.has(Counted::SPAN_METRICS));
        let is_exported = outputs.graph.is_some() && !input.counted.has(Counted::SERVICE_GRAPH);
        let is_paired = is_exported || outputs.facts.is_some();
        let id_of = |span: &Span<'_>| xxh3_64_with_seed(&span.id.span, xxh3_64_with_seed(&span.id.trace, *seed));
        let stored: Option<HashSet<u64, BuildHasherDefault<PassthroughHasher>>> = input
            .stored
            .map(|stored| read::resources(stored).flat_map(read::spans).map(|span| id_of(&Span::read(span))).collect());
        let received_at = input.intake_meta.received_at;
        let mut resource = Resource::default();
        let mut attributes = Attributes::default();
        for (index, content) in read::resources(input.request).enumerate() {
            resource.read(content, input.intake_meta, index, names, *seed);
            if resource.service.is_empty() {
                outputs.statistics.without_service += read::spans(content).count() as u64;
                continue;
            }
            let group = span_metrics.as_ref().map_or(0, |span_metrics| span_metrics.group(&resource));
            for span in read::spans(content).map(Span::read) {
                let is_example = span.id.trace != [0; 16] && stored.as_ref().is_none_or(|s| s.contains(&id_of(&span)));
                let is_half = is_paired && !matches!(span.kind, Kind::Unspecified | Kind::Internal);
                let has_dimensions = span_metrics.as_ref().is_some_and(|span_metrics| span_metrics.has_dimensions());
                if has_dimensions || is_half && parties.needs_attributes(span.kind) {
                    attributes.read(span.attributes, span::ATTRIBUTES, names);
                }
                if let Some(span_metrics) = &mut span_metrics {
                    let source = span_metrics::Source { span: &span, attributes: &attributes, resource: &resource };
                    outputs.statistics.overflowed[0] += span_metrics.count(source, group, names, is_example, now);
                }
                if let Some(facts) = &mut outputs.facts {
                    facts.add_span(&resource.service, &span, received_at);
                }
                if is_half {
                    let (party, is_database) = parties.of_span(span.kind, &resource, &attributes);
                    let expires_at = now.saturating_add(settings.calls.wait_ns);
                    let mut half =
                        Half::new(&span, party, is_database, received_at, expires_at, is_example, is_exported);
                    half.is_client_error =
                        half.has_failed && span.kind == Kind::Client && parties.has_status_4xx(&attributes);
                    pairing.add(half, &settings.calls, outputs, now);
                }
            }
        }
    }

    /// Returns the name that a client or producer span gives its callee, and whether that is a database.
    pub fn callee(&mut self, encoded: &[u8]) -> (String, bool) {
        let span = Span::read(encoded);
        let mut attributes = Attributes::default();
        attributes.read(span.attributes, span::ATTRIBUTES, &self.names);
        let (party, is_database) = self.parties.of_span(span.kind, &Resource::default(), &attributes);
        (party.peer.clone(), is_database)
    }

    /// Resolves the halves that have waited long enough. It visits all halves, so call it about once per second.
    pub fn expire(&mut self, now: u64) {
        self.pairing.expire(now, now, &mut self.outputs);
        self.parties.forget_unused();
    }

    /// Resolves all halves, because no further spans will come.
    pub fn expire_all(&mut self, now: u64) {
        self.pairing.expire(u64::MAX, now, &mut self.outputs);
    }

    /// Removes the halves that another member should pair, and returns them in batches of at most `bytes_max`. `owner`
    /// maps the hash of a trace, which is the same on all gateways, to the caller's number of that member.
    pub fn take_foreign(&mut self, owner: impl Fn(u64) -> Option<usize>, bytes_max: usize, now: u64) -> Vec<Batch> {
        half::batches(self.pairing.take_foreign(owner), bytes_max, now)
    }

    /// Adds the halves of a [`Batch`]. Returns false, and adds none, if it is invalid or would not be counted here.
    pub fn receive(&mut self, batch: &[u8], now: u64) -> bool {
        let Some(halves) = half::read_batch(batch, &mut self.parties, self.settings.calls.wait_ns, now) else {
            return false;
        };
        let is_exported = halves.iter().any(|half| half.is_exported);
        if self.outputs.graph.is_none() && (is_exported || self.outputs.facts.is_none()) {
            return false;
        }
        for half in halves {
            self.pairing.add(half, &self.settings.calls, &mut self.outputs, now);
        }
        true
    }

    /// Returns the requests and calls since the last call.
    pub fn take_facts(&mut self) -> Facts {
        self.outputs.facts.as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// Appends the current values of span metrics to `out`, and removes idle series.
    pub fn export_span_metrics(&mut self, now: u64, out: &mut Vec<Export>) {
        if let Some(span_metrics) = &mut self.span_metrics {
            span_metrics.table.export(now, out);
        }
    }

    /// Does the same for the service graph.
    pub fn export_graph(&mut self, now: u64, out: &mut Vec<Export>) {
        if let Some(graph) = &mut self.outputs.graph {
            graph.table.export(now, out);
        }
    }

    pub fn statistics(&self) -> Statistics {
        let tables = [self.span_metrics.as_ref().map(|it| &it.table), self.outputs.graph.as_ref().map(|it| &it.table)];
        let series = tables.map(|table| table.map_or(0, |table| table.series.len() as u64));
        Statistics { series, waiting: self.pairing.waiting() as u64, ..self.outputs.statistics }
    }
}
