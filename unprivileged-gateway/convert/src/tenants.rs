//! Converts the stages and headers that choose a tenant to the `tenant` of destinations.
//!
//! The old programs chose a tenant in the middle of a pipeline, and the last choice prevailed. A destination decides by
//! what is stored. If the choices can be written as its `rules` and `from`, they are. Otherwise each choice stores its
//! result under a name of its own, at its old position in `process`, and `from` lists those names, the last one first.

use crate::conversion::{Conversion, SourceSection};
use crate::process::lines::is_label;
use crate::process::parser::{Role, copy};
use crate::process::{Action, Test, Tests, conditions, may_change, put};
use crate::relabel::Rule;
use crate::routes::{Destination, Flow, source_test};
use crate::source::Position;
use crate::value::{Body, Text};
use crate::yaml_output::{Map, Yaml};
use std::collections::BTreeSet;

pub(crate) const HEADER: &str = "X-Scope-OrgID";
/// The label in which Alloy and Promtail keep the tenant of a line.
pub(crate) const LABEL: &str = "__tenant_id__";
pub(crate) const FIX: &str = "add a rule to `tenant.rules` of the destination, or its lines go to the default tenant";

const SENDER: &str = "sender_tenant";
/// The tenant that Loki and Mimir use if they have no tenants.
const SINGLE_TENANT: &str = "fake";
/// The maximum number of choices that are written as rules of each destination.
const RULES_MAX: usize = 1_000;

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Value {
    Name(Text),
    /// The value of a label, unless it is empty.
    Label(String),
    /// The value of structured metadata that was stored for this choice alone, and only under its conditions.
    Stored(String),
}

pub(crate) struct Choice {
    pub(crate) id: String,
    pub(crate) at: Position,
    pub(crate) value: Value,
    /// The conditions of the enclosing `match` stages.
    pub(crate) chosen: Tests,
    /// The conditions that select the lines of its pipeline in `process`, or why there are none.
    pub(crate) scope: Result<Tests, String>,
    /// The number of stages before it.
    pub(crate) stage: usize,
    /// The pairs of a source and a destination between which it lies.
    pub(crate) routes: Option<BTreeSet<(Position, Position)>>,
}

#[derive(Default)]
pub(crate) struct Tenants {
    pub(crate) choices: Vec<Choice>,
    /// The pairs of a source and a destination between which the sender's tenant is passed on.
    pub(crate) of_senders: BTreeSet<(Position, Position)>,
    stored_names: usize,
}

impl Tenants {
    /// Sets the routes of the choices that have none yet.
    pub(crate) fn bind(&mut self, routes: &BTreeSet<(Position, Position)>) {
        for choice in &mut self.choices {
            choice.routes.get_or_insert_with(|| routes.clone());
        }
    }
}

/// Returns a new name under which a tenant is stored with the records, and reports it.
pub(crate) fn stored_name(conversion: &mut Conversion, part: SourceSection<'_>) -> String {
    conversion.tenants.stored_names += 1;
    let name = format!("tenant_{}", conversion.tenants.stored_names);
    conversion.changed(part, format!("its tenant is stored with each line as `{name}`, which Loki gets too"), "");
    name
}

/// Converts a relabelling rule that writes [`LABEL`]: a copy of a label, or a constant under one condition at most.
pub(crate) fn of_rule(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    rule: Option<Rule>,
    scope: Result<Tests, String>,
) {
    let is_stored = |name: &String| is_label(conversion, name) || conversion.has_unknown_labels;
    let rule = rule.filter(|rule| rule.action == "replace" && rule.sources.len() <= 1);
    let (value, chosen) = match rule.filter(|rule| rule.sources.iter().all(is_stored)) {
        Some(rule) if rule.sources.iter().any(|name| rule.copies(&[name])) => {
            (Value::Label(rule.sources[0].clone()), Tests::new())
        }
        Some(Rule { sources, regex, replacement, .. }) if !replacement.is_empty() && !replacement.contains('$') => {
            (Value::Name(replacement.into()), sources.into_iter().map(|name| Test::new(name, &*regex)).collect())
        }
        _ => return conversion.lost(part, part.at, "the tenant is neither a constant nor a label of the lines", FIX),
    };
    let id = part.id.to_owned();
    let stage = conversion.stage_count();
    conversion.kept(part, "tenant");
    conversion.tenants.choices.push(Choice { id, at: part.at, value, chosen, scope, stage, routes: None });
}

/// Passes the sender's tenant on, if the value of this header comes from the sender's request.
pub(crate) fn put_from_context(conversion: &mut Conversion, header: SourceSection<'_>, out: &mut Map) {
    let Some(name) = conversion.text(header, "from_context") else { return };
    for section in ["otlp", "loki", "remote_write"] {
        if conversion.out.map(&["receive", section]).is_some() {
            conversion.out.at(&["receive", section]).put("tenant_header", Yaml::Text(name.clone()));
        }
    }
    let default = conversion.text(header, "default_value").map(Yaml::Text);
    let default = default.unwrap_or_else(|| single_tenant(conversion, header));
    out.put("tenant", setting(Vec::new(), vec![SENDER.to_owned()], default));
}

