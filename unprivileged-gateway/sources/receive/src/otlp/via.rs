//! Detects from the headers of a request whether a proxy or a collector sent it.
//!
//! The client's address in a forwarding header is not used: it may belong to another network with the same addresses.

use crate::listener::numbers::ConnectionNumber;
use http::{HeaderMap, Request};
use pods::hop::Via;

/// The prefixes of the SDKs' user agents.
const SDK: [&str; 2] = ["OTel-OTLP-Exporter", "OTel OTLP Exporter"];
/// The prefixes of the collectors' user agents, which are compared case-insensitively.
const COLLECTORS: [&str; 7] =
    ["opentelemetry collector", "otelcol", "alloy/", "grafanaagent/", "vector/", "fluent-bit", "bulkhead/"];
/// Every distribution of the OpenTelemetry Collector writes `DESCRIPTION/VERSION (OS/ARCH)`.
const PLATFORMS: [&str; 2] = [" (linux/", " (windows/"];

pub(super) fn of(headers: &HeaderMap) -> Via {
    let mut is_proxied = false;
    let mut is_collector = false;
    for (name, value) in headers {
        match name.as_str() {
            "forwarded"
            | "via"
            | "x-forwarded-for"
            | "x-forwarded-host"
            | "x-forwarded-client-cert"
            | "x-original-forwarded-for"
            | "x-real-ip"
            | "x-client-ip"
            | "x-envoy-external-address"
            | "true-client-ip"
            | "cf-connecting-ip" => return Via::Forwarded,
            // The sending pod's own sidecar adds this too.
            "x-forwarded-proto" => is_proxied = true,
            "user-agent" => is_collector |= value.to_str().is_ok_and(is_collector_agent),
            _ => {}
        }
    }
    match (is_collector, is_proxied) {
        (true, _) => Via::Collector,
        (false, true) => Via::Proxy,
        (false, false) => Via::Direct,
    }
}

/// Returns the number of the request's connection, if the process at its other end has produced the data itself.
pub(super) fn own_connection<B>(request: &Request<B>, via: Via) -> Option<u64> {
    if via != Via::Direct {
        return None;
    }
    request.extensions().get::<ConnectionNumber>().map(|number| number.0)
}

fn is_collector_agent(agent: &str) -> bool {
    let begins_with = |name: &&str| agent.get(..name.len()).is_some_and(|start| start.eq_ignore_ascii_case(name));
    !SDK.iter().any(begins_with)
        && (COLLECTORS.iter().any(begins_with) || PLATFORMS.iter().any(|platform| agent.contains(platform)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_show_proxies_and_collectors() {
        let table: [(&[(&str, &str)], Via); 10] = [
            (&[], Via::Direct),
            (&[("user-agent", "OTel-OTLP-Exporter-Java/1.40.0")], Via::Direct),
            (&[("user-agent", "grpc-python/1.66.0 grpc-c/43.0.0 (linux; chttp2)")], Via::Direct),
            (&[("user-agent", "OpenTelemetry Collector Contrib/0.110.0")], Via::Collector),
            (&[("user-agent", "Our own distribution/1.0 (linux/arm64) grpc-go/1.66.0")], Via::Collector),
            (&[("x-forwarded-proto", "http"), ("user-agent", "Alloy/v1.4.0")], Via::Collector),
            (&[("x-forwarded-proto", "http")], Via::Proxy),
            (&[("user-agent", "Alloy/v1.4.0"), ("x-forwarded-for", "")], Via::Forwarded),
            (&[("forwarded", "for=192.0.2.17")], Via::Forwarded),
            (&[("via", "1.1 proxy")], Via::Forwarded),
        ];
        for (pairs, expected) in table {
            let headers = pairs.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect();
            assert_eq!(of(&headers), expected, "{pairs:?}");
        }
    }
}
