//! Converts the processors `filter` and `transform`, whose conditions and statements are in OTTL.

use super::{FILTER, ProcessorContext, singular};
use crate::conversion::{Conversion, SourceSection};
use crate::process::{Action, Tests, UNHIDDEN, ottl, within};
use crate::relabel;
use crate::source::Position;
use crate::value::{Body, Node, Text, Value};
use crate::yaml_output::Yaml;

impl ProcessorContext<'_> {
    pub(super) fn filter(self, conversion: &mut Conversion, part: SourceSection<'_>) {
        for other in part.body.0.iter().filter(|entry| !FILTER.contains(&entry.name.as_str())) {
            let what = format!("conditions below `{}` are not supported", other.name);
            other.mark_used();
            for inner in part.each(&other.name) {
                inner.body.mark_all_read();
            }
            conversion.lost(part, other.at, what, "add them as stages to `process`");
        }
        let Some(own) = part.below(self.signal) else { return };
        for entry in &own.body.0 {
            let texts = conversion.texts(own, &entry.name);
            for inner in own.each(&entry.name) {
                inner.body.mark_all_read();
            }
            let here = SourceSection { at: entry.at, ..part };
            let known = ["span", "log_record", "metric", "datapoint"].contains(&entry.name.as_str());
            let all = texts.iter().map(|text| text.plain().and_then(ottl::conditions).filter(|_| known));
            let failed = all.clone().filter(Option::is_none).count() + usize::from(texts.is_empty());
            for tests in all.flatten().flatten() {
                self.write(conversion, here, &Tests::new(), &Action::Drop(tests));
            }
            if failed > 0 {
                let fix = "add them as stages to `process`, or filter these records in the application";
                conversion.lost(
                    here,
                    here.at,
                    format!("`{}` has conditions that are not supported ({failed} in total)", entry.name),
                    fix,
                );
            }
        }
    }

    /// Unsupported statements are counted but never quoted, because they may contain secrets.
    pub(super) fn transform(self, conversion: &mut Conversion, part: SourceSection<'_>) {
        let one = singular(self.signal);
        let mut failed = 0;
        let mut at = part.at;
        let mut copies = false;
        let name = format!("{one}_statements");
        // A newer syntax has one `statements` block with a list for each signal.
        let later = part.each("statements").flat_map(|block| block.body.all(one));
        for entry in part.body.all(&name).chain(later) {
            for (place, text, conditions) in statements(entry.at, &entry.value, &Some(Tests::new())) {
                let here = SourceSection { at: place, ..part };
                let plain = text.plain();
                if plain.is_some_and(copies_a_name) {
                    copies = true;
                    continue;
                }
                let is_possible =
                    |(done, _): &(_, _)| self.signal == "metrics" || !matches!(done, ottl::Statement::Name(_));
                let parsed = plain.and_then(ottl::statement).filter(is_possible);
                let Some(((done, tests), conditions)) = parsed.zip(conditions) else {
                    if self.signal == "metrics" && edits_the_name(text.opening()) {
                        let what = "a statement that renames metrics is not converted, so these metrics keep their \
                            original names";
                        conversion.lost(here, place, what, "set `__name__` in a `relabel` stage of `process`");
                        continue;
                    }
                    if ["replace_", "delete_", "keep_", "SHA", "MD5", "FNV"]
                        .iter()
                        .any(|hides| text.opening().contains(hides))
                    {
                        conversion.lost(
                            here,
                            place,
                            "a statement that replaces or removes text is not converted",
                            UNHIDDEN,
                        );
                        continue;
                    }
                    failed += 1;
                    at = place;
                    continue;
                };
                let action = match done {
                    ottl::Statement::Set(name, _) if crate::value::looks_secret(&name) => {
                        conversion.lost(
                            here,
                            place,
                            format!("`{name}` may be a secret and was not copied"),
                            "add it manually",
                        );
                        continue;
                    }
                    ottl::Statement::Set(name, value) => Action::Set(name, Text::from(value)),
                    ottl::Statement::Name(name) => {
                        Action::Relabel(vec![relabel::replace(None, "__name__", Some(Yaml::text(name))).into()])
                    }
                    ottl::Statement::Delete(name) => Action::Delete(vec![name]),
                    ottl::Statement::Replace(field, regex, with) => {
                        // Without an exact equivalent, more is redacted rather than less.
                        let with = Some(with).filter(|with| !with.contains('$') && with != "hash");
                        if with.is_none() || field != "line" {
                            let whole = if field == "line" { "match" } else { "value" };
                            conversion.lost(
                                here,
                                place,
                                format!("the whole {whole} of `{field}` is replaced"),
                                "check that this does not redact too much",
                            );
                        }
                        let regex = if field == "line" { regex } else { within(&regex) };
                        Action::Redact { field, regex, with, hash: false }
                    }
                };
                self.write(conversion, here, &[conditions, tests].concat(), &action);
            }
        }
        if copies {
            conversion.changed(part, "log streams automatically get the labels `namespace`, `pod` and `container`", "");
        }
        if failed > 0 {
            let fix = "do this in the application that produces the data; pod names are added automatically";
            conversion.lost(
                part,
                at,
                format!("some statements for {} are not converted ({failed} in total)", self.signal),
                fix,
            );
        }
    }
}