fn single_tenant(conversion: &mut Conversion, part: SourceSection<'_>) -> Yaml {
    let what = format!("records without a tenant get `{SINGLE_TENANT}`, the tenant of a backend that has no tenants");
    conversion.changed(part, what, "if the backend has tenants, set `tenant.default` to the one that should get them");
    Yaml::text(SINGLE_TENANT)
}

fn setting(rules: Vec<Yaml>, from: Vec<String>, default: Yaml) -> Yaml {
    let mut out = Map::default();
    out.put_if_set("rules", (!rules.is_empty()).then_some(Yaml::List(rules)));
    out.put_list("from", from.into_iter().map(Text::from));
    if out.is_empty() {
        return default;
    }
    out.put("default", default);
    out.into()
}

/// The choices of one destination: conditions with their tenants, where `None` is the default, and the fields.
type Plan = (Vec<(Tests, Option<Text>)>, Vec<String>);

/// Writes the `tenant` of the destinations that follow a choice. Call it after all stages.
pub(crate) fn write(conversion: &mut Conversion, flows: &[Flow], destinations: &[Destination]) {
    let choices = std::mem::take(&mut conversion.tenants.choices);
    let of_senders = conversion.tenants.of_senders.clone();
    let destinations: Vec<&Destination> = destinations.iter().filter(|to| to.path[0] == "loki").collect();
    let is_direct = choices.len() <= RULES_MAX && choices.iter().all(|choice| !is_changed_later(conversion, choice));
    let direct = |to: &&Destination| direct_plan(&choices, flows, to.at, &of_senders).filter(|_| is_direct);
    let plans = destinations.iter().map(direct).collect::<Option<Vec<Plan>>>().unwrap_or_else(|| {
        let names = store(conversion, &choices);
        let leads_to = |choice: &Choice, to: Position| choice.routes.iter().flatten().any(|route| route.1 == to);
        let fields = |to| names.iter().filter(move |(choice, _)| leads_to(choice, to)).map(|(_, name)| name.clone());
        destinations.iter().map(|to| (Vec::new(), fields(to.at).collect())).collect()
    });
    for (destination, (mut rules, mut from)) in destinations.into_iter().zip(plans) {
        from.extend(of_senders.iter().any(|route| route.1 == destination.at).then(|| SENDER.to_owned()));
        if rules.is_empty() && from.is_empty() {
            continue;
        }
        let path = ["send", "loki", &destination.path[1]];
        let mut default = conversion.out.at(&path).get("tenant").cloned();
        if let Some((_, name)) = rules.pop_if(|(tests, _)| tests.is_empty()) {
            default = name.map(Yaml::Text).or(default);
            from = Vec::new();
        }
        let part = SourceSection { id: &path.join("."), at: destination.at, body: &Body::default() };
        let default = default.unwrap_or_else(|| single_tenant(conversion, part));
        let rule = |(tests, name): (Tests, Option<Text>)| {
            let mut rule = Map::default();
            rule.put("where", conditions(&tests).unwrap_or_default());
            rule.put("name", name.map_or_else(|| default.clone(), Yaml::Text));
            Yaml::Map(rule)
        };
        let tenant = setting(rules.into_iter().map(rule).collect(), from, default.clone());
        conversion.out.at(&path).put("tenant", tenant);
    }
    if conversion.out.map(&["receive", "loki"]).is_some() && !uses_sender(conversion) {
        conversion.out.at(&["receive", "loki"]).remove("tenant_header");
    }
}

/// Returns whether a destination has a `tenant` that may read the sender's.
fn uses_sender(conversion: &Conversion) -> bool {
    let kinds = conversion.out.map(&["send"]).into_iter().flat_map(Map::entries);
    let mut all = kinds.filter_map(|(_, kind)| kind.map()).flat_map(Map::entries).filter_map(|(_, to)| to.map());
    all.any(|to| match to.map(&["tenant"]).and_then(|tenant| tenant.get("from")) {
        Some(Yaml::List(fields)) => fields.contains(&Yaml::text(SENDER)),
        _ => false,
    })
}

/// Returns whether a later stage may change something that a choice has read.
fn is_changed_later(conversion: &Conversion, choice: &Choice) -> bool {
    let read = match &choice.value {
        Value::Name(_) => None,
        Value::Label(name) => Some(name),
        Value::Stored(_) => return false,
    };
    let Some(Yaml::List(stages)) = conversion.out.get("process") else { return false };
    let mut names = choice.chosen.iter().map(|test| &test.field).chain(read);
    names.any(|name| stages.iter().skip(choice.stage).filter_map(Yaml::map).any(|stage| may_change(stage, name)))
}

/// Returns the name by which a destination refers to a label.
fn field(label: &str) -> String {
    if ["source", "name", SENDER].contains(&label) { format!("attribute.{label}") } else { label.to_owned() }
}

