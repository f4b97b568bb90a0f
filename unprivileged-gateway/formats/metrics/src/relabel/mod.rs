//! Prometheus relabelling: a list of rules, each of which may change or drop a label set.
//!
//! [`Rules::new`] checks and compiles the rules once; [`Rules::apply`] runs them on one label set. The result of a rule
//! whose source labels are all absent is precomputed.
//!
//! The results match Prometheus 3, whose output is recorded in `tests/it/relabel/cases.json`, with these exceptions:
//!
//! - If `labelmap` maps two names to one, the last in name order wins, not the last that was written.
//! - A `labelmap` that produces an empty name has no effect.
//! - An expression must be valid on its own, so `a)|(b` is rejected.
//! - A write is skipped if it would grow a set beyond 4 MiB or 16,384 labels, or a value beyond 1 MiB. Otherwise thirty
//!   rules that each double a value would exhaust memory.

mod case;
mod check;
mod template;

use crate::series::{SERIES_BYTES_MAX, SERIES_LABELS_MAX};
use md5::{Digest, Md5};
use model::labels::{Labels, LabelsBuilder, is_legacy_label};
use model::pattern::{Budget, Pattern};
use template::Template;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Action {
    /// Writes `replacement` to `target_label` if `regex` matches. An empty result removes the label.
    #[default]
    Replace,
    /// Drops the set unless `regex` matches.
    Keep,
    /// Drops the set if `regex` matches.
    Drop,
    /// Drops the set unless the joined values equal `target_label`.
    KeepEqual,
    /// Drops the set if the joined values equal `target_label`.
    DropEqual,
    /// Writes the joined values' MD5 modulo `modulus` to `target_label`.
    HashMod,
    /// Copies each label whose name matches `regex` to the name `replacement`.
    LabelMap,
    /// Removes labels whose names match.
    LabelDrop,
    /// Removes labels whose names do not match.
    LabelKeep,
    Lowercase,
    Uppercase,
}

impl Action {
    const ALL: [(&str, Action); 11] = [
        ("replace", Action::Replace),
        ("keep", Action::Keep),
        ("drop", Action::Drop),
        ("keepequal", Action::KeepEqual),
        ("dropequal", Action::DropEqual),
        ("hashmod", Action::HashMod),
        ("labelmap", Action::LabelMap),
        ("labeldrop", Action::LabelDrop),
        ("labelkeep", Action::LabelKeep),
        ("lowercase", Action::Lowercase),
        ("uppercase", Action::Uppercase),
    ];

    /// Returns the action's name in the configuration.
    pub fn name(self) -> &'static str {
        Action::ALL.iter().find(|(_, action)| *action == self).map_or("", |(name, _)| name)
    }

    /// Parses an action name, ignoring case.
    pub fn named(name: &str) -> Option<Action> {
        Action::ALL.iter().find(|(known, _)| name.eq_ignore_ascii_case(known)).map(|(_, action)| *action)
    }
}

/// One rule as it is configured. The defaults are those of Prometheus.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rule {
    pub source_labels: Vec<String>,
    pub separator: String,
    /// An RE2 expression, which is anchored at both ends.
    pub regex: String,
    pub modulus: u64,
    pub target_label: String,
    pub replacement: String,
    pub action: Action,
}

impl Default for Rule {
    fn default() -> Rule {
        Rule {
            source_labels: Vec::new(),
            separator: ";".to_owned(),
            regex: "(.*)".to_owned(),
            modulus: 0,
            target_label: String::new(),
            replacement: "$1".to_owned(),
            action: Action::Replace,
        }
    }
}

/// The error for an invalid rule, with a suggested fix.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("rule {}: {why}", at + 1)]
pub struct RuleError {
    /// The index of the rule. The message counts from 1.
    pub at: usize,
    pub why: String,
}

/// Compiled rules. They are expensive to build, but cheap to apply and to clone.
#[derive(Clone, Debug, Default)]
pub struct Rules(std::sync::Arc<[CompiledRule]>);

