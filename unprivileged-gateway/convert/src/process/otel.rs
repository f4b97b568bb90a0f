//! Processors of OpenTelemetry's collector, which Alloy has under the same names.
//!
//! They write attributes of records, ours write those of the resource and override the record's; the report notes this.

use super::{Action, Tests, UNHIDDEN, all_except, exactly, ottl, percent, put, within};
use crate::conversion::{Conversion, SourceSection};
use crate::source::Position;
use crate::value::{Body, Node, Text, Value};

/// Processors that become stages.
pub(crate) fn is_known(kind: &str) -> bool {
    matches!(kind, "attributes" | "resource" | "filter" | "probabilistic_sampler" | "transform")
}

/// Whether a processor does anything to records of this signal.
pub(crate) fn is_for(part: SourceSection<'_>, kind: &str, signal: &str) -> bool {
    let has = |name: &str| part.body.peek(name).is_some();
    match kind {
        "filter" => has(signal) || part.body.0.iter().any(|entry| !FILTER.contains(&entry.name.as_str())),
        "transform" => has(&format!("{}_statements", one_of(signal))) || has("statements"),
        "probabilistic_sampler" => signal != "metrics",
        _ => true,
    }
}

/// What a filter may hold; conditions in any other form are not understood.
const FILTER: [&str; 5] = ["traces", "metrics", "logs", "error_mode", "output"];

/// `trace` of `traces`.
fn one_of(signal: &str) -> &str {
    signal.strip_suffix('s').unwrap_or(signal)
}

/// One processor for the records of one signal that fulfil `chosen`.
pub(crate) fn processor(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    kind: &str,
    stem: &str,
    signal: &str,
    chosen: &Tests,
) {
    let order = Order { stem, signal, at: part.at, chosen };
    match kind {
        "filter" => order.filter(conversion, part),
        "transform" => order.transform(conversion, part),
        "probabilistic_sampler" => {
            let share =
                conversion.plain(part, "sampling_percentage").and_then(|share| share.parse().ok()).and_then(percent);
            match share {
                Some(share) => {
                    order.write(conversion, part, &Tests::new(), &Action::Sample(share));
                    conversion.changed(
                        part,
                        "which traces stay follows from their ids in another way",
                        "sample at one place only",
                    );
                }
                None => conversion.lost(part, part.at, "it names no share that can be read", "write `sample: 10%`"),
            }
        }
        _ => {
            let mut actions: Vec<SourceSection<'_>> =
                ["action", "actions", "attributes"].into_iter().flat_map(|name| part.each(name)).collect();
            actions.reverse();
            while let Some(action) = actions.pop() {
                // A copy whose original is deleted next is a rename.
                let from = word(action, "from_attribute")
                    .filter(|_| matches!(word(action, "action"), Some("insert" | "upsert")));
                let next = actions.iter().rposition(|later| from.is_some() && word(*later, "key") == from);
                let delete = next.filter(|at| word(actions[*at], "action") == Some("delete"));
                order.action(conversion, part, action, delete.and(from));
            }
        }
    }
    part.body.mark_all_read();
}

/// A setting's text, without marking it as read.
fn word<'a>(part: SourceSection<'a>, name: &str) -> Option<&'a str> {
    if let Value::Text(text) = &part.body.peek(name)?.value { text.plain() } else { None }
}

#[derive(Clone, Copy)]
struct Order<'a> {
    stem: &'a str,
    signal: &'a str,
    /// Of the processor.
    at: Position,
    /// The conditions of the records that reach it.
    chosen: &'a Tests,
}

