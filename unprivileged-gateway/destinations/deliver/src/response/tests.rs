//! Tests the interpretation of responses. `recorded.jsonl` has each distinct response recorded from real servers.

use super::known::{self, Effect, Known};
use super::{Failure, Invalid, Meaning, Reply, Response, SecretMask, retry_after};
use crate::http_protocol::HttpProtocol;
use crate::kinds::otlp::protocol::OtlpHttp;
use crate::kinds::{loki, pyroscope};
use crate::push::Push;
use config::Compression;
use metrics::remote_write::Protocol;
use model::wire::put_bytes;

const OTLP: OtlpHttp = OtlpHttp { signal: model::signal::Signal::Logs, compression: Compression::None };

/// A protocol with the name of its API in the recordings.
struct Backend(&'static str, Box<dyn HttpProtocol>);

fn backends() -> [Backend; 4] {
    [
        Backend("loki", Box::new(loki::PushApi)),
        Backend("otlp", Box::new(OTLP)),
        Backend("pyroscope", Box::<pyroscope::PushApi>::default()),
        Backend("remote_write_1", Box::new(Protocol::One)),
    ]
}

impl Backend {
    fn response(&self, reply: &Reply, items: u64, success_texts: &[String]) -> Response {
        self.1.response(reply, items, success_texts)
    }
}

fn reply(status: u16, headers: &[(&str, &str)], body: impl AsRef<[u8]>) -> Reply {
    let headers = headers.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect();
    Reply { status, headers, body: body.as_ref().to_vec() }
}

fn field(number: u32, content: &[u8]) -> Vec<u8> {
    let mut message = Vec::new();
    put_bytes(&mut message, number, content);
    message
}

/// Returns a push of one entry with structured metadata.
fn loki_push() -> Push {
    let entry = [field(2, b"line"), field(3, &[field(1, b"k"), field(2, b"v")].concat())].concat();
    let raw = field(1, &[field(1, b"{app=\"a\"}"), field(2, &entry)].concat());
    let body = snap::raw::Encoder::new().compress_vec(&raw).unwrap();
    Push::loki(logs::loki::Push { body, entries: 1, raw_bytes: raw.len(), streams: Vec::new() }, false, 0..1)
}

fn means(backend: &Backend, reply: &Reply) -> String {
    let response = backend.response(reply, 1, &[]);
    let named = (backend.0 == "loki").then(|| loki::named_entries(&loki_push(), &response, "node"));
    match (named.flatten(), response.meaning) {
        (Some(named), _) => format!("named: {}", named[0].reason),
        (None, Meaning::Success) => "stored".into(),
        (None, Meaning::Invalid(reason)) => format!("invalid: {reason}"),
        (None, Meaning::Failed(failure)) => format!("waits: {failure:?}"),
    }
}

fn text(reply: &Reply) -> String {
    let mut response = loki::PushApi.response(reply, 1, &[]);
    let mut mask = SecretMask::default();
    mask.add("hunter2hunter2");
    response.describe("http://loki/push?token=t", &mask);
    response.text
}

#[test]
fn every_recorded_response_has_its_meaning() {
    for line in include_str!("recorded.jsonl").lines() {
        let recorded: serde_json::Value = serde_json::from_str(line).unwrap();
        let [loki, otlp, pyroscope, remote_write] = backends();
        let status = recorded["status"].as_u64().unwrap() as u16;
        let mut body = recorded["body"].as_str().unwrap().into();
        let backend = match recorded["api"].as_str().unwrap() {
            "loki" => loki,
            "otlp" => otlp,
            "pyroscope" => pyroscope,
            "remote_write_1" => remote_write,
            _ => Backend("remote_write_2", Box::new(Protocol::Two)),
        };
        if backend.0 == "otlp" && status >= 400 {
            body = field(2, recorded["body"].as_str().unwrap().as_bytes());
        }
        let headers = recorded["headers"].as_object().unwrap().iter();
        let headers: Vec<_> = headers.map(|(name, value)| (&name[..], value.as_str().unwrap())).collect();
        assert_eq!(means(&backend, &reply(status, &headers, body)), recorded["means"], "{line}");
    }
}

#[test]
fn no_status_blames_a_record_without_a_known_phrase() {
    let texts = ["", "unsupported path requested: \"/x\"", "<html><title>out of order sample</title></html>"];
    for (backend, status) in backends().iter().flat_map(|backend| (300..600).map(move |status| (backend, status))) {
        for text in texts {
            assert!(means(backend, &reply(status, &[], text)).starts_with("waits"), "{status} {text}");
        }
    }
    let crashed = reply(500, &[], "panic: index out of bounds");
    assert_eq!(means(&Backend("remote_write_1", Box::new(Protocol::One)), &crashed), "waits: ServerError");
}

#[test]
fn a_web_page_is_not_a_success_but_a_short_text_is() {
    let html = [("content-type", "text/html; charset=utf-8")];
    let pages = [
        reply(200, &html, "<!DOCTYPE html><title>Sign in</title>"),
        reply(200, &[], "\u{feff}\n <HTML><body>Maintenance</body></HTML>\n"),
        reply(202, &html, "Please sign in to continue."),
    ];
    let successes = [reply(200, &html, ""), reply(200, &html, "OK"), reply(200, &[], "{\"status\":\"ok\"}")];
    for backend in &backends() {
        for page in &pages {
            assert_eq!(means(backend, page), "waits: Refused");
        }
        for success in &successes {
            assert_eq!(means(backend, success), "stored");
        }
    }
}

#[test]
fn only_a_usual_or_a_listed_body_confirms_a_request() {
    let usual = ["", "\n", "OK", "Ok.", "\"OK\"", "true", "{}", "{\"ok\":1}", "{\"requestId\":\"a1\"}"];
    let detailed = [r#"{"code":200,"status":"success","errors":[]}"#, r#"{"partialSuccess":{}}"#];
    let foreign = ["Welcome to the default backend", "not ok", "[]", "\u{8}\u{1}", r#"{"hello":"world"}"#];
    let errors = [r#"{"status":"error"}"#, r#"{"ok":false}"#, r#"{"code":200,"errors":["quota"]}"#, r#"{"code":401}"#];
    for backend in &backends() {
        for body in usual.into_iter().chain(detailed) {
            assert_eq!(means(backend, &reply(200, &[], body)), "stored", "{body}");
        }
        for body in foreign.into_iter().chain(errors) {
            assert_eq!(means(backend, &reply(200, &[], body)), "waits: Refused", "{body}");
        }
        assert_eq!(means(backend, &reply(207, &[], "")), "waits: Refused");
        let is_success =
            |status, body| backend.response(&reply(status, &[], body), 1, &["queued".into()]).is_plain_success();
        assert!(is_success(202, "queued as 17") && is_success(207, "all queued"));
        assert!(!is_success(200, "Welcome") && !is_success(500, "not queued"));
        assert!(backend.0 != "loki" || !is_success(260, "blocked, not queued"));
    }
}

#[test]
fn a_partial_success_in_json_counts_the_rejected_records() {
    let body = r#"{"partialSuccess":{"rejectedSpans":"3","errorMessage":"too old"}}"#;
    let response = OTLP.response(&reply(200, &[], body), 8, &[]);
    assert_eq!((response.rejected, response.message.as_str()), (3, "too old"));
}

#[test]
fn a_phrase_of_a_proxy_or_in_a_copy_of_the_request_rejects_no_record() {
    let texts = [(403, "client address out of bounds"), (400, "client address out of bounds"), (403, "out of bounds")];
    for backend in &backends() {
        for (status, text) in texts.into_iter().chain([(400, "bad request: \n\u{12}out of order sample")]) {
            assert_eq!(means(backend, &reply(status, &[], text)), "waits: Refused", "{text}");
        }
    }
}

#[test]
fn protocol_2_needs_written_samples() {
    let backend = Backend("remote_write_2", Box::new(Protocol::Two));
    let header = "x-prometheus-remote-write-samples-written";
    let replies = [reply(204, &[(header, "1")], ""), reply(204, &[(header, "0")], ""), reply(204, &[], "")];
    assert_eq!(replies.map(|reply| means(&backend, &reply)), ["stored", "waits: Refused", "waits: Refused"]);
}

#[test]
fn a_long_partial_success_counts_the_rejected_records() {
    let body = field(1, &[&[0x08, 3][..], &field(2, &[b'x'; 70_000])].concat());
    let response = OTLP.response(&reply(200, &[], body), 8, &[]);
    assert_eq!((response.meaning, response.rejected), (Meaning::Success, 3));
}

#[test]
fn the_text_has_the_status_the_url_and_the_message_but_no_secret() {
    let from = "from http://loki/push?token=(secret)";
    let page = "<html>\r\n<head><title>400 The plain\n HTTP request</title></head><body>nginx</body></html>";
    assert_eq!(text(&reply(400, &[], page)), format!("HTTP 400 {from}: 400 The plain HTTP request"));
    let of_proxy = reply(503, &[("content-type", "text/html")], format!("through the proxy http://squid: {page}"));
    assert_eq!(text(&of_proxy), format!("HTTP 503 {from}: through the proxy http://squid: 400 The plain HTTP request"));
    assert_eq!(text(&reply(401, &[], "bad hunter2hunter2\x1b[31m")), format!("HTTP 401 {from}: bad (secret) [31m"));
    assert!(text(&reply(308, &[("location", "https://loki/push")], "")).contains("redirected to https://loki/push"));
    assert!(text(&reply(500, &[], "x".repeat(5_000))).len() < 1_100);
}

#[test]
fn retry_after_is_seconds_or_a_date() {
    let now = httpdate::parse_http_date("Sat, 26 Dec 2026 10:00:00 GMT").unwrap();
    let seconds =
        |value| retry_after(&reply(503, &[("retry-after", value)], "").headers, now).map(|after| after.as_secs());
    assert_eq!(["7", "Sat, 26 Dec 2026 10:01:00 GMT", "soon"].map(seconds), [Some(7), Some(60), None]);
}

fn protocol_of(backend: known::Backend) -> Box<dyn HttpProtocol> {
    match backend {
        known::Backend::Mimir | known::Backend::Prometheus => Box::new(Protocol::Two),
        known::Backend::Loki => Box::new(loki::PushApi),
        known::Backend::LokiOtlp | known::Backend::Tempo => Box::new(OTLP),
        known::Backend::Pyroscope => Box::<pyroscope::PushApi>::default(),
    }
}

#[test]
fn every_documented_response_has_its_effect_and_shows_its_cure() {
    for (known, phrase) in known::KNOWN.iter().flat_map(|known| known.phrases.iter().map(move |it| (known, it))) {
        for status in [*known.statuses.start(), *known.statuses.end()] {
            let body = format!(
                "user=a{} (see the manual)",
                if phrase.starts_with(':') { "" } else { ": " }.to_owned() + phrase
            );
            let mut response = protocol_of(known.backend).response(&reply(status, &[], body), 1, &[]);
            let found = response.known.unwrap_or_else(|| panic!("{status} {phrase} is not recognised"));
            assert_eq!((found.effect, found.cure), (known.effect, known.cure), "{status} {phrase} matches {found:?}");
            assert!(known.meaning().is_none_or(|meaning| meaning == response.meaning), "{status} {phrase}");

            response.describe("http://backend", &SecretMask::default());
            assert!(response.text.contains(known.cure), "{}", response.text);
        }
    }
}

#[test]
fn an_error_of_protocol_2_says_whether_the_rest_is_stored() {
    let is_rest_stored = |written| {
        let reply = reply(400, &[("x-prometheus-remote-write-samples-written", written)], "out of order sample");
        Protocol::Two.response(&reply, 9, &[]).invalid.is_rest_stored
    };
    assert_eq!(["0", "8"].map(is_rest_stored), [false, true]);
}

/// Returns what becomes of the other records of the request, and what the gateway does.
fn in_words(effect: Effect) -> (&'static str, String) {
    match effect {
        Effect::Confirmed => ("sent by the elected replica", "counts the request as sent".into()),
        Effect::Named => ("stored", "handles [the named entries](../guides/backends.md#loki)".into()),
        Effect::Invalid(_, Invalid { cause: retry::Cause::Extras, .. }) => {
            ("may be stored", "resends only the samples".into())
        }
        Effect::Invalid(reason, Invalid { is_rest_stored, .. }) => (
            if is_rest_stored { "stored" } else { "may be lost" },
            format!("quarantines as `{reason}` or `unconfirmed`"),
        ),
        Effect::Fails(Failure::TooLarge) | Effect::Waits(Failure::TooLarge) => {
            ("not stored", "sends smaller requests".into())
        }
        Effect::Usual | Effect::Fails(_) => ("not stored", "retries".into()),
        Effect::Waits(_) => ("not stored", "retries, and suspects no record".into()),
    }
}

#[test]
fn the_manual_lists_the_documented_responses() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/reference/backend-responses.md");
    let page = std::fs::read_to_string(path).expect("the page should exist");
    let mut expected = page.split("\n## ").next().unwrap_or_default().to_owned();

    for rows in known::KNOWN.chunk_by(|a, b| a.backend == b.backend) {
        let name = format!("{:?}", rows[0].backend).replace("LokiOtlp", "Loki over OTLP");
        expected += &format!(
            "\n## {name}\n\n| status | text | other records | the gateway | to end it |\n|---|---|---|---|---|\n"
        );
        for Known { statuses, phrases, effect, cure, .. } in rows {
            let status = match (*statuses.start(), *statuses.end()) {
                (400, 599) => "any error".to_owned(),
                (first, last) if first == last => first.to_string(),
                (first, last) => format!("{first} to {last}"),
            };
            let quoted =
                |it: &&str| if it.is_empty() { "any".to_owned() } else { format!("`{}`", it.trim_matches([':', ' '])) };
            let phrases = phrases.iter().map(quoted).collect::<Vec<_>>().join(", ");
            let (others, action) = in_words(*effect);
            expected += &format!("| {status} | {phrases} | {others} | {action} | {cure} |\n");
        }
    }

    if std::env::var_os("BULKHEAD_REGENERATE").is_some() {
        return std::fs::write(path, expected).expect("the page should be writable");
    }
    assert!(page == expected, "{path} is out of date; run with BULKHEAD_REGENERATE=1");
}
