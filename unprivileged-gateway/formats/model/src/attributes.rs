//! The pod attributes that the gateway adds to the resources of a request.
//!
//! They are encoded as `KeyValue`s at receipt and stored in a [`ResourceAttributes`] next to the request. On delivery
//! [`splice`] inserts them, without parsing any record. The sender's own attributes are never overwritten.

use crate::proto::otlp::{any_value, key_value, request, resource, resource_group};
use crate::wire::{Fields, Value, WireError, len_key, put_bytes, put_varint, varint_len};
use serde::de::{Error, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;

/// The maximum size of a table, enough for 2,000 pods in one request. Further resources get no attributes.
pub const TABLE_BYTES_MAX: usize = 1 << 20;

pub fn put(out: &mut Vec<u8>, name: &str, value: &str) {
    let any = field_len(value.len());
    out.push(len_key(resource::ATTRIBUTES));
    put_varint(out, (field_len(name.len()) + field_len(any)) as u64);
    put_bytes(out, key_value::KEY, name.as_bytes());
    out.push(len_key(key_value::VALUE));
    put_varint(out, any as u64);
    put_bytes(out, any_value::STRING_VALUE, value.as_bytes());
}

/// Returns the name and value of each attribute that [`put`] wrote.
pub fn pairs(attributes: &[u8]) -> impl Iterator<Item = (&str, &str)> {
    Fields(attributes).filter_map(|field| {
        let Ok((resource::ATTRIBUTES, Value::Bytes(pair))) = field else { return None };
        let name = bytes_of(pair, key_value::KEY)?;
        let value = bytes_of(bytes_of(pair, key_value::VALUE)?, any_value::STRING_VALUE)?;
        Some((str::from_utf8(name).ok()?, str::from_utf8(value).ok()?))
    })
}

fn bytes_of(message: &[u8], number: u32) -> Option<&[u8]> {
    Fields(message).find_map(|field| match field {
        Ok((n, Value::Bytes(b))) if n == number => Some(b),
        _ => None,
    })
}

/// Returns the encoded size of a length-delimited field with a one-byte key.
fn field_len(content: usize) -> usize {
    1 + varint_len(content as u64) + content
}

/// The added attributes of each resource of a request. Resources can share an attribute set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ResourceAttributes {
    sets: Vec<Set>,
    /// Ascending runs, each with its first resource (counted from 0) and its set (counted from 1; 0 means no set).
    runs: Vec<(u32, u32)>,
}

/// Concatenated attributes.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Set(Vec<u8>);

impl ResourceAttributes {
    pub fn is_empty(&self) -> bool {
        self.sets.is_empty()
    }

    /// Returns the attributes to add to the resource at this index in the request. [`pairs`] decodes them.
    pub fn of(&self, resource: usize) -> &[u8] {
        let runs_started = self.runs.partition_point(|run| run.0 as usize <= resource);
        let number = runs_started.checked_sub(1).and_then(|at| self.runs.get(at)).map_or(0, |run| run.1 as usize);
        number.checked_sub(1).and_then(|at| self.sets.get(at)).map_or(&[], |set| &set.0)
    }

    /// Returns each attribute set, for display.
    pub fn sets(&self) -> impl Iterator<Item = &[u8]> {
        self.sets.iter().map(|set| &set.0[..])
    }

    /// Returns an upper bound of the MessagePack size in bytes.
    pub(crate) fn written_max(&self) -> usize {
        // This covers two keys and three headers, a header per byte string, and an array of two numbers per run.
        32 + self.sets.iter().map(|set| 5 + set.0.len()).sum::<usize>() + 11 * self.runs.len()
    }
}

/// Builds a [`ResourceAttributes`], one resource at a time.
#[derive(Debug, Default)]
pub struct ResourceAttributesBuilder {
    table: ResourceAttributes,
    bytes: usize,
    next: u32,
    full: bool,
}

impl ResourceAttributesBuilder {
    /// Adds a set and returns its number, or 0 if the set is empty or the table is full.
    pub fn add(&mut self, attributes: Vec<u8>) -> u32 {
        if attributes.is_empty() || self.bytes + attributes.len() > TABLE_BYTES_MAX {
            return 0;
        }
        self.bytes += attributes.len();
        self.table.sets.push(Set(attributes));
        u32::try_from(self.table.sets.len()).unwrap_or_default()
    }

    /// Records the set of the next resource; 0 means no set.
    pub fn next(&mut self, set: u32) {
        let resource = self.next;
        self.next = resource.saturating_add(1);
        if self.full || self.table.runs.last().map_or(0, |run| run.1) == set {
            return;
        }
        self.bytes += size_of::<(u32, u32)>();
        self.full = self.bytes > TABLE_BYTES_MAX;
        self.table.runs.push((resource, if self.full { 0 } else { set }));
    }

    pub fn finish(self) -> ResourceAttributes {
        if self.table.runs.is_empty() { ResourceAttributes::default() } else { self.table }
    }
}

impl Serialize for Set {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Set {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Set, D::Error> {
        struct Bytes;
        impl Visitor<'_> for Bytes {
            type Value = Set;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("attributes as bytes")
            }
            fn visit_bytes<E: Error>(self, bytes: &[u8]) -> Result<Set, E> {
                Ok(Set(bytes.to_vec()))
            }
        }
        from.deserialize_bytes(Bytes)
    }
}

