//! Counts what each rule of `process` has done since the start. A rule that a reload removes is forgotten.

use crate::Telemetry;
use model::signal::Signal;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleStats {
    pub name: String,
    pub signal: Signal,
    /// The configuration key of its action.
    pub action: &'static str,
    pub counts: RuleCounts,
    /// What has failed last, and why.
    pub failure: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RuleCounts {
    pub seen: u64,
    pub matched: u64,
    /// This includes the records that the rule has dropped.
    pub changed: u64,
    pub failed: u64,
}

impl Telemetry {
    /// Sets the names, signals and actions of the rules, in their order. Those that stay keep their counts.
    pub fn set_rules<'a>(&self, rules: impl Iterator<Item = (&'a str, Signal, &'static str)>) {
        let known = &mut *self.0.rules.lock();
        let stats = |(name, signal, action): (&str, _, _)| {
            let old = known.iter().find(|old| (old.name.as_str(), old.signal, old.action) == (name, signal, action));
            old.cloned().unwrap_or_else(|| RuleStats {
                name: name.to_owned(),
                signal,
                action,
                counts: RuleCounts::default(),
                failure: None,
            })
        };
        *known = rules.map(stats).collect();
    }

    /// Adds to the counts of a rule, and logs its first failure.
    pub fn rule_applied(&self, name: &str, signal: Signal, added: RuleCounts, failure: Option<&str>) {
        let mut rules = self.0.rules.lock();
        let Some(rule) = rules.iter_mut().find(|rule| rule.name == name && rule.signal == signal) else { return };
        rule.counts.seen += added.seen;
        rule.counts.matched += added.matched;
        rule.counts.changed += added.changed;
        rule.counts.failed += added.failed;
        if let Some(failure) = failure
            && rule.failure.replace(failure.to_owned()).is_none()
            && rule.action != "parse"
        {
            tracing::warn!(rule = name, failure, "a rule of `process` has failed for a record");
        }
    }

    pub fn rules(&self) -> Vec<RuleStats> {
        self.0.rules.lock().clone()
    }
}
