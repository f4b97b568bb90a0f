//! Converts the Collector's exporters that are built in, with the extensions that authenticate them.

use super::{LOCAL, archives, kind, stem};
use crate::conversion::{Conversion, SourceSection};
use crate::features::access::SENDING;
use crate::features::{access, kafka, listener, otlp};
use crate::graph::{Destination, DestinationKind, Signal};
use crate::value::{Text, Value};
use crate::yaml_output::{Map, Yaml};

/// Returns the destination of an exporter that sends OTLP, without its keys.
pub(super) fn otlp_destination(
    part: SourceSection<'_>,
    name: &str,
    signals: Vec<Signal>,
    has_series: bool,
) -> Destination {
    Destination { signals, has_series, ..Destination::new(DestinationKind::Otlp, &stem(name), part.at, Map::default()) }
}

/// Converts an exporter. `of_otlp` is its destination so far if it sends OTLP. Returns false if it is not built in.
pub(super) fn exporter(
    conversion: &mut Conversion,
    part: SourceSection<'_>,
    name: &str,
    mut of_otlp: Destination,
    root: SourceSection<'_>,
) -> bool {
    let mut to = match kind(name) {
        "otlp" | "otlp_grpc" | "otlphttp" | "otlp_http" => {
            otlp::client(conversion, part, part, kind(name).ends_with("http"), &mut of_otlp);
            of_otlp
        }
        "prometheusremotewrite" | "prometheus_remote_write" | "loki" => {
            let mut out = Map::default();
            access::put_address(conversion, part, "endpoint", &mut out, "url");
            match kind(name) {
                "loki" => {
                    out.put("line", Yaml::word("alloy_json"));
                    if let Some(all) = part.below("default_labels_enabled") {
                        default_labels(conversion, all);
                    }
                    access::put_external_labels(conversion, part, &mut out)
                }
                _ => conversion.put_labels(part, "external_labels", &mut out, "external_labels"),
            }
            access::put_headers(conversion, part, "headers", &mut out);
            conversion.put_duration(part, "timeout", &mut out, "timeout");
            if let Some(tls) = part.below("tls") {
                tls.body.take("insecure");
                access::put_tls(conversion, tls, &mut out);
            }
            access::put_proxy(conversion, part, &mut out);
            let promotion = part.below("resource_to_telemetry_conversion");
            if let Some(promotion) = promotion.filter(|promotion| conversion.flag(*promotion, "enabled") == Some(true))
            {
                otlp::promote_all(&mut out);
                if conversion.flag(promotion, "exclude_service_attributes") == Some(true) {
                    let service = ["service.name", "service.namespace", "service.instance.id"].map(Yaml::text);
                    out.at(&["otlp"]).put("ignored_attributes", Yaml::List(service.into()));
                }
            }
            let backend = if kind(name) == "loki" { DestinationKind::Loki } else { DestinationKind::RemoteWrite };
            Destination::new(backend, &stem(name), part.at, out)
        }
        "prometheus" => {
            let out = offer(conversion, part, root);
            add_destination(conversion, part, Destination::new(DestinationKind::Prometheus, &stem(name), part.at, out));
            return true;
        }
        "kafka" if kafka::otel::is_convertible_exporter(part.body) => {
            kafka::otel::exporter(conversion, part, &mut of_otlp);
            add_destination(conversion, part, of_otlp);
            return true;
        }
        kind if archives::KINDS.contains(&kind) => return archives::exporter(conversion, part, kind, &of_otlp),
        local if LOCAL.contains(&local) => {
            part.body.mark_all_used();
            conversion.graph.local_view.get_or_insert_default();
            conversion.kept(part, "local_view");
            // The old chart's defaults have this exporter, and our chart's have the web UI.
            if local != "nop" && !conversion.is_in_chart() {
                let what = "recent records of all sources are shown in the web UI, and are not printed";
                conversion.changed(part, what, "print them with `gateway logs --follow` and `gateway traces`");
            }
            return true;
        }
        _ => return false,
    };
    if let Some(auth) = part.below("auth") {
        credentials(conversion, auth, root, to.keys());
    }
    let more = [("remote_write_queue", "is not needed"), ("target_info", "is always sent")];
    conversion.finish(part, &SENDING.iter().chain(&more).copied().collect::<Vec<_>>());
    add_destination(conversion, part, to);
    true
}