/// Returns the strings in `statements`, or in the list itself, each with its position and the conditions of its group.
/// These are `None` if the group cannot be converted.
fn statements(at: Position, value: &Value, conditions: &Option<Tests>) -> Vec<(Position, Text, Option<Tests>)> {
    match value {
        Value::Text(text) => vec![(at, text.clone(), conditions.clone())],
        Value::List(items) => items.iter().flat_map(|Node { at, value }| statements(*at, value, conditions)).collect(),
        Value::Map(group) => {
            let conditions = group_conditions(group);
            group.all("statements").flat_map(|entry| statements(entry.at, &entry.value, &conditions)).collect()
        }
        _ => vec![(at, Text::default(), None)],
    }
}

/// Returns the conditions of a group of statements, unless they are alternatives or its context is a part of a record.
fn group_conditions(group: &Body) -> Option<Tests> {
    let texts = |key| group.all(key).flat_map(|entry| statements(entry.at, &entry.value, &None)).map(|found| found.1);
    let contexts: Vec<Text> = texts("context").collect();
    let conditions: Vec<Text> = texts("conditions").collect();
    group.take("error_mode");
    let is_record =
        |context: &Text| matches!(context.plain(), Some("resource" | "span" | "log" | "metric" | "datapoint"));
    let alternatives =
        conditions.iter().map(|text| ottl::conditions(text.plain()?)).collect::<Option<Vec<_>>>()?.concat();
    (contexts.iter().all(is_record) && alternatives.len() <= 1).then(|| alternatives.concat())
}

/// Returns whether the first argument of a statement is the name of a metric.
fn edits_the_name(statement: &str) -> bool {
    let target = statement.split_once('(').and_then(|(_, arguments)| arguments.split_once(','));
    target.is_some_and(|(target, _)| matches!(target.trim(), "name" | "metric.name"))
}

/// Returns whether a statement only copies a pod's name, as in `set(attributes["pod"],
/// resource.attributes["k8s.pod.name"])`, which the gateway does automatically.
fn copies_a_name(statement: &str) -> bool {
    let dense: String = statement.chars().filter(|c| !c.is_whitespace()).collect();
    let pairs = [("namespace", "k8s.namespace.name"), ("pod", "k8s.pod.name"), ("container", "k8s.container.name")];
    pairs.iter().any(|(to, from)| {
        let to = ["attributes", "resource.attributes"].map(|place| format!("set({place}[\"{to}\"],"));
        let from = ["attributes", "resource.attributes"].map(|place| format!("{place}[\"{from}\"])"));
        to.iter().any(|to| from.iter().any(|from| dense == format!("{to}{from}")))
    })
}
