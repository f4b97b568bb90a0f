//! Classifies the responses of a remote-write receiver.

use crate::evidence::Failure;
use crate::response::retry_after;
use http::HeaderMap;
use model::remote_write::{ItemCounts, Protocol};
use net::http::{Reply, one_line};
use std::time::Duration;

/// Reason of a request that is over the receiver's limit.
pub(super) const TOO_LARGE: &str = "too_large";

/// One answer.
#[derive(Debug)]
pub(super) enum Response {
    Accepted,
    Rejected(Rejection),
    Failed(Failed),
}

/// The data is wrong for this receiver: sending it again unchanged does not help.
#[derive(Clone, Debug)]
pub(super) struct Rejection {
    pub(super) reason: &'static str,
    pub(super) text: String,
    /// The receiver reports that it has kept no sample of the request.
    pub(super) is_whole: bool,
}

/// A failure that does not mention the data.
#[derive(Clone, Debug)]
pub(super) struct Failed {
    pub(super) failure: Failure,
    /// The time that the receiver named.
    pub(super) after: Option<Duration>,
    pub(super) text: String,
}

/// `tally`: of the request.
pub(super) fn classify(reply: Result<Reply, String>, protocol: Protocol, tally: ItemCounts) -> Response {
    let failed = |failure, after, text| Response::Failed(Failed { failure, after, text });
    let Reply { status, headers, body } = match reply {
        Ok(reply) => reply,
        Err(text) => return failed(Failure::Unavailable, None, text),
    };
    let text = format!("HTTP {status}: {}", one_line(&body));
    let written = written(&headers);
    let rejected = |reason, text, is_whole| Response::Rejected(Rejection { reason, text, is_whole });
    let about_sample = if status < 300 { None } else { reason_of_sample(&text) };
    match status {
        200..=299 if protocol == Protocol::Two && tally.items() > 0 && written.is_none() => {
            let text =
                format!("HTTP {status} without the headers of protocol 2: it speaks 1 only; write `protocol: 1`");
            failed(Failure::Unclear, None, text)
        }
        200..=299 => Response::Accepted,
        413 => rejected(TOO_LARGE, text, false),
        // Prometheus 2.42 answers 500 to a sample that is too old for its window.
        _ if about_sample.is_some() => rejected(about_sample.unwrap_or("refused"), text, written == Some(0)),
        429 => failed(Failure::Limited, retry_after(&headers), text),
        408 | 425 | 502..=504 => failed(Failure::Unavailable, retry_after(&headers), text),
        // A wrong setting, not wrong data: it waits until the operator fixes the setting.
        401 | 403..=407 | 415 | 421 => failed(Failure::Unclear, retry_after(&headers), text),
        400..=499 => rejected(reason(&text), text, written == Some(0)),
        _ => failed(Failure::Unclear, retry_after(&headers), text),
    }
}

/// Samples and histograms that a receiver of protocol 2 reports it has stored. None: it reports nothing.
fn written(headers: &HeaderMap) -> Option<u64> {
    let number = |what: &str| {
        let name = format!("x-prometheus-remote-write-{what}-written");
        headers.get(name)?.to_str().ok()?.trim().parse::<u64>().ok()
    };
    match (number("samples"), number("histograms")) {
        (None, None) => None,
        (samples, histograms) => Some(samples.unwrap_or(0) + histograms.unwrap_or(0)),
    }
}

/// The reason in an error text of Prometheus, Mimir or Thanos about a sample: a rejection whatever the status.
fn reason_of_sample(text: &str) -> Option<&'static str> {
    const KNOWN: [(&str, &[&str]); 4] = [
        ("out_of_order", &["out of order sample", "too old sample", "sample-out-of-order", "sample-timestamp-too-old"]),
        ("duplicate_timestamp", &["duplicate sample for timestamp", "sample-duplicate-timestamp"]),
        ("out_of_bounds", &["out of bounds", "too far in the future", "too-far-in-future"]),
        // Prometheus before 2.46, with 500.
        ("native_histograms_disabled", &["native histograms are disabled"]),
    ];
    let text = text.to_ascii_lowercase();
    KNOWN.into_iter().find(|(_, phrases)| phrases.iter().any(|phrase| text.contains(phrase))).map(|(reason, _)| reason)
}

