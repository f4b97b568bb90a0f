//! Tests the records that successive scrapes of a target produce.

use super::*;
use crate::relabel::{Action, Rule};
use crate::series::{Part, SERIES_BYTES_MAX, SERIES_LABELS_MAX, STALE, parts};
use model::wire::{self, Fields, Value};

/// A target and its cache. Each call is a scrape, ten seconds after the previous one.
struct Target {
    cache: TargetCache,
    options: ScrapeOptions,
    labels: Labels,
    at_ms: i64,
    format: Format,
}

const FIRST_MS: i64 = 1_700_000_000_000;

impl Target {
    fn new(options: ScrapeOptions) -> Target {
        let labels = Labels::new([("job", "j"), ("instance", "i")]);
        Target { cache: TargetCache::new(7), options, labels, at_ms: FIRST_MS - 10_000, format: Format::Text }
    }

    fn stamp(&mut self) -> ScrapeTime {
        self.at_ms += 10_000;
        ScrapeTime { at_ms: self.at_ms, duration: Duration::from_millis(250) }
    }

    fn scrape(&mut self, body: &str) -> Result<(ScrapeCounts, Vec<String>), ScrapeError> {
        let stamp = self.stamp();
        let mut out = b"before".to_vec();
        let counts = self.cache.scraped(&self.options, &self.labels, body.as_bytes(), self.format, stamp, &mut out);
        assert!(counts.is_ok() || out == b"before", "a failure must not write");
        Ok((counts?, self.shown(&out[6..])))
    }

    /// Returns the rows of a valid body.
    fn rows(&mut self, body: &str) -> Vec<String> {
        self.scrape(body).unwrap().1
    }

    fn failed(&mut self) -> Vec<String> {
        let stamp = self.stamp();
        let mut out = Vec::new();
        self.cache.failed(&self.options, &self.labels, stamp, &mut out);
        self.shown(&out)
    }

    fn ended(&mut self) -> Vec<String> {
        let stamp = self.stamp();
        let mut out = Vec::new();
        self.cache.end_series(&self.options, &self.labels, stamp.at_ms, &mut out);
        self.shown(&out)
    }

    /// Formats each sample as `name{labels} value`, without the target's labels. The scrape time is omitted.
    fn shown(&self, raw: &[u8]) -> Vec<String> {
        let mut rows = Vec::new();
        for part in parts(raw) {
            let Part::Series(series) = part.unwrap() else { continue };
            let label = |name| series.labels.iter().find(|(n, _)| *n == name).map_or("", |(_, value)| *value);
            assert_eq!((label("job"), label("instance")), ("j", "i"), "{series:?}");
            let own = series.labels.iter().filter(|(name, _)| !["job", "instance", "__name__"].contains(name));
            let own: Vec<String> = own.map(|(name, value)| format!("{name}={value}")).collect();
            let name = format!("{}{{{}}}", series.name(), own.join(","));
            let number = |value: f64| if value.to_bits() == STALE { "stale".to_owned() } else { value.to_string() };
            let time = |at_ms| if at_ms == self.at_ms { String::new() } else { format!(" @{}", at_ms - self.at_ms) };
            rows.extend(series.samples.iter().map(|(at, value)| format!("{name} {}{}", number(*value), time(*at))));
            rows.extend(series.histograms.iter().map(|it| {
                let it = it.open().unwrap();
                let buckets = it.buckets();
                format!(
                    "{name} histogram of {} sum {} in {buckets}{}",
                    it.count.value(),
                    number(it.sum),
                    time(it.at_ms)
                )
            }));
            rows.extend(series.exemplars.iter().map(|it| {
                let labels: Vec<String> = it.labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
                format!("{name} example {} {}{}", labels.join(","), it.value, time(it.at_ms))
            }));
        }
        rows
    }
}

/// Returns the expected report series.
fn report(up: u32, [scraped, kept, added]: [u32; 3], seconds: f64) -> Vec<String> {
    let values = [f64::from(up), seconds, scraped.into(), kept.into(), added.into()];
    REPORT.iter().zip(values).map(|(name, value)| format!("{name}{{}} {value}")).collect()
}

