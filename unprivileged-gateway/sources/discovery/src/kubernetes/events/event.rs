//! Formats one version of a Kubernetes event as a log entry, with the keys of Alloy's `loki.source.kubernetes_events`.
//!
//! The entry depends only on the object, so every gateway produces the same time and line for the same version.

use config::EventFormat;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;

/// A longer value is truncated. The API limits a message to 1 KiB, except in its older core version.
const VALUE_BYTES_MAX: usize = 16 << 10;
/// The approximate size of an entry without its texts.
const ENTRY_OVERHEAD_BYTES: usize = 128;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub namespace: String,
    /// The time of the last occurrence in Unix nanoseconds, or `None` if the event has no valid time.
    pub at: Option<u64>,
    pub level: &'static str,
    pub line: String,
}

impl Entry {
    pub(super) fn size(&self) -> usize {
        ENTRY_OVERHEAD_BYTES + self.namespace.len() + self.line.len()
    }
}

/// An event of the core API. Any member may be absent or null.
#[derive(Clone, Debug, Deserialize)]
#[serde(transparent)]
pub(super) struct Event(Value);

impl Event {
    fn text(&self, pointer: &str) -> &str {
        self.0.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
    }

    pub(super) fn namespace(&self) -> &str {
        self.text("/metadata/namespace")
    }

    pub(super) fn resource_version(&self) -> &str {
        self.text("/metadata/resourceVersion")
    }

    pub(super) fn entry(&self, format: EventFormat) -> Entry {
        const TEXTS: [(&str, &str); 12] = [
            ("name", "/involvedObject/name"),
            ("kind", "/involvedObject/kind"),
            ("action", "/action"),
            ("objectAPIversion", "/involvedObject/apiVersion"),
            ("objectRV", "/involvedObject/resourceVersion"),
            ("eventRV", "/metadata/resourceVersion"),
            ("reportinginstance", "/reportingInstance"),
            ("reportingcontroller", "/reportingComponent"),
            ("sourcecomponent", "/source/component"),
            ("sourcehost", "/source/host"),
            ("reason", "/reason"),
            ("type", "/type"),
        ];
        const TIMES: [&str; 5] = [
            "/series/lastObservedTime",
            "/lastTimestamp",
            "/eventTime",
            "/firstTimestamp",
            "/metadata/creationTimestamp",
        ];
        let short = |pointer: &str| {
            let text = self.text(pointer);
            Value::from(&text[..text.floor_char_boundary(VALUE_BYTES_MAX)])
        };
        let texts = TEXTS.into_iter().map(|(key, pointer)| (key, short(pointer)));
        let mut pairs: Vec<(&str, Value)> = texts.filter(|(_, value)| value != "").collect();
        let counts = ["/series/count", "/count"].into_iter().filter_map(|pointer| self.0.pointer(pointer)?.as_u64());
        pairs.extend(counts.max().filter(|count| *count > 0).map(|count| ("count", count.into())));
        pairs.push(("msg", short("/message")));
        let line = match format {
            EventFormat::Json => serde_json::to_string(&BTreeMap::from_iter(pairs)).unwrap_or_default(),
            EventFormat::Logfmt => pairs.iter().map(|(key, value)| logfmt(key, value)).collect::<Vec<_>>().join(" "),
        };
        Entry {
            namespace: self.namespace().to_owned(),
            at: TIMES.into_iter().find_map(|pointer| logs::cri::time_ns(self.text(pointer).as_bytes())),
            level: if self.text("/type") == "Warning" { "warn" } else { "info" },
            line,
        }
    }
}

/// Quotes the message, and any other value that could be mistaken for further pairs.
fn logfmt(key: &str, value: &Value) -> String {
    let is_bare = |text: &&str| key != "msg" && text.bytes().all(|b| b.is_ascii_graphic() && !b"\"=\\".contains(&b));
    value.as_str().filter(is_bare).map_or_else(|| format!("{key}={value}"), |text| format!("{key}={text}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_series_has_the_time_and_count_of_its_last_occurrence_in_both_formats() {
        let event = Event(json!({
            "metadata": { "namespace": "shop", "resourceVersion": "7" }, "lastTimestamp": null,
            "involvedObject": { "kind": "Pod", "name": "cart" }, "reason": "a b=c", "type": "Warning",
            "message": "no \"node\"\n", "eventTime": "1970-01-01T00:00:01.000000Z",
            "series": { "count": 3, "lastObservedTime": "1970-01-01T00:00:02.500000Z" },
        }));
        let line = r#"name=cart kind=Pod eventRV=7 reason="a b=c" type=Warning count=3 msg="no \"node\"\n""#;
        let expected = Entry { namespace: "shop".into(), at: Some(2_500_000_000), level: "warn", line: line.into() };
        assert_eq!(event.entry(EventFormat::Logfmt), expected);
        let start = r#"{"count":3,"eventRV":"7","kind":"Pod","msg":"no \"node\"\n","name":"cart","#;
        assert_eq!(event.entry(EventFormat::Json).line, format!(r#"{start}"reason":"a b=c","type":"Warning"}}"#));
    }

    #[test]
    fn an_event_without_members_still_has_a_line() {
        let entry = Event(json!({ "count": "x", "source": 3 })).entry(EventFormat::Logfmt);
        assert_eq!((entry.at, &entry.line[..]), (None, r#"msg="""#));
    }
}