/// Converts the exporter from which Prometheus scrapes.
fn offer(conversion: &mut Conversion, part: SourceSection<'_>, root: SourceSection<'_>) -> Map {
    let find = |auth: &Value| super::receivers::authenticator(root, auth);
    let section = "send.prometheus.NAME";
    let mut out = listener::collector(conversion, part, "127.0.0.1:8889", section, &find);
    out.remove("max_request");
    listener::put_default_auth(&mut out);
    conversion.put_text(part, "namespace", &mut out, "prefix");
    conversion.put_duration(part, "metric_expiration", &mut out, "expire_after");
    conversion.put_flag(part, "send_timestamps", &mut out, "timestamps");
    conversion.put_labels(part, "const_labels", &mut out, "external_labels");
    let constants: Vec<Yaml> =
        out.map(&["external_labels"]).into_iter().flat_map(Map::entries).map(|(label, _)| omit(label)).collect();
    out.put_if_set("write_relabel", (!constants.is_empty()).then_some(Yaml::List(constants)));
    let promotion = part.below("resource_to_telemetry_conversion");
    if promotion.and_then(|promotion| conversion.flag(promotion, "enabled")) == Some(true) {
        out.put_list("resource_attributes", [Text::from("*")]);
    }
    if conversion.flag(part, "without_scope_info") == Some(true) {
        let mut rule = Map::default();
        rule.put("regex", Yaml::text("otel_scope_.*"));
        rule.put("action", Yaml::word("labeldrop"));
        out.extend("write_relabel", vec![rule.into()]);
    }
    let strategy = conversion.plain(part, "translation_strategy");
    let has_suffixes = conversion.flag(part, "add_metric_suffixes") != Some(false);
    if strategy.map_or(!has_suffixes, |name| name != "UnderscoreEscapingWithSuffixes") {
        let what = "names of metrics always get underscores, and suffixes for their unit and type";
        conversion.lost(part, part.at, what, "rename them in `write_relabel`, or change the queries");
    }
    let irrelevant = [("enable_open_metrics", "is always enabled"), ("sending_queue", "is not needed")];
    conversion.finish(part, &irrelevant);
    out
}

/// Returns the rule that removes a constant label from `target_info`, which the Collector did not give it.
fn omit(label: &str) -> Yaml {
    let mut rule = crate::features::relabel::replace(Some("__name__"), label, Some(Yaml::text("")));
    rule.put("regex", Yaml::text("target_info"));
    rule.into()
}

/// Reports the default labels that the exporter `loki` omitted.
fn default_labels(conversion: &mut Conversion, part: SourceSection<'_>) {
    for name in ["exporter", "job", "instance", "level"] {
        if conversion.flag(part, name) == Some(false) {
            let what = format!("streams still get the label `{name}`");
            conversion.changed(part, what, "check queries that group by all labels");
        }
    }
}

pub(super) fn add_destination(conversion: &mut Conversion, part: SourceSection<'_>, mut to: Destination) {
    to.section.note(part.id);
    conversion.add_destination(part, to);
}

/// Converts the extension that `auth.authenticator` refers to.
fn credentials(conversion: &mut Conversion, auth: SourceSection<'_>, root: SourceSection<'_>, out: &mut Map) {
    let Some(name) = conversion.plain(auth, "authenticator") else { return };
    let Some(extension) = root.below("extensions").and_then(|all| all.below(&name)) else {
        return conversion.lost(
            auth,
            auth.at,
            format!("the extension `{name}` does not exist"),
            "add the credentials manually",
        );
    };
    let id = format!("extensions.{name}");
    let extension = SourceSection { id: &id, ..extension };
    match kind(&name) {
        "basicauth" => {
            if let Some(client) = extension.below("client_auth") {
                conversion.put_text(client, "username", out.at(&["basic"]), "user");
                conversion.put_secret(client, "password", out.at(&["basic"]), "password");
            }
        }
        "bearertokenauth" => {
            access::put_bearer(conversion, extension, out);
            conversion.finish(extension, &[]);
        }
        "headers_setter" => {
            for one in extension.each("headers") {
                access::put_set_header(conversion, one, out);
            }
        }
        "azureauth" | "azure_auth" => crate::features::azure::put_extension(conversion, extension, out),
        "oauth2client" => {
            out.put("oauth2", access::oauth2(conversion, extension));
            conversion.finish(extension, &[("timeout", "is not needed"), ("expiry_buffer", "is not needed")]);
        }
        other => conversion.lose(
            extension,
            format!("the authenticator `{other}` is not supported"),
            "configure `oauth2`, `bearer_file` or `headers` manually",
        ),
    }
}
