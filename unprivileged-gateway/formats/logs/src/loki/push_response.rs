//! Finds the entries that Loki's response to a push refers to, so that only they are sent again or quarantined.
//!
//! The response is untrusted. It is searched for known phrases and label sets, without assuming a structure. A response
//! with neither a known phrase nor a stream of the push refers to no entry, because it may come from a proxy.
//!
//! Limitation: Loki reports only the result of the last stream that each ingester stored. A stream that may be
//! rate-limited therefore needs a separate push.

use super::pushed::{Entry, Pushed};
use std::collections::BTreeSet;

/// The maximum number of streams that are extracted from one message.
pub const STREAMS_MAX: usize = 1_024;

/// Entries of a push that were not stored, for one reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejected {
    /// Loki's name for the reason, as in `loki_discarded_samples_total{reason}`, or `refused` for an unknown message.
    pub reason: &'static str,
    /// The part of the response that refers to these entries.
    pub text: String,
    /// The indices of the entries in the push.
    pub entries: BTreeSet<usize>,
}

/// The reason for entries that are older than their stream accepts. Loki would store them under another label set.
pub const TOO_FAR_BEHIND: &str = "too_far_behind";
/// The reason for entries that exceeded the rate limit of their stream.
pub const STREAM_RATE: &str = "per_stream_rate_limit";
/// The reason for entries that would exceed the limit of active streams.
pub const STREAM_LIMIT: &str = "stream_limit";
/// The reason for entries with structured metadata, if this Loki stores none.
pub const NO_METADATA: &str = "disallowed_structured_metadata";

