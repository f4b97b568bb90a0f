//! Compiles a list of stages into rules, and collects what is wrong with all of them.

use crate::check::{StageFinding, StageValidator};
use crate::{Action, CompileOptions, Rule, Stage, StageSignal, kinds};
use expression::Condition;
use model::pattern::Budget;

/// The rules must not be used if a finding is an error.
pub(crate) fn compile(stages: &[Stage], options: CompileOptions<'_>) -> (Vec<Rule>, Vec<StageFinding>) {
    let mut all_findings = Vec::new();
    let mut budget = Budget::default();
    let mut rules: Vec<Rule> = Vec::new();
    let mut parsers = Vec::new();
    let mut publishing = Vec::new();
    // The `sum` stages run last, because no stage is applied to the series that they produce.
    let (sums, others): (Vec<_>, Vec<_>) =
        stages.iter().enumerate().partition(|(_, stage)| matches!(stage.action, Action::Sum(_)));
    for (at, stage) in others.into_iter().chain(sums) {
        let mut findings = Vec::new();
        let mut check = StageValidator::new(stages, at, &parsers, options.sources, &mut findings, &mut budget);
        let compiled = kinds::compile(&stage.action, options, &mut check);
        let has_parts = compiled.len() > 1;
        for (part, kinds::Compiled { selector, kind, error_mode }) in compiled.into_iter().enumerate() {
            let name = if has_parts { format!("{}.{part}", stage.name) } else { stage.name.clone() };
            if stage.action.publishes_values() {
                publishing.push(rules.len());
            }
            if let Some(parser) = kind.parser() {
                parsers.push(parser.clone());
            }
            let index = rules.iter().filter(|rule| rule.signal == stage.signal).count();
            rules.push(Rule {
                index,
                name: name.into(),
                signal: stage.signal,
                action: stage.action.name(),
                selector,
                kind,
                error_mode,
                in_doubt: stage.action.in_doubt(),
                later_redactions: Vec::new(),
                writes_labels: stage.action.writes_labels(),
                has_placeholder_times: options.has_placeholder_times,
                has_joined_bodies: options.has_joined_bodies,
            });
        }
        all_findings.extend(findings.into_iter().map(|finding| StageFinding { at, finding }));
    }

    for at in publishing {
        rules[at].later_redactions = redactions(&rules[at + 1..], rules[at].signal);
    }
    (rules, all_findings)
}

/// Returns the `redact` stages among `rules`, adapted to run on a record that has passed none of `rules` yet.
fn redactions(rules: &[Rule], signal: StageSignal) -> Vec<Rule> {
    let mut redactions = Vec::new();
    let mut is_changed = false;

    for rule in rules.iter().filter(|rule| rule.signal == signal) {
        match rule.action {
            // Its `where` may read what a stage in between has written, so it cannot be decided yet.
            "redact" if is_changed => redactions.push(Rule { selector: Condition::default(), ..rule.clone() }),
            "redact" => redactions.push(rule.clone()),
            _ => is_changed |= rule.writes_labels || rule.kind.makes_fields(),
        }
    }
    redactions
}