impl Order<'_> {
    fn write(self, conversion: &mut Conversion, part: SourceSection<'_>, chosen: &Tests, action: &Action) {
        let writes = matches!(action, Action::Set(..) | Action::Delete(_));
        let by_line = self.signal == "logs" && chosen.iter().any(|(field, _)| field == "line");
        if writes && by_line {
            let fix = "do it where the data is made";
            return conversion.lost(
                part,
                part.at,
                "attributes cannot be changed for lines that are chosen by their text",
                fix,
            );
        }
        let chosen = [self.chosen.clone(), chosen.clone()].concat();
        if !put(conversion, part, self.stem, self.signal, &chosen, action) {
            let fix = "write several stages of `process` by hand";
            return conversion.lost(
                part,
                part.at,
                "it has more conditions on one attribute than can be expressed here",
                fix,
            );
        }
        if writes {
            let what = "attributes are written on the resource, and records that have one of the same name lose it";
            conversion.changed(
                SourceSection { at: self.at, ..part },
                what,
                "look whether a query distinguishes the two",
            );
        }
    }

    fn action(
        self,
        conversion: &mut Conversion,
        part: SourceSection<'_>,
        action: SourceSection<'_>,
        renamed: Option<&str>,
    ) {
        let text =
            |conversion: &mut Conversion, name: &str| conversion.plain(action, name).filter(|text| !text.is_empty());
        let (key, verb) = (text(conversion, "key").unwrap_or_default(), text(conversion, "action").unwrap_or_default());
        let here = SourceSection { at: action.at, ..part };
        let lost = |conversion: &mut Conversion, why: &str| {
            let fix = match verb.as_str() {
                "delete" | "hash" => UNHIDDEN,
                _ => "set it where the data is made (OTEL_RESOURCE_ATTRIBUTES), or write a stage of `process`",
            };
            conversion.lost(here, here.at, format!("the attribute `{key}` is not changed: {why}"), fix);
        };
        let mut chosen = match chosen(conversion, part, self.signal) {
            Ok(chosen) => chosen,
            Err(why) => return lost(conversion, &why),
        };
        if key.is_empty() || ["line", "name", "level", "with", "key_file"].contains(&key.as_str()) {
            return lost(conversion, "it is chosen by a pattern, or its name means something else here");
        }
        if let Some(from) = renamed {
            chosen.extend((verb == "insert").then(|| (key.clone(), String::new())));
            return self.write(conversion, here, &chosen, &Action::Rename(from.to_owned(), key.clone()));
        }
        let action = match verb.as_str() {
            "insert" | "update" | "upsert" => {
                let Some(value) = conversion.text(action, "value").filter(|_| !crate::value::looks_secret(&key)) else {
                    return lost(conversion, "its value is taken from elsewhere, or may be a secret");
                };
                // There, `insert` sets only missing attributes and `update` only existing ones.
                let there = [("insert", ""), ("update", ".+")].into_iter().find(|(name, _)| verb == *name);
                chosen.extend(there.map(|(_, regex)| (key.clone(), regex.to_owned())));
                Action::Set(key.clone(), value)
            }
            "delete" => Action::Delete(vec![key.clone()]),
            "hash" => {
                conversion.changed(here, "equal values have the same hash still, and another one than before", "");
                Action::Redact { field: key.clone(), regex: ".+".to_owned(), with: None, hash: true }
            }
            _ => return lost(conversion, &format!("`{verb}` has no counterpart")),
        };
        self.write(conversion, here, &chosen, &action);
    }

    fn filter(self, conversion: &mut Conversion, part: SourceSection<'_>) {
        for other in part.body.0.iter().filter(|entry| !FILTER.contains(&entry.name.as_str())) {
            let what = format!("conditions below `{}` are not understood", other.name);
            conversion.lost(part, other.at, what, "write them as stages of `process`");
        }
        let Some(own) = part.below(self.signal) else { return };
        for entry in &own.body.0 {
            let texts = conversion.texts(own, &entry.name);
            let here = SourceSection { at: entry.at, ..part };
            let known = ["span", "log_record", "metric", "datapoint"].contains(&entry.name.as_str());
            let all = texts.iter().map(|text| text.plain().and_then(ottl::conditions).filter(|_| known));
            let failed = all.clone().filter(Option::is_none).count() + usize::from(texts.is_empty());
            for tests in all.flatten().flatten() {
                self.write(conversion, here, &Tests::new(), &Action::Drop(tests));
            }
            if failed > 0 {
                let fix = "write them as stages of `process`, or leave such records out where they are made";
                conversion.lost(
                    here,
                    here.at,
                    format!("{failed} conditions of `{}` contain more than can be expressed here", entry.name),
                    fix,
                );
            }
        }
    }

    /// Statements are counted, never quoted: they may hold anything.
    fn transform(self, conversion: &mut Conversion, part: SourceSection<'_>) {
        let one = one_of(self.signal);
        let (mut failed, mut at, mut copies) = (0, part.at, false);
        let name = format!("{one}_statements");
        // A later form has one block with a list for each signal.
        let later =
            part.below("statements").into_iter().flat_map(|block| &block.body.0).filter(|entry| entry.name == one);
        for entry in part.body.0.iter().filter(|entry| entry.name == name).chain(later) {
            for (place, text) in statements(entry.at, &entry.value) {
                let here = SourceSection { at: place, ..part };
                let plain = text.plain();
                if plain.is_some_and(copies_a_name) {
                    copies = true;
                    continue;
                }
                let Some((done, tests)) = plain.and_then(ottl::statement) else {
                    if ["replace_", "delete_", "keep_", "SHA", "MD5", "FNV"]
                        .iter()
                        .any(|hides| text.opening().contains(hides))
                    {
                        conversion.lost(
                            here,
                            place,
                            "a statement that replaces or removes text is not carried out",
                            UNHIDDEN,
                        );
                        continue;
                    }
                    (failed, at) = (failed + 1, place);
                    continue;
                };
                let action = match done {
                    ottl::Statement::Set(name, _) if crate::value::looks_secret(&name) => {
                        conversion.lost(
                            here,
                            place,
                            format!("`{name}` may be a secret and was not copied"),
                            "write it by hand",
                        );
                        continue;
                    }
                    ottl::Statement::Set(name, value) => Action::Set(name, Text::from(value)),
                    ottl::Statement::Delete(name) => Action::Delete(vec![name]),
                    ottl::Statement::Replace(field, regex, with) => {
                        // Without an exact equivalent, more is redacted rather than less.
                        let with = Some(with).filter(|with| !with.contains('$') && with != "hash");
                        if with.is_none() || field != "line" {
                            let whole = if field == "line" { "match" } else { "value" };
                            conversion.lost(
                                here,
                                place,
                                format!("of `{field}` the whole {whole} is replaced"),
                                "look whether that hides too much",
                            );
                        }
                        let regex = if field == "line" { regex } else { within(&regex) };
                        Action::Redact { field, regex, with, hash: false }
                    }
                };
                self.write(conversion, here, &tests, &action);
            }
        }
        if copies {
            conversion.changed(part, "log streams have `namespace`, `pod` and `container` by themselves", "");
        }
        if failed > 0 {
            let fix = "do it where the data is made; names of pods are there by themselves";
            conversion.lost(part, at, format!("{failed} statements for {} are not carried out", self.signal), fix);
        }
    }
}

