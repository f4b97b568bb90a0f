//! Wraps a profile in a push request, and checks it against Pyroscope's limits.

use model::proto::pyroscope::{label_pair, push_request, raw_profile_series, raw_sample};
use model::wire::{len_key, put_bytes, put_varint, varint_len};
use std::collections::BTreeMap;
use wal::{Frame, NodeId};

/// The length of an id: 32 hexadecimal digits in five groups.
const ID_BYTES: usize = 36;
/// The size of a gzip member's header and trailer. The last four bytes hold the uncompressed length.
const GZIP_BYTES_MIN: usize = 18;
/// Labels that begin with two underscores are internal and are not sent, except for these.
const PRIVATE_KEPT: [&str; 2] = ["__name__", "__delta__"];

/// Encodes records as requests, without I/O.
pub(super) struct Packer {
    node: NodeId,
    external: BTreeMap<String, String>,
    limits: config::PyroscopeLimits,
}

/// The limit that prevents a profile from being sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LimitViolation {
    pub(super) reason: &'static str,
    pub(super) detail: String,
}

impl Packer {
    pub(super) fn new(config: &config::Pyroscope, node: NodeId) -> Packer {
        Packer { node, external: config.external_labels.clone(), limits: config.limits.clone() }
    }

    /// Returns the uncompressed size of a profile, to which Pyroscope's limits apply.
    pub(super) fn length(raw: &[u8]) -> usize {
        uncompressed_length(raw).map_or(raw.len(), |length| length as usize)
    }

    /// Returns the sorted labels to send, without internal ones. External labels take precedence, as in Alloy.
    pub(super) fn labels<'a>(&'a self, enrichment: &'a [(String, String)]) -> BTreeMap<&'a str, &'a str> {
        let known = enrichment.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        known
            .chain(self.external.iter().map(|(name, value)| (name.as_str(), value.as_str())))
            .filter(|(name, value)| !value.is_empty() && (!name.starts_with("__") || PRIVATE_KEPT.contains(name)))
            .collect()
    }

    /// Checks a profile against the limits of the backend.
    pub(super) fn evaluate(&self, labels: &BTreeMap<&str, &str>, raw: &[u8]) -> Result<(), LimitViolation> {
        let limits = &self.limits;
        let violation = |reason, detail| Err(LimitViolation { reason, detail });
        if labels.len() > limits.label_names as usize {
            let detail =
                format!("the profile has {} labels; limits.label_names is {}", labels.len(), limits.label_names);
            return violation("max_label_names", detail);
        }
        if let Some((name, _)) = labels.iter().find(|(name, _)| name.len() as u64 > limits.label_name) {
            let detail = format!("a label name has {} bytes; limits.label_name is {}", name.len(), limits.label_name);
            return violation("label_name_too_long", detail);
        }
        if let Some((name, value)) = labels.iter().find(|(_, value)| value.len() as u64 > limits.label_value) {
            let detail =
                format!("label {name} has {} bytes; limits.label_value is {}", value.len(), limits.label_value);
            return violation("label_value_too_long", detail);
        }
        match uncompressed_length(raw) {
            None => violation("malformed", "the profile is not gzip-compressed".into()),
            Some(length) if length > limits.profile => violation(
                "profile_too_large",
                format!("the profile has {length} bytes; limits.profile is {}", limits.profile),
            ),
            Some(_) => Ok(()),
        }
    }

    /// Appends one profile at the end of a request.
    pub(super) fn put(&self, request: &mut Vec<u8>, frame: &Frame, labels: &BTreeMap<&str, &str>, raw: &[u8]) {
        let id = self.id(frame);
        let sample_len = field_len(raw.len()) + field_len(ID_BYTES);
        let labels_len: usize = labels.iter().map(|(name, value)| field_len(label_len(name, value))).sum();
        let series_len = labels_len + field_len(sample_len);

        request.reserve(field_len(series_len));
        open(request, push_request::SERIES, series_len);
        for (name, value) in labels {
            open(request, raw_profile_series::LABELS, label_len(name, value));
            put_bytes(request, label_pair::NAME, name.as_bytes());
            put_bytes(request, label_pair::VALUE, value.as_bytes());
        }
        open(request, raw_profile_series::SAMPLES, sample_len);
        put_bytes(request, raw_sample::RAW_PROFILE, raw);
        put_bytes(request, raw_sample::ID, id.as_bytes());
    }

    /// Returns the record's id as a version 8 UUID made from the hash of node, signal, epoch and sequence number.
    pub(super) fn id(&self, frame: &Frame) -> String {
        let mut name = Vec::with_capacity(64);
        name.extend_from_slice(&self.node.0);
        name.extend_from_slice(model::signal::Signal::Profiles.name().as_bytes());
        for part in [frame.epoch.counter, frame.epoch.random, frame.seq] {
            name.extend_from_slice(&part.to_le_bytes());
        }
        let hash = xxhash_rust::xxh3::xxh3_128(&name);
        // A UUID has its version in the four bits from bit 76, and its variant in the two from bit 62.
        let versioned = hash & !(0xf << 76) & !(0b11 << 62) | 8 << 76 | 0b10 << 62;
        let hex = format!("{versioned:032x}");
        let group = |from: usize, to: usize| hex.get(from..to).unwrap_or_default();
        [group(0, 8), group(8, 12), group(12, 16), group(16, 20), group(20, 32)].join("-")
    }
}

