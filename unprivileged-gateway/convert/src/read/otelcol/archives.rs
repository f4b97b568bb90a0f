//! Converts the exporters `awss3` and `azureblob` to archives, whose objects have another format.
//!
//! Limitation: an archive keeps no metrics and samples no traces, so such an exporter stays in a Collector.

use super::exporters::add_destination;
use crate::conversion::{Conversion, SourceSection};
use crate::features::access::SENDING;
use crate::graph::{Destination, DestinationKind, Signal};
use crate::value::{Body, Text};
use crate::yaml_output::{Map, Yaml};

pub(super) const KINDS: [&str; 4] = ["awss3", "aws_s3", "azureblob", "azure_blob"];

const OTHER_FORMAT: &str = "does not apply, because an archive has one format and one layout";
const OWN_RETRIES: &str = "is not needed, because the backlog is on disk and is retried indefinitely";
const IRRELEVANT: [(&str, &str); 18] = [
    ("marshaler", OTHER_FORMAT),
    ("encoding", OTHER_FORMAT),
    ("encoding_file_extension", OTHER_FORMAT),
    ("s3uploader.compression", OTHER_FORMAT),
    ("s3uploader.file_prefix", OTHER_FORMAT),
    ("s3uploader.s3_partition", OTHER_FORMAT),
    ("s3uploader.s3_partition_format", OTHER_FORMAT),
    ("s3uploader.s3_partition_timezone", OTHER_FORMAT),
    ("s3uploader.unique_key_func_name", OTHER_FORMAT),
    ("s3uploader.s3_force_path_style", "is always enabled"),
    ("s3uploader.retry_mode", OWN_RETRIES),
    ("s3uploader.retry_max_attempts", OWN_RETRIES),
    ("s3uploader.retry_max_backoff", OWN_RETRIES),
    ("format", OTHER_FORMAT),
    ("encodings", OTHER_FORMAT),
    ("compression", OTHER_FORMAT),
    ("blob_name_format", OTHER_FORMAT),
    ("append_blob", OTHER_FORMAT),
];

/// `of_otlp` is the destination that the exporter would have if it sent OTLP. Returns false if no archive can do the
/// exporter's work.
pub(super) fn exporter(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    kind: &str,
    of_otlp: &Destination,
) -> bool {
    let is_kept = |signal: &Signal| matches!(signal, Signal::Logs | Signal::Traces);
    if !of_otlp.signals.iter().all(is_kept) || of_otlp.section.keys.has("tail_sampling") {
        let what = "it does not become an archive, which takes no metrics and samples no traces";
        conversion.changed(part, what, "to get an archive, give the other records an exporter of their own");
        return false;
    }

    let empty = Destination::new(DestinationKind::Archive, &of_otlp.id.name, part.at, Map::default());
    let mut to = Destination { signals: of_otlp.signals.clone(), ..empty };
    if kind.ends_with("s3") {
        put_s3(conversion, part, to.keys());
    } else {
        put_containers(conversion, part, &mut to);
        put_account(conversion, part, to.keys());
    }
    conversion.put_duration(part, "timeout", to.keys(), "timeout");

    let what =
        "the format differs: objects are Parquet below `SIGNAL/year=/month=/day=/hour=/`, and are closed after 5m";
    conversion.changed(part, what, "adapt the programs that read the objects (docs/guides/archive.md)");
    conversion.finish(part, &[&SENDING[..], &IRRELEVANT].concat());
    add_destination(conversion, part, to);
    true
}

