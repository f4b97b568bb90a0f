//! Applies `min_priority`, `labels`, `field_labels` and `relabel` to journal entries.
//!
//! journalctl could filter by priority, but the position would then stay at the last important entry, and a lower
//! `min_priority` would read everything since then.
//!
//! Only the fields that these keys name are read, unless a `labelmap` rule may need any of them. Results are cached by
//! the hash of those fields, because most entries repeat the values of an earlier one.

use super::export::{Fields, Wanted};
use config::{Journal, Priority, RelabelAction};
use metrics::relabel::RuleError;
use process::Pairs;
use process::source_labels::SourceLabels;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use xxhash_rust::xxh3::Xxh3;

const PREFIX: &str = "__journal_";
/// The values of `__journal_priority_keyword` by priority, as in Promtail.
const KEYWORDS: [&str; 8] = ["emerg", "alert", "crit", "error", "warning", "notice", "info", "debug"];
/// The cache is emptied when it has this many results.
const CACHED_MAX: usize = 1_024;
/// A longer value of a label is truncated. This is Loki's default limit.
const VALUE_BYTES_MAX: usize = 2_048;

/// The labels of an entry, sorted by name, or the key of the configuration that drops it.
pub(super) type Labelled = Result<Arc<Pairs>, &'static str>;

pub(super) struct EntryLabels {
    min_priority: Option<Priority>,
    labels: SourceLabels,
    /// The setting `labels`. It is kept apart, because each miss of the cache overwrites [`SourceLabels::fixed`] with
    /// the entry's default labels followed by these.
    configured: Pairs,
    used: Wanted,
    cache: HashMap<u128, Labelled>,
}

impl EntryLabels {
    pub(super) fn new(journal: &Journal) -> Result<EntryLabels, RuleError> {
        let mut labels = journal.label_keys().compile(PREFIX)?;
        for (_, field) in &mut labels.copied {
            field.make_ascii_lowercase();
        }

        let named = named_fields(journal);
        let has_labelmap = journal.relabel.iter().any(|rule| rule.action == RelabelAction::LabelMap);
        let used = Wanted { named, has_all: has_labelmap };
        let min_priority = journal.min_priority;
        let configured = labels.fixed.clone();
        Ok(EntryLabels { min_priority, configured, labels, used, cache: HashMap::new() })
    }

    /// Returns the fields that the labels depend on.
    pub(super) fn used(&self) -> &Wanted {
        &self.used
    }

    /// Returns the labels of an entry. `defaults` are the labels that it has without any setting.
    pub(super) fn of(&mut self, defaults: &[(&str, &str)], fields: &Fields) -> Labelled {
        let priority = priority_of(fields);
        // A higher number is less important.
        if priority.zip(self.min_priority).is_some_and(|(priority, min)| priority > min as usize) {
            return Err("min_priority");
        }

        let key = self.cache_key(defaults, fields);
        if let Some(known) = self.cache.get(&key) {
            return known.clone();
        }

        let labels = self.apply_settings(defaults, fields, priority);
        if self.cache.len() >= CACHED_MAX {
            self.cache.clear();
        }
        self.cache.insert(key, labels.clone());
        labels
    }

    /// Whether the labels depend on the field with this name.
    fn uses_field(&self, name: &str) -> bool {
        // The message and the position differ in every entry, so a `labelmap` rule does not see them.
        self.used.named.contains(name) || (self.used.has_all && name != "MESSAGE" && !name.starts_with("__"))
    }

    /// Hashes everything that the labels of an entry depend on.
    fn cache_key(&self, defaults: &[(&str, &str)], fields: &Fields) -> u128 {
        let used = fields.iter().filter(|(name, _)| self.uses_field(name));
        let parts = used.flat_map(|(name, value)| [name.as_bytes(), value]);
        let mut hash = Xxh3::new();
        for part in defaults.iter().map(|(_, value)| value.as_bytes()).chain(parts) {
            hash.update(&part.len().to_le_bytes());
            hash.update(part);
        }
        hash.digest128()
    }