#[derive(Clone, Debug)]
struct CompiledRule {
    action: Action,
    source_labels: Vec<String>,
    separator: String,
    pattern: Pattern,
    /// Whether `pattern` matches if all source labels are absent.
    matches_absent: bool,
    modulus: u64,
    target: Template,
    replacement: Template,
    /// Whether `replace` needs more than the whole match.
    wants_groups: bool,
    allows_utf8: bool,
}

/// What a rule that reads source labels does to a set.
pub enum Verdict<T> {
    Keep,
    Drop,
    /// The name and the value of a label. An empty value removes it.
    Write(T, T),
}

/// Buffers that are reused from rule to rule.
#[derive(Default)]
struct Scratch {
    joined: String,
    name: String,
    value: String,
}

impl Rules {
    /// Compiles rules for legacy label names. Fails at the first invalid rule.
    pub fn new(rules: &[Rule]) -> Result<Rules, RuleError> {
        Rules::with_utf8(rules, false)
    }

    /// Compiles rules. If `allows_utf8` is set, they may read and write labels with any name.
    pub fn with_utf8(rules: &[Rule], allows_utf8: bool) -> Result<Rules, RuleError> {
        let mut budget = Budget::default();
        let compile =
            |(at, rule)| CompiledRule::new(rule, allows_utf8, &mut budget).map_err(|why| RuleError { at, why });
        rules.iter().enumerate().map(compile).collect::<Result<_, _>>().map(Rules)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Applies all rules to a set. Returns `false` if the set is dropped; `labels` is then unspecified.
    pub fn apply(&self, labels: &mut LabelsBuilder) -> bool {
        let mut scratch = Scratch::default();
        self.0.iter().all(|rule| rule.apply(labels, &mut scratch))
    }

    /// Applies the rule with index `at`. Returns `false` if it drops the set, and `true` otherwise.
    pub fn apply_one(&self, at: usize, labels: &mut LabelsBuilder) -> bool {
        self.0.get(at).is_none_or(|rule| rule.apply(labels, &mut Scratch::default()))
    }

    /// Returns the labels after each rule. If a rule drops the set, its entry is `None` and is the last.
    pub fn steps(&self, labels: &Labels) -> Vec<Option<Labels>> {
        let mut builder = labels.edit();
        let mut steps = Vec::new();
        while steps.len() < self.len() && steps.last() != Some(&None) {
            steps.push(self.apply_one(steps.len(), &mut builder).then(|| builder.finish()));
        }
        steps
    }

    /// Returns what the rule with index `at`, which reads source labels, does to a set whose values `get` returns.
    pub fn verdict<'v>(&self, at: usize, get: impl Fn(&str) -> &'v str) -> Verdict<String> {
        match self.0[at].evaluate(get, &mut Scratch::default()) {
            Verdict::Keep => Verdict::Keep,
            Verdict::Drop => Verdict::Drop,
            Verdict::Write(name, value) => Verdict::Write(name.to_owned(), value.to_owned()),
        }
    }

    /// Whether the regular expression of the rule with index `at` matches the name of a label.
    pub fn matches_name(&self, at: usize, name: &str) -> bool {
        self.0[at].pattern.is_match(name)
    }

    /// Returns the name to which the `labelmap` with index `at` copies a label.
    pub fn mapped(&self, at: usize, name: &str) -> Option<String> {
        self.0[at].mapped(name)
    }

    pub fn actions(&self) -> impl Iterator<Item = Action> {
        self.0.iter().map(|rule| rule.action)
    }
}

impl CompiledRule {
    fn new(rule: &Rule, allows_utf8: bool, budget: &mut Budget) -> Result<CompiledRule, String> {
        check::check(rule, allows_utf8)?;
        let excerpt = || rule.regex.chars().take(60).collect::<String>();
        let pattern = Pattern::new(&rule.regex, budget).map_err(|why| format!("the regex `{}` {why}", excerpt()))?;
        let absent = rule.separator.repeat(rule.source_labels.len().saturating_sub(1));
        let target = Template::new(&rule.target_label, &pattern);
        let replacement = Template::new(&rule.replacement, &pattern);
        Ok(CompiledRule {
            action: rule.action,
            source_labels: rule.source_labels.clone(),
            separator: rule.separator.clone(),
            matches_absent: pattern.is_match(&absent),
            wants_groups: target.wants_groups() || replacement.wants_groups(),
            modulus: rule.modulus,
            allows_utf8,
            pattern,
            target,
            replacement,
        })
    }