fn put_s3(conversion: &mut Conversion, exporter: SourceSection<'_>, out: &mut Map) {
    let empty = Body::default();
    let part = exporter.below("s3uploader").unwrap_or(SourceSection { body: &empty, ..exporter });
    let mut url = Text::from("s3:/");
    for key in ["s3_bucket", "s3_base_prefix", "s3_prefix"] {
        let Some(name) = conversion.text(part, key) else { continue };
        let name = name.plain().map_or(name.clone(), |name| name.trim_matches('/').into());
        if !name.is_empty() {
            url = url.join("/".into()).join(name);
        }
    }
    out.put("url", Yaml::Text(url));

    // The exporter's default takes precedence over AWS_REGION.
    out.put("region", Yaml::Text(conversion.text(part, "region").unwrap_or("us-east-1".into())));
    let scheme = if conversion.flag(part, "disable_ssl") == Some(true) { "http://" } else { "https://" };
    if let Some(endpoint) = conversion.text(part, "endpoint").filter(|endpoint| !endpoint.is_empty()) {
        let lacks_scheme = endpoint.plain().is_some_and(|endpoint| !endpoint.contains("://"));
        out.put("endpoint", Yaml::Text(if lacks_scheme { Text::from(scheme).join(endpoint) } else { endpoint }));
    }
    if part.body.peek("access_key").is_some() {
        conversion.put_text(part, "access_key", out.at(&["aws"]), "access_key_id");
        conversion.put_secret(part, "secret_key", out.at(&["aws"]), "secret_access_key");
    } else {
        let what =
            "the AWS_* variables select a key or a web identity; profiles and the role of an instance are not used";
        conversion.changed(part, what, "give the gateway those variables, or set `aws` (docs/guides/archive.md)");
    }
    if conversion.plain(part, "storage_class").is_some_and(|class| class != "STANDARD") {
        let what = "objects are created in the storage class STANDARD";
        conversion.lost(part, part.at, what, "move them with a lifecycle rule of the bucket");
    }
}

/// The exporter has a container for each signal.
fn put_containers(conversion: &mut Conversion, part: SourceSection<'_>, to: &mut Destination) {
    let names = part.below("container");
    let mut addresses = Vec::new();
    for &signal in &to.signals {
        let key = signal.to_string();
        let name = names.and_then(|names| conversion.text(names, &key)).unwrap_or(key.into());
        let mut address = Map::default();
        address.put("url", Yaml::Text(Text::from("az://").join(name)));
        addresses.push((signal, address));
    }
    if let Some(names) = names {
        names.body.mark_all_used();
    }
    to.put_by_signal(addresses);
}

fn put_account(conversion: &mut Conversion, exporter: SourceSection<'_>, out: &mut Map) {
    let url = conversion.plain(exporter, "url").unwrap_or_default();
    let (host, path) = url.split_once("://").map_or(("", ""), |(_, rest)| rest.split_once('/').unwrap_or((rest, "")));
    // An emulator has the account in its path.
    let account = host.split_once(".blob.").map_or(path.trim_matches('/'), |(account, _)| account);
    if account.is_empty() {
        conversion.changed(exporter, "it does not name its storage account", "set `account`, or AZURE_STORAGE_ACCOUNT");
    } else {
        out.put("account", Yaml::text(account));
    }
    if !host.is_empty() && !host.ends_with(".blob.core.windows.net") {
        out.put("endpoint", Yaml::text(url.trim_end_matches('/')));
    }

    let empty = Body::default();
    put_azure_credential(conversion, exporter.below("auth").unwrap_or(SourceSection { body: &empty, ..exporter }), out);
}

fn put_azure_credential(conversion: &mut Conversion, auth: SourceSection<'_>, out: &mut Map) {
    let kind = conversion.plain(auth, "type").unwrap_or_default();
    let identity = match kind.as_str() {
        "system_managed_identity" | "user_managed_identity" => "managed_identity",
        "workload_identity" => "workload_identity",
        "service_principal" => "oauth",
        "default" => return out.put("azuread", Map::default()),
        _ => {
            auth.body.take("connection_string");
            let what = "a connection string is not supported, but its parts are";
            conversion.changed(auth, what, "put only its AccountKey into the file that `account_key_file` names");
            return out.put("account_key_file", conversion.new_secret(auth, "AccountKey"));
        }
    };

    let out = out.at(&["azuread", identity]);
    if kind != "system_managed_identity" {
        conversion.put_text(auth, "client_id", out, "client_id");
    }
    if identity != "managed_identity" {
        conversion.put_text(auth, "tenant_id", out, "tenant_id");
    }
    match identity {
        "oauth" => conversion.put_secret(auth, "client_secret", out, "client_secret"),
        "workload_identity" => conversion.put_text(auth, "federated_token_file", out, "token_file_path"),
        _ => {}
    }
}