    /// Applies `labels`, `field_labels` and `relabel` to an entry.
    fn apply_settings(&mut self, defaults: &[(&str, &str)], fields: &Fields, priority: Option<usize>) -> Labelled {
        let used = fields.iter().filter(|(name, _)| self.uses_field(name));
        // The rules see the fields by their names in lower case.
        let texts: Vec<_> =
            used.map(|(name, value)| (name.to_ascii_lowercase(), String::from_utf8_lossy(value))).collect();
        let mut visible: Vec<(&str, &str)> = texts.iter().map(|(name, value)| (&**name, &**value)).collect();
        if let Some(priority) = priority
            && visible.iter().any(|(name, _)| *name == "priority")
        {
            visible.push(("priority_keyword", KEYWORDS[priority]));
        }
        let defaults = defaults.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        self.labels.fixed = defaults.chain(self.configured.iter().cloned()).collect();
        self.labels.of(&visible).ok_or("relabel").map(truncate_values)
    }
}

/// Returns the fields of the journal that `field_labels` and `relabel` name.
fn named_fields(journal: &Journal) -> BTreeSet<String> {
    let mut named: BTreeSet<String> = journal.field_labels.values().cloned().collect();
    for label in journal.relabel.iter().flat_map(|rule| rule.source_labels.iter().chain([&rule.target_label])) {
        let Some(name) = label.strip_prefix(PREFIX) else { continue };
        let field = if name == "priority_keyword" { "PRIORITY".to_owned() } else { name.to_ascii_uppercase() };
        // journalctl refuses to start if it is asked for a field with an invalid name.
        if (1..=64).contains(&field.len()) && field.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') {
            named.insert(field);
        }
    }
    named
}

/// Returns the first value of `PRIORITY`, from 0 (emergency) to 7 (debug).
fn priority_of(fields: &Fields) -> Option<usize> {
    match fields.get("PRIORITY")?[..] {
        [digit @ b'0'..=b'7'] | [digit @ b'0'..=b'7', b'\n', ..] => Some(usize::from(digit - b'0')),
        _ => None,
    }
}

fn truncate_values(labels: Pairs) -> Arc<Pairs> {
    let short = |value: &str| value[..value.floor_char_boundary(VALUE_BYTES_MAX)].to_owned();
    Arc::new(labels.into_iter().map(|(name, value)| (name, short(&value))).collect())
}

#[cfg(test)]
mod tests {
    use super::super::entry::tests::parse_with;
    use serde_json::{Value, json};

    fn shown(settings: &Value, fields: &str) -> String {
        let journal = serde_json::from_value(settings.clone()).expect("the settings are valid");
        let text = format!("__CURSOR=c\n__REALTIME_TIMESTAMP=1\nMESSAGE=hello\n{}\n\n", fields.replace(' ', "\n"));
        let Ok(labels) = parse_with(&journal, text.as_bytes()).expect("the entry is valid").labels else {
            return "dropped".into();
        };
        labels.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn rules_see_the_fields_under_promtails_names() {
        let settings = json!({ "labels": { "job": "host-journal", "level": "" }, "relabel": [
            { "source_labels": ["__journal_code_file"], "target_label": "file" },
            { "source_labels": ["__journal_priority_keyword"], "target_label": "priority" },
            { "source_labels": ["__journal__systemd_unit"], "regex": "session-.*", "action": "drop" },
        ] });
        let expected = "file=a.c job=host-journal priority=error unit=ssh.service";
        assert_eq!(shown(&settings, "_SYSTEMD_UNIT=ssh.service CODE_FILE=a.c PRIORITY=3"), expected);
        assert_eq!(shown(&settings, "_SYSTEMD_UNIT=session-4.scope"), "dropped");
    }

    #[test]
    fn labelmap_sees_fields_that_no_setting_names() {
        let settings = json!({ "relabel": [{ "regex": "__journal_(container_.+|message)", "action": "labelmap" }] });
        assert_eq!(shown(&settings, "CONTAINER_NAME=web OTHER=x"), "container_name=web job=systemd-journal");
    }
}
