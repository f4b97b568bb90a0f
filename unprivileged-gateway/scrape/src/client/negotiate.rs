//! Content negotiation: which exposition formats are requested, and which one was received.

use super::FetchError;
use discovery::{Protocol, Settings};
use model::scrape::Format;
use std::borrow::Cow;
use std::sync::LazyLock;

/// All supported formats, best first.
const ALL: [Protocol; 5] =
    [Protocol::Protobuf, Protocol::OpenMetrics1, Protocol::OpenMetrics0, Protocol::Text1, Protocol::Text0];
/// The first format's `q` in tenths; each further one has a tenth less.
const FIRST_TENTHS: usize = 6;

/// The header `Accept` of a job's scrapes.
pub fn accept(settings: &Settings) -> Cow<'static, str> {
    static USUAL: LazyLock<[String; 2]> = LazyLock::new(|| [ranges(&ALL[1..]), ranges(&ALL)]);
    match &settings.protocols[..] {
        [] => Cow::Borrowed(&USUAL[usize::from(settings.native_histograms)]),
        protocols => Cow::Owned(ranges(protocols)),
    }
}

fn ranges(protocols: &[Protocol]) -> String {
    let media = protocols.iter().map(|protocol| media_type(*protocol)).chain(["*/*"]);
    let ranges = media.enumerate().map(|(at, media)| format!("{media};q=0.{}", FIRST_TENTHS.saturating_sub(at).max(1)));
    ranges.collect::<Vec<_>>().join(",")
}

const fn media_type(protocol: Protocol) -> &'static str {
    match protocol {
        Protocol::Protobuf => {
            "application/vnd.google.protobuf;proto=io.prometheus.client.MetricFamily;encoding=delimited"
        }
        Protocol::OpenMetrics1 => "application/openmetrics-text;version=1.0.0;escaping=underscores",
        Protocol::OpenMetrics0 => "application/openmetrics-text;version=0.0.1",
        Protocol::Text1 => "text/plain;version=1.0.0;escaping=underscores",
        Protocol::Text0 => "text/plain;version=0.0.4",
    }
}

/// The format from `Content-Type`, or the job's fallback.
///
/// Errors: there is no fallback.
pub fn format(content_type: &str, fallback: Option<Protocol>) -> Result<Format, FetchError> {
    let mut parts = content_type.split(';').map(|part| part.trim().to_ascii_lowercase());
    let media = parts.next().unwrap_or_default();
    let parameters: Vec<String> = parts.collect();
    let is = |name: &str, value: &str| {
        parameters
            .iter()
            .filter_map(|p| p.split_once('='))
            .any(|(n, v)| n.trim() == name && v.trim().trim_matches('"') == value)
    };
    match media.as_str() {
        "application/openmetrics-text" => return Ok(Format::OpenMetrics),
        "text/plain" => return Ok(Format::Text),
        "application/vnd.google.protobuf"
            if is("proto", "io.prometheus.client.metricfamily") && is("encoding", "delimited") =>
        {
            return Ok(Format::Protobuf);
        }
        _ => {}
    }
    match fallback {
        Some(Protocol::Protobuf) => Ok(Format::Protobuf),
        Some(Protocol::OpenMetrics1 | Protocol::OpenMetrics0) => Ok(Format::OpenMetrics),
        Some(Protocol::Text1 | Protocol::Text0) => Ok(Format::Text),
        None => {
            let shown: String = content_type.chars().take(100).collect();
            let text =
                format!("the content type {shown:?} is no form of exposition, and the job has no fallback protocol");
            Err(FetchError::new("content_type", text))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accept_header_equals_that_of_alloy() {
        let native = "application/vnd.google.protobuf;proto=io.prometheus.client.MetricFamily;encoding=delimited;q=0.6,\
            application/openmetrics-text;version=1.0.0;escaping=underscores;q=0.5,application/openmetrics-text;version=0.0.1;q=0.4,\
            text/plain;version=1.0.0;escaping=underscores;q=0.3,text/plain;version=0.0.4;q=0.2,*/*;q=0.1";
        assert_eq!(accept(&Settings::default()), native);
        let text = "application/openmetrics-text;version=1.0.0;escaping=underscores;q=0.6,application/openmetrics-text;version=0.0.1;q=0.5,\
            text/plain;version=1.0.0;escaping=underscores;q=0.4,text/plain;version=0.0.4;q=0.3,*/*;q=0.2";
        assert_eq!(accept(&Settings { native_histograms: false, ..Settings::default() }), text);
        let one = Settings { protocols: vec![Protocol::Text0], ..Settings::default() };
        assert_eq!(accept(&one), "text/plain;version=0.0.4;q=0.6,*/*;q=0.5");
    }

    #[test]
    fn content_type_selects_the_parser_and_incomplete_protobuf_type_does_not() {
        let protobuf = "application/vnd.google.protobuf; proto=io.prometheus.client.MetricFamily; encoding=delimited";
        let text = Some(Protocol::Text0);
        assert_eq!(format(protobuf, None), Ok(Format::Protobuf));
        assert_eq!(format("application/vnd.google.protobuf; encoding=text", text), Ok(Format::Text));
        assert_eq!(format("Application/OpenMetrics-Text; version=1.0.0; charset=utf-8", None), Ok(Format::OpenMetrics));
        assert_eq!(format("text/plain; version=0.0.4", None), Ok(Format::Text));
        assert_eq!(format("text/html", text), Ok(Format::Text));
        assert_eq!(format("", Some(Protocol::Protobuf)), Ok(Format::Protobuf));
        assert!(format("", None).is_err_and(|fault| fault.reason == "content_type"));
    }
}
