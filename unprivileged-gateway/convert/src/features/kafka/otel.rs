//! Converts the receiver and the exporter `kafka`, which have nearly the same keys in the Collector and in Alloy.
//!
//! One with an encoding or a credential that the gateway lacks is not converted, and so stays in the old program.

use super::{NEGOTIATED, SOURCE_ORDER, free_id, put_group, put_password, put_tls};
use crate::conversion::{Conversion, SourceSection};
use crate::features::access::SENDING;
use crate::features::log_sources;
use crate::features::process::scope::RecordSource;
use crate::graph::{Destination, DestinationKind, Signal, SourceKind};
use crate::value::{Body, Setting, Text, as_text};
use crate::yaml_output::{Map, Yaml};

const TUNING: &str = "is not needed, because the gateway tunes its client";
const COMMITS: &str = "is not needed, because an offset is committed when its records are on disk";
const IRRELEVANT: [(&str, &str); 30] = [
    ("protocol_version", NEGOTIATED),
    ("group_rebalance_strategy", NEGOTIATED),
    ("group_rebalance_strategies", NEGOTIATED),
    ("use_leader_epoch", NEGOTIATED),
    ("client_id", "is always `bulkhead`"),
    ("resolve_canonical_bootstrap_servers_only", TUNING),
    ("conn_idle_timeout", TUNING),
    ("dial_timeout", TUNING),
    ("metadata", TUNING),
    ("heartbeat_interval", TUNING),
    ("min_fetch_size", TUNING),
    ("default_fetch_size", TUNING),
    ("max_fetch_size", TUNING),
    ("max_fetch_wait", TUNING),
    ("max_partition_fetch_size", TUNING),
    ("partition_processing", TUNING),
    ("max_decompress_batch_bytes", "is always 32 MiB"),
    ("autocommit", COMMITS),
    ("message_marking", COMMITS),
    ("error_backoff", COMMITS),
    ("telemetry", "is replaced by `/metrics`"),
    ("debug_metrics", "is not needed"),
    ("timeout", TUNING),
    ("producer.required_acks", "is always all in-sync replicas"),
    ("producer.flush_max_messages", TUNING),
    ("producer.linger", TUNING),
    ("producer.compression_params", TUNING),
    ("producer.max_broker_write_bytes", TUNING),
    ("producer.max_inflight_requests_per_broker", TUNING),
    ("partition_metrics_by_resource_attributes", "is not needed, because the metrics of a gateway share a partition"),
];

/// Returns a setting at a path without marking it as read.
fn peek<'a>(body: &'a Body, path: &[&str]) -> Option<&'a Setting> {
    let (last, above) = path.split_last()?;
    above.iter().try_fold(body, |body, key| body.peek(key)?.body())?.peek(last)
}

fn peek_text(body: &Body, path: &[&str]) -> Option<String> {
    let text = as_text(&peek(body, path)?.value)?;
    // A variable matches no known value.
    Some(text.plain().unwrap_or("$").to_owned()).filter(|text| !text.is_empty())
}

/// Older versions have one `encoding` for all signals.
fn encoding(body: &Body, signal: Signal) -> String {
    let own = peek_text(body, &[signal.word(), "encoding"]);
    own.or_else(|| peek_text(body, &["encoding"])).unwrap_or_else(|| "otlp_proto".to_owned())
}

fn is_otlp(encoding: &str) -> bool {
    matches!(encoding, "otlp_proto" | "otlp_json")
}

fn has_supported_credential(body: &Body) -> bool {
    ["auth", "authentication"].into_iter().all(|key| {
        let mechanism = peek_text(body, &[key, "sasl", "mechanism"]).unwrap_or_default();
        peek(body, &[key, "kerberos"]).is_none() && !mechanism.starts_with("AWS_MSK")
    })
}

pub(crate) fn is_convertible_exporter(body: &Body) -> bool {
    let chooses_topics = peek_text(body, &["topic_from_attribute"]).is_some();
    !chooses_topics && has_supported_credential(body) && Signal::OF_OTLP.iter().all(|it| is_otlp(&encoding(body, *it)))
}

/// Returns the gateway's `encoding` for a receiver of these signals, or `None` if it cannot be converted.
pub(crate) fn source_encoding(body: &Body, signals: &[Signal]) -> Option<&'static str> {
    let first = encoding(body, *signals.first()?);
    if !has_supported_credential(body) || signals.iter().any(|signal| encoding(body, *signal) != first) {
        return None;
    }
    match (first.as_str(), signals) {
        ("otlp_proto", _) => Some("otlp_proto"),
        ("otlp_json", _) => Some("otlp_json"),
        ("raw" | "text" | "text_utf-8", [Signal::Logs]) => Some("lines"),
        ("azure_resource_logs", [Signal::Logs]) => Some("azure_resource_logs"),
        _ => None,
    }
}