    /// Returns `false` if the set is dropped.
    fn apply(&self, labels: &mut LabelsBuilder, scratch: &mut Scratch) -> bool {
        match self.action {
            Action::LabelDrop => labels.retain(|name| !self.pattern.is_match(name)),
            Action::LabelKeep => labels.retain(|name| self.pattern.is_match(name)),
            Action::LabelMap => self.map(labels),
            _ => match self.evaluate(|name| labels.get(name), scratch) {
                Verdict::Keep => {}
                Verdict::Drop => return false,
                Verdict::Write(name, value) => write(labels, name, value),
            },
        }
        true
    }

    /// Evaluates an action that reads the source labels, whose values `get` returns.
    #[inline]
    fn evaluate<'s, 'v>(&'s self, get: impl Fn(&str) -> &'v str, scratch: &'s mut Scratch) -> Verdict<&'s str> {
        let keeping = |is_kept: bool| if is_kept { Verdict::Keep } else { Verdict::Drop };
        let Scratch { joined, name, value } = scratch;
        let (text, absent) = match self.source_labels.as_slice() {
            [] => ("", true),
            [only] => {
                let text = get(only);
                (text, text.is_empty())
            }
            several => {
                joined.clear();
                let mut absent = true;
                for (at, label) in several.iter().enumerate() {
                    let text = get(label);
                    joined.push_str(if at > 0 { &self.separator } else { "" });
                    joined.push_str(text);
                    absent &= text.is_empty();
                }
                (joined.as_str(), absent)
            }
        };
        let matches = || if absent { self.matches_absent } else { self.pattern.is_match(text) };
        let target = self.target.fixed();
        match self.action {
            Action::Keep => return keeping(matches()),
            Action::Drop => return keeping(!matches()),
            Action::KeepEqual => return keeping(get(target.unwrap_or_default()) == text),
            Action::DropEqual => return keeping(get(target.unwrap_or_default()) != text),
            _ => {}
        }
        name.clear();
        value.clear();
        match self.action {
            Action::HashMod => {
                // Prometheus applies the modulus to the last eight bytes of the digest.
                let hash = u128::from_be_bytes(Md5::digest(text.as_bytes()).into()) as u64;
                value.push_str(&(hash % self.modulus.max(1)).to_string());
            }
            Action::Lowercase => value.extend(text.chars().map(case::lower)),
            Action::Uppercase => value.extend(text.chars().map(case::upper)),
            _ => {
                if absent && !self.matches_absent {
                    return Verdict::Keep;
                }
                let Some(groups) = self.pattern.groups(text, self.wants_groups) else { return Verdict::Keep };
                let filled = self.replacement.fill(&groups, value);
                if !filled || target.is_none() && !self.target.fill(&groups, name) {
                    return Verdict::Keep;
                }
            }
        }
        let name = target.unwrap_or(name);
        if is_legacy_label(name) || (self.allows_utf8 && !name.is_empty()) {
            return Verdict::Write(name, value);
        }
        Verdict::Keep
    }

    fn mapped(&self, name: &str) -> Option<String> {
        let groups = self.pattern.groups(name, self.wants_groups)?;
        let mut new = String::new();
        (self.replacement.fill(&groups, &mut new) && !new.is_empty()).then_some(new)
    }

    fn map(&self, labels: &mut LabelsBuilder) {
        let mut copies = Vec::new();
        let mut bytes = labels.bytes();
        for (name, value) in labels.iter() {
            let Some(new) = self.mapped(name) else { continue };
            if bytes + new.len() + value.len() <= SERIES_BYTES_MAX {
                bytes += new.len() + value.len();
                copies.push((new, value.to_owned()));
            }
        }
        for (name, value) in &copies {
            write(labels, name, value);
        }
    }
}

/// Sets a label, unless the set would become too large.
fn write(labels: &mut LabelsBuilder, name: &str, value: &str) {
    if labels.bytes() + name.len() + value.len() <= SERIES_BYTES_MAX && labels.len() < SERIES_LABELS_MAX
        || value.is_empty()
    {
        labels.set(name, value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::labels::Labels;
    use proptest::prelude::*;

    fn rule() -> impl Strategy<Value = Rule> {
        let text = || {
            prop::sample::select(vec![
                "", "a", "b", "$1", "${1}", "$$", "a$1_b", "é", "(.*)", "(.+)", "a|b", "[^a]*", "(a)|b", "\\d", ";",
            ])
        };
        let action = prop::sample::select(Action::ALL.map(|(_, action)| action).to_vec());
        let source = prop::collection::vec(prop::sample::select(vec!["a", "b", "c"]), 0..3);
        (source, text(), text(), text(), text(), 0..3_u64, action).prop_map(
            |(source, separator, regex, target, replacement, modulus, action)| Rule {
                source_labels: source.into_iter().map(str::to_owned).collect(),
                separator: separator.to_owned(),
                regex: regex.to_owned(),
                modulus,
                target_label: target.to_owned(),
                replacement: replacement.to_owned(),
                action,
            },
        )
    }

    proptest! {
        /// With any rules, the result is sorted, has no empty values, and is deterministic.
        #[test]
        fn any_rules_give_a_valid_label_set(
            rules in prop::collection::vec(rule(), 1..4),
            values in prop::collection::vec("[abé0-9;]{0,3}", 3),
        ) {
            let valid: Vec<Rule> =
                rules.into_iter().filter(|rule| Rules::new(std::slice::from_ref(rule)).is_ok()).collect();
            let rules = Rules::new(&valid).expect("each rule is valid on its own");
            let labels = Labels::new(["a", "b", "c"].into_iter().zip(values.iter().map(String::as_str)));
            let run = || {
                let mut labels = labels.edit();
                rules.apply(&mut labels).then(|| labels.finish())
            };
            let after = run();
            prop_assert_eq!(&after, &run());
            if let Some(after) = after {
                prop_assert!(after.iter().all(|(name, value)| !name.is_empty() && !value.is_empty()));
                prop_assert_eq!(&Labels::new(after.iter()), &after);
            }
        }
    }

    #[test]
    fn doubling_rules_stop_at_the_size_limits() {
        let value = Rule {
            target_label: "a".to_owned(),
            source_labels: vec!["a".to_owned()],
            replacement: "$1$1".to_owned(),
            ..Rule::default()
        };
        let names = |at: usize| Rule {
            regex: "(.+)".to_owned(),
            replacement: format!("x{at}_$1"),
            action: Action::LabelMap,
            ..Rule::default()
        };
        let rules: Vec<Rule> = (0..40).map(|_| value.clone()).chain((0..40).map(names)).collect();
        let mut labels = Labels::new([("a", "some words")]).edit();
        assert!(Rules::new(&rules).is_ok_and(|rules| rules.apply(&mut labels)));
        assert!(
            labels.bytes() <= SERIES_BYTES_MAX && labels.len() <= SERIES_LABELS_MAX,
            "{} {}",
            labels.bytes(),
            labels.len()
        );
    }

    #[test]
    fn utf8_names_are_read_and_written_only_where_they_are_allowed() {
        let rule = |source: &str, target: &str| Rule {
            source_labels: vec![source.to_owned()],
            target_label: target.to_owned(),
            ..Rule::default()
        };
        let apply = |rule: Rule, allows_utf8| {
            let mut labels = Labels::new([("a", "x.y"), ("b.c", "z")]).edit();
            Rules::with_utf8(&[rule], allows_utf8).map_err(|error| error.why)?.apply(&mut labels);
            Ok::<_, String>(labels.finish().to_string())
        };
        assert_eq!(apply(rule("b.c", "d.e"), true).as_deref(), Ok(r#"{a="x.y", "b.c"="z", "d.e"="z"}"#));
        assert_eq!(apply(rule("a", "$1"), true).as_deref(), Ok(r#"{a="x.y", "b.c"="z", "x.y"="x.y"}"#));
        assert_eq!(apply(rule("a", "$1"), false).as_deref(), Ok(r#"{a="x.y", "b.c"="z"}"#));
        assert!(apply(rule("b.c", "d"), false).is_err() && apply(rule("a", "d.e"), false).is_err());
    }
}
