//! Turns an OTLP request into messages that fit the broker's limit.
//!
//! A *group* is the records of one resource. A message takes as many whole groups as fit, and only a group that is too
//! large by itself is split. Invariant: each record is in exactly one message, in its order, with its resource.

use super::json_lines;
use bytes::Bytes;
use config::KafkaEncoding;
use kafka::Outgoing;
use model::divide::{self, messages as nested};
use model::otlp::{RequestKind, resource_group_to_json};
use model::proto::otlp::{request, resource_group, scope_group, span};
use model::wire::put_bytes;
use std::collections::HashMap;

/// The maximum size of the messages of one request. They can repeat a resource for each record.
pub(super) const TOTAL_BYTES_MAX: usize = 32 << 20;
/// The estimated memory of a message beyond its value, here and in librdkafka.
pub(super) const MESSAGE_OVERHEAD_BYTES: usize = 384;
/// An upper bound of what a message has around its groups.
const ENVELOPE_BYTES: usize = 32;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Keys {
    None,
    Fixed(Bytes),
    /// Each trace has messages of its own, whose key is its ID in hex.
    TraceId,
}

/// Why a request has not become messages.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Unfit {
    /// A single record of this size exceeds the limit of a message.
    Record { bytes: usize },
    /// The messages exceed [`TOTAL_BYTES_MAX`], so the request must be split.
    Request,
}

pub(super) struct Layout {
    pub(super) kind: RequestKind,
    pub(super) encoding: KafkaEncoding,
    pub(super) keys: Keys,
    /// The maximum size of a message's value.
    pub(super) value_bytes: usize,
}

impl Layout {
    pub(super) fn messages(&self, request: &Bytes) -> Result<Vec<Outgoing>, Unfit> {
        if self.encoding == KafkaEncoding::Json {
            return json_lines::messages(request, self.value_bytes);
        }

        let mut packer = Packer { layout: self, key: None, open: Vec::new(), messages: Vec::new(), total_bytes: 0 };
        match &self.keys {
            Keys::None => packer.add_request(None, request)?,
            Keys::Fixed(key) => packer.add_request(Some(key.clone()), request)?,
            Keys::TraceId => {
                for (id, part) in by_trace(request)? {
                    packer.add_request(Some(model::hex::encode(id).into()), &part)?;
                }
            }
        }
        Ok(packer.messages)
    }
}

fn groups(request: &[u8]) -> impl Iterator<Item = &[u8]> {
    nested(request, &[request::RESOURCE_GROUPS]).map(|(_, group)| group)
}

/// Returns each trace ID with a request of its spans.
fn by_trace(request: &Bytes) -> Result<Vec<(&[u8], Bytes)>, Unfit> {
    let mut ids = Vec::new();
    let mut index_of = HashMap::new();
    let mut part_of = Vec::new();
    // Each trace gets a copy of whatever its groups have besides spans.
    let mut copied_bytes = 0;
    for group in groups(request) {
        let first_span = part_of.len();
        let mut span_bytes = 0;
        let scopes = nested(group, &[resource_group::SCOPE_GROUPS]);
        for (_, span) in scopes.flat_map(|(_, scope)| nested(scope, &[scope_group::ITEMS])) {
            let id = nested(span, &[span::TRACE_ID]).last().map_or(&[][..], |(_, id)| id);
            let index = *index_of.entry(id).or_insert(ids.len());
            if index == ids.len() {
                ids.push(id);
            }
            part_of.push(index);
            span_bytes += span.len();
        }

        let spans = part_of.len() - first_span;
        // The key and the length of a span take at least two bytes, and are not copied.
        let shared_bytes = group.len() - span_bytes - 2 * spans;
        copied_bytes += shared_bytes * spans.min(ids.len());
    }

    if ids.len() <= 1 {
        return Ok(ids.into_iter().map(|id| (id, request.clone())).collect());
    }
    if copied_bytes > TOTAL_BYTES_MAX {
        return Err(Unfit::Request);
    }
    let parts = divide::partition(RequestKind::Traces, request, &part_of).ok_or(Unfit::Request)?;
    Ok(ids.into_iter().zip(parts).map(|(id, part)| (id, part.body.into())).collect())
}

/// Fills messages with groups.
struct Packer<'a> {
    layout: &'a Layout,
    key: Option<Bytes>,
    /// The encoded groups of the message that is being filled.
    open: Vec<u8>,
    messages: Vec<Outgoing>,
    total_bytes: usize,
}

impl Packer<'_> {
    fn is_json(&self) -> bool {
        self.layout.encoding == KafkaEncoding::OtlpJson
    }

    fn add_request(&mut self, key: Option<Bytes>, request: &Bytes) -> Result<(), Unfit> {
        self.key = key;
        if !self.is_json() && request.len() <= self.layout.value_bytes {
            return self.push(request.clone());
        }
        for group in groups(request) {
            self.add_group(group)?;
        }
        self.close()
    }

    fn add_group(&mut self, group: &[u8]) -> Result<(), Unfit> {
        let mut json = Vec::new();
        if self.is_json() {
            resource_group_to_json(&mut json, self.layout.kind, group);
        }
        let bytes = ENVELOPE_BYTES + if self.is_json() { json.len() } else { group.len() };
        if bytes > self.layout.value_bytes {
            drop(json);
            return self.add_halves(group, bytes);
        }

        if self.open.len() + bytes > self.layout.value_bytes {
            self.close()?;
        }
        if !self.is_json() {
            put_bytes(&mut self.open, request::RESOURCE_GROUPS, group);
            return Ok(());
        }
        if !self.open.is_empty() {
            self.open.push(b',');
        }
        self.open.extend_from_slice(&json);
        Ok(())
    }

    /// Splits a group whose encoding has `bytes`.
    fn add_halves(&mut self, group: &[u8], bytes: usize) -> Result<(), Unfit> {
        let mut request = Vec::new();
        put_bytes(&mut request, request::RESOURCE_GROUPS, group);
        let records = divide::record_ids(self.layout.kind, &request).len();
        match records {
            // A resource without records carries nothing.
            0 => return Ok(()),
            1 => return Err(Unfit::Record { bytes }),
            _ => {}
        }

        let part_of = Vec::from_iter((0..records).map(|index| usize::from(index >= records / 2)));
        let halves = divide::partition(self.layout.kind, &request, &part_of).ok_or(Unfit::Record { bytes })?;
        drop(request);
        for half in halves {
            for group in groups(&half.body) {
                self.add_group(group)?;
            }
        }
        Ok(())
    }

    fn close(&mut self) -> Result<(), Unfit> {
        let groups = std::mem::take(&mut self.open);
        if groups.is_empty() {
            return Ok(());
        }
        if !self.is_json() {
            return self.push(groups.into());
        }
        self.push([b"{\"", self.layout.kind.json_name().as_bytes(), b"\":[", &groups, b"]}"].concat().into())
    }

    fn push(&mut self, value: Bytes) -> Result<(), Unfit> {
        self.total_bytes += value.len() + MESSAGE_OVERHEAD_BYTES;
        self.messages.push(Outgoing { key: self.key.clone(), value });
        if self.total_bytes > TOTAL_BYTES_MAX { Err(Unfit::Request) } else { Ok(()) }
    }
}
