//! The `metric` stage counts log records or spans, or measures one of their fields. It changes no record.
//!
//! The values go into the [`crate::Tally`], and [`metrics::derived::Instruments`] holds the series. They are read
//! from the record as the later `redact` stages will leave it, so that the order of the stages cannot reveal a secret.

use super::{Effect, StageKind};
use crate::check::StageValidator;
use crate::lines::LineView;
use crate::otlp::GroupPass;
use crate::series::SeriesView;
use crate::tally::RuleTally;
use crate::{Action, StageSignal};
use expression::{Arena, Draft, Fault, Name, Quantity, Reads, Record};
use metrics::derived::push_label_value;
use model::edit::EditError;

const NOT_A_NUMBER: Fault = Fault::Invalid("the value is negative, or is neither a number nor a duration");

#[derive(Clone, Debug, Default, PartialEq)]
pub struct MetricSettings {
    /// The field that is added up. Without one, the records are only counted.
    pub value: Option<String>,
    /// The number of the metric's units in a second, for values that are durations.
    pub units_per_second: f64,
    pub tenant_attributes: Vec<String>,
    pub dimensions: Vec<String>,
}

#[derive(Debug)]
pub(super) struct Metric {
    value: Option<Name>,
    units_per_second: f64,
    /// The names of the tenant and the service, which the records of a resource share. Their values, followed by those
    /// of `dimensions`, make up the key of a series.
    shared: Vec<Name>,
    dimensions: Vec<Name>,
}

impl Metric {
    pub(super) fn new(settings: &MetricSettings, check: &mut StageValidator<'_>) -> Metric {
        let signal = check.signal().signal();
        if check.signal() == StageSignal::Metrics {
            check.error("metric", "applies only to logs and traces", "use a stage `sum` to add up series");
        }
        let of_tenant = settings.tenant_attributes.iter().map(|key| Name::attribute(key, signal).preferring_source());
        let shared = Name::new("sender_tenant", signal).into_iter().chain([Name::service(signal)]).chain(of_tenant);
        let value = settings.value.as_ref().and_then(|name| check.compiler.name("metric.value", name));
        let dimension = |(at, name): (usize, &String)| check.compiler.name(&format!("metric.dimensions.{at}"), name);
        let dimensions = settings.dimensions.iter().enumerate().filter_map(dimension).collect();
        check_renamed(settings, check);
        Metric { value, units_per_second: settings.units_per_second, shared: shared.collect(), dimensions }
    }

    /// `key` must hold the shared values, and holds them again afterwards.
    #[inline]
    fn measure(&self, draft: &Draft<'_>, key: &mut Vec<u8>, tally: &mut RuleTally<'_>) -> Effect {
        let value = match self.value(draft) {
            Ok(Some(value)) => value,
            Ok(None) => return Effect::Unmatched,
            Err(fault) => {
                tally.fail("metric.value", &fault);
                return Effect::Unmatched;
            }
        };
        let shared = key.len();
        push_values(key, &self.dimensions, draft);
        tally.measure(key, value);
        key.truncate(shared);
        Effect::Matched
    }

    /// Returns `None` for a record that lacks the field.
    #[inline]
    fn value(&self, draft: &Draft<'_>) -> Result<Option<f64>, Fault> {
        let Some(name) = &self.value else { return Ok(Some(1.0)) };
        let value = name.get(draft)?;
        if value.is_blank() {
            return Ok(None);
        }
        let Quantity { value, is_duration } = Quantity::of(value, draft.arena)?.ok_or(NOT_A_NUMBER)?;
        let value = if is_duration { value * self.units_per_second } else { value };
        if value < 0.0 { Err(NOT_A_NUMBER) } else { Ok(Some(value)) }
    }
}

/// Warns about a dimension that a later `redact` stage sees only under another name.
fn check_renamed(settings: &MetricSettings, check: &mut StageValidator<'_>) {
    let [_, later] = check.other_stages();
    let mut renamed: Option<&(String, String)> = None;

    for stage in later {
        match (&stage.action, renamed) {
            (Action::Rename(pairs), None) => renamed = pairs.iter().find(|(old, _)| settings.dimensions.contains(old)),
            (Action::Redact(..), Some((old, new))) => {
                let why =
                    format!("has `{old}`, which stage `{}` can redact only after it is renamed to `{new}`", stage.name);
                return check.warning("metric.dimensions", why, "move this stage behind that one");
            }
            _ => {}
        }
    }
}

#[inline]
fn push_values(key: &mut Vec<u8>, names: &[Name], draft: &Draft<'_>) {
    for name in names {
        push_label_value(key, name.get(draft).and_then(|value| value.to_text(draft.arena)).unwrap_or_default());
    }
}

impl StageKind for Metric {
    fn can_drop(&self) -> bool {
        false
    }

    fn reads(&self) -> Reads {
        let mut reads = Reads::default();
        for name in self.shared.iter().chain(&self.dimensions).chain(&self.value) {
            reads.add_name(name);
        }
        reads
    }

    fn otlp(&self, pass: GroupPass<'_, '_>) -> Result<bool, EditError> {
        let mut key = Vec::new();
        let mut arena = Arena::default();
        let mut resource = None;

        pass.redacted_records(&mut |record, tally| {
            arena.reset();
            let draft = Draft::new(record as &dyn Record, &arena);
            // The shared values are read once per resource. A redaction may have split it, which a new address shows.
            let current = Some(record.shared.resource_group.as_ptr());
            if resource != current {
                resource = current;
                key.clear();
                push_values(&mut key, &self.shared, &draft);
            }
            self.measure(&draft, &mut key, tally);
        })
    }

    fn line(&self, line: &mut LineView<'_, '_>) -> Effect {
        line.arena.reset();
        let redacted = line.redacted();
        let record = redacted.as_ref().unwrap_or(line.draft).as_record(line.frame, line.labels);
        let draft = Draft::new(&record, line.arena);
        let mut key = Vec::with_capacity(64);
        push_values(&mut key, &self.shared, &draft);
        self.measure(&draft, &mut key, &mut line.tally)
    }

    fn series(&self, _: &mut SeriesView<'_>) -> Effect {
        Effect::Unmatched
    }
}
