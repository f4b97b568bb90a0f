//! Writes the collected steps of a pipeline as the sources' `parse` and as stages of `process`.

use super::{OldStage, PendingStep, Pipeline, Work};
use crate::conversion::{Conversion, SourceSection};
use crate::features::log_sources::marks::MARKER;
use crate::features::steps::put;
use crate::graph::{Action, Choice, Role, Signal, SourceKind, TenantValue, Test, Tests, narrowed, parse_section};
use crate::yaml_output::Yaml;

impl Pipeline {
    /// Writes all steps. `scope` selects the pipeline's lines among all logs, or says why that is impossible.
    pub(crate) fn write(mut self, conversion: &mut Conversion, part: SourceSection<'_>, scope: &Result<Tests, String>) {
        if !self.aliases.is_empty() {
            self.chosen.clear();
            self.act(Action::Delete(self.aliases.iter().cloned().collect()));
        }
        self.steps.retain(|step| {
            let is_unused = step.parser().is_some_and(|parser| !parser.has_effect());
            if is_unused {
                let why = format!("{} is not needed, because no converted stage uses its fields", step.old.name);
                conversion.not_needed(SourceSection { at: step.old.at, ..part }, &why);
            }
            !is_unused
        });
        for (index, step) in self.steps.iter().enumerate() {
            self.report_differences(conversion, SourceSection { at: step.old.at, ..part }, index, step);
        }
        // A destination does not see the fields of a parser.
        self.branch.take_if(|_| self.steps.iter().any(|step| step.parser().is_some()));
        let mut scope = scope.clone();
        if let Some(parser) = self.write_sources(conversion, part) {
            scope = scope.and_then(|scope| parser.remaining(scope));
        }
        for step in self.steps {
            let after = scope.clone().and_then(|scope| step.remaining(scope));
            let PendingStep { old, chosen, work } = step;
            if let Work::Tenant(value) = work {
                let id = part.id.to_owned();
                let scope = scope.clone();
                let stage = conversion.graph.steps.count();
                conversion.kept(SourceSection { at: old.at, ..part }, "tenant");
                conversion.graph.tenants.choices.push(Choice {
                    id,
                    at: old.at,
                    value,
                    chosen,
                    scope,
                    stage,
                    routes: None,
                });
                continue;
            }
            let mut scope = match std::mem::replace(&mut scope, after) {
                Ok(scope) => scope,
                Err(why) => {
                    let here = SourceSection { at: old.at, ..part };
                    // A later filter may depend on what a lost step did.
                    self.branch.take_if(|branch| {
                        !matches!(&work, Work::Act(action)
                            if conversion.graph.add_filter(here, Signal::Logs, branch, &chosen, action))
                    });
                    if self.branch.is_none() {
                        old.lost(conversion, part, &why);
                    }
                    continue;
                }
            };
            let action = match work {
                Work::Parse(parser) => Action::Parse { parser: Some(parser), multiline: None },
                Work::Join(settings) => {
                    // Joining applies only to files, and cannot depend on `stream`, which belongs to each line.
                    if scope.iter().any(|test| test.field == "stream") {
                        scope.retain(|test| test.field != "stream");
                        if scope.iter().all(|test| test.field != "pod") {
                            scope.push(Test::new("pod", ".+"));
                        }
                    }
                    Action::Parse { parser: None, multiline: Some(settings) }
                }
                Work::Act(Action::Keep(mut names)) => {
                    names.extend(scope.iter().any(|test| test.field == MARKER).then(|| MARKER.to_owned()));
                    Action::Keep(names)
                }
                Work::Act(action) => action,
                Work::Tenant(_) => continue,
            };
            let here = SourceSection { at: old.at, ..part };
            if !put(conversion, here, &self.stem, Signal::Logs, &narrowed(scope, chosen), &action) {
                old.lost(
                    conversion,
                    part,
                    "its lines cannot be selected, because that needs two conditions on one label",
                );
            }
        }
    }

    fn report_differences(
        &self,
        conversion: &mut Conversion,
        part: SourceSection<'_>,
        index: usize,
        step: &PendingStep,
    ) {
        let is_first = index == 0 && (self.is_own || conversion.graph.steps.count() == 0);
        if matches!(step.work, Work::Join(_)) && !is_first {
            let what = "lines are joined before all other stages, which therefore see whole records";
            conversion.changed(part, what, "check that the expressions of earlier stages still match");
        }
        let roles = step.parser().into_iter().flat_map(|parser| &parser.roles);
        let labels: Vec<&str> =
            roles.filter_map(|(role, _)| if let Role::Label(name) = role { Some(&**name) } else { None }).collect();
        if !labels.is_empty() {
            let what = format!(
                "a label made from a field (`{}`) has at most `logs.max_label_values` values, 100 by default; further \
                 values become structured metadata",
                labels.join("`, `")
            );
            conversion.changed(part, what, "raise that limit if a label has more values");
        }
    }

    /// Moves the steps that apply to all lines, before any other step, to the `parse` of the sources. Returns the
    /// parser among them.
    fn write_sources(&mut self, conversion: &mut Conversion, part: SourceSection<'_>) -> Option<PendingStep> {
        let is_own = self.is_own;
        let has_journal = self.sources.has(SourceKind::Journal);
        let is_join = |step: &PendingStep| matches!(step.work, Work::Join(_));
        let join = self.steps.iter().position(is_join);
        let join = join.filter(|at| is_own && !has_journal && self.steps[*at].chosen.is_empty());
        let join = join.map(|at| self.steps.remove(at));
        let is_constant = |step: &PendingStep| {
            use TenantValue::{Name, Stored};
            step.chosen.is_empty()
                && matches!(step.work, Work::Act(Action::Set(..)) | Work::Tenant(Name(_) | Stored(_)))
        };
        let first = self.steps.iter().position(|step| !is_join(step) && !is_constant(step)).filter(|at| {
            let before = &self.steps[..*at];
            let step = &self.steps[*at];
            let overrides =
                |other: &PendingStep| matches!(&other.work, Work::Act(Action::Set(name, _)) if step.changes(name));
            let reads_line = step.parser().is_some_and(|parser| parser.source.is_none());
            is_own && step.chosen.is_empty() && reads_line && !before.iter().any(overrides)
        });
        let first = first.map(|at| self.steps.remove(at));
        let mut section = parse_section(first.as_ref().and_then(PendingStep::parser));
        match &join {
            Some(PendingStep { work: Work::Join(settings), .. }) => section.put("multiline", settings.clone()),
            _ => section.put("multiline", Yaml::word("off")),
        }
        for id in self.sources.ids() {
            let is_wrapped = self.sources.is_wrapped(&id);
            let unwrap = self.unwrap.as_ref().filter(|_| is_wrapped);
            let moved: Vec<&OldStage> = first.iter().chain(&join).map(|step| &step.old).chain(unwrap).collect();
            if moved.is_empty() {
                continue;
            }
            let source = conversion.graph.sources.entry(id.clone()).keys();
            // An earlier pipeline may have written the section, if this one only adds `unwrap`.
            if !source.has("parse")
                || is_wrapped && id.kind == SourceKind::Docker && (first.is_some() || join.is_some())
            {
                source.put("parse", section.clone());
            }
            if is_wrapped || ![SourceKind::Pods, SourceKind::Docker].contains(&id.kind) {
                source.at(&["parse"]).put("unwrap", Yaml::word(unwrap.is_some()));
            }
            for old in moved {
                conversion.kept(SourceSection { at: old.at, ..part }, &format!("{id}.parse"));
            }
        }
        first
    }
}