fn with(rows: &[&str], up: u32, counts: [u32; 3]) -> Vec<String> {
    rows.iter().map(|row| (*row).to_owned()).chain(report(up, counts, 0.25)).collect()
}

#[test]
fn series_disappear_and_reappear() {
    let mut target = Target::new(ScrapeOptions::default());
    let both = "# TYPE a gauge\na{x=\"1\"} 1\na{x=\"2\"} 2\n";
    assert_eq!(target.rows(both), with(&["a{x=1} 1", "a{x=2} 2"], 1, [2, 2, 2]));
    assert_eq!(target.rows(both), with(&["a{x=1} 1", "a{x=2} 2"], 1, [2, 2, 0]));
    assert_eq!(target.rows("a{x=\"1\"} 3\n"), with(&["a{x=1} 3", "a{x=2} stale"], 1, [1, 1, 0]));
    assert_eq!(
        target.rows("a{x=\"1\"} 4\n"),
        with(&["a{x=1} 4"], 1, [1, 1, 0]),
        "the staleness marker is written only once"
    );
    assert_eq!(target.rows(both), with(&["a{x=1} 1", "a{x=2} 2"], 1, [2, 2, 1]));
    assert_eq!(target.rows("a{x=\"2\"} 5\n"), with(&["a{x=2} 5", "a{x=1} stale"], 1, [1, 1, 0]));
    assert_eq!(target.cache.series(), 1);
}

