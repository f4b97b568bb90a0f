//! Converts Alloy's `prometheus.receive_http` and the Collector's `prometheusremotewrite` receiver to
//! `receive.remote_write`.
//!
//! The address stays, and the listener serves the paths of both programs, so the senders need no change.

use crate::conversion::{Conversion, SourceSection};
use crate::features::listener;
use crate::features::listener::FindAuth;
use crate::graph::SourceKind;
use crate::yaml_output::Map;

pub(crate) fn alloy(conversion: &mut Conversion, part: SourceSection<'_>) {
    let out = listener::alloy(conversion, part);
    put(conversion, part, out);
}

pub(crate) fn collector(conversion: &mut Conversion, part: SourceSection<'_>, find: FindAuth<'_>) {
    let out = listener::collector(conversion, part, "localhost:9090", "receive.remote_write", find);
    put(conversion, part, out);
}

fn put(conversion: &mut Conversion, part: SourceSection<'_>, mut out: Map) {
    conversion.finish(part, &listener::IRRELEVANT);
    if conversion.graph.sources.has(SourceKind::RemoteWrite) {
        let what = "there is only one `receive.remote_write`, and an earlier component uses it";
        return conversion.lost(part, part.at, what, "point its senders at the port of the first receiver");
    }
    listener::put_default_auth(&mut out);
    conversion.add_source(part, SourceKind::RemoteWrite, out);
}

#[cfg(test)]
mod tests {
    use crate::{Converted, Input, SourceFormat, convert};

    /// Returns the result, and its YAML without spaces and quotes.
    fn converted(from: SourceFormat, text: &str) -> (Converted, String) {
        let result =
            convert(from, vec![Input { name: "in".into(), text: text.into() }]).unwrap_or_else(|e| panic!("{e}"));
        let yaml = result.yaml.replace([' ', '"', '\''], "");
        (result, yaml)
    }

    #[test]
    fn alloys_listener_keeps_its_address() {
        for (http, listen) in [
            ("", "listen:0.0.0.0:8080"),
            ("http {\n listen_address = \"::1\"\n listen_port = 9999\n conn_limit = 0\n}", "listen:[::1]:9999"),
        ] {
            let text = format!(
                "prometheus.receive_http \"in\" {{\n{http}\nforward_to = [prometheus.remote_write.out.receiver]\n}}\n\
                 prometheus.remote_write \"out\" {{\nendpoint {{\nurl = \"http://mimir/api/v1/push\"\n}}\n}}\n"
            );
            let (result, yaml) = converted(SourceFormat::Alloy, &text);
            assert!(result.losses.is_empty(), "{:?}", result.losses);
            assert!(yaml.contains(listen) && yaml.contains("auth:none") && !yaml.contains("max_conn"), "{yaml}");
        }
    }

    #[test]
    fn the_collectors_receiver_keeps_its_address_and_is_never_opened_by_a_lost_authenticator() {
        let text = "receivers: { prometheusremotewrite: { auth: { authenticator: oidc } } }\n\
                    exporters: { prometheusremotewrite: { endpoint: 'http://mimir/api/v1/push' } }\n\
                    service: { pipelines: { metrics: { receivers: [ prometheusremotewrite ], \
                    exporters: [ prometheusremotewrite ] } } }\n";
        let (result, yaml) = converted(SourceFormat::Otelcol, text);
        assert!(yaml.contains("listen:127.0.0.1:9090") && yaml.contains("bearer_file"), "{yaml}");
        assert!(result.report.contains("receive.remote_write.auth.bearer_file"), "{}", result.report);
    }
}