/// Returns the rules and the field that give each flow its old tenants, if there are such.
fn direct_plan(
    choices: &[Choice],
    flows: &[Flow],
    to: Position,
    of_senders: &BTreeSet<(Position, Position)>,
) -> Option<Plan> {
    let flows: Vec<&Flow> = flows.iter().filter(|flow| flow.signal == "logs" && flow.to.contains(&to)).collect();
    let mut from: Option<(String, bool)> = None;
    let mut of_flows = Vec::new();
    for flow in &flows {
        let mut rules = Vec::new();
        let mut reads = None;
        let applies = |choice: &&Choice| choice.routes.as_ref().is_some_and(|routes| routes.contains(&(flow.at, to)));
        for choice in choices.iter().rev().filter(applies) {
            match &choice.value {
                Value::Name(name) => {
                    let tests = choice.chosen.iter().map(|test| Test { field: field(&test.field), ..test.clone() });
                    rules.push((tests.chain(reads.clone()).collect::<Tests>(), Some(name.clone())));
                    if choice.chosen.is_empty() {
                        break;
                    }
                }
                Value::Label(_) if !choice.chosen.is_empty() => return None,
                Value::Label(name) | Value::Stored(name) => {
                    let own = (field(name), matches!(choice.value, Value::Label(_)));
                    (reads.is_none() && *from.get_or_insert(own.clone()) == own).then_some(())?;
                    // An earlier choice prevails where the field is empty.
                    reads = Some(Test::new(own.0, ""));
                }
            }
        }
        of_flows.push((*flow, rules, reads.is_some()));
    }
    let mut groups: Vec<(Vec<&Flow>, Vec<_>)> = Vec::new();
    for (flow, mut rules, reads) in of_flows {
        // The records of a flow that did not read the label may have it all the same.
        if matches!(from, Some((_, true))) && !reads && rules.last().is_none_or(|(tests, _)| !tests.is_empty()) {
            (!of_senders.contains(&(flow.at, to))).then_some(())?;
            rules.push((Tests::new(), None));
        }
        match groups.iter_mut().find(|(_, other)| *other == rules) {
            Some((flows, _)) => flows.push(flow),
            None => groups.push((vec![flow], rules)),
        }
    }
    let mut all = Vec::new();
    for (own, rules) in groups.iter().filter(|(_, rules)| !rules.is_empty()) {
        let others: Vec<&&Flow> =
            flows.iter().filter(|flow| !own.iter().any(|one| std::ptr::eq(*one, **flow))).collect();
        let (shared, alone): (Vec<&Flow>, Vec<&Flow>) =
            own.iter().partition(|flow| others.iter().any(|other| other.names == flow.names));
        let mut scopes = Vec::new();
        scopes.extend((!alone.is_empty()).then(|| Vec::from_iter((!others.is_empty()).then(|| source_test(&alone)))));
        for flow in shared {
            others.iter().all(|other| flow.is_apart(other)).then_some(())?;
            scopes.push([vec![source_test(&[flow])], flow.mark.clone()?].concat());
        }
        for scope in scopes {
            all.extend(rules.iter().map(|(tests, name)| ([scope.clone(), tests.clone()].concat(), name.clone())));
        }
    }
    all.iter().all(|(tests, _)| conditions(tests).is_some()).then(|| (all, from.into_iter().map(|f| f.0).collect()))
}

/// Inserts the stages that store the tenants. Returns each choice with its field, the last one first.
fn store<'c>(conversion: &mut Conversion, choices: &'c [Choice]) -> Vec<(&'c Choice, String)> {
    let mut names = Vec::new();
    for choice in choices.iter().rev() {
        let part = SourceSection { id: &choice.id, at: choice.at, body: &Body::default() };
        let (name, action) = match (&choice.value, &choice.scope) {
            (Value::Stored(name), _) => {
                names.push((choice, name.clone()));
                continue;
            }
            (_, Err(why)) => {
                conversion.lost(part, part.at, format!("its tenant is not set: {why}"), FIX);
                continue;
            }
            (Value::Name(text), _) => {
                let name = stored_name(conversion, part);
                (name.clone(), Action::Set(name, text.clone()))
            }
            (Value::Label(label), _) => {
                let name = stored_name(conversion, part);
                (name.clone(), copy(label, &Role::Metadata(name)))
            }
        };
        let tests = crate::process::narrowed(choice.scope.clone().unwrap_or_default(), choice.chosen.clone());
        let is_written = put(conversion, part, "tenant", "logs", &tests, &action);
        let is_kept = match conversion.out.get_mut("process") {
            Some(Yaml::List(stages)) if is_written => {
                stages[choice.stage..].rotate_right(1);
                !stages[choice.stage + 1..].iter().filter_map(Yaml::map).any(|stage| may_change(stage, &name))
            }
            _ => false,
        };
        if !is_kept {
            conversion.lost(part, part.at, format!("its tenant cannot be kept in `{name}` until the last stage"), FIX);
        }
        names.push((choice, name));
    }
    names
}
