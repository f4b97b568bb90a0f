//! Counts the services of a time range from the stored spans and log lines.
//!
//! The records pass the same analysis as on arrival. Those of the minutes before the range make the baselines.
//!
//! Limitations: sampling lowers these figures. A call whose two spans lie on different nodes is named by its address,
//! unless the live figures have learned which service that is.

use super::Services;
use super::combined::ServiceCounts;
use super::details::{Details, Examined, Scope};
use super::periods::{BASELINE_PERIODS, MINUTE_MS, Periods};
use crate::View;
use crate::log_line::LineGroup;
use crate::search::line::OwnPart;
use crate::span::{HeldSpan, SpanHead, SpanResource};
use metrics::spans::{Analyzer, CallSettings, Input, Settings};
use model::envelope::IntakeMetadata;
use model::proto::otlp::{any_value, key_value, request, resource, resource_group, scope_group};
use model::wire::put_bytes;
use std::sync::Arc;

const BASELINE_MS: u64 = BASELINE_PERIODS * MINUTE_MS;
/// The facts are added to the figures after this many spans, long before their buffer is full.
const FACTS_EVERY: usize = 1_000;
const WAITING_MAX: usize = 100_000;

#[derive(Clone, Debug, Default)]
pub struct ServiceRange {
    /// Both ends are part of the range.
    pub from_ms: u64,
    pub to_ms: u64,
    /// The service and its route whose details are wanted. Either may be empty.
    pub name: String,
    pub route: String,
}

impl ServiceRange {
    /// Returns the time from which records must be read.
    pub fn baseline_from_ms(&self) -> u64 {
        self.from_ms.saturating_sub(BASELINE_MS)
    }
}

pub(crate) struct Replay {
    range: ServiceRange,
    services: Services,
    analyzer: Analyzer,
    /// The clock of the analyzer counts segments, because they are not read in the order of time.
    segments: u64,
    spans: usize,
    /// The resource of the latest span, and its service as a `Resource`.
    sender: Option<(Arc<SpanResource>, Vec<u8>)>,
    /// The newest segment is read first, so the first records are kept.
    examined: Examined,
}

fn nested(number: u32, content: &[u8]) -> Vec<u8> {
    let mut message = Vec::new();
    put_bytes(&mut message, number, content);
    message
}

impl Replay {
    pub(crate) fn new(range: &ServiceRange, calls: &CallSettings, view: Option<&View>) -> Replay {
        let mut analyzer = Analyzer::for_view(fastrand::u64(..));
        // A half waits until the next segment has been read.
        let calls = CallSettings { wait_ns: 2, waiting_max: WAITING_MAX, ..calls.clone() };
        analyzer.configure(Settings { calls, ..Settings::default() }, 0);
        let addresses = view.map(|view| view.buffers().services.addresses.clone()).unwrap_or_default();
        let services =
            Services { periods: Periods::of_range(range.from_ms, range.to_ms), addresses, ..Services::default() };
        Replay {
            range: range.clone(),
            services,
            analyzer,
            segments: 0,
            spans: 0,
            sender: None,
            examined: Examined::default(),
        }
    }

    fn is_examined(&self, service: &str, at: u64) -> bool {
        service == self.range.name && at / 1_000_000 >= self.range.from_ms
    }

    pub(crate) fn add_line(&mut self, group: &LineGroup, line: OwnPart<'_>, at: u64) {
        let at_ms = at / 1_000_000;
        let level = line.level();
        self.services.add_lines(&group.service, at_ms, [(at_ms, level)].into_iter(), false);
        if let Some(instance) = &group.instance {
            self.services.add_instance(&group.service, instance, at_ms);
        }
        if self.is_examined(&group.service, at) && self.examined.has_room_for_line() {
            self.examined.add_line(line, at);
        }
    }

    pub(crate) fn add_span(&mut self, span: &SpanHead<'_>, origin: &Arc<SpanResource>, scope: &Arc<str>) {
        if self.sender.as_ref().is_none_or(|(known, _)| !Arc::ptr_eq(known, origin)) {
            self.services.add_sender(origin, span.end / 1_000_000, span.end / 1_000_000);
            let mut attribute = nested(key_value::KEY, b"service.name");
            put_bytes(&mut attribute, key_value::VALUE, &nested(any_value::STRING_VALUE, origin.service.as_bytes()));
            self.sender =
                Some((origin.clone(), nested(resource_group::RESOURCE, &nested(resource::ATTRIBUTES, &attribute))));
        }
        let mut group = self.sender.as_ref().map(|(_, resource)| resource.clone()).unwrap_or_default();
        put_bytes(&mut group, resource_group::SCOPE_GROUPS, &nested(scope_group::ITEMS, span.encoded));
        let intake_meta = IntakeMetadata { received_at: span.end, ..IntakeMetadata::default() };
        self.analyzer.read(&Input::new(&nested(request::RESOURCE_GROUPS, &group), &intake_meta), self.segments);
        if span.kind() == "producer" {
            self.services.add_published(&origin.service, self.analyzer.callee(span.encoded).0, span);
        }
        self.spans += 1;
        if self.spans.is_multiple_of(FACTS_EVERY) {
            self.add_facts();
        }
        if self.is_examined(&origin.service, span.end)
            && self.examined.has_room_for_span()
            && let Ok(span) = HeldSpan::new(span, span.end, scope, origin)
        {
            self.examined.add_span(span);
        }
    }

    fn add_facts(&mut self) {
        self.services.add_facts(&self.analyzer.take_facts(), u64::MAX);
    }

    pub(crate) fn end_segment(&mut self) {
        self.add_facts();
        self.segments += 1;
        self.sender = None;
        self.analyzer.expire(self.segments);
        self.add_facts();
    }

    pub(crate) fn finish(mut self) -> ServiceCounts {
        self.add_facts();
        self.analyzer.expire_all(self.segments);
        self.add_facts();
        let ServiceRange { name, route, to_ms, .. } = &self.range;
        let scope = Scope::new(&self.services, name, route, *to_ms);
        let details = Details::find(&scope, &self.examined);
        ServiceCounts::of_range(self.services, details)
    }
}
