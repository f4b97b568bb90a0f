//! Converts the processors `attributes` and `resource`, which have a list of actions.

use super::ProcessorContext;
use crate::conversion::{Conversion, SourceSection};
use crate::process::{Action, Test, Tests, UNHIDDEN, exactly, is_identifier, within};
use crate::relabel;
use crate::value::Value;
use crate::yaml_output::Yaml;

impl ProcessorContext<'_> {
    pub(super) fn attributes(self, conversion: &mut Conversion, part: SourceSection<'_>) {
        let mut actions: Vec<SourceSection<'_>> =
            ["action", "actions", "attributes"].into_iter().flat_map(|name| part.each(name)).collect();
        actions.reverse();
        while let Some(action) = actions.pop() {
            // A copy whose original is deleted next is a rename.
            let from =
                word(action, "from_attribute").filter(|_| matches!(word(action, "action"), Some("insert" | "upsert")));
            let next = actions.iter().rposition(|later| from.is_some() && word(*later, "key") == from);
            let delete = next.filter(|at| word(actions[*at], "action") == Some("delete"));
            self.action(conversion, part, action, delete.and(from));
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
        let key = text(conversion, "key").unwrap_or_default();
        let verb = text(conversion, "action").unwrap_or_default();
        let here = SourceSection { at: action.at, ..part };
        let lost = |conversion: &mut Conversion, why: &str| {
            let fix = match verb.as_str() {
                "delete" | "hash" => UNHIDDEN,
                _ => "set it in the application (OTEL_RESOURCE_ATTRIBUTES), or add a stage to `process`",
            };
            conversion.lose(action, format!("the attribute `{key}` is not changed: {why}"), fix);
        };
        let mut chosen = match chosen(conversion, part, self.signal) {
            Ok(chosen) => chosen,
            Err(why) => {
                for one in ["include", "exclude"].iter().filter_map(|key| part.below(key)) {
                    one.body.mark_all_read();
                }
                return lost(conversion, &why);
            }
        };
        if key.is_empty() || ["line", "name", "level", "with", "key_file"].contains(&key.as_str()) {
            return lost(conversion, "it is selected by a pattern, or its name is reserved in `process`");
        }
        if key == "loki.tenant" {
            return conversion.lose(action, "the hint `loki.tenant` does not choose a tenant", crate::tenants::FIX);
        }
        let from = text(conversion, "from_attribute");
        if from.as_ref() == Some(&key) {
            return conversion.not_needed(here, &format!("copying `{key}` to itself has no effect"));
        }
        if let Some(from) = renamed {
            chosen.extend((verb == "insert").then(|| Test::new(&*key, "")));
            return self.write(conversion, here, &chosen, &Action::Rename(from.to_owned(), key.clone()));
        }
        let action = match verb.as_str() {
            "insert" | "update" | "upsert" => {
                // In the Collector, `insert` sets only missing attributes and `update` only existing ones.
                let there = [("insert", ""), ("update", ".+")].into_iter().find(|(name, _)| verb == *name);
                chosen.extend(there.map(|(_, regex)| Test::new(&*key, regex)));
                let value = conversion.text(action, "value").filter(|_| !crate::value::looks_secret(&key));
                let copy = || from.filter(|_| !self.is_resource).and_then(|from| copy(&from, &key));
                let Some(done) = value.map(|value| Action::Set(key.clone(), value)).or_else(copy) else {
                    return lost(conversion, "its value comes from another source, or may be a secret");
                };
                done
            }
            "delete" => Action::Delete(vec![key.clone()]),
            "hash" => {
                conversion.changed(
                    here,
                    "hashes differ from the previous ones, but equal values still have equal hashes",
                    "",
                );
                Action::Redact { field: key.clone(), regex: ".+".to_owned(), with: None, hash: true }
            }
            _ => return lost(conversion, &format!("`{verb}` is not supported")),
        };
        self.write(conversion, here, &chosen, &action);
    }
}

/// Returns a setting's text, without marking it as read.
fn word<'a>(part: SourceSection<'a>, name: &str) -> Option<&'a str> {
    if let Value::Text(text) = &part.body.peek(name)?.value { text.plain() } else { None }
}

/// Returns the action that copies an attribute to a record. Rules see attributes as labels, so the new name must be
/// valid for one and differ from that of the original.
fn copy(from: &str, key: &str) -> Option<Action> {
    let label = from.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
    let mut rule = relabel::replace(Some(&label), key, None);
    rule.put("regex", Yaml::text("(.+)"));
    rule.order(&["source_labels", "regex"]);
    (is_identifier(key) && is_identifier(&label) && label != key).then(|| Action::Relabel(vec![rule.into()]))
}

/// Returns the conditions of `include` and `exclude`. The error describes an unsupported condition.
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
                other => return Err(format!("`{name}` selects by `{other}`, which is not supported")),
            };
            let values: Option<Vec<String>> =
                conversion.texts(block, &entry.name).iter().map(|text| text.plain().map(str::to_owned)).collect();
            found.push((field.to_owned(), values.ok_or("its conditions contain variables")?));
        }
        found.dedup();
        if name == "exclude" && found.len() > 1 {
            return Err("`exclude` has several conditions".to_owned());
        }
        for (field, values) in found {
            let regex = if values.is_empty() { ".+".to_owned() } else { any_of(&field, &values, is_strict) };
            tests.push(Test::new(field, regex).negated(name == "exclude"));
        }
    }
    if signal == "metrics" && tests.iter().any(|test| test.field == "line") {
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

/// Returns a key and its required value. Without a value, the key only has to exist.
fn pair_of(conversion: &mut Conversion, pair: SourceSection<'_>) -> Result<(String, Vec<String>), String> {
    let key = conversion.plain(pair, "key").ok_or("a condition has no key")?;
    if ["line", "name", "level"].contains(&key.as_str()) {
        return Err(format!("the name `{key}` is reserved in `process`"));
    }
    Ok((key, conversion.plain(pair, "value").into_iter().collect()))
}