/// Returns the encoded size of a protobuf field with `len` bytes of content.
fn field_len(len: usize) -> usize {
    1 + varint_len(len as u64) + len
}

fn label_len(name: &str, value: &str) -> usize {
    field_len(name.len()) + field_len(value.len())
}

/// Writes the key and the length of a field whose content follows.
fn open(out: &mut Vec<u8>, field: u32, len: usize) {
    out.push(len_key(field));
    put_varint(out, len as u64);
}

/// Returns the uncompressed length that a gzip member declares, or `None` if the data is not gzip.
fn uncompressed_length(gzip: &[u8]) -> Option<u64> {
    if gzip.len() < GZIP_BYTES_MIN || !gzip.starts_with(&[0x1f, 0x8b]) {
        return None;
    }
    gzip.last_chunk().map(|length| u32::from_le_bytes(*length).into())
}

/// Returns the code and the message of a Connect error.
pub(crate) fn error_message(body: &[u8]) -> Option<String> {
    #[derive(serde::Deserialize)]
    struct Error {
        code: String,
        #[serde(default)]
        message: String,
    }
    serde_json::from_slice(body).ok().map(|Error { code, message }| format!("{code}: {message}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(seq: u64) -> Frame {
        Frame {
            seq,
            epoch: wal::Epoch { counter: 1, random: 2 },
            items: 1,
            codec: wal::Codec::Raw,
            raw_len: 0,
            hops: 0,
            appended_at: 1,
            origin: None,
            done: Vec::new(),
            items_before: 0,
            hash: 0,
            payload: bytes::Bytes::new(),
            original: None,
            location: None,
        }
    }

    fn packer(external: &[(&str, &str)]) -> Packer {
        let external = external.iter().map(|(n, v)| ((*n).to_owned(), (*v).to_owned())).collect();
        Packer { node: NodeId([7; 16]), external, limits: config::PyroscopeLimits::default() }
    }

    fn gzip(length: usize) -> Vec<u8> {
        use std::io::Write;
        let mut out = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        out.write_all(&vec![7; length]).expect("writing to a vector cannot fail");
        out.finish().expect("writing to a vector cannot fail")
    }

    fn pairs(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
        pairs.iter().map(|(n, v)| ((*n).to_owned(), (*v).to_owned())).collect()
    }

    mod official {
        #[derive(prost::Message)]
        pub(super) struct PushRequest {
            #[prost(message, repeated, tag = "1")]
            pub(super) series: Vec<RawProfileSeries>,
        }
        #[derive(prost::Message)]
        pub(super) struct RawProfileSeries {
            #[prost(message, repeated, tag = "1")]
            pub(super) labels: Vec<LabelPair>,
            #[prost(message, repeated, tag = "2")]
            pub(super) samples: Vec<RawSample>,
        }
        #[derive(prost::Message)]
        pub(super) struct LabelPair {
            #[prost(string, tag = "1")]
            pub(super) name: String,
            #[prost(string, tag = "2")]
            pub(super) value: String,
        }
        #[derive(prost::Message)]
        pub(super) struct RawSample {
            #[prost(bytes = "vec", tag = "1")]
            pub(super) raw_profile: Vec<u8>,
            #[prost(string, tag = "2")]
            pub(super) id: String,
        }
    }

    #[test]
    fn a_request_matches_the_prost_encoding_of_the_official_message() {
        use prost::Message;
        let packer = packer(&[("cluster", "c1"), ("node", "outer")]);
        let enrichment = pairs(&[
            ("service_name", "ebpf/app"),
            ("__name__", "process_cpu"),
            ("node", "n1"),
            ("__secret__", "x"),
            ("pod", ""),
        ]);
        let labels = packer.labels(&enrichment);
        let mut request = Vec::new();
        let raw = [gzip(10), vec![9; 300]].concat();
        packer.put(&mut request, &frame(1), &labels, &raw);
        packer.put(&mut request, &frame(2), &labels, &gzip(100));
        let read = official::PushRequest::decode(&request[..]).expect("failed to decode the request");
        assert_eq!(read.encode_to_vec(), request);
        let labels: Vec<(&str, &str)> =
            read.series[0].labels.iter().map(|l| (l.name.as_str(), l.value.as_str())).collect();
        let expected =
            [("__name__", "process_cpu"), ("cluster", "c1"), ("node", "outer"), ("service_name", "ebpf/app")];
        assert_eq!(labels, expected, "external labels should win, and internal and empty ones be omitted");
        assert_eq!(read.series[0].samples[0].raw_profile, raw, "the profile should be unchanged");
        assert_eq!(read.series.len(), 2);
    }

    #[test]
    fn an_id_is_a_stable_uuid_that_is_unique_to_its_record() {
        let packer = packer(&[]);
        let id = packer.id(&frame(1));
        assert_eq!(id, packer.id(&frame(1)));
        assert_ne!(id, packer.id(&frame(2)));
        let mut other = frame(1);
        other.epoch.random = 3;
        assert_ne!(id, packer.id(&other));
        assert_eq!((id.len(), id.as_bytes()[14]), (ID_BYTES, b'8'));
        assert!(b"89ab".contains(&id.as_bytes()[19]), "{id}");
    }

    #[test]
    fn backend_limits_are_checked_before_sending() {
        let packer = packer(&[]);
        let fine = gzip(100);
        let why = |labels: &[(String, String)], raw: &[u8]| {
            packer.evaluate(&packer.labels(labels), raw).err().map(|o| o.reason)
        };
        assert_eq!(why(&pairs(&[("a", "b")]), &fine), None);
        let many: Vec<_> = (0..31).map(|n| (format!("l{n}"), "v".to_owned())).collect();
        assert_eq!(why(&many, &fine), Some("max_label_names"));
        assert_eq!(why(&pairs(&[(&"n".repeat(1025), "v")]), &fine), Some("label_name_too_long"));
        assert_eq!(why(&pairs(&[("n", &"v".repeat(2049))]), &fine), Some("label_value_too_long"));
        assert_eq!(why(&[], &gzip((4 << 20) + 1)), Some("profile_too_large"));
        assert_eq!(why(&[], b"no gzip at all, whatever it is"), Some("malformed"));
    }
}