#[test]
fn failed_scrape_marks_all_series_stale_and_reports_its_counts() {
    let mut target = Target::new(ScrapeOptions::default());
    target.rows("a 1\nb 2\n");
    let failure = target.scrape("a 1\nc 3\nb x\n").unwrap_err();
    assert_eq!((failure.reason.name(), &*failure.text), ("malformed", r#"line 3: the value is not a number: "b x""#));
    assert_eq!(target.failed(), with(&["a{} stale", "b{} stale"], 0, [2, 2, 1]));
    assert_eq!(target.failed(), with(&[], 0, [0, 0, 0]), "markers are written once");
    assert_eq!(target.rows("a 1\nb 2\n"), with(&["a{} 1", "b{} 2"], 1, [2, 2, 0]), "the series are still cached");
    let ended = target.ended();
    assert_eq!(ended[..2], ["a{} stale", "b{} stale"]);
    assert_eq!(ended[2..], REPORT.map(|name| format!("{name}{{}} stale")));
    assert!(target.ended().is_empty());
}

#[test]
fn record_that_the_wal_refused_is_rolled_back() {
    let mut target = Target::new(ScrapeOptions::default());
    target.rows("a 1\nb 1\nc 1\n");
    assert_eq!(target.rows("a 2\nd 2\n")[..4], ["a{} 2", "d{} 2", "b{} stale", "c{} stale"]);
    target.cache.roll_back();
    // For the WAL, b is still live, c still needs its marker, and d never existed.
    assert_eq!(target.rows("a 3\nb 3\n")[..3], ["a{} 3", "b{} 3", "c{} stale"]);
    target.failed();
    target.cache.roll_back();
    assert_eq!(target.ended()[..2], ["a{} stale", "b{} stale"]);
    target.cache.roll_back();
    assert_eq!(target.ended().len(), 2 + REPORT.len());
}

#[test]
fn order_does_not_matter_and_a_series_counts_once() {
    let mut target = Target::new(ScrapeOptions::default());
    target.rows("a 1\nb{x=\"1\",y=\"2\"} 1\nc 1\n");
    assert_eq!(target.rows("c 2\na 2\nb{x=\"1\",y=\"2\"} 2\n")[..3], ["c{} 2", "a{} 2", "b{x=1,y=2} 2"]);
    let (counts, rows) = target.scrape("c 3\na 3\na 4\nb{y=\"2\",x=\"1\"} 3\nb{x=\"1\",y=\"2\"} 4\n").unwrap();
    assert_eq!(rows, with(&["c{} 3", "a{} 3", "b{x=1,y=2} 3"], 1, [5, 5, 1]));
    assert_eq!((counts.duplicates, counts.items), (2, 8));
    // A repeat of the body takes the fast path, and must give the same result.
    let (counts, rows) = target.scrape("c 3\na 3\na 4\nb{y=\"2\",x=\"1\"} 3\nb{x=\"1\",y=\"2\"} 4\n").unwrap();
    assert_eq!((counts.duplicates, &rows[2]), (2, &"b{x=1,y=2} 3".to_owned()));
    // When the first duplicate disappears, the other takes over and nothing is marked stale.
    assert_eq!(target.rows("c 5\na 5\nb{x=\"1\",y=\"2\"} 5\n")[..4], ["c{} 5", "a{} 5", "b{x=1,y=2} 5", "up{} 1"]);
    // A target's own `up` series does not override the report.
    let (counts, rows) = target.scrape("c 6\nup 0\n").unwrap();
    assert_eq!((counts.duplicates, rows.iter().filter(|row| row.starts_with("up{}")).count()), (1, 1));
}

#[test]
fn times_of_the_target_are_kept_in_order() {
    let mut target = Target::new(ScrapeOptions::default());
    let at = |ms: i64| format!("a 1 {}\nb 2\n", FIRST_MS + ms);
    assert_eq!(target.rows(&at(-5))[..2], ["a{} 1 @-5", "b{} 2"]);
    assert_eq!(target.rows(&at(-5))[..2], ["b{} 2", "up{} 1"], "a repeated sample is skipped");
    let (counts, rows) = target.scrape(&at(-6)).unwrap();
    assert_eq!((counts.out_of_order, &*rows[0]), (1, "b{} 2"));
    let (counts, _) = target.scrape(&at(30_000 + AHEAD_MAX_MS + 1)).unwrap();
    assert_eq!(counts.too_far_ahead, 1);
    assert_eq!(target.rows(&at(40_000 + AHEAD_MAX_MS))[0], format!("a{{}} 1 @{AHEAD_MAX_MS}"));
    assert_eq!(
        target.rows("b 3\n")[..2],
        ["b{} 3", "up{} 1"],
        "a series with explicit timestamps gets no staleness marker"
    );
    target.options.track_timestamps_staleness = true;
    let at = |ms: i64| format!("c 1 {}\nb 2\n", FIRST_MS + ms);
    target.rows(&at(60_000));
    assert_eq!(target.rows("b 3\n")[..2], ["b{} 3", "c{} stale"]);
    target.options.honor_timestamps = false;
    assert_eq!(target.rows(&at(5))[..2], ["c{} 1", "b{} 2"]);
}

#[test]
fn after_the_clock_is_set_back_samples_and_markers_have_the_new_time() {
    const HOURS_MS: i64 = 6 * 3_600_000;
    let mut target = Target::new(ScrapeOptions::default());
    target.rows(&format!("a 1\nb 1\nown 1 {FIRST_MS}\n"));
    target.at_ms -= HOURS_MS;
    let rows = target.rows(&format!("a 2\nown 2 {}\n", FIRST_MS - HOURS_MS));
    assert_eq!(rows, with(&["a{} 2", "own{} 2 @-10000", "b{} stale"], 1, [2, 2, 0]));
    target.at_ms -= HOURS_MS;
    assert_eq!(target.failed(), with(&["a{} stale"], 0, [0, 0, 0]));
    target.rows("a 3\n");
    target.at_ms -= HOURS_MS;
    assert_eq!(target.ended()[..2], ["a{} stale", "up{} stale"]);
    target.rows("a 4\n");
    target.at_ms -= 15_000;
    assert_eq!(
        target.ended()[0],
        "a{} stale @5001",
        "the receiver may have accepted a sample that is slightly in the future"
    );
}

#[test]
fn only_series_above_the_record_limits_are_skipped() {
    let labels = |count: usize| (0..count).rev().map(|n| format!("l{n}=\"v\",")).collect::<String>();
    let value = |bytes: usize| format!("l=\"{}\"", "v".repeat(bytes));
    // The name, `job` and `instance` are labels too.
    let table = [
        (labels(SERIES_LABELS_MAX - 3), 0),
        (labels(SERIES_LABELS_MAX - 2), 1),
        (value(SERIES_BYTES_MAX - 100), 0),
        (value(SERIES_BYTES_MAX), 1),
    ];
    for (labels, too_large) in table {
        let mut target = Target::new(ScrapeOptions::default());
        // The second scrape finds the series in the cache.
        for _ in 0..2 {
            let (counts, mut rows) = target.scrape(&format!("a 1\nwide{{{labels}}} 1\nb 1\n")).unwrap();
            assert_eq!((counts.too_large, counts.kept, counts.items), (too_large, 3, 8 - too_large));
            rows.retain(|row| !row.starts_with("wide"));
            assert_eq!(rows[..3], ["a{} 1", "b{} 1", "up{} 1"]);
        }
        assert_eq!(target.cache.name_of_too_large(), if too_large > 0 { "wide" } else { "" });
    }
}

#[test]
fn a_target_with_hundreds_of_labels_has_all_of_them_in_its_report() {
    let mut target = Target::new(ScrapeOptions::default());
    let mut labels = target.labels.edit();
    for n in 0..300 {
        labels.set(&format!("a{n}"), "v");
    }
    target.labels = labels.finish();
    assert!(target.rows("m 1\n").iter().all(|row| row.matches("=v").count() == 300));
}

#[test]
fn names_are_escaped_as_configured() {
    let page = "{\"a.b\",\"c.d\"=\"1\",c_d=\"2\"} 1\n";
    let mut target = Target::new(ScrapeOptions::default());
    assert_eq!(target.rows(page)[0], "a_b{c_d=1;2} 1");
    target.options.names = Names::Utf8;
    assert_eq!(target.rows(page)[..2], ["a.b{c.d=1,c_d=2} 1", "a_b{c_d=1;2} stale"]);
    target.options.names = Names::Dots;
    assert_eq!(target.rows(page)[0], "a_dot_b{c_d=2,c_dot_d=1} 1");

    let rename = Rule { target_label: "__name__".to_owned(), replacement: "x.y".to_owned(), ..Rule::default() };
    let mut target = Target::new(ScrapeOptions { rules: Rules::new(&[rename]).unwrap().into(), ..Default::default() });
    assert_eq!(target.rows("a 1\n")[0], "x_y{} 1");
}

#[test]
fn limits_fail_the_whole_scrape() {
    let limits = Limits { samples: 2, labels: 4, label_value: 9, body: 60, ..Limits::default() };
    let mut target = Target::new(ScrapeOptions { limits, ..ScrapeOptions::default() });
    let body = "a 1\nb 2\n";
    target.rows(body);
    let cases = [
        ("a 1\nb 2\nc 3\nd 4\n", "sample_limit", "4 samples are left after relabelling, the limit is 2"),
        ("a{x=\"1\",y=\"2\"} 1\n", "label_limit", "a series of \"a\" has 5 labels, the limit is 4"),
        ("a{x=\"1234567890\"} 1\n", "label_limit", "the label \"x\" of \"a\" has a value of 10 bytes, the limit is 9"),
        (&"a 1\n".repeat(16), "body_limit", "the body has 64 bytes, the limit is 60"),
    ];
    for (body, reason, text) in cases {
        let failure = target.scrape(body).unwrap_err();
        assert_eq!((failure.reason.name(), &*failure.text), (reason, text));
        assert_eq!(target.failed()[..2], ["a{} stale", "b{} stale"]);
        target.rows("a 1\nb 2\n");
    }
}

#[test]
fn new_rules_apply_to_cached_series() {
    let mut target = Target::new(ScrapeOptions::default());
    target.rows("a 1\nb 2\nc 3\n");
    let source_labels = vec!["__name__".to_owned()];
    let rule = Rule { action: Action::Drop, source_labels, regex: "b".to_owned(), ..Rule::default() };
    target.options.rules = Rules::new(&[rule]).unwrap().into();
    let expected = with(&["a{} 1", "c{} 3", "b{} stale"], 1, [3, 2, 2]);
    assert_eq!(target.rows("a 1\nb 2\nc 3\n"), expected);
    assert_eq!(target.rows("a 1\nb 2\nc 3\n"), with(&["a{} 1", "c{} 3"], 1, [3, 2, 0]));
}

#[test]
fn an_exemplar_is_written_when_it_is_new() {
    let mut target = Target::new(ScrapeOptions::default());
    target.format = Format::OpenMetrics;
    let body =
        |trace: &str, rest: &str| format!("a_bucket{{le=\"1\"}} 5 # {{trace_id=\"{trace}\"}} 0.5{rest}\n# EOF\n");
    assert_eq!(target.rows(&body("x", ""))[1], "a_bucket{le=1} example trace_id=x 0.5");
    assert_eq!(target.rows(&body("x", ""))[1], "up{} 1");
    assert_eq!(target.rows(&body("y", ""))[1], "a_bucket{le=1} example trace_id=y 0.5");
    let time = format!(" {}", (FIRST_MS + 29_000) / 1000);
    assert_eq!(target.rows(&body("z", &time))[1], "a_bucket{le=1} example trace_id=z 0.5 @-1000");
    assert_eq!(target.rows(&body("z", &time))[1], "up{} 1");
    assert_eq!(target.rows(&body(&"z".repeat(200), ""))[1], "up{} 1");
}

#[test]
fn cached_series_takes_about_thirty_bytes() {
    let mut target = Target::new(ScrapeOptions::default());
    let mut body = String::new();
    // The series are in label order, as client libraries write them.
    for code in [200, 404, 500, 503] {
        for method in ["DELETE", "GET", "PATCH", "POST", "PUT"] {
            for route in 100..150 {
                let labels = format!("code=\"{code}\",method=\"{method}\",route=\"/api/v1/resource/{route}\"");
                body += &format!("http_server_requests_total{{{labels}}} {route}\n");
            }
        }
    }
    target.rows(&body);
    let each = target.cache.bytes() as f64 / 1000.0;
    assert!(each < 40.0, "{each} bytes per series");
    // Vanished series are freed by the next scrape.
    target.rows("a 1\n");
    target.rows("a 1\n");
    assert!(target.cache.bytes() < 1000, "{} bytes", target.cache.bytes());
}

/// Encodes a protobuf family with one metric that has `value` in `field`.
fn family(name: &str, kind: u8, field: u32, value: &[u8]) -> Vec<u8> {
    let mut raw = Vec::new();
    let mut out = Vec::new();
    wire::put_bytes(&mut raw, 1, name.as_bytes());
    raw.extend([3 << 3 | wire::VARINT, kind]);
    let metric = wire::open(&mut raw, 4);
    wire::put_bytes(&mut raw, field, value);
    wire::close(&mut raw, metric);
    wire::put_varint(&mut out, raw.len() as u64);
    [out, raw].concat()
}

#[test]
fn created_timestamp_is_written_where_requested() {
    let mut began = vec![1 << 3 | wire::VARINT];
    wire::put_varint(&mut began, 1_600_000_000);
    began.push(2 << 3 | wire::VARINT);
    wire::put_varint(&mut began, 250_000_000);
    let mut counter = [&[1 << 3 | wire::FIXED64][..], &5f64.to_le_bytes()].concat();
    wire::put_bytes(&mut counter, 3, &began);
    // The histogram has one observation, in the zero bucket.
    let mut histogram = vec![1 << 3 | wire::VARINT, 1, 7 << 3 | wire::VARINT, 1];
    wire::put_bytes(&mut histogram, 15, &began);
    let body = [family("a_total", 0, 3, &counter), family("h", 4, 7, &histogram)].concat();
    for (start_timestamps, expected) in [(false, vec![]), (true, vec![1_600_000_000_250; 2])] {
        let mut target = Target::new(ScrapeOptions { start_timestamps, ..ScrapeOptions::default() });
        let stamp = target.stamp();
        let mut out = Vec::new();
        target.cache.scraped(&target.options, &target.labels, &body, Format::Protobuf, stamp, &mut out).unwrap();
        assert_eq!(target.shown(&out)[..2], ["a_total{} 5", "h{} histogram of 1 sum 0 in 0"]);
        let mut found = Vec::new();
        for series in Fields(&out).map(Result::unwrap) {
            let (1, Value::Bytes(series)) = series else { continue };
            for part in Fields(series).map(Result::unwrap) {
                let (number @ (2 | 4), Value::Bytes(part)) = part else { continue };
                let field = if number == 2 { 3 } else { 17 };
                found.extend(Fields(part).map(Result::unwrap).filter_map(|it| match it {
                    (number, Value::Varint(at_ms)) if number == field => Some(at_ms),
                    _ => None,
                }));
            }
        }
        assert_eq!(found, expected);
    }
}

#[test]
fn bodies_from_windows_give_the_same_series() {
    let page = "# HELP a_total Help.\n# TYPE a_total counter\na_total{b=\"c\"} 1\n";
    let expected = Target::new(ScrapeOptions::default()).rows(page);
    for page in [page.replace('\n', "\r\n"), format!("\u{feff}{page}"), page.replace("counter", "counter ")] {
        assert_eq!(Target::new(ScrapeOptions::default()).rows(&page), expected, "{page:?}");
    }
}

/// Scrapes a large body, and checks that each frame has complete series and their help text. Returns the counts, the
/// size in memory, and the total size of the frames.
fn in_frames(target: &mut Target, series: &str) -> (ScrapeCounts, usize, usize) {
    let body = format!("# HELP a Its help.\n{series}");
    let stamp = target.stamp();
    let mut out = Vec::new();
    let counts = target.cache.scraped(&target.options, &target.labels, body.as_bytes(), Format::Text, stamp, &mut out);
    let counts = counts.expect("the scrape succeeds");
    let mut items = 0;
    let mut bytes = 0;
    for Frame { request, items: stated } in frames(&out, counts.items, &target.labels) {
        assert!(request.len() < 9 << 20 && memchr::memmem::find(&request, b"Its help.").is_some());
        let is_whole = |series: &crate::series::Series<'_>| {
            series.samples.len() == 1 && target.labels.iter().all(|label| series.labels.contains(&label))
        };
        let whole = parts(&request).filter(|part| matches!(part, Ok(Part::Series(series)) if is_whole(series)));
        assert_eq!(whole.count(), stated as usize);
        items += stated;
        bytes += request.len();
    }
    assert_eq!(items, counts.items);
    (counts, out.len(), bytes)
}

#[test]
#[ignore = "slow"]
fn scrape_larger_than_a_wal_record_is_split_into_frames_with_their_metadata() {
    let series: String = (0..32_000).map(|n| format!("a{{n=\"{n}\",pad=\"{}\"}} 1\n", "x".repeat(2_000))).collect();
    let (counts, _, bytes) = in_frames(&mut Target::new(ScrapeOptions::default()), &series);
    assert!(counts.items == 32_005 && bytes > 60 << 20);
}

#[test]
fn long_target_labels_lose_no_series_and_use_little_memory() {
    let mut target = Target::new(ScrapeOptions::default());
    target.labels = Labels::new([("job", "j"), ("z", &*"x".repeat(10_000))]);
    let series: String = (0..10_000).map(|n| format!("a{{n=\"{n}\"}} 1\n")).collect();
    let (counts, held, bytes) = in_frames(&mut target, &series);
    assert!(counts.items == 10_005 && held < 18 << 20 && bytes > 95 << 20, "{counts:?} {held} {bytes}");
}

#[test]
fn series_beyond_the_memory_limit_are_skipped_and_counted() {
    let pad = Rule { target_label: "pad".to_owned(), replacement: "x".repeat(100_000), ..Rule::default() };
    let mut target = Target::new(ScrapeOptions { rules: Rules::new(&[pad]).unwrap().into(), ..Default::default() });
    let series: String = (0..1_000).map(|n| format!("a{{n=\"{n}\"}} 1\n")).collect();
    let (counts, held, _) = in_frames(&mut target, &series);
    assert!(counts.too_many > 100 && counts.items + counts.too_many == 1_005, "{counts:?}");
    assert!(held < 81 << 20 && target.cache.bytes() < 81 << 20);
}

#[test]
fn oversized_help_text_is_truncated() {
    let mut target = Target::new(ScrapeOptions::default());
    let mut out = Vec::new();
    let body = format!("# HELP a {}\na 1\n", "é".repeat(1 << 20));
    let stamp = target.stamp();
    target.cache.scraped(&target.options, &target.labels, body.as_bytes(), Format::Text, stamp, &mut out).unwrap();
    assert!(out.len() < 300 << 10 && target.shown(&out)[0] == "a{} 1");
}
