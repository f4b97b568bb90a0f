//! Validates the sources of `receive.kafka`.

use crate::checker::Checker;
use crate::checker::names::is_name;
use crate::kafka::check_topic;
use crate::yaml_tree::join;
use crate::{Config, KafkaSource, TimeSource, nearest};
use model::signal::Signal;
use std::collections::BTreeSet;
use std::time::Duration;

const SESSION_TIMEOUT_MIN: Duration = Duration::from_secs(1);
const SESSION_TIMEOUT_MAX: Duration = Duration::from_secs(300);

pub(super) fn check(config: &Config, checker: &mut Checker<'_>) {
    for (name, source) in &config.receive.kafka {
        let section = KafkaSource::section(name);
        if !is_name(name) {
            let help = "use letters, digits, `-` and `_`, starting with a letter or digit";
            checker.error(&section, format!("`{name}` is not a valid name for a source"), help);
        }
        let common = source.common();
        super::send::common(checker, &section, &common);
        source.cluster.check(checker, &section, &common);

        if source.group.is_empty() || source.group.contains(char::is_control) {
            let at = join(&section, "group");
            checker.error(&at, format!("`{at}` is not a valid name of a group"), "use a name such as bulkhead");
        }
        let at = join(&section, "session_timeout");
        checker.within(&at, source.session_timeout, SESSION_TIMEOUT_MIN, SESSION_TIMEOUT_MAX);
        check_topics(config, source, &section, checker);
        check_labels(source, &section, checker);
    }
}

fn check_topics(config: &Config, source: &KafkaSource, section: &str, checker: &mut Checker<'_>) {
    let path = join(section, "topics");
    if source.subscriptions().next().is_none() && !checker.has_tainted_part(&path) {
        checker.error(&path, format!("`{path}` has no topic"), "add one, such as `logs: [ otlp_logs ]`");
    }

    let mut seen = BTreeSet::new();
    for (signal, topics) in source.subscriptions() {
        let list = join(&path, signal.name());
        if signal != Signal::Logs && !source.encoding.is_otlp() {
            let message = format!("`{list}` cannot be read, because the `encoding` carries only logs");
            checker.error(&list, message, "move these topics to a source of their own");
        }
        let is_sent = config.send.all().any(|(_, to)| to.signals().contains(&signal));
        if !is_sent && config.send.all().next().is_some() {
            super::local_sources::require_destination(config, checker, &list, signal);
        }

        for (index, topic) in topics.iter().enumerate() {
            let at = format!("{list}.{index}");
            if !topic.starts_with('^') {
                check_topic(checker, &at, topic);
            }
            if !seen.insert(topic) {
                checker.error(&at, format!("`{path}` lists the same topic twice"), "a topic carries only one signal");
            }
        }
    }
}

fn check_labels(source: &KafkaSource, section: &str, checker: &mut Checker<'_>) {
    if source.encoding.is_otlp() {
        let keys = [
            ("labels", !source.labels.is_empty()),
            ("field_labels", source.field_labels.is_some()),
            ("relabel", !source.relabel.is_empty()),
            ("time", source.time != TimeSource::Sender),
        ];
        for (key, _) in keys.into_iter().filter(|(_, is_set)| *is_set) {
            let at = join(section, key);
            let help = "set `encoding` if the messages are not OTLP, or else use a stage of `process`";
            checker.error(&at, format!("`{at}` has no effect on OTLP"), help);
        }
        return;
    }

    source.with_label_keys(|keys| keys.check(section, checker));
    for (label, field) in source.field_labels.iter().flatten() {
        if KafkaSource::FIELDS.contains(&field.as_str()) {
            continue;
        }
        let help = match nearest(field, KafkaSource::FIELDS.into_iter()) {
            Some(near) => format!("did you mean `{near}`?"),
            None => format!("use one of {}", KafkaSource::FIELDS.join(", ")),
        };
        checker.error(&format!("{section}.field_labels.{label}"), format!("a message has no field `{field}`"), help);
    }
}