/// An opaque position in a request. The default is the start of the request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ResumePoint {
    at: usize,
    resource: usize,
}

/// Copies an `Export{Logs,Trace,Metrics}ServiceRequest` from a resume point, and adds the attributes in `table`.
///
/// Stops before the resource with which `out` would exceed `max` bytes, and returns where to continue. The output is a
/// complete request with at least one resource. On malformed input it fails, and `out` is unusable.
pub fn splice(
    request: &[u8],
    table: &ResourceAttributes,
    from: ResumePoint,
    max: usize,
    out: &mut Vec<u8>,
) -> Result<Option<ResumePoint>, WireError> {
    let ResumePoint { mut at, mut resource } = from;
    let start = out.len();
    let mut fields = Fields(request.get(at..).ok_or(WireError::Short)?);
    while let Some(field) = fields.next() {
        let end = request.len() - fields.0.len();
        let whole = request.get(at..end).ok_or(WireError::Short)?;
        let (request::RESOURCE_GROUPS, Value::Bytes(content)) = field? else {
            out.extend_from_slice(whole);
            at = end;
            continue;
        };
        let extra = table.of(resource);
        if out.len() > start && out.len() - start + whole.len() + extra.len() > max {
            return Ok(Some(ResumePoint { at, resource }));
        }
        match extra {
            [] => out.extend_from_slice(whole),
            extra => add_attributes(content, extra, out)?,
        }
        at = end;
        resource += 1;
    }
    Ok(None)
}

/// Copies one `Resource{Logs,Spans,Metrics}` and appends `extra` to its resource, which may be missing.
fn add_attributes(content: &[u8], extra: &[u8], out: &mut Vec<u8>) -> Result<(), WireError> {
    let mut fields = Fields(content);
    let mut before = 0;
    let (resource, after) = loop {
        match fields.next().transpose()? {
            None => break (&[][..], content.len()),
            Some((resource_group::RESOURCE, Value::Bytes(resource))) => {
                break (resource, content.len() - fields.0.len());
            }
            Some(_) => before = content.len() - fields.0.len(),
        }
    };
    let before = &content[..before];
    let after = &content[after..];
    let merged_len = resource.len() + extra.len();
    out.push(len_key(request::RESOURCE_GROUPS));
    put_varint(out, (before.len() + field_len(merged_len) + after.len()) as u64);
    out.extend_from_slice(before);
    out.push(len_key(resource_group::RESOURCE));
    put_varint(out, merged_len as u64);
    for part in [resource, extra, after] {
        out.extend_from_slice(part);
    }
    Ok(())
}

/// Appends a string attribute as the field `number`.
pub fn append(message: &mut Vec<u8>, number: u32, name: &str, value: &str) {
    let mut pair = Vec::with_capacity(name.len() + value.len() + 16);
    put(&mut pair, name, value);
    // `put` writes it as an attribute of a `Resource`.
    if let Some(key) = pair.first_mut() {
        *key = len_key(number);
    }
    message.extend_from_slice(&pair);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_returns_the_attributes_of_each_resource() {
        let mut writer = ResourceAttributesBuilder::default();
        let a = writer.add(b"a".to_vec());
        let b = writer.add(b"b".to_vec());
        assert_eq!(writer.add(Vec::new()), 0);
        for set in [0, a, a, b, 0, a, a] {
            writer.next(set);
        }
        let table = writer.finish();
        let of: Vec<&[u8]> = (0..7).map(|resource| table.of(resource)).collect();
        assert_eq!(of, [&b""[..], b"a", b"a", b"b", b"", b"a", b"a"]);
        assert_eq!(table.runs.len(), 4);
        assert_eq!(ResourceAttributesBuilder::default().finish().of(3), b"");
    }

    #[test]
    fn full_table_has_no_attributes_for_further_resources() {
        let mut writer = ResourceAttributesBuilder::default();
        let a = writer.add(vec![1; TABLE_BYTES_MAX / 2]);
        let b = writer.add(vec![2; TABLE_BYTES_MAX / 4]);
        assert_eq!(writer.add(vec![3; TABLE_BYTES_MAX / 2]), 0);
        for i in 0..200_000 {
            writer.next(if i % 2 == 0 { a } else { b });
        }
        let table = writer.finish();
        assert!(table.written_max() < 2 * TABLE_BYTES_MAX, "{}", table.written_max());
        let known = (0..200_000).take_while(|i| !table.of(*i).is_empty()).count();
        assert_eq!(known, TABLE_BYTES_MAX / 4 / 8);
        assert!((known..200_000).all(|i| table.of(i).is_empty()));
    }

    #[test]
    fn attributes_round_trip() {
        let long = "é".repeat(200);
        let mut out = Vec::new();
        let all = [("k8s.pod.name", "cart"), ("", ""), ("x", &long)];
        for (name, value) in &all {
            put(&mut out, name, value);
        }
        assert_eq!(pairs(&out).collect::<Vec<_>>(), all);
        assert_eq!(pairs(&out[1..]).count(), 0);
    }
}
