//! The `drop` stage drops the records that meet a condition. One with a path of `spanevent` drops those events.

use super::{Effect, StageKind};
use crate::check::StageValidator;
use crate::forms::RecordView;
use crate::lines::LineView;
use crate::otlp::GroupPass;
use crate::series::SeriesView;
use crate::tally::RuleTally;
use expression::notation::Selector;
use expression::{Condition, Level, Record};
use model::edit::{EditError, FieldEdit, edit_each};
use model::proto::otlp::span;

#[derive(Debug)]
pub(super) struct DropMatching {
    records: Condition,
    /// Whether that condition has one result for all points of a metric, or for all records of a scope.
    is_same_for_siblings: bool,
    events: Option<Condition>,
}

impl DropMatching {
    pub(super) fn new(selector: &Selector, check: &mut StageValidator<'_>) -> DropMatching {
        if selector.leaves().is_empty() {
            let help = "write FIELD: REGEX, such as `line: healthz`";
            check.error("drop", "has no field, so it would drop every record", help);
        }
        check.compiler.check_contradictions(&[&check.stage().selector, selector]);

        let context = check.stage().context;
        let is_of_events =
            |condition: &Condition| context == Some(Level::Event) || condition.reads().level == Level::Event;
        let alternatives = check.condition(selector).into_alternatives();
        let (events, records): (Vec<_>, Vec<_>) = alternatives.into_iter().partition(is_of_events);
        let records = Condition::any(records);
        let reads = records.reads();
        // A plain name may find an attribute of the record. The levels up to `Metric` are those that enclose records.
        let is_same_for_siblings = reads.names.is_empty() && reads.level <= Level::Metric;
        let events = if events.is_empty() { None } else { Some(Condition::any(events)) };
        DropMatching { records, is_same_for_siblings, events }
    }

    fn effect(&self, record: &dyn Record, tally: &mut RuleTally<'_>) -> Effect {
        if tally.holds("drop", &self.records, record) { Effect::Dropped } else { Effect::Unmatched }
    }

    fn without_events(&self, record: &RecordView<'_>, tally: &mut RuleTally<'_>) -> Result<FieldEdit, EditError> {
        let Some(condition) = &self.events else { return Ok(FieldEdit::Keep) };
        let mut index = 0;
        let edited = edit_each(record.content, span::EVENTS, |event| {
            let view = RecordView { event: (index, event), ..*record };
            index += 1;
            Ok(if tally.holds("drop", condition, &view) { FieldEdit::Drop } else { FieldEdit::Keep })
        })?;
        Ok(edited.into())
    }
}

impl StageKind for DropMatching {
    fn can_drop(&self) -> bool {
        true
    }

    fn drop_condition(&self) -> Option<&Condition> {
        Some(&self.records)
    }

    fn effect_without_change(&self) -> Effect {
        Effect::Unmatched
    }

    fn otlp(&self, pass: GroupPass<'_, '_>) -> Result<bool, EditError> {
        let mut last = None;
        pass.records(&mut |record, tally| {
            // The addresses identify the scope and the metric, whose records may reuse the previous result.
            let parents = (record.shared.scope_group.as_ptr(), record.metric.as_ptr());
            let effect = match last {
                Some((previous, effect)) if self.is_same_for_siblings && previous == parents => effect,
                _ => self.effect(record, tally),
            };
            last = Some((parents, effect));
            if effect == Effect::Dropped { Ok(FieldEdit::Drop) } else { self.without_events(record, tally) }
        })
    }

    fn line(&self, line: &mut LineView<'_, '_>) -> Effect {
        self.effect(&line.draft.as_record(line.frame, line.labels), &mut line.tally)
    }

    fn series(&self, series: &mut SeriesView<'_>) -> Effect {
        self.effect(&series.series.as_record(), &mut series.tally)
    }
}