fn put_connection(conversion: &mut Conversion, part: SourceSection<'_>, out: &mut Map) {
    let brokers = conversion.texts(part, "brokers");
    out.put_list("brokers", if brokers.is_empty() { vec![Text::from("localhost:9092")] } else { brokers });
    out.put("tls", Yaml::word("off"));

    let auth = part.below("auth").or_else(|| part.below("authentication"));
    if let Some(tls) = part.below("tls").or_else(|| auth?.below("tls")) {
        if conversion.flag(tls, "insecure") == Some(true) && tls.body.peek("ca_file").is_none() {
            conversion.without_effect(tls, "`insecure` turns TLS off");
        } else {
            put_tls(conversion, tls, out);
        }
    }
    if let Some(block) = ["sasl", "plain_text", "plaintext"].into_iter().find_map(|key| auth?.below(key)) {
        conversion.skip(block, &[("version", NEGOTIATED)]);
        put_password(conversion, block, "username", out);
    }
}

/// Returns the topics of each signal, and marks the encodings and the blocks of the other signals as read.
fn topics(conversion: &mut Conversion, part: SourceSection<'_>, signals: &[Signal]) -> Vec<(Signal, Vec<Text>)> {
    part.body.take("encoding");
    let mut shared = conversion.texts(part, "topic");
    shared.retain(|topic| !topic.is_empty());

    let mut all = Vec::new();
    for signal in Signal::OF_OTLP {
        let mut topics = Vec::new();
        match part.below(signal.word()) {
            Some(block) if !signals.contains(&signal) => conversion.without_effect(block, "no such records pass it"),
            Some(block) => {
                block.body.take("encoding");
                topics = [conversion.texts(block, "topics"), conversion.texts(block, "topic")].concat();
                topics.retain(|topic| !topic.is_empty());
            }
            None => {}
        }

        let default = if signal == Signal::Traces { "otlp_spans".to_owned() } else { format!("otlp_{signal}") };
        let topics = [topics, shared.clone()].into_iter().find(|topics| !topics.is_empty());
        if signals.contains(&signal) {
            all.push((signal, topics.unwrap_or_else(|| vec![default.into()])));
        }
    }
    all
}

/// Converts a receiver whose `signals` lead somewhere. Returns `None` if it cannot be converted.
pub(crate) fn receiver(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    signals: &[Signal],
    stem: &str,
) -> Option<RecordSource> {
    let encoding = source_encoding(part.body, signals)?;
    let mut out = Map::default();
    put_connection(conversion, part, &mut out);
    for (signal, topics) in topics(conversion, part, signals) {
        out.at(&["topics"]).put_list(signal.word(), topics);
    }
    put_group(conversion, part, "otel-collector", &mut out);
    out.put("encoding", Yaml::word(encoding));
    if conversion.plain(part, "initial_offset").as_deref() != Some("earliest") {
        out.put("from", Yaml::word("now"));
    }
    conversion.put_duration(part, "session_timeout", &mut out, "session_timeout");
    conversion.finish(part, &IRRELEVANT);
    out.order(&SOURCE_ORDER);

    if is_otlp(encoding) {
        let id = free_id(conversion, SourceKind::KafkaOtlp, stem);
        conversion.add_source(part, id.clone(), out);
        return Some(RecordSource::Kafka(id));
    }
    let what = "its records are lines with the labels `job` and `topic`, and a record of Azure stays one line of JSON";
    conversion.changed(part, what, "check queries for their attributes, and add a stage `parse` for the fields");
    let id = free_id(conversion, SourceKind::Kafka, stem);
    Some(RecordSource::Lines(log_sources::add(conversion, part, id, out)))
}

/// Turns `to`, which has the exporter's signals, into a destination of Kafka. The exporter must be convertible.
pub(crate) fn exporter(conversion: &mut Conversion, part: SourceSection<'_>, to: &mut Destination) {
    to.id.kind = DestinationKind::Kafka;
    if to.keys().remove("tail_sampling").is_some() {
        let fix = "sample in a gateway that sends to this one over OTLP";
        conversion.lost(part, part.at, "a destination of Kafka has no tail sampling, so it gets all traces", fix);
    }

    let signals = to.signals.clone();
    put_connection(conversion, part, to.keys());
    put_encodings(part, to);
    for (signal, topics) in topics(conversion, part, &signals) {
        to.keys().at(&["topics"]).put_if_set(signal.word(), topics.into_iter().next().map(Yaml::Text));
    }
    if conversion.flag(part, "partition_traces_by_id") == Some(true) && signals.contains(&Signal::Traces) {
        to.keys().put("key_by_trace", Yaml::word(true));
    }

    // The readers of the topic may not know the gateway's default.
    to.keys().put("compression", Yaml::word("none"));
    if let Some(producer) = part.below("producer") {
        conversion.put_text(producer, "compression", to.keys(), "compression");
        if let Some(bytes) = conversion.plain(producer, "max_message_bytes").and_then(|text| text.parse::<u64>().ok()) {
            let bytes = bytes.min(config::KafkaLimits::MESSAGE_BYTES_MAX);
            to.keys().at(&["limits"]).put("message", Yaml::word(format!("{bytes}B")));
        }
    }
    conversion.finish(part, &[&SENDING[..], &IRRELEVANT].concat());
}

/// Signals with different encodings get destinations of their own.
fn put_encodings(part: SourceSection<'_>, to: &mut Destination) {
    let mut by_signal = Vec::new();
    for signal in &to.signals {
        let mut keys = Map::default();
        keys.put("encoding", Yaml::word(encoding(part.body, *signal)));
        by_signal.push((*signal, keys));
    }
    to.put_by_signal(by_signal);
}
