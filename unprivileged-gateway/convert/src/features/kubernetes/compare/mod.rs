//! Passes made-up containers through a model of the old program and through the converted rules, and reports each kind
//! of difference in their selection, their URL or their labels.
//!
//! Both sides use the gateway's relabelling. The model adds what Alloy and Promtail do after the rules, as their source
//! describes it. Limitation: it covers the scrapes and the logs of the role `pod`, and nothing after their source.

mod containers;

use crate::conversion::{Conversion, SourceSection};
use crate::features::defaults::{Defaults, PATH};
use crate::value::{Body, Piece, Text, Value, as_text};
use crate::yaml_output::Yaml;
use containers::{Container, LabelSet, VARIABLE};
use metrics::relabel::{Action, Rule, Rules};
use model::labels::LabelsBuilder;
use std::collections::BTreeSet;

/// Each rule adds a container that passes all rules, so the work grows with the square of their number.
const STEPS_MAX: usize = 200_000;
const FILTERS: [Action; 4] = [Action::Keep, Action::Drop, Action::KeepEqual, Action::DropEqual];

/// The component that gets the targets.
#[derive(Clone, Copy)]
pub(crate) enum Consumer<'a> {
    /// `prometheus.scrape`.
    Scrape(&'a Defaults),
    /// Promtail or `loki.source.file`.
    Files,
    /// `loki.source.kubernetes` with this ID.
    Api(&'a str),
}

/// Compares the `old` relabelling rules, whose targets went to `consumer`, with the `new` ones that they have become.
pub(crate) fn rules(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    consumer: Consumer<'_>,
    old: &[SourceSection<'_>],
    new: &[Yaml],
) {
    conversion.compared_steps += (old.len() + 1).pow(2);
    if conversion.compared_steps > STEPS_MAX {
        return not_verified(conversion, part, "the configuration has too many rules");
    }

    let old: Vec<Rule> = old.iter().map(|rule| old_rule(rule.body)).collect();
    let new: Vec<Rule> = new.iter().map(new_rule).collect();
    let containers = containers::made_up(&old);
    let is_any_selected = report_differences(conversion, part, consumer, &containers, &old, &new);
    if is_any_selected {
        return;
    }

    // A filter on a computed label, such as a shard, may drop all containers. Retry without the shared filters.
    let old_rest = without_shared_filters(&old, &new);
    let new_rest = without_shared_filters(&new, &old);
    let is_any_selected = report_differences(conversion, part, consumer, &containers, &old_rest, &new_rest);
    if !is_any_selected {
        not_verified(conversion, part, "its rules select none of the made-up containers");
    }
}

/// Whether the `old` rules write a path that finds the log of an ordinary pod, but not that of a static one.
pub(super) fn path_misses_static_pods(conversion: &Conversion, old: &[SourceSection<'_>]) -> bool {
    if conversion.compared_steps + old.len().pow(2) > STEPS_MAX {
        return false;
    }
    let mut old: Vec<Rule> = old.iter().map(|rule| old_rule(rule.body)).collect();
    old.retain(|rule| !FILTERS.contains(&rule.action));
    let Ok(rules) = Rules::new(&old) else { return false };

    containers::made_up(&old).iter().any(|container| {
        Consumer::Files.in_old_program(container, &rules).is_some()
            && Consumer::Files.in_old_program(&container.in_static_pod(), &rules).is_none()
    })
}

fn path_finds_other_containers(container: &Container, rules: &Rules) -> bool {
    let Some(labels) = applied(rules, &container.labels) else { return false };
    let Some(pattern) = labels.get(PATH) else { return false };
    container.log_files_of_others().iter().any(|file| matches_glob(pattern, file))
}

fn without_shared_filters(rules: &[Rule], other_side: &[Rule]) -> Vec<Rule> {
    let is_shared_filter = |rule: &Rule| FILTERS.contains(&rule.action) && other_side.contains(rule);
    rules.iter().filter(|rule| !is_shared_filter(rule)).cloned().collect()
}

/// Reports the first difference in each label.
/// Returns whether the old or the new rules have selected any container. Invalid rules select none.
fn report_differences(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    consumer: Consumer<'_>,
    containers: &[Container],
    old: &[Rule],
    new: &[Rule],
) -> bool {
    const FIX: &str = "correct the rules in `relabel`, and try them with `gateway test`";
    let (Ok(old), Ok(new)) = (Rules::new(old), Rules::new(new)) else { return false };

    if matches!(consumer, Consumer::Files) && containers.iter().any(|it| path_finds_other_containers(it, &old)) {
        let what = "a container's `__path__` also matched the files of others, whose lines got its labels; each line \
            now arrives once with its own labels, and only if the rules keep its own container";
        conversion.changed(part, what, "");
    }

    let mut reported = BTreeSet::new();
    let mut is_any_selected = false;
    for container in containers {
        let before = consumer.in_old_program(container, &old);
        let after = consumer.in_gateway(container, &new);
        is_any_selected |= before.is_some() || after.is_some();

        for (name, difference) in differences(before.as_ref(), after.as_ref()) {
            if !reported.insert(name.clone()) {
                continue;
            }
            let what = format!("for {}, {difference}", container.description);
            match name.as_str() {
                // It names the same file by another path.
                "filename" => conversion.changed(part, what, ""),
                _ => conversion.lost(part, part.at, what, FIX),
            }
        }
    }
    is_any_selected
}

fn not_verified(conversion: &mut Conversion, part: SourceSection<'_>, why: &str) {
    conversion.lost(part, part.at, format!("it is not verified, because {why}"), "try the rules with `gateway test`");
}

/// Returns each difference with the name of its label, which is empty for the selection.
fn differences(before: Option<&LabelSet>, after: Option<&LabelSet>) -> Vec<(String, String)> {
    let (before, after) = match (before, after) {
        (Some(before), Some(after)) => (before, after),
        (None, None) => return Vec::new(),
        (None, Some(_)) => {
            return vec![(String::new(), "nothing was collected, but the result collects it".to_owned())];
        }
        (Some(_), None) => return vec![(String::new(), "the result collects nothing, unlike before".to_owned())],
    };

    let mut found = Vec::new();
    for name in before.keys().chain(after.keys()).filter(|name| before.get(*name) != after.get(*name)) {
        let [was, is] = [before, after].map(|labels| shown(name, labels));
        found.push((name.clone(), format!("`{name}` was {was}, and is now {is}")));
    }
    found
}

fn shown(name: &str, labels: &LabelSet) -> String {
    match labels.get(name) {
        None => "empty".to_owned(),
        Some(_) if name.starts_with(config::PARAMETER_LABEL_PREFIX) => "a value that may be secret".to_owned(),
        Some(value) => format!("`{value:.100}`"),
    }
}

impl Consumer<'_> {
    /// The old programs apply the rules first, and fill in their defaults afterwards.
    fn in_old_program(self, container: &Container, rules: &Rules) -> Option<LabelSet> {
        let mut labels = applied(rules, &container.labels)?;
        match self {
            Consumer::Scrape(defaults) => fill(&mut labels, defaults),
            Consumer::Files => {
                let pattern = labels.get(PATH)?;
                let file = container.log_files().into_iter().find(|file| matches_glob(pattern, file))?;
                labels.insert("filename".to_owned(), file);
            }
            Consumer::Api(id) => {
                labels.entry("job".to_owned()).or_insert(id.to_owned());
                labels.entry("instance".to_owned()).or_insert(container.instance());
            }
        }
        self.visible(labels)
    }

    /// The gateway begins with its own labels, and applies the rules last.
    fn in_gateway(self, container: &Container, rules: &Rules) -> Option<LabelSet> {
        let mut labels = container.labels.clone();
        match self {
            Consumer::Scrape(defaults) => fill(&mut labels, defaults),
            Consumer::Files => _ = labels.insert("__meta_filepath".to_owned(), container.file_path()),
            Consumer::Api(_) => _ = labels.insert("job".to_owned(), "built-in".to_owned()),
        }
        self.visible(applied(rules, &labels)?)
    }

    /// Keeps the labels that reach a backend or make up a request.
    fn visible(self, mut labels: LabelSet) -> Option<LabelSet> {
        let Consumer::Scrape(_) = self else {
            labels.retain(|name, _| !name.starts_with("__"));
            return Some(labels);
        };
        labels.retain(|name, _| !name.starts_with("__meta_") && !name.starts_with("__tmp"));
        // A target without an address is not scraped.
        if labels.contains_key("__address__") { Some(labels) } else { None }
    }
}

fn fill(labels: &mut LabelSet, defaults: &Defaults) {
    for (name, value) in &defaults.0 {
        labels.entry(name.clone()).or_insert_with(|| with_variables(value));
    }
}

/// Returns the labels after the rules, or `None` if the rules drop the target.
fn applied(rules: &Rules, before: &LabelSet) -> Option<LabelSet> {
    let mut labels = LabelsBuilder::default();
    for (name, value) in before {
        labels.set(name, value);
    }
    if !rules.apply(&mut labels) {
        return None;
    }
    Some(labels.finish().iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
}

/// `*` stays within a directory, and `**` does not.
fn matches_glob(pattern: &str, path: &str) -> bool {
    let glob = globset::GlobBuilder::new(&pattern.replace("//", "/")).literal_separator(true).build();
    glob.is_ok_and(|glob| glob.compile_matcher().is_match(path))
}

/// Returns the text with [`VARIABLE`] in place of each variable.
fn with_variables(text: &Text) -> String {
    text.0.iter().map(|piece| if let Piece::Words(words) = piece { words } else { VARIABLE }).collect()
}

fn old_rule(body: &Body) -> Rule {
    rule_of(&|key| match body.peek(key).map(|entry| &entry.value) {
        Some(Value::List(items)) => items.iter().filter_map(|item| as_text(&item.value)).collect(),
        value => value.and_then(as_text).into_iter().collect(),
    })
}

fn new_rule(rule: &Yaml) -> Rule {
    rule_of(&|key| match rule.map().and_then(|rule| rule.get(key)) {
        Some(Yaml::List(items)) => items.iter().filter_map(Yaml::to_text).collect(),
        value => value.and_then(Yaml::to_text).into_iter().collect(),
    })
}

/// `texts` returns the values of a key.
fn rule_of(texts: &dyn Fn(&str) -> Vec<Text>) -> Rule {
    let [separator, regex, modulus, target_label, replacement, action] =
        ["separator", "regex", "modulus", "target_label", "replacement", "action"]
            .map(|key| texts(key).first().map(with_variables));
    let default = Rule::default();
    Rule {
        source_labels: texts("source_labels").iter().map(with_variables).collect(),
        separator: separator.unwrap_or(default.separator),
        regex: regex.unwrap_or(default.regex),
        modulus: modulus.and_then(|text| text.parse().ok()).unwrap_or_default(),
        target_label: target_label.unwrap_or_default(),
        replacement: replacement.unwrap_or(default.replacement),
        action: action.and_then(|name| Action::named(&name.to_ascii_lowercase())).unwrap_or(default.action),
    }
}