/// Texts of `statements`, or of the list itself, with their places.
fn statements(at: Position, value: &Value) -> Vec<(Position, Text)> {
    let inner =
        |body: &Body| body.take("statements").map(|entry| statements(entry.at, &entry.value)).unwrap_or_default();
    match value {
        Value::Text(text) => vec![(at, text.clone())],
        Value::List(items) => items.iter().flat_map(|Node { at, value }| statements(*at, value)).collect(),
        Value::Map(body) => inner(body),
        _ => vec![(at, Text(vec![]).join(Text::variable("COMPUTED".to_owned())))],
    }
}

/// `set(attributes["pod"], resource.attributes["k8s.pod.name"])` and its like: done anyway.
fn copies_a_name(statement: &str) -> bool {
    let dense: String = statement.chars().filter(|c| !c.is_whitespace()).collect();
    let pairs = [("namespace", "k8s.namespace.name"), ("pod", "k8s.pod.name"), ("container", "k8s.container.name")];
    pairs.iter().any(|(to, from)| {
        let to = ["attributes", "resource.attributes"].map(|place| format!("set({place}[\"{to}\"],"));
        let from = ["attributes", "resource.attributes"].map(|place| format!("{place}[\"{from}\"])"));
        to.iter().any(|to| from.iter().any(|from| dense == format!("{to}{from}")))
    })
}

/// The records that `include` and `exclude` select. Errors: what has no counterpart.
fn chosen(conversion: &mut Conversion, part: SourceSection<'_>, signal: &str) -> Result<Tests, String> {
    let mut tests = Tests::new();
    for name in ["include", "exclude"] {
        let Some(block) = part.below(name) else { continue };
        let is_strict = conversion.plain(block, "match_type").as_deref() != Some("regexp");
        let mut found = Vec::new();
        for entry in block.body.0.iter().filter(|entry| entry.name != "match_type") {
            let field = match entry.name.as_str() {
                "services" => "service.name",
                "span_names" | "metric_names" => "name",
                "log_bodies" => "line",
                "attribute" | "attributes" | "resource" | "resources" => {
                    for pair in block.each(if entry.name.starts_with('a') { "attribute" } else { "resource" }) {
                        found.push(pair_of(conversion, pair)?);
                    }
                    for pair in block.each(if entry.name.starts_with('a') { "attributes" } else { "resources" }) {
                        found.push(pair_of(conversion, pair)?);
                    }
                    continue;
                }
                other => return Err(format!("`{name}` chooses by `{other}`")),
            };
            let values: Option<Vec<String>> =
                conversion.texts(block, &entry.name).iter().map(|text| text.plain().map(str::to_owned)).collect();
            found.push((field.to_owned(), values.ok_or("its conditions hold variables")?));
        }
        found.dedup();
        if name == "exclude" && found.len() > 1 {
            return Err("`exclude` has several conditions".to_owned());
        }
        for (field, values) in found {
            let regex = match (name, is_strict) {
                _ if values.is_empty() && name == "include" => ".+".to_owned(),
                _ if values.is_empty() => String::new(),
                ("exclude", true) if field != "line" => all_except(&values).ok_or("`exclude` names long texts")?,
                ("exclude", _) => return Err("`exclude` chooses by an expression".to_owned()),
                _ => any_of(&field, &values, is_strict),
            };
            tests.push((field, regex));
        }
    }
    if signal == "metrics" && tests.iter().any(|(field, _)| field == "line") {
        return Err("metrics have no body".to_owned());
    }
    Ok(tests)
}

fn any_of(field: &str, values: &[String], is_strict: bool) -> String {
    let one = |value: &String| match (is_strict, field) {
        (true, "line") => format!("^{}$", exactly(value)),
        (true, _) => exactly(value),
        (false, "line") => value.clone(),
        (false, _) => within(value),
    };
    values.iter().map(one).collect::<Vec<_>>().join("|")
}

/// A key with the value that it must have; none: it only has to exist.
fn pair_of(conversion: &mut Conversion, pair: SourceSection<'_>) -> Result<(String, Vec<String>), String> {
    let key = conversion.plain(pair, "key").ok_or("a condition has no key")?;
    if ["line", "name", "level"].contains(&key.as_str()) {
        return Err(format!("the name `{key}` means something else here"));
    }
    Ok((key, conversion.plain(pair, "value").into_iter().collect()))
}
