//! Converts the operators of `filelog`.
//!
//! A parser of the Collector stores all fields as attributes, which becomes `metadata: all`. Limitation: the operators
//! must form one chain, so a `router` is supported only where it tells the formats of container runtimes apart.

use super::expression::{conditions, reference};
use crate::conversion::{Conversion, SourceSection};
use crate::features::process::layouts;
use crate::features::process::parser::{groups, level};
use crate::features::process::pipeline::{Field, OldStage, Pipeline, ValueOrigin, stored};
use crate::graph::{Action, Format, Role, Test, Tests};
use crate::value::{Text, as_text};
use crate::yaml_output::{Map, Yaml};
use std::collections::BTreeMap;

/// The operators of a chain that decodes the formats of container runtimes and the paths of pod logs.
const DECODING: [&str; 6] = ["router", "regex_parser", "json_parser", "recombine", "move", "remove"];

const IRRELEVANT: [(&str, &str); 10] = [
    ("cache", "is not needed"),
    ("parse_ints", "is not needed"),
    ("overwrite_text", "is always enabled"),
    ("severity.overwrite_text", "is always enabled"),
    ("max_sources", "is not needed"),
    ("max_unmatched_batch_size", "is not needed"),
    ("source_identifier", "is not needed, because the lines of each file are joined separately"),
    ("format", "is not needed, because the format is detected"),
    ("add_metadata_from_filepath", "is not needed, because the lines of pods always get their labels"),
    ("max_log_size", "is replaced by the line limit of each destination"),
];

/// The state of the chain at one of its operators.
struct Chain<'c> {
    conversion: &'c mut Conversion,
    pipeline: &'c mut Pipeline,
    /// The fields whose names are known, by their references.
    fields: BTreeMap<String, Field>,
    /// The parsers that may yield any field, each with the reference below which its fields are.
    open: Vec<(String, usize)>,
}

pub(super) fn convert(conversion: &mut Conversion, receiver: SourceSection<'_>, pipeline: &mut Pipeline) {
    let mut operators: Vec<SourceSection<'_>> = receiver.each("operators").collect();
    if pipeline.sources.labelled.is_empty() {
        for decoding in operators.drain(..decoding_count(&operators)) {
            decoding.body.mark_all_used();
            let what = "the gateway itself decodes the container runtime's format and labels the lines of pods";
            conversion.changed(receiver, what, "");
        }
    }
    let is_branch = |(at, operator): (usize, &SourceSection<'_>)| {
        let next = operators.get(at + 1).and_then(|next| peek(*next, "id").or_else(|| peek(*next, "type")));
        let jumps = operator.body.peek("output").is_some() && peek(*operator, "output") != next;
        jumps || peek(*operator, "type").as_deref() == Some("router")
    };
    let first_branch = operators.iter().enumerate().position(is_branch).unwrap_or(operators.len());
    let mut chain = Chain { conversion, pipeline, fields: BTreeMap::new(), open: Vec::new() };
    for (at, part) in operators.into_iter().enumerate() {
        let kind = chain.conversion.plain(part, "type").unwrap_or_default();
        let fix = match kind.as_str() {
            "remove" | "retain" | "regex_replace" => crate::features::process::UNHIDDEN,
            _ => "add a stage to `process` manually, or do this at query time",
        };
        chain.pipeline.old = OldStage { at: part.at, name: format!("the operator `{kind}`"), fix };
        chain.pipeline.chosen.clear();
        let done = if at < first_branch {
            chain.operator(part, &kind)
        } else {
            Err("the operators branch with `router` or `output`".to_owned())
        };
        match done {
            Ok(()) => chain.conversion.finish(part, &IRRELEVANT),
            Err(why) => chain.pipeline.old.lost(chain.conversion, part, &why),
        }
        part.body.mark_all_used();
    }
}

fn peek(part: SourceSection<'_>, name: &str) -> Option<String> {
    Some(as_text(&part.body.peek(name)?.value)?.plain()?.to_owned())
}

/// Returns how many operators at the start do by hand what the operator `container` does. They end by moving the
/// runtime's `log` to the body, and the parts of the file's path to attributes of Kubernetes.
fn decoding_count(operators: &[SourceSection<'_>]) -> usize {
    let has = |part: &SourceSection<'_>, name: &str, prefix: &str| {
        peek(*part, name).and_then(|text| reference(&text)).is_some_and(|found| found.starts_with(prefix))
    };
    let is_decoding = |part: &&SourceSection<'_>| peek(**part, "type").is_some_and(|kind| DECODING.contains(&&*kind));
    let leading = &operators[..operators.iter().take_while(is_decoding).count()];
    let unwraps = |part: &SourceSection<'_>| has(part, "from", "attributes.log") && has(part, "to", "body");
    let labels = |part: &SourceSection<'_>| {
        ["resource.k8s.", "attributes.k8s.", "attributes.log.iostream"].iter().any(|to| has(part, "to", to))
    };
    leading.iter().position(unwraps).map_or(0, |at| at.max(leading.iter().rposition(labels).unwrap_or(0)) + 1)
}