/// A reason for any other text with a status that means that the data is wrong.
fn reason(text: &str) -> &'static str {
    let text = text.to_ascii_lowercase();
    let mentions = |phrases: &[&str]| phrases.iter().any(|phrase| text.contains(phrase));
    match () {
        () if mentions(&["out of order", "out-of-order", "too old", "too-old"]) => "out_of_order",
        () if mentions(&["duplicate-timestamp", "duplicate timestamp"]) => "duplicate_timestamp",
        () => "refused",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(status: u16, headers: &[(&'static str, &str)], body: &str, protocol: Protocol) -> String {
        let headers =
            headers.iter().map(|(n, v)| ((*n).parse().expect("a name"), v.parse().expect("a value"))).collect();
        let tally = ItemCounts { samples: 5, ..ItemCounts::default() };
        match classify(Ok(Reply { status, headers, body: body.into() }), protocol, tally) {
            Response::Accepted => "accepted".into(),
            Response::Rejected(Rejection { reason, is_whole, .. }) => format!("{reason} {is_whole}"),
            Response::Failed(Failed { failure, after, .. }) => format!("{failure:?} {:?}", after.map(|a| a.as_secs())),
        }
    }

    #[test]
    fn wrong_data_is_rejected_and_everything_else_waits() {
        let one = |status, body| answer(status, &[], body, Protocol::One);
        assert_eq!(one(204, ""), "accepted");
        assert_eq!(one(409, "conflict"), "refused false");
        assert_eq!(one(413, ""), "too_large false");
        for status in [301, 401, 403, 404, 415, 500] {
            assert_eq!(one(status, ""), "Unclear None", "{status}");
        }
        for status in [408, 502, 503, 504] {
            assert_eq!(one(status, ""), "Unavailable None", "{status}");
        }
        assert_eq!(answer(429, &[("retry-after", "7")], "", Protocol::One), "Limited Some(7)");
    }

    #[test]
    fn an_error_about_a_sample_is_a_rejection_whatever_the_status() {
        // As Prometheus 2.42 and 3.14 and Mimir word it.
        let texts = [
            ("out of order sample\n", "out_of_order"),
            ("too old sample\n", "out_of_order"),
            (
                "duplicate sample for timestamp 1798130020718; overrides not allowed: existing 1, new value 7\n",
                "duplicate_timestamp",
            ),
            ("out of bounds\n", "out_of_bounds"),
            ("out of bounds: timestamp is too far in the future\n", "out_of_bounds"),
            (
                "failed pushing to ingester: the sample has been rejected because its timestamp is too old (err-mimir-sample-timestamp-too-old)",
                "out_of_order",
            ),
            ("native histograms are disabled\n", "native_histograms_disabled"),
        ];
        for (text, reason) in texts {
            for status in [400, 409, 422, 429, 500, 503] {
                assert_eq!(answer(status, &[], text, Protocol::One), format!("{reason} false"), "{status} {text}");
            }
        }
        assert_eq!(answer(500, &[], "the index is too old", Protocol::One), "Unclear None", "no word of a sample");
    }

    #[test]
    fn a_receiver_of_protocol_2_reports_what_it_has_written() {
        let some = [("x-prometheus-remote-write-samples-written", "3")];
        let none = [("x-prometheus-remote-write-samples-written", "0")];
        assert_eq!(answer(204, &some, "", Protocol::Two), "accepted");
        assert_eq!(answer(204, &[], "", Protocol::Two), "Unclear None", "it took something it did not understand");
        assert_eq!(answer(400, &some, "out of order", Protocol::Two), "out_of_order false");
        assert_eq!(answer(400, &none, "out of order", Protocol::Two), "out_of_order true");
    }
}
