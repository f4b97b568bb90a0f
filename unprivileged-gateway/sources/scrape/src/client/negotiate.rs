//! Negotiates the exposition format with a target.

use super::FetchError;
use discovery::Protocol;
use metrics::scrape::{FailureReason, Format};
use model::names::Names;
use std::borrow::Cow;
use std::sync::LazyLock;

/// All supported formats, best first.
const ALL: [Protocol; 5] =
    [Protocol::Protobuf, Protocol::OpenMetrics1, Protocol::OpenMetrics0, Protocol::Text1, Protocol::Text0];
/// The `q` value of the first format, in tenths. Each further format gets one tenth less.
const FIRST_TENTHS: usize = 6;

/// Returns the `Accept` header. Without `protocols`, all text formats are accepted, and protobuf only with
/// `native_histograms`.
pub fn accept(protocols: &[Protocol], native_histograms: bool, names: Names) -> Cow<'static, str> {
    const NAMES: [Names; 4] = [Names::Underscores, Names::Utf8, Names::Dots, Names::Values];
    static DEFAULT_HEADERS: LazyLock<[[String; 2]; 4]> =
        LazyLock::new(|| NAMES.map(|names| [ranges(&ALL[1..], names), ranges(&ALL, names)]));
    match NAMES.iter().position(|known| *known == names).filter(|_| protocols.is_empty()) {
        Some(at) => Cow::Borrowed(&DEFAULT_HEADERS[at][usize::from(native_histograms)]),
        None => Cow::Owned(ranges(protocols, names)),
    }
}

fn ranges(protocols: &[Protocol], names: Names) -> String {
    let media = protocols.iter().map(|protocol| media_type(*protocol, names)).chain(["*/*".to_owned()]);
    let ranges = media.enumerate().map(|(at, media)| format!("{media};q=0.{}", FIRST_TENTHS.saturating_sub(at).max(1)));
    ranges.collect::<Vec<_>>().join(",")
}

fn media_type(protocol: Protocol, names: Names) -> String {
    let (media, has_escaping) = match protocol {
        // Go's client library escapes with underscores unless the chosen format has another `escaping` parameter.
        Protocol::Protobuf => (
            "application/vnd.google.protobuf;proto=io.prometheus.client.MetricFamily;encoding=delimited",
            names != Names::Underscores,
        ),
        Protocol::OpenMetrics1 => ("application/openmetrics-text;version=1.0.0", true),
        Protocol::OpenMetrics0 => ("application/openmetrics-text;version=0.0.1", false),
        Protocol::Text1 => ("text/plain;version=1.0.0", true),
        Protocol::Text0 => ("text/plain;version=0.0.4", false),
    };
    if has_escaping { format!("{media};escaping={}", names.parameter()) } else { media.to_owned() }
}

/// Returns the format for `Content-Type`, or else the job's fallback. Fails if the type is unknown and there is no
/// fallback.
pub fn format(content_type: &str, fallback: Option<Protocol>) -> Result<Format, FetchError> {
    let mut parts = content_type.split(';').map(|part| part.trim().to_ascii_lowercase());
    let media = parts.next().unwrap_or_default();
    let parameters: Vec<String> = parts.collect();
    let is_absent_or = |name: &str, value: &str| {
        let mut pairs = parameters.iter().filter_map(|parameter| parameter.split_once('='));
        pairs.all(|(n, v)| n.trim() != name || v.trim().trim_matches('"') == value)
    };
    match media.as_str() {
        "application/openmetrics-text" => return Ok(Format::OpenMetrics),
        "text/plain" => return Ok(Format::Text),
        "application/vnd.google.protobuf"
            if is_absent_or("proto", "io.prometheus.client.metricfamily") && is_absent_or("encoding", "delimited") =>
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
            let text = format!(
                "the content type {shown:?} is not a supported exposition format, and the job has no fallback protocol"
            );
            Err(FetchError::new(FailureReason::ContentType, text))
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
        assert_eq!(accept(&[], true, Names::Underscores), native);
        let text = "application/openmetrics-text;version=1.0.0;escaping=underscores;q=0.6,application/openmetrics-text;version=0.0.1;q=0.5,\
            text/plain;version=1.0.0;escaping=underscores;q=0.4,text/plain;version=0.0.4;q=0.3,*/*;q=0.2";
        assert_eq!(accept(&[], false, Names::Underscores), text);
        assert_eq!(accept(&[Protocol::Text0], true, Names::Utf8), "text/plain;version=0.0.4;q=0.6,*/*;q=0.5");
        let utf8 = native.replace("underscores", "allow-utf-8").replace("delimited", "delimited;escaping=allow-utf-8");
        assert_eq!(accept(&[], true, Names::Utf8), utf8);
    }

    #[test]
    fn content_type_selects_the_parser_and_another_protobuf_encoding_does_not() {
        let protobuf = "application/vnd.google.protobuf; proto=io.prometheus.client.MetricFamily; encoding=delimited";
        let text = Some(Protocol::Text0);
        assert_eq!(format(protobuf, None), Ok(Format::Protobuf));
        assert_eq!(format("application/vnd.google.protobuf", text), Ok(Format::Protobuf));
        assert_eq!(format("application/vnd.google.protobuf; encoding=text", text), Ok(Format::Text));
        assert_eq!(format("Application/OpenMetrics-Text; version=1.0.0; charset=utf-8", None), Ok(Format::OpenMetrics));
        assert_eq!(format("text/plain; version=0.0.4", None), Ok(Format::Text));
        assert_eq!(format("text/html", text), Ok(Format::Text));
        assert_eq!(format("", Some(Protocol::Protobuf)), Ok(Format::Protobuf));
        assert!(format("", None).is_err_and(|fault| fault.reason == FailureReason::ContentType));
    }
}