/// Returns the name of the attribute that a reference means.
fn attribute(reference: &str) -> Result<String, String> {
    let name = reference.strip_prefix("attributes.").or(reference.strip_prefix("resource."));
    name.map(str::to_owned).ok_or_else(|| format!("`{reference}` is not an attribute"))
}

impl Chain<'_> {
    fn operator(&mut self, part: SourceSection<'_>, kind: &str) -> Result<(), String> {
        for name in &["id", "output"] {
            part.body.take(name);
        }
        if let Some(text) = self.conversion.plain(part, "if") {
            let all = self.conditions(part, &text)?;
            let [tests] = <[Tests; 1]>::try_from(all).map_err(|_| "its `if` has alternatives")?;
            self.pipeline.chosen = tests;
        }
        match kind {
            "json_parser" | "regex_parser" | "key_value_parser" => self.parse(part, kind),
            "time_parser" => self.time(part),
            "severity_parser" => self.severity(part),
            "trace_parser" => self.trace(part),
            "container" => self.pipeline.unwrap(),
            "recombine" => self.recombine(part),
            "move" | "copy" => self.transfer(part, kind == "move"),
            "add" => self.add(part),
            "remove" => self.remove(part),
            "filter" => self.filter(part),
            "noop" => Ok(()),
            _ => Err("it has no equivalent in the gateway".to_owned()),
        }?;
        if self.conversion.plain(part, "on_error").is_some_and(|action| action.starts_with("drop")) {
            let what = "`on_error: drop` is not supported, so a line that does not parse arrives unchanged";
            self.conversion.lost(part, part.at, what, "drop the lines that lack a field, in a stage of `process`");
        }
        Ok(())
    }

    fn reference(&mut self, part: SourceSection<'_>, name: &str) -> Result<String, String> {
        let text = self.conversion.plain(part, name);
        text.and_then(|text| reference(&text)).ok_or_else(|| format!("its `{name}` is not a field"))
    }

    fn reference_or(&mut self, part: SourceSection<'_>, name: &str, default: &str) -> Result<String, String> {
        if part.body.peek(name).is_some() { self.reference(part, name) } else { Ok(default.to_owned()) }
    }

    fn field(&self, reference: &str) -> Result<Field, String> {
        if let Some(field) = self.fields.get(reference) {
            return Ok(field.clone());
        }
        match reference {
            "attributes.log.file.path" => return Ok(stored("filename")),
            "attributes.log.iostream" => return Ok(stored("stream")),
            "resource.k8s.namespace.name" => return Ok(stored("namespace")),
            "resource.k8s.pod.name" => return Ok(stored("pod")),
            "resource.k8s.container.name" => return Ok(stored("container")),
            _ => {}
        }
        let origin = |(root, parser): &(String, usize)| {
            let path = reference.strip_prefix(root)?.strip_prefix('.')?;
            Some(ValueOrigin { parser: Some(*parser), path: path.to_owned() })
        };
        let field: Field = self.open.iter().filter_map(origin).collect();
        if field.is_empty() || reference.starts_with("attributes.log.file.") {
            return Err(format!("no converted operator sets `{reference}`"));
        }
        Ok(field)
    }

    /// Gives a role to the field that `parse_from` names.
    fn assign(&mut self, part: SourceSection<'_>, role: &Role) -> Result<(), String> {
        let from = self.reference(part, "parse_from")?;
        self.pipeline.assign(&self.field(&from)?, role)
    }

    fn conditions(&mut self, part: SourceSection<'_>, text: &str) -> Result<Vec<Tests>, String> {
        let all = conditions(text).ok_or("its condition does more than compare fields with text")?;
        let mut resolved = |test: Test| match test.field.as_str() {
            "body" => Ok(Test { field: "line".to_owned(), ..test }),
            reference => self.pipeline.test(self.conversion, part, &self.field(reference)?, test),
        };
        all.into_iter().map(|tests| tests.into_iter().map(&mut resolved).collect()).collect()
    }

    fn parse(&mut self, part: SourceSection<'_>, kind: &str) -> Result<(), String> {
        let format = match kind {
            "json_parser" => Format::Json,
            "regex_parser" => Format::Regex(self.conversion.plain(part, "regex").ok_or("it has no `regex`")?),
            _ => {
                let mut is_usual =
                    |name, usual| self.conversion.plain(part, name).is_none_or(|sign| sign.is_empty() || sign == usual);
                if !is_usual("delimiter", "=") || !is_usual("pair_delimiter", " ") {
                    return Err("its delimiters are not those of logfmt".to_owned());
                }
                Format::Logfmt
            }
        };
        let from = self.reference_or(part, "parse_from", "body")?;
        let to = self.reference_or(part, "parse_to", "attributes")?;
        let source = (from != "body").then(|| self.field(&from)).transpose()?;
        let names = if let Format::Regex(regex) = &format { Some(groups(regex)) } else { None };
        let parser = self.pipeline.parse(format, source.as_ref())?;
        match names {
            Some(names) => {
                for path in names {
                    self.fields
                        .entry(format!("{to}.{path}"))
                        .or_default()
                        .push(ValueOrigin { parser: Some(parser), path });
                }
            }
            None => self.open.push((to.clone(), parser)),
        }
        if to.starts_with("body") {
            self.conversion.changed(part, "the body remains the text of the line instead of becoming a map", "");
        } else {
            self.pipeline.store_all(parser);
            let what = "up to 100 fields become attributes with text values, except those that become the time, the \
                level, an ID or the line; members of an object get names such as `a.b`";
            self.conversion.changed(part, what, "check the queries that use these attributes");
            if to != "attributes" {
                let what = format!("its fields become attributes of the record, and are not below `{to}`");
                self.conversion.lost(part, part.at, what, "rename them in `process`, or change the queries");
            }
        }
        self.embedded(part);
        Ok(())
    }

    /// Converts the settings with which a parser uses its fields. Each of them succeeds or fails alone.
    fn embedded(&mut self, parser: SourceSection<'_>) {
        for name in ["timestamp", "severity", "trace", "body"] {
            let Some(entry) = parser.body.peek(name) else { continue };
            let done = match (name, parser.below(name)) {
                ("timestamp", Some(part)) => self.time(part),
                ("severity", Some(part)) => self.severity(part),
                ("trace", Some(part)) => self.trace(part),
                _ => self.reference(parser, name).and_then(|from| self.make_line(&from)),
            };
            if let Err(why) = done {
                if let Some(body) = &entry.body() {
                    body.mark_all_used();
                }
                let old = OldStage { at: entry.at, name: format!("`{name}`"), ..self.pipeline.old.clone() };
                old.lost(self.conversion, parser, &why);
            }
        }
    }

    fn make_line(&mut self, from: &str) -> Result<(), String> {
        self.pipeline.assign(&self.field(from)?, &Role::Line)
    }

    fn time(&mut self, part: SourceSection<'_>) -> Result<(), String> {
        let kind = self.conversion.plain(part, "layout_type").unwrap_or_else(|| "strptime".to_owned());
        let layout = self.conversion.plain(part, "layout").ok_or("it has no layout")?;
        // Without a location, the Collector assumes local time unless the layout ends in a literal `Z`.
        let zone = match self.conversion.plain(part, "location").filter(|zone| !zone.is_empty()) {
            Some(zone) => Some(zone).filter(|zone| zone != "Local"),
            None => (layout.ends_with('Z') && !layout.ends_with("%Z")).then(|| "UTC".to_owned()),
        };
        self.assign(part, &Role::Time { layouts: vec![layouts::of_collector(&kind, &layout)?], zone })
    }

    fn severity(&mut self, part: SourceSection<'_>) -> Result<(), String> {
        self.assign(part, &Role::Level)?;
        if self.conversion.plain(part, "preset").as_deref() == Some("none") {
            self.conversion.changed(part, "the usual names of levels are recognised despite `preset: none`", "");
        }
        let Some(mapping) = part.below("mapping") else { return Ok(()) };
        for entry in &mapping.body.0 {
            let values = match &entry.value {
                crate::value::Value::List(items) => items.iter().map(|item| as_text(&item.value)).collect(),
                value => vec![as_text(value)],
            };
            let wanted = level(entry.name.trim_end_matches(char::is_numeric));
            if !values.iter().all(|value| value.as_ref().and_then(Text::plain).and_then(level) == wanted) {
                let what = format!("the mapping to `{}` is not applied, so only usual names are levels", entry.name);
                self.conversion.lost(part, entry.at, what, "select these records by the field in queries");
            }
        }
        mapping.body.mark_all_used();
        Ok(())
    }

    fn trace(&mut self, part: SourceSection<'_>) -> Result<(), String> {
        for (name, role) in [("trace_id", Role::TraceId), ("span_id", Role::SpanId)] {
            match (part.below(name), self.field(&format!("body.{name}"))) {
                (Some(id), _) => self.assign(id, &role)?,
                (None, Ok(default)) => self.pipeline.assign(&default, &role)?,
                (None, Err(_)) => {}
            }
        }
        Ok(())
    }

    fn recombine(&mut self, part: SourceSection<'_>) -> Result<(), String> {
        let text = self.conversion.plain(part, "is_first_entry");
        let text = text.ok_or("a record can be recognised by its first line, but not by its last")?;
        let all = conditions(&text).unwrap_or_default();
        let mut tests = all.iter().flatten();
        let (Some(test), None) = (tests.next().filter(|test| test.field == "body"), tests.next()) else {
            return Err("`is_first_entry` is not a single condition on the body".to_owned());
        };
        if self.reference(part, "combine_field")? != "body" {
            return Err("it joins a field instead of the body".to_owned());
        }
        let mut is_usual = |name, usual| self.conversion.plain(part, name).is_none_or(|value| value == usual);
        if !is_usual("combine_with", "\n") || !is_usual("overwrite_with", "oldest") {
            return Err("the gateway joins with line breaks, and keeps the fields of the first line".to_owned());
        }
        if self
            .pipeline
            .chosen
            .iter()
            .any(|test| !["filename", "namespace", "pod", "container"].contains(&&*test.field))
        {
            return Err("the lines to join can be selected only by their file".to_owned());
        }
        let mut out = Map::default();
        out.put(if test.is_negated { "continuation" } else { "first_line" }, Yaml::text(test.regex.as_str()));
        out.put("wait", Yaml::word("5s"));
        out.put("max_lines", Yaml::word(1_000));
        self.conversion.put_duration(part, "force_flush_period", &mut out, "wait");
        self.conversion.put_number(part, "max_batch_size", &mut out, "max_lines");
        self.conversion.put_size(part, "max_log_size", &mut out, "max_bytes");
        super::join_with_limits(self.conversion, part, out, self.pipeline)
    }

    fn transfer(&mut self, part: SourceSection<'_>, is_move: bool) -> Result<(), String> {
        let from = self.reference(part, "from")?;
        let to = self.reference(part, "to")?;
        if to == "body" {
            let count = self.pipeline.step_count();
            self.make_line(&from)?;
            // A parser does not store the field that it makes the line, so only a separate step leaves one behind.
            if is_move && !from.starts_with("body") && self.pipeline.step_count() > count {
                self.pipeline.act(Action::Delete(vec![attribute(&from)?]));
            }
            return Ok(());
        }
        let field = self.field(&from)?;
        let name = attribute(&to)?;
        let is_builtin = !self.fields.contains_key(&from) && field.iter().all(|origin| origin.parser.is_none());
        if is_move && !is_builtin && !from.starts_with("body") {
            let old = attribute(&from)?;
            if old != name {
                self.pipeline.act(Action::Rename(old, name.clone()));
            }
        } else {
            self.pipeline.assign(&field, &Role::Metadata(name.clone()))?;
        }
        if to.starts_with("resource") {
            let what = format!("`{name}` is an attribute of the record instead of the resource");
            self.conversion.changed(part, what, "list it below `labels` of the `parse` if it should select a stream");
        }
        self.fields.insert(to, field);
        Ok(())
    }

    fn add(&mut self, part: SourceSection<'_>) -> Result<(), String> {
        let field = self.reference(part, "field")?;
        let value = part.body.take("value").and_then(|entry| as_text(&entry.value));
        let value = value.filter(|value| match value.plain() {
            Some(text) => !text.contains("EXPR("),
            None => crate::yaml_output::can_be_unquoted(value),
        });
        let name = attribute(&field)?;
        self.pipeline.set(self.conversion, &name, value.ok_or("its value is not a constant")?)?;
        self.fields.insert(field, stored(&name));
        Ok(())
    }

    fn remove(&mut self, part: SourceSection<'_>) -> Result<(), String> {
        let field = self.reference(part, "field")?;
        // The gateway does not set the Collector's attributes of files.
        if field.starts_with("attributes.log.file.") {
            return Ok(());
        }
        let name = attribute(&field)?;
        if !self.fields.contains_key(&field) && !self.open.is_empty() {
            let what = format!("if `{name}` is an object, its members are not removed");
            self.conversion.changed(part, what, format!("list each of them in `delete`, as `{name}.MEMBER`"));
        }
        self.pipeline.act(Action::Delete(vec![name]));
        Ok(())
    }

    fn filter(&mut self, part: SourceSection<'_>) -> Result<(), String> {
        if self.conversion.plain(part, "drop_ratio").is_some_and(|ratio| ratio.parse() != Ok(1.0)) {
            return Err("it drops only a part of the matching lines".to_owned());
        }
        let text = self.conversion.plain(part, "expr").ok_or("it has no `expr`")?;
        for tests in self.conditions(part, &text)? {
            self.pipeline.act(Action::Drop(tests));
        }
        Ok(())
    }
}
