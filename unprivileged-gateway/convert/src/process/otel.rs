//! Converts the processors of the OpenTelemetry Collector, which have the same names in Alloy.
//!
//! They write attributes of records, whereas our stages write those of the resource and override the record's. The
//! report notes this.

use super::scope::{APPLIES_TO_SUBSET, Scope};
use super::{Action, Test, Tests, UNHIDDEN, exactly, ottl, percent, put, within};
use crate::conversion::{Conversion, SourceSection};
use crate::source::Position;
use crate::value::{Body, Node, Text, Value};

/// Returns whether a processor becomes stages.
pub(crate) fn is_known(kind: &str) -> bool {
    matches!(kind, "attributes" | "resource" | "filter" | "probabilistic_sampler" | "transform") || is_detection(kind)
}

fn is_detection(kind: &str) -> bool {
    matches!(kind, "resourcedetection" | "resource_detection")
}

/// Reports a processor whose work the gateway does anyway. Returns false for any other.
pub(crate) fn built_in(conversion: &mut Conversion, part: SourceSection<'_>, kind: &str) -> bool {
    match kind {
        "batch" => conversion.not_needed(part, "is not needed, because records are batched automatically"),
        "memory_limiter" => conversion.changed(
            part,
            "the backlog is stored on disk and uses no memory",
            "use `memory.budget` to limit the memory for requests in flight",
        ),
        _ => return false,
    }
    part.body.mark_all_read();
    true
}

/// Reports the settings for signals that did not pass a processor. Call it after [`processor`] for all that did.
pub(crate) fn finish(conversion: &mut Conversion, part: SourceSection<'_>) {
    let keys = ["traces", "metrics", "logs", "trace_statements", "metric_statements", "log_statements"];
    let later = ["statements.trace", "statements.metric", "statements.log"];
    let mut irrelevant: Vec<_> =
        keys.into_iter().chain(later).map(|key| (key, "is not needed, because no such records pass it")).collect();
    irrelevant.extend(crate::conversion::WITHOUT_EFFECT);
    irrelevant.push(("hash_seed", "is not needed"));
    conversion.finish(part, &irrelevant);
}

/// Whether a processor does anything to records of this signal.
fn is_for(part: SourceSection<'_>, kind: &str, signal: &str) -> bool {
    let has = |name: &str| part.body.peek(name).is_some();
    match kind {
        "filter" => has(signal) || part.body.0.iter().any(|entry| !FILTER.contains(&entry.name.as_str())),
        "transform" => has(&format!("{}_statements", singular(signal))) || has("statements"),
        "probabilistic_sampler" => signal != "metrics",
        _ => true,
    }
}

/// The supported keys of a filter.
const FILTER: [&str; 6] = ["traces", "metrics", "logs", "error_mode", "output", "debug_metrics"];

/// Returns the singular of a signal, such as `trace` for `traces`.
fn singular(signal: &str) -> &str {
    signal.strip_suffix('s').unwrap_or(signal)
}

/// Converts one processor for one signal, or reports why it has no scope.
pub(crate) fn processor(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    kind: &str,
    stem: &str,
    signal: &str,
    scope: Result<Scope, String>,
) {
    if !is_for(part, kind, signal) {
        return conversion.not_needed(part, &format!("does nothing to {signal}"));
    }
    let scope = match scope {
        Ok(scope) => scope,
        Err(why) => return conversion.lose(part, format!("it was not converted for {signal}, because {why}"), WHERE),
    };
    let context = ProcessorContext { stem, signal, at: part.at, scope: &scope };
    match kind {
        _ if is_detection(kind) => context.detection(conversion, part),
        "filter" => context.filter(conversion, part),
        "transform" => context.transform(conversion, part),
        "probabilistic_sampler" => {
            let share =
                conversion.plain(part, "sampling_percentage").and_then(|share| share.parse().ok()).and_then(percent);
            match share {
                Some(share) => {
                    context.write(conversion, part, &Tests::new(), &Action::Sample(share));
                    conversion.changed(
                        part,
                        "traces are sampled by a different hash of their ID",
                        "sample in only one place",
                    );
                }
                None => conversion.lost(
                    part,
                    part.at,
                    "it has no valid `sampling_percentage`",
                    "add a stage such as `sample: 10%` to `process`",
                ),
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
                context.action(conversion, part, action, delete.and(from));
            }
        }
    }
}

/// The fix for a processor that has no scope.
const WHERE: &str = "add a stage to `process` with a `where` that selects these records";

/// Returns a setting's text, without marking it as read.
fn word<'a>(part: SourceSection<'a>, name: &str) -> Option<&'a str> {
    if let Value::Text(text) = &part.body.peek(name)?.value { text.plain() } else { None }
}

#[derive(Clone, Copy)]
struct ProcessorContext<'a> {
    stem: &'a str,
    signal: &'a str,
    /// The position of the processor.
    at: Position,
    scope: &'a Scope,
}

