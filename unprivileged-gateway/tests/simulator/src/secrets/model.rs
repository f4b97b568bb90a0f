//! Knows which stage selects which secret, and judges the bytes that leave a node. It shares no code with the product.

use super::records::{COUNTER, Form, Record, Secret};
use crate::records::find_markers;
use model::signal::Signal;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The number of records on each way out of which a secret was hidden that had been stored.
pub(super) type Totals = BTreeMap<Exit, u64>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Exit {
    Delivery,
    Core,
    Replay,
    Quarantine,
    Search,
}

impl Exit {
    pub(super) const ALL: [Exit; 5] = [Exit::Delivery, Exit::Core, Exit::Replay, Exit::Quarantine, Exit::Search];
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Redact,
    Hash,
    Delete,
    /// A stage with `hash` whose expression matches none of the values.
    Mistyped,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Condition {
    Always,
    Service(&'static str),
    Source(&'static str),
    /// The name of the OTLP counter.
    Name,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stage {
    pub(super) secret: Secret,
    pub(super) action: Action,
    pub(super) condition: Condition,
}

impl Stage {
    pub(super) fn section(&self, name: &str, key_file: &str) -> Value {
        let field = self.secret.name();
        let mut section = match self.action {
            Action::Redact => json!({ "redact": { field: r"\S+" } }),
            Action::Hash => json!({ "redact": { field: r"\S+", "with": "hash", "key_file": key_file } }),
            Action::Mistyped => json!({ "redact": { field: "Q+", "with": "hash", "key_file": key_file } }),
            Action::Delete => json!({ "delete": [field] }),
        };
        section["name"] = name.into();
        section["signal"] = json!(["logs", "traces", "metrics"]);
        match self.condition {
            Condition::Always => {}
            Condition::Service(service) => section["where"] = json!({ "service": service }),
            Condition::Source(source) => section["where"] = json!({ "source": source }),
            Condition::Name => {
                section["signal"] = "metrics".into();
                section["where"] = json!({ "name": COUNTER });
            }
        }
        section
    }

    fn hides(&self, record: &Record, secret: Secret) -> bool {
        let is_selected = match self.condition {
            Condition::Always => true,
            Condition::Service(service) => record.service == service,
            Condition::Source(source) => record.form.source() == source,
            Condition::Name => record.form == Form::Point,
        };
        is_selected && self.may_hide(secret)
    }

    fn may_hide(&self, secret: Secret) -> bool {
        self.secret == secret && self.action != Action::Mistyped
    }
}

/// The destinations of the members. The name of each is that of its backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Backend {
    /// A Loki at which the customers of the bank have a tenant of their own.
    Tenants,
    /// A Loki that gets only the customers of the bank.
    Bank,
    /// An OTLP backend for logs and spans, without a route.
    Plain,
    /// A backend of remote write with the same tenants as [`Backend::Tenants`].
    Series,
}

impl Backend {
    pub(super) const ALL: [Backend; 4] = [Backend::Tenants, Backend::Bank, Backend::Plain, Backend::Series];

    /// Returns the tenant of a record, or `None` if this backend does not get it.
    fn tenant(self, signal: Signal, shows_bank: bool) -> Option<&'static str> {
        match (self, signal) {
            (Backend::Tenants, Signal::Logs) | (Backend::Series, Signal::Metrics) => {
                Some(if shows_bank { "bank" } else { "rest" })
            }
            (Backend::Bank, Signal::Logs) if shows_bank => Some(""),
            (Backend::Plain, Signal::Logs | Signal::Traces) => Some(""),
            _ => None,
        }
    }
}

struct Known {
    record: Record,
    /// The secrets that no stage has hidden on receipt.
    stored: BTreeSet<Secret>,
    /// The secrets that a stage of any node has selected since the record exists.
    selected: BTreeSet<Secret>,
    /// The tenants for which a member has accepted it. It is `None` while only the edge has it.
    due: Option<BTreeMap<Backend, &'static str>>,
    arrived: BTreeSet<Backend>,
    /// The backends that have rejected it, so that it may return from a quarantine in their format.
    rejected_by: BTreeSet<Backend>,
}

#[derive(Default)]
pub(super) struct Model {
    records: Vec<Known>,
    /// The stages that each node has loaded.
    loaded: BTreeMap<usize, Vec<Stage>>,
    /// The secrets of all stages with a `where` so far. A request to a backend may not show what that tests.
    doubtful: BTreeSet<Secret>,
    pub(super) totals: Totals,
    pub(super) violation: Option<String>,
}

fn contains(bytes: &[u8], text: &str) -> bool {
    memchr::memmem::find(bytes, text.as_bytes()).is_some()
}

impl Model {
    pub(super) fn next_id(&self) -> usize {
        self.records.len()
    }

    pub(super) fn is_poison(&self, id: usize) -> bool {
        self.records[id].record.is_poison
    }

    pub(super) fn violate(&mut self, text: String) {
        self.violation.get_or_insert(text);
    }

    pub(super) fn load(&mut self, node: usize, stages: &[Stage]) {
        for known in &mut self.records {
            known.selected.extend(hidden_by(stages, &known.record));
        }
        let conditional = stages.iter().filter(|stage| stage.condition != Condition::Always);
        self.doubtful.extend(conditional.map(|stage| stage.secret));
        self.loaded.insert(node, stages.to_vec());
    }

    fn hidden_on(&self, node: usize, record: &Record) -> BTreeSet<Secret> {
        hidden_by(&self.loaded[&node], record)
    }

    /// Notes a record that a node has acknowledged to its sender.
    pub(super) fn accept(&mut self, node: usize, record: Record, is_member: bool) {
        let mut stored = BTreeSet::from(Secret::ALL);
        if record.form != Form::PodLine {
            stored = &stored - &self.hidden_on(node, &record);
        }
        let selected = self.loaded.keys().flat_map(|node| self.hidden_on(*node, &record)).collect();
        let due = is_member.then(|| targets(&record, stored.contains(&Secret::Customer)));
        let (arrived, rejected_by) = Default::default();
        self.records.push(Known { record, stored, selected, due, arrived, rejected_by });
    }

    /// Notes a frame of the edge that a member has stored for the first time.
    pub(super) fn accept_from_edge(&mut self, member: usize, bytes: &[u8]) {
        for id in find_markers(bytes) {
            let record = self.records[id].record;
            let is_hidden_here = self.hidden_on(member, &record).contains(&Secret::Customer);
            let has_customer = !is_hidden_here && contains(bytes, &record.value(Secret::Customer));
            self.records[id].due = Some(targets(&record, has_customer));
        }
    }

    /// Judges bytes that leave a node. `backend` is the one that they are for, if there is one.
    pub(super) fn leave(&mut self, node: usize, exit: Exit, backend: Option<Backend>, bytes: &[u8]) {
        for id in find_markers(bytes) {
            let Known { record, stored, selected, rejected_by, .. } = &self.records[id];
            let hidden = self.hidden_on(node, record);
            let was_converted = exit == Exit::Quarantine || backend.is_some_and(|it| rejected_by.contains(&it));

            let mut violation = None;
            for secret in Secret::ALL {
                let is_shown = contains(bytes, &record.value(secret));
                let may_be_hidden = selected.contains(&secret) || was_converted && self.doubtful.contains(&secret);
                if is_shown && hidden.contains(&secret) {
                    violation = Some(format!("leak: {secret:?} of {record:?} has left node {node} by {exit:?}"));
                } else if !is_shown && !may_be_hidden {
                    violation = Some(format!("damage: {record:?} has left node {node} by {exit:?} without {secret:?}"));
                }
            }
            if !hidden.is_disjoint(stored) {
                *self.totals.entry(exit).or_default() += 1;
            }
            if let Some(violation) = violation {
                self.violate(violation);
            }
        }
    }

    pub(super) fn reject(&mut self, backend: Backend, ids: &[usize]) {
        for id in ids {
            self.records[*id].rejected_by.insert(backend);
        }
    }

    /// Notes the records that a backend has stored.
    pub(super) fn arrive(&mut self, backend: Backend, tenant: &str, ids: &[usize]) {
        for id in ids {
            let known = &mut self.records[*id];
            known.arrived.insert(backend);
            let (record, due) = (known.record, known.due.as_ref().and_then(|due| due.get(&backend)).copied());
            if due != Some(tenant) {
                self.violate(format!("misrouted: {record:?} has reached {backend:?} as {tenant:?}, not as {due:?}"));
            }
        }
    }

    /// Judges a file of a WAL that a purge has emptied.
    pub(super) fn check_purged(&mut self, name: &str, bytes: &[u8]) {
        if let Some(id) = find_markers(bytes).first() {
            self.violate(format!("purge: {name} still has record {id}"));
        }
    }

    pub(super) fn check_complete(&mut self) {
        let is_missing =
            |known: &&Known| known.due.as_ref().is_none_or(|due| due.keys().any(|to| !known.arrived.contains(to)));
        if let Some(Known { record, due, arrived, .. }) = self.records.iter().find(is_missing) {
            self.violate(format!("loss: {record:?} was accepted for {due:?}, and has reached {arrived:?}"));
        }
    }
}

fn hidden_by(stages: &[Stage], record: &Record) -> BTreeSet<Secret> {
    Secret::ALL.into_iter().filter(|secret| stages.iter().any(|stage| stage.hides(record, *secret))).collect()
}

/// A line of a pod has its customer only in its text, which no route reads.
fn targets(record: &Record, has_customer: bool) -> BTreeMap<Backend, &'static str> {
    let shows_bank = record.is_of_bank && has_customer && record.form != Form::PodLine;
    let target = |backend: Backend| Some((backend, backend.tenant(record.form.signal(), shows_bank)?));
    Backend::ALL.into_iter().filter_map(target).collect()
}