/// Selects the entries of a stream that a phrase refers to.
#[derive(Clone, Copy)]
enum Selector {
    /// All entries of the stream.
    Stream,
    /// The entries that have structured metadata.
    WithMetadata,
    /// The entries whose timestamp is within the second that follows this marker.
    Second(&'static str),
    /// The entries whose line length, metadata size or metadata count equals the number that follows this marker.
    Line(&'static str),
    PairsBytes(&'static str),
    Pairs(&'static str),
    /// The oldest entries, as many as the message counts.
    Oldest,
    /// The entries from the first listed one to the end, or as many as the message counts if none was stored. Loki
    /// refills the rate limit while it checks entries, so some later ones may be stored. Loki drops those as duplicates
    /// when they are sent again.
    FromListed,
}

/// The phrases of Loki's validation errors, with the reasons in its metrics. The first match is used.
const PHRASES: [(&str, &str, Selector); 16] = [
    ("has timestamp too old", "greater_than_max_sample_age", Selector::Second("too old: ")),
    ("has timestamp too new", "too_far_in_future", Selector::Second("too new: ")),
    ("max entry size", "line_too_long", Selector::Line("with length '")),
    ("includes structured metadata, but this feature is disallowed", NO_METADATA, Selector::WithMetadata),
    ("has structured metadata too large", "structured_metadata_too_large", Selector::PairsBytes("too large: '")),
    ("has too many structured metadata labels", "structured_metadata_too_many", Selector::Pairs("labels: '")),
    ("label names; limit", "max_label_names_per_series", Selector::Stream),
    ("has label name too long", "label_name_too_long", Selector::Stream),
    ("has label value too long", "label_value_too_long", Selector::Stream),
    ("has duplicate label name", "duplicate_label_names", Selector::Stream),
    ("error parsing labels", "invalid_labels", Selector::Stream),
    ("missing required labels", "missing_enforced_labels", Selector::Stream),
    ("er stream rate limit exceeded", STREAM_RATE, Selector::FromListed),
    ("aximum active stream limit exceeded", STREAM_LIMIT, Selector::Stream),
    ("too far behind", TOO_FAR_BEHIND, Selector::Oldest),
    ("out of order", "out_of_order", Selector::Oldest),
];

/// The words with which Loki's messages name a stream.
const INTRODUCTIONS: [&str; 5] = ["stream '{", "stream {", "stream: {", "stream: '{", "labels '{"];

/// Returns the entries that Loki reports it did not store, by reason. If there are any, the others are stored, so
/// `reported` must be the whole response.
pub fn rejected(push: &Pushed, reported: &str) -> Vec<Rejected> {
    let reported = reported.trim();
    // A proxy that repeats the request has its label sets too, but does not introduce them as Loki does.
    let is_introduced = INTRODUCTIONS.iter().any(|words| reported.contains(words));
    let named = if is_introduced { streams(reported) } else { Vec::new() };
    let names_stream = push.streams().any(|(labels, ..)| named.iter().any(|name| name == labels));
    if !names_stream && !PHRASES.iter().any(|(phrase, ..)| reported.contains(phrase)) {
        return Vec::new();
    }
    let mut all: Vec<Rejected> = Vec::new();
    let mut assigned: BTreeSet<usize> = BTreeSet::new();
    for (count, text) in statements(reported) {
        if assigned.len() == push.entries() {
            break;
        }
        let (_, reason, selector) =
            PHRASES.into_iter().find(|(phrase, ..)| text.contains(phrase)).unwrap_or(("", "refused", Selector::Stream));
        // A message without a count refers to the whole stream.
        let ignored = number_after(text, "total ignored: ").and_then(|n| usize::try_from(n).ok()).unwrap_or(usize::MAX);
        let mut entries = BTreeSet::new();
        for (first, stream) in affected_streams(push, text) {
            let is_unassigned = |number: &usize| !assigned.contains(&(first + number));
            let indices = select_entries(
                stream,
                text,
                selector,
                if matches!(selector, Selector::Oldest | Selector::FromListed) { ignored } else { count },
                &is_unassigned,
            );
            entries.extend(indices.into_iter().map(|number| first + number));
        }
        if entries.is_empty() {
            // If the message matches no entry, all remaining entries are rejected.
            entries = (0..push.entries()).filter(|number| !assigned.contains(number)).collect();
        }
        assigned.extend(&entries);
        match all.iter_mut().find(|existing| existing.reason == reason) {
            Some(existing) => existing.entries.extend(entries),
            None if entries.is_empty() => {}
            None => all.push(Rejected { reason, text: text.to_owned(), entries }),
        }
    }
    all
}

/// Returns the streams that a message names, each with the index of its first entry. Returns all streams if it names
/// none that is in the push, or more than are extracted.
fn affected_streams<'a>(push: &'a Pushed, text: &str) -> Vec<(usize, &'a [Entry])> {
    let named = streams(text);
    let all = || push.streams().map(|(labels, first, entries)| (labels, (first, entries)));
    let affected_streams: Vec<_> =
        all().filter(|(labels, _)| named.iter().any(|name| name == labels)).map(|(_, s)| s).collect();
    if affected_streams.is_empty() || named.len() >= STREAMS_MAX {
        all().map(|(_, stream)| stream).collect()
    } else {
        affected_streams
    }
}

/// Returns the stream's entries that a message refers to, by index. Some selectors stop after `count`.
fn select_entries(
    entries: &[Entry],
    text: &str,
    selector: Selector,
    count: usize,
    is_unassigned: &dyn Fn(&usize) -> bool,
) -> Vec<usize> {
    let with = |test: &dyn Fn(&Entry) -> bool| {
        entries
            .iter()
            .enumerate()
            .filter(|(_, e)| test(e))
            .map(|(i, _)| i)
            .filter(is_unassigned)
            .take(count)
            .collect::<Vec<_>>()
    };
    let counted = |marker: &str, of: &dyn Fn(&Entry) -> usize| {
        let number = number_after(text, marker).and_then(|n| usize::try_from(n).ok());
        number.map_or(Vec::new(), |number| with(&|entry| of(entry) == number))
    };
    match selector {
        Selector::Stream => (0..entries.len()).filter(is_unassigned).collect(),
        Selector::WithMetadata => (0..entries.len()).filter(|i| entries[*i].pairs > 0).filter(is_unassigned).collect(),
        Selector::Second(marker) => {
            let second = text.split_once(marker).and_then(|(_, time)| seconds(time));
            second.map_or(Vec::new(), |second| with(&|entry| entry.at / 1_000_000_000 == second))
        }
        Selector::Line(marker) => counted(marker, &|entry| entry.line_bytes),
        Selector::PairsBytes(marker) => counted(marker, &|entry| entry.pairs_bytes),
        Selector::Pairs(marker) => counted(marker, &|entry| entry.pairs),
        Selector::Oldest => {
            let mut by_time: Vec<usize> = (0..entries.len()).collect();
            by_time.sort_by_key(|i| entries[*i].at);
            by_time.truncate(count);
            by_time
        }
        Selector::FromListed => {
            let listed = text.split_once("entry with timestamp ").and_then(|(_, time)| nanoseconds(time));
            let Some(first) = entries.iter().position(|entry| Some(entry.at) == listed) else {
                return (0..entries.len()).collect();
            };
            let is_all = number_after(text, " out of ").is_some_and(|all| all == count as u64);
            (first..entries.len()).take(if is_all { count } else { usize::MAX }).collect()
        }
    }
}

/// Splits a response such as `2 errors like: ...; 1 errors like: ...` into messages with their entry counts.
fn statements(text: &str) -> Vec<(usize, &str)> {
    const LIKE: &str = " errors like: ";
    let counted = |part: &str| {
        let (count, rest) = part.split_at(part.bytes().take_while(u8::is_ascii_digit).count());
        if rest.starts_with(LIKE) { count.parse::<usize>().ok() } else { None }
    };
    let mut starts: Vec<usize> = text.match_indices("; ").map(|(at, _)| at + 2).collect();
    starts.retain(|start| counted(&text[*start..]).is_some());
    starts.insert(0, 0);
    let ends = starts.iter().skip(1).map(|start| start - 2).chain([text.len()]);
    let parts = starts.iter().zip(ends).filter_map(|(start, end)| text.get(*start..end));
    parts
        .map(|part| match counted(part) {
            Some(count) => (count, part.split_once(LIKE).map_or(part, |(_, rest)| rest)),
            None => (1, part),
        })
        .collect()
}

fn number_after(text: &str, marker: &str) -> Option<u64> {
    let (_, rest) = text.split_once(marker)?;
    let digits = rest.bytes().take_while(u8::is_ascii_digit).count();
    rest.get(..digits)?.parse().ok()
}

/// Parses a leading timestamp such as `2026-12-23T10:13:11Z` into Unix seconds.
fn seconds(text: &str) -> Option<u64> {
    Some(nanoseconds(text)? / 1_000_000_000)
}

/// Parses a leading timestamp in UTC, such as `2026-12-23 10:13:11.05 +0000 UTC`, into Unix nanoseconds.
fn nanoseconds(text: &str) -> Option<u64> {
    let time: jiff::civil::DateTime = text.split(['Z', '+']).next()?.trim_end().parse().ok()?;
    jiff::tz::Offset::UTC.to_timestamp(time).ok()?.as_nanosecond().try_into().ok()
}

/// Returns the per-stream limit in bytes per second, if a 429 response states it as in `(limit: 100KB/sec)`.
pub fn stream_rate(body: &str) -> Option<u64> {
    let (_, rest) = body.split_once("er stream rate limit exceeded (limit: ")?;
    let (size, _) = rest.split_once("/sec")?;
    model::foreign_quantity::binary_size(size)
}

/// The labels that Loki adds to a stream and includes in its messages.
const ADDED: [&str; 2] = ["service_name=", "__stream_shard__="];

/// Returns every label set in a response, in order of first appearance.
///
/// Loki adds `service_name` to streams that have none, and a shard label when it splits a busy stream. The shard label
/// is removed, and each stream is listed with and without `service_name`, so that one form matches the pushed labels.
fn streams(body: &str) -> Vec<String> {
    let mut found = Vec::new();
    let mut seen = BTreeSet::new();
    let mut rest = body;
    while let Some(start) = rest.find('{')
        && found.len() < STREAMS_MAX
    {
        rest = &rest[start + 1..];
        let Some((labels, tail)) = label_set(rest) else { continue };
        rest = tail;
        let without = |added: &[&str]| -> Vec<&str> {
            labels.iter().copied().filter(|l| !added.iter().any(|name| l.starts_with(name))).collect()
        };
        for set in [without(&ADDED[1..]), without(&ADDED)] {
            let text = format!("{{{}}}", set.join(", "));
            if !set.is_empty() && seen.insert(text.clone()) {
                found.push(text);
            }
        }
    }
    found
}

/// Parses `name="value", ...}`, and returns the verbatim pairs and the remaining text.
pub(super) fn label_set(text: &str) -> Option<(Vec<&str>, &str)> {
    let mut labels = Vec::new();
    let mut rest = text;
    loop {
        let name = rest.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').filter(|&n| n > 0)?;
        let value = rest.get(name..)?.strip_prefix("=\"")?;
        let end = closing_quote(value)?;
        let (pair, tail) = rest.split_at(name + "=\"".len() + end + 1);
        labels.push(pair);
        match tail.strip_prefix('}') {
            Some(tail) => return Some((labels, tail)),
            None => rest = tail.strip_prefix(',')?.trim_start_matches(' '),
        }
    }
}

/// Returns the position of the quote that ends a Go string.
fn closing_quote(value: &str) -> Option<usize> {
    let mut escaped = false;
    value.bytes().position(|b| {
        let ends = b == b'"' && !escaped;
        escaped = b == b'\\' && !escaped;
        ends
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const PER_STREAM: &str = "entry with timestamp 2026-03-01 14:42:46.119119015 +0000 UTC ignored, reason: 'Per \
        stream rate limit exceeded (limit: 3MB/sec) while attempting to ingest for stream '{app=\"a\\\"}b\", \
        job=\"x\", service_name=\"x\"}' totaling 8238B, consider splitting a stream via additional labels or contact \
        your Loki administrator to see if the limit can be increased',\n\
        user 'fake', total ignored: 1 out of 2 for stream: {app=\"a\\\"}b\", job=\"x\", service_name=\"x\"}";

    #[test]
    fn a_stream_is_listed_with_and_without_the_service_name_that_loki_adds() {
        let listed = ["{app=\"a\\\"}b\", job=\"x\", service_name=\"x\"}", "{app=\"a\\\"}b\", job=\"x\"}"];
        assert_eq!(streams(PER_STREAM), listed);
    }

    #[test]
    fn the_streams_of_a_huge_text_are_bounded() {
        let many: String = (0..20_000).map(|n| format!("for stream '{{n=\"{n}\"}}'")).collect();
        assert_eq!(streams(&many).len(), STREAMS_MAX);
        assert!(streams(&"é{".repeat(64 << 10)).is_empty());
    }

    const SECOND: u64 = 1_798_020_791; // 2026-12-23T10:13:11Z

    /// Returns the reasons and entry indices that a response refers to, in a push with streams of 5 and 2 entries.
    fn classify(reported: &str) -> Vec<(&'static str, Vec<usize>)> {
        let a = [(SECOND + 9, "new"), (SECOND, "old"), (SECOND + 1, "older"), (SECOND, "old too"), (SECOND + 99, "x")];
        let body = super::super::pushed::tests::push(&[("a", &a), ("b", &[(SECOND, "one"), (SECOND + 5, "two")])]);
        let push = Pushed::read(&body).expect("the push is valid");
        rejected(&push, reported).into_iter().map(|r| (r.reason, r.entries.into_iter().collect())).collect()
    }

    #[test]
    fn only_the_entries_that_loki_names_are_rejected() {
        let old = "entry for stream '{app=\"a\", service_name=\"a\"}' has timestamp too old: 2026-12-23T10:13:11Z, \
            oldest acceptable timestamp is: 2026-12-23T16:13:14Z";
        let age = "greater_than_max_sample_age";
        assert_eq!(classify(old), [(age, vec![1])]);
        assert_eq!(classify(&format!("2 errors like: {old}")), [(age, vec![1, 3])]);
        let long =
            "max entry size '2' bytes exceeded for stream '{app=\"b\"}' while adding an entry with length '3' bytes";
        let both = format!("1 errors like: {old}; 2 errors like: {long}");
        assert_eq!(classify(&both), [(age, vec![1]), ("line_too_long", vec![5, 6])]);
        let labels = "entry for stream '{app=\"b\", service_name=\"b\"}' has 6 label names; limit 5";
        assert_eq!(classify(labels), [("max_label_names_per_series", vec![5, 6])]);
        assert_eq!(classify("unsupported path requested"), []);
        assert_eq!(classify("ingestion rate limit exceeded for user {a=\"b\"}"), []);
        assert_eq!(classify("something new about stream '{app=\"b\"}'"), [("refused", vec![5, 6])]);
        assert_eq!(classify("cannot handle the request labels:{app=\"b\"} line:one"), [], "a proxy repeats the push");
    }

    #[test]
    fn ingester_message_counts_entries_that_it_does_not_list() {
        let behind = "entry with timestamp 2026-12-23 10:13:11 +0000 UTC ignored, reason: 'entry too far behind, \
            entry timestamp is: 2026-12-23T10:13:11Z, oldest acceptable timestamp is: 2026-12-23T10:13:12Z',\n\
            user 'fake', total ignored: 3 out of 5 for stream: {app=\"a\", service_name=\"a\"}";
        assert_eq!(classify(behind), [(TOO_FAR_BEHIND, vec![1, 2, 3])]);
        let limited = format!(
            "{PER_STREAM_START}user 'fake', total ignored: 2 out of 5 for stream: {{__stream_shard__=\"1\", app=\"a\"}}"
        );
        assert_eq!(classify(&limited), [(STREAM_RATE, vec![2, 3, 4])], "some entries after the first were stored");
        assert_eq!(
            classify(&limited.replace("out of 5", "out of 2")),
            [(STREAM_RATE, vec![2, 3])],
            "the message refers to one shard of the stream"
        );
        assert_eq!(classify(&limited.replace("10:13:12", "10:13:30")), [(STREAM_RATE, (0..5).collect())]);
        assert_eq!(stream_rate(&limited), Some(100 << 10));
        assert_eq!(stream_rate("ingestion rate limit exceeded (limit: 5 bytes/sec)"), None);
    }

    const PER_STREAM_START: &str = "entry with timestamp 2026-12-23 10:13:12 +0000 UTC ignored, reason: 'Per stream \
        rate limit exceeded (limit: 100KB/sec) while attempting to ingest for stream '{__stream_shard__=\"1\", \
        app=\"a\"}' totaling 202B, consider splitting a stream',\n";

    #[test]
    fn times_are_read_as_seconds() {
        assert_eq!(seconds("1970-01-01T00:00:00Z"), Some(0));
        assert_eq!(seconds("2024-02-29T23:59:59Z rest"), Some(1_709_251_199));
        assert_eq!(seconds("2026-12-23T10:13:11Z"), Some(SECOND));
        assert_eq!(seconds("soon"), None);
        assert_eq!(nanoseconds("2026-12-23 10:13:11.05 +0000 UTC"), Some(SECOND * 1_000_000_000 + 50_000_000));
        assert_eq!(nanoseconds("2026-12-23 10:13:11 +0000 UTC"), Some(SECOND * 1_000_000_000));
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2048))]

        #[test]
        #[ignore = "slow"]
        fn invalid_response_is_classified_without_panic(
            text in "([a-z{}=\",\\\\ '\u{e9}]|stream \\{a=\"|Per stream rate limit exceeded|too far behind){0,60}",
        ) {
            classify(&text);
            classify(&format!("{text}; 7 errors like: {text}"));
            stream_rate(&text);
        }

        #[test]
        fn a_stream_is_found_under_the_text_that_was_pushed(value in "\\PC{1,20}") {
            let mut labels = super::super::label::Labels::default();
            labels.set("app", value.as_bytes());
            let (pushed, _) = labels.finish(&Default::default());
            let text = format!("Per stream rate limit exceeded (limit: 3MB/sec) for stream '{pushed}' totaling 1B");
            prop_assert_eq!(streams(&text), [pushed]);
        }
    }
}
