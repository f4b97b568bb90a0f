//! Validates the pod, service, file, target or trace of a request, and matches it with senders, labels and problems.

use crate::api_error::ApiError;
use api::parameters::WhyParameters;
use expression::query::field_term;
use store::release::{Selection, trace_id};
use telemetry::senders::Sender;

const DEFAULT_RANGE_MS: u64 = 15 * 60_000;
const NAME_BYTES_MAX: usize = 4_096;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Subject {
    Pod,
    Service,
    File,
    Target,
    Trace([u8; 16]),
}

#[derive(Clone, Debug)]
pub(super) struct Question {
    pub(super) subject: Subject,
    pub(super) name: String,
    /// It is empty for all namespaces.
    pub(super) namespace: String,
    pub(super) from_ms: u64,
}

impl Question {
    pub(super) fn new(query: &WhyParameters) -> Result<Question, ApiError> {
        let mut named = vec![
            (Subject::Pod, &query.pod),
            (Subject::Service, &query.service),
            (Subject::File, &query.file),
            (Subject::Target, &query.target),
        ];
        named.retain(|(_, name)| !name.is_empty());
        if !query.trace_id.is_empty() {
            let invalid = || ApiError::bad("trace_id must have 32 hexadecimal digits, and must not be zero");
            named.push((Subject::Trace(trace_id(&query.trace_id).ok_or_else(invalid)?), &query.trace_id));
        }
        let [(subject, name)] = named[..] else {
            return Err(ApiError::bad("name exactly one of pod, service, file, target and trace_id"));
        };
        if name.len().max(query.namespace.len()) > NAME_BYTES_MAX {
            return Err(ApiError::bad(format!("a name in the request has more than {NAME_BYTES_MAX} bytes")));
        }

        let range_ms = if matches!(subject, Subject::Trace(_)) { u64::MAX } else { DEFAULT_RANGE_MS };
        let from_ms = query.from_ms.unwrap_or_else(|| telemetry::unix_ms().saturating_sub(range_ms));
        Ok(Question { subject, name: name.clone(), namespace: query.namespace.clone(), from_ms })
    }

    pub(super) fn noun(&self) -> &'static str {
        match self.subject {
            Subject::Pod => "pod",
            Subject::Service => "service",
            Subject::File => "file",
            Subject::Target => "target",
            Subject::Trace(_) => "trace",
        }
    }

    pub(super) fn is_in_namespace(&self, namespace: &str) -> bool {
        self.namespace.is_empty() || self.namespace == namespace
    }

    /// Whether the senders' counts can have these records. They know no traces, and name a target by its URL.
    pub(super) fn is_about(&self, sender: Sender<'_>) -> bool {
        let is_named = match self.subject {
            Subject::Pod => sender.pod == self.name,
            Subject::Service => sender.service == self.name,
            Subject::File => sender.place == self.name,
            Subject::Target => sender.source == "scrape" && self.is_of_target(sender.place, sender.pod),
            Subject::Trace(_) => false,
        };
        is_named && self.is_in_namespace(sender.namespace)
    }

    /// Whether the subject of a problem names it.
    pub(super) fn is_named_in(&self, subject: &str) -> bool {
        let name = &self.name;
        match self.subject {
            // The second form is that of the directory of a pod's logs.
            Subject::Pod => mentions(subject, name) || subject.contains(&format!("_{name}_")),
            Subject::Service => mentions(subject, &format!("the service {name}")),
            Subject::File | Subject::Target => mentions(subject, name),
            Subject::Trace(_) => false,
        }
    }

    pub(super) fn is_of_target(&self, url: &str, pod: &str) -> bool {
        mentions(url, &self.name) || pod == self.name
    }

    /// Returns the selection of stored log records and spans. A target has none.
    pub(super) fn selection(&self) -> Option<Selection> {
        let time = self.from_ms.saturating_mul(1_000_000)..=u64::MAX;
        let all = Selection { namespace: self.namespace.clone(), time, ..Selection::default() };
        Some(match self.subject {
            Subject::Pod => Selection { pod: self.name.clone(), ..all },
            Subject::Service => Selection { service: self.name.clone(), ..all },
            Subject::File => Selection { search: field_term("filename", &self.name), ..all },
            Subject::Trace(id) => Selection { trace_id: Some(id), ..all },
            Subject::Target => return None,
        })
    }
}

/// Whether a text has a name, and not just a longer one that contains it.
pub(super) fn mentions(text: &str, name: &str) -> bool {
    let continues = |next: Option<char>| next.is_some_and(|next| next.is_alphanumeric() || "-_.".contains(next));
    text.match_indices(name)
        .any(|(at, _)| !continues(text[..at].chars().next_back()) && !continues(text[at + name.len()..].chars().next()))
}

/// Whether a label other than the namespace has this value, in a text such as `{app="cart"}` or `service.name=cart`.
pub(super) fn has_label_value(labels: &str, value: &str) -> bool {
    labels.match_indices(value).any(|(at, _)| {
        let name = labels[..at].trim_end_matches('"').strip_suffix('=');
        let next = labels[at + value.len()..].chars().next();
        name.is_some_and(|name| !name.ends_with("namespace")) && matches!(next, None | Some('"' | ',' | ' '))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_label_must_have_the_whole_value() {
        for labels in [r#"{app="cart", pod="a"}"#, "service.name=cart", r#"{a="b"} {job="cart"}"#] {
            assert!(has_label_value(labels, "cart"), "{labels}");
        }
        for labels in [r#"{app="cart_api"}"#, "service.name=cart.v2", r#"{cart="a"}"#, r#"{namespace="cart"}"#] {
            assert!(!has_label_value(labels, "cart"), "{labels}");
        }
    }
}
