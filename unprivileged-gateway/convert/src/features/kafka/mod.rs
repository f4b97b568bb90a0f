//! Converts the clients of Kafka and Event Hubs. A source keeps its consumer group, and so continues at its offsets.
//!
//! [`otel`] converts the components of the Collector and of Alloy's `otelcol`, and [`loki`] the sources of Alloy's
//! `loki` and of Promtail.

pub(crate) mod loki;
pub(crate) mod otel;

use crate::conversion::{Conversion, SourceSection};
use crate::features::access;
use crate::graph::{SourceId, SourceKind};
use crate::names::free_name;
use crate::value::Text;
use crate::yaml_output::{Map, Yaml};

const NEGOTIATED: &str = "is not needed, because it is negotiated with the brokers";
const SOURCE_ORDER: [&str; 7] = ["brokers", "event_hubs", "tls", "topics", "group", "encoding", "from"];

/// Returns an ID that no source of Kafka has.
fn free_id(conversion: &Conversion, kind: SourceKind, stem: &str) -> SourceId {
    let sources = &conversion.graph.sources;
    let kinds = [SourceKind::Kafka, SourceKind::KafkaOtlp];
    let is_taken =
        |name: &str| kinds.iter().any(|&kind| sources.get(&SourceId { kind, name: Some(name.to_owned()) }).is_some());
    SourceId { kind, name: Some(free_name(stem, kinds.map(|kind| sources.count(kind)).iter().sum(), is_taken)) }
}

/// Writes `group`, and says how the gateway takes it over.
fn put_group(conversion: &mut Conversion, part: SourceSection<'_>, default: &str, out: &mut Map) {
    let group = conversion.text(part, "group_id").filter(|group| !group.is_empty());
    out.put("group", Yaml::Text(group.unwrap_or_else(|| Text::from(default))));
    let what = "it keeps its consumer group, so a gateway that runs beside the old program takes messages away from it";
    conversion.changed(part, what, "stop the old program first, or use another `group` for a trial");
}

/// Writes `tls` from a block of certificates.
fn put_tls(conversion: &mut Conversion, part: SourceSection<'_>, out: &mut Map) {
    let mut tls = access::tls(conversion, part);
    for key in ["server_name", "min_version", "max_version"] {
        if tls.remove(key).is_some() {
            conversion.lost(part, part.at, format!("`{key}` is not supported for Kafka"), "");
        }
    }
    out.put("tls", tls);
}

/// Writes `basic` and `sasl` from a block whose key `user_key` has the user.
fn put_password(conversion: &mut Conversion, part: SourceSection<'_>, user_key: &str, out: &mut Map) {
    match conversion.plain(part, "mechanism").unwrap_or_default().to_ascii_uppercase().as_str() {
        "" | "PLAIN" => {}
        "SCRAM-SHA-256" => out.put("sasl", Yaml::word("scram_sha256")),
        "SCRAM-SHA-512" => out.put("sasl", Yaml::word("scram_sha512")),
        other => {
            part.body.mark_all_used();
            let what = format!("the credential of the mechanism {other} is not converted");
            return conversion.lost(part, part.at, what, "set `azuread`, `oauth2` or `bearer_file`");
        }
    }
    conversion.put_text(part, user_key, out.at(&["basic"]), "user");
    conversion.put_secret(part, "password", out.at(&["basic"]), "password");
}