impl ProcessorContext<'_> {
    fn write(self, conversion: &mut Conversion, part: SourceSection<'_>, chosen: &Tests, action: &Action) {
        let writes = matches!(action, Action::Set(..) | Action::Delete(_));
        let chosen = match self.scope {
            Scope::Records(scope) => [scope.clone(), chosen.clone()].concat(),
            Scope::Branch(branch) if conversion.routes.add_filter(part, self.signal, branch, chosen, action) => return,
            Scope::Branch(_) => {
                let fix = if matches!(action, Action::Delete(_) | Action::Redact { .. }) { UNHIDDEN } else { WHERE };
                let what = format!("it was not converted for {}, because {APPLIES_TO_SUBSET}", self.signal);
                return conversion.lost(part, part.at, what, fix);
            }
        };
        if !put(conversion, part, self.stem, self.signal, &chosen, action) {
            let fix = "add several stages to `process` manually";
            return conversion.lost(part, part.at, "it has too many conditions on one attribute", fix);
        }
        if writes {
            let what = "attributes are set on the resource, and a record's own attribute of the same name is removed";
            conversion.changed(
                SourceSection { at: self.at, ..part },
                what,
                "check whether a query distinguishes resource attributes from record attributes",
            );
        }
    }

    /// Converts the detection of resource attributes, of which only those of the host are known to the gateway.
    fn detection(self, conversion: &mut Conversion, part: SourceSection<'_>) {
        let overrides = conversion.flag(part, "override") != Some(false);
        let detectors = conversion.texts(part, "detectors");
        let detectors = if detectors.is_empty() { vec![Text::from("env")] } else { detectors };
        let fix = "add a stage to `process` that sets these attributes";
        for detector in detectors.iter().map(|name| name.plain().unwrap_or("a variable")) {
            if detector == "env" {
                let what = "the attributes in the variable OTEL_RESOURCE_ATTRIBUTES are not added";
                conversion.changed(part, what, format!("if the old program had that variable, {fix}"));
                continue;
            } else if detector != "system" {
                part.below(detector).iter().for_each(|settings| settings.body.mark_all_read());
                conversion.lost(
                    part,
                    part.at,
                    format!("the attributes of the detector `{detector}` are not added"),
                    fix,
                );
                continue;
            }
            let system = part.below("system");
            let sources = system.map(|system| conversion.texts(system, "hostname_sources")).unwrap_or_default();
            if sources.first().and_then(Text::plain) != Some("os") {
                let what = "`host.name` is the host name of the kernel, which may lack the domain";
                conversion.changed(part, what, "set the variable HOSTNAME if queries need the full name");
            }
            for (name, value) in [("host.name", Text::variable("HOSTNAME".to_owned())), ("os.type", "linux".into())] {
                let setting = system.and_then(|system| system.below("resource_attributes")?.below(name));
                if setting.and_then(|setting| conversion.flag(setting, "enabled")) != Some(false) {
                    let missing = Tests::from_iter((!overrides).then(|| Test::new(name, "")));
                    self.write(conversion, part, &missing, &Action::Set(name.to_owned(), value));
                }
            }
        }
        conversion.skip(part, &[("timeout", "is not needed")]);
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
                _ => "set it in the application (OTEL_RESOURCE_ATTRIBUTES), or add a stage to `process`",
            };
            conversion.lose(action, format!("the attribute `{key}` is not changed: {why}"), fix);
        };
        let mut chosen = match chosen(conversion, part, self.signal) {
            Ok(chosen) => chosen,
            Err(why) => {
                ["include", "exclude"]
                    .iter()
                    .filter_map(|key| part.below(key))
                    .for_each(|one| one.body.mark_all_read());
                return lost(conversion, &why);
            }
        };
        if key.is_empty() || ["line", "name", "level", "with", "key_file"].contains(&key.as_str()) {
            return lost(conversion, "it is selected by a pattern, or its name is reserved in `process`");
        }
        if let Some(from) = renamed {
            action.body.take("from_attribute");
            chosen.extend((verb == "insert").then(|| Test::new(&*key, "")));
            return self.write(conversion, here, &chosen, &Action::Rename(from.to_owned(), key.clone()));
        }
        let action = match verb.as_str() {
            "insert" | "update" | "upsert" => {
                let Some(value) = conversion.text(action, "value").filter(|_| !crate::value::looks_secret(&key)) else {
                    return lost(conversion, "its value comes from another source, or may be a secret");
                };
                // In the Collector, `insert` sets only missing attributes and `update` only existing ones.
                let there = [("insert", ""), ("update", ".+")].into_iter().find(|(name, _)| verb == *name);
                chosen.extend(there.map(|(_, regex)| Test::new(&*key, regex)));
                Action::Set(key.clone(), value)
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

    fn filter(self, conversion: &mut Conversion, part: SourceSection<'_>) {
        for other in part.body.0.iter().filter(|entry| !FILTER.contains(&entry.name.as_str())) {
            let what = format!("conditions below `{}` are not supported", other.name);
            other.mark_used();
            part.each(&other.name).for_each(|inner| inner.body.mark_all_read());
            conversion.lost(part, other.at, what, "add them as stages to `process`");
        }
        let Some(own) = part.below(self.signal) else { return };
        for entry in &own.body.0 {
            let texts = conversion.texts(own, &entry.name);
            own.each(&entry.name).for_each(|inner| inner.body.mark_all_read());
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
    fn transform(self, conversion: &mut Conversion, part: SourceSection<'_>) {
        let one = singular(self.signal);
        let (mut failed, mut at, mut copies) = (0, part.at, false);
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
                let Some(((done, tests), conditions)) = plain.and_then(ottl::statement).zip(conditions) else {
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
                    (failed, at) = (failed + 1, place);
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
    let (contexts, conditions): (Vec<Text>, Vec<Text>) = (texts("context").collect(), texts("conditions").collect());
    group.take("error_mode");
    let is_record =
        |context: &Text| matches!(context.plain(), Some("resource" | "span" | "log" | "metric" | "datapoint"));
    let alternatives =
        conditions.iter().map(|text| ottl::conditions(text.plain()?)).collect::<Option<Vec<_>>>()?.concat();
    (contexts.iter().all(is_record) && alternatives.len() <= 1).then(|| alternatives.concat())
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
