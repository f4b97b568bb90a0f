//! Checks that small bodies are accepted or rejected as in Prometheus, and that no body causes a panic.

use metrics::scrape::{Format, REPORT, ScrapeOptions, ScrapeTime, TargetCache};
use metrics::series::{Part, parts};
use model::labels::Labels;
use proptest::prelude::*;
use std::time::Duration;

const AT_MS: i64 = 1_700_000_000_000;

fn scrape(
    cache: &mut TargetCache,
    body: &[u8],
    format: Format,
    at_ms: i64,
) -> Result<(u32, Vec<(String, f64)>), String> {
    let target = Labels::new([("job", "j"), ("instance", "i")]);
    let mut out = Vec::new();
    let time = ScrapeTime { at_ms, duration: Duration::ZERO };
    let counts =
        cache.scraped(&ScrapeOptions::default(), &target, body, format, time, &mut out).map_err(|e| e.to_string())?;
    let mut rows = Vec::new();
    for part in parts(&out) {
        let Part::Series(series) = part.expect("the record is valid") else { continue };
        let own = series.labels.iter().filter(|(name, _)| !["__name__", "job", "instance"].contains(name));
        let own: Vec<String> = own.map(|(name, value)| format!("{name}={}", serde_json::json!(value))).collect();
        if !REPORT.contains(&series.name()) {
            let name = format!("{}{{{}}}", series.name(), own.join(","));
            // Prometheus does not show old samples.
            rows.extend(series.samples.iter().filter(|(at, _)| *at == at_ms).map(|(_, value)| (name.clone(), *value)));
        }
    }
    rows.sort_by(|a, b| a.0.cmp(&b.0));
    Ok((counts.scraped, rows))
}

/// Unescapes a body from the table.
fn body(text: &str) -> Vec<u8> {
    let mut out = Vec::new();
    let mut rest = text.as_bytes();
    while let Some((&first, rest_after)) = rest.split_first() {
        let (byte, taken) = match (first, rest_after) {
            (b'\\', [b'n', ..]) => (b'\n', 2),
            (b'\\', [b't', ..]) => (b'\t', 2),
            (b'\\', [b'r', ..]) => (b'\r', 2),
            (b'\\', [b'\\', ..]) => (b'\\', 2),
            (b'\\', [b'x', high, low, ..]) => {
                let digit = |c: &u8| char::from(*c).to_digit(16).unwrap() as u8;
                (digit(high) << 4 | digit(low), 4)
            }
            _ => (first, 1),
        };
        out.push(byte);
        rest = &rest[taken..];
    }
    out
}

#[test]
fn results_match_prometheus() {
    let mut mismatches = Vec::new();
    let mut cases = 0;
    let mut differences = 0;
    for line in include_str!("expositions.txt").lines().filter(|line| !line.starts_with('#')) {
        let columns: Vec<&str> = line.split('\t').collect();
        let format = if columns[0] == "text" { Format::Text } else { Format::OpenMetrics };
        let expected = columns.get(3).unwrap_or(&columns[2]);
        let checked = scrape(&mut TargetCache::new(1), &body(columns[1]), format, AT_MS);
        let verdict = match &checked {
            Err(_) => "bad".to_owned(),
            Ok((scraped, rows)) => {
                let rows: Vec<String> =
                    rows.iter().map(|(name, value)| format!("{name} {}", format_value(*value))).collect();
                format!("{scraped}: {}", rows.join("; ")).trim().to_owned()
            }
        };
        cases += 1;
        differences += usize::from(columns.len() > 3);
        if verdict != **expected {
            mismatches.push(format!(
                "{}\n  expected {expected}\n  but got  {verdict} ({:?})",
                columns[1],
                checked.err()
            ));
        }
    }
    assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
    assert!(cases > 180 && differences < 20, "{cases} cases, {differences} intended differences");
}

/// Formats a number as Prometheus' API does.
fn format_value(value: f64) -> String {
    let text = metrics::exposition::number::canonical(value);
    text.strip_suffix(".0").map_or(text.clone(), str::to_owned)
}

/// Generates text from fragments of the exposition formats.
fn nearly_valid_text() -> impl Strategy<Value = String> {
    let pieces = [
        "a",
        "b_total",
        "{",
        "}",
        "x=\"1\"",
        "le=\"+Inf\"",
        ",",
        " ",
        "\n",
        "1",
        "2.5e3",
        "NaN",
        "# TYPE a histogram\n",
        "# HELP a b\n",
        "# UNIT a_s s\n",
        "# EOF\n",
        "# EOF",
        " # {t=\"u\"} 1",
        "\"",
        "\\",
        "\t",
        "\0",
        "ü",
        "#",
        "1700000000000",
        "{\"a.b\"}",
    ];
    prop::collection::vec(prop::sample::select(pieces.to_vec()), 0..40).prop_map(|pieces| pieces.concat())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2048))]

    #[test]
    fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..300), again in any::<bool>()) {
        for format in [Format::Text, Format::OpenMetrics, Format::Protobuf] {
            let mut cache = TargetCache::new(3);
            let first = scrape(&mut cache, &bytes, format, AT_MS);
            if again {
                prop_assert_eq!(first.is_ok(), scrape(&mut cache, &bytes, format, AT_MS + 1).is_ok());
            }
        }
    }

    #[test]
    fn nearly_valid_text_gets_the_same_verdict_on_fast_and_slow_path(
        text in nearly_valid_text(),
        more in nearly_valid_text(),
    ) {
        for format in [Format::Text, Format::OpenMetrics] {
            let mut cache = TargetCache::new(5);
            let _ = scrape(&mut cache, more.as_bytes(), format, AT_MS);
            let known = scrape(&mut cache, text.as_bytes(), format, AT_MS + 1);
            let known_again = scrape(&mut cache, text.as_bytes(), format, AT_MS + 2);
            let fresh = scrape(&mut TargetCache::new(6), text.as_bytes(), format, AT_MS + 2);
            prop_assert_eq!(known.map(|it| it.0), fresh.clone().map(|it| it.0));
            prop_assert_eq!(format!("{:?}", known_again), format!("{:?}", fresh));
        }
    }

    #[test]
    #[ignore = "slow"]
    fn every_sample_of_a_body_is_in_its_record(
        rows in prop::collection::btree_map(
            prop::collection::btree_map("[a-c][a-z0-9_]{0,3}", "[ -~é\n]{1,6}", 0..4), any::<f64>(), 0..20
        )
    ) {
        let mut text = String::new();
        let mut expected = Vec::new();
        for (labels, value) in &rows {
            let quoted = |text: &str| text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
            let written: Vec<String> = labels.iter().map(|(n, v)| format!("{n}=\"{}\"", quoted(v))).collect();
            text += &format!("m{{{}}} {value}\n", written.join(","));
            let shown: Vec<String> = labels.iter().map(|(n, v)| format!("{n}={}", serde_json::json!(v))).collect();
            expected.push((format!("m{{{}}}", shown.join(",")), *value));
        }
        expected.sort_by(|a, b| a.0.cmp(&b.0));
        let mut cache = TargetCache::new(9);
        for at in [AT_MS, AT_MS + 1] {
            let (scraped, read) = scrape(&mut cache, text.as_bytes(), Format::Text, at).unwrap();
            prop_assert_eq!(scraped as usize, rows.len());
            // Compared as text, because NaN equals nothing.
            prop_assert_eq!(format!("{:?}", read), format!("{:?}", expected));
        }
    }
}
