use super::*;
use crate::series::SeriesWriter;
use std::convert::Infallible;

const LIMITS: Limits = Limits { series_max: 100, expire_ms: 60_000 };

fn request(write: impl FnOnce(&mut SeriesWriter)) -> Vec<u8> {
    let mut writer = SeriesWriter::new(&[]);
    write(&mut writer);
    writer.finish()
}

fn page(table: &mut Table, format: Format, now_ms: u64) -> String {
    table.sweep(LIMITS, now_ms);
    let mut page = Vec::new();
    let append = |part: &[u8]| {
        page.extend(part);
        Ok::<(), Infallible>(())
    };
    let Ok(()) = table.write(format, &PageOptions { prefix: "p_".into(), has_timestamps: false }, append);
    String::from_utf8(page).unwrap()
}

#[test]
fn a_page_groups_the_series_of_a_histogram_and_escapes_texts() {
    let mut table = Table::default();
    let series = request(|out| {
        out.family("wait", Type::Histogram, "A \"time\"\nin s.");
        out.family("calls_total", Type::Counter, "");
        for (bound, count) in [("+Inf", 3.0), ("10", 2.0), ("2", 1.0)] {
            out.sample("wait_bucket", &[("le", bound), ("z", "a\"\\\n")], count, 1);
        }
        out.sample("wait_count", &[("z", "a\"\\\n")], 3.0, 1);
        out.sample("calls_total", &[], 1e30, 1);
    });
    assert_eq!(table.add(&series, LIMITS, 1), Skipped::default());
    let expected = r#"# TYPE p_calls counter
p_calls_total 1e30
# HELP p_wait A \"time\"\nin s.
# TYPE p_wait histogram
p_wait_bucket{z="a\"\\\n",le="2.0"} 1
p_wait_bucket{z="a\"\\\n",le="10.0"} 2
p_wait_bucket{z="a\"\\\n",le="+Inf"} 3
p_wait_count{z="a\"\\\n"} 3
# EOF
"#;
    assert_eq!(page(&mut table, Format::OpenMetrics, 2), expected);
    let mut restored = Table::decode(&table.encode()).unwrap();
    assert!(page(&mut restored, Format::Text, 2).starts_with("# TYPE p_calls_total counter\np_calls_total 1e30\n"));
}

#[test]
fn a_series_keeps_its_newest_sample_until_it_ends_or_expires() {
    let mut table = Table::default();
    let mut add = |name: &str, value: f64, at_ms: i64, now_ms: u64| {
        table.add(&request(|out| out.sample(name, &[], value, at_ms)), LIMITS, now_ms);
    };
    add("a", 2.0, 20, 1);
    add("a", 1.0, 10, 30_000);
    add("b", 5.0, 10, 30_000);
    add("c", 5.0, 10, 30_000);
    add("c", f64::from_bits(STALE), 20, 30_000);
    assert_eq!(page(&mut table, Format::Text, 30_000), "# TYPE p_a untyped\np_a 2\n# TYPE p_b untyped\np_b 5\n");
    assert_eq!(page(&mut table, Format::Text, 61_000), "# TYPE p_b untyped\np_b 5\n");
    table.sweep(LIMITS, 91_000);
    assert_eq!((table.series(), table.bytes()), (0, 0));
}

#[test]
fn series_beyond_the_limits_or_of_another_type_are_counted() {
    let mut table = Table::default();
    let many = request(|out| {
        for n in 0..150 {
            out.sample("wait", &[("n", &n.to_string())], 1.0, 1);
        }
    });
    assert_eq!(table.add(&many, LIMITS, 1), Skipped { beyond_limit: 50, conflicting: 0 });
    assert_eq!(table.add(&many, LIMITS, 2).beyond_limit, 50, "known series are still updated");
    let histogram = request(|out| {
        out.family("wait", Type::Histogram, "");
        out.sample("wait_count", &[], 1.0, 1);
    });
    assert_eq!(table.add(&histogram, LIMITS, 2).conflicting, 1);

    let mut table = Table::default();
    let long = request(|out| {
        for n in 0..100 {
            out.sample("a", &[("n", &format!("{n:10000}"))], 1.0, 1);
        }
    });
    assert!(table.add(&long, LIMITS, 1).beyond_limit > 70);
    assert!(table.bytes() <= 100 * BYTES_PER_SERIES_MAX + MEMBER_BYTES);
}

fn histogram(bounds: &[&str], labels: &[(&str, &str)], value: f64, at_ms: i64) -> Vec<u8> {
    request(|out| {
        if value.to_bits() != STALE {
            out.family("h", Type::Histogram, "");
        }
        for bound in bounds {
            out.sample("h_bucket", &[("le", bound)], value, at_ms);
        }
        out.sample("h_count", labels, value, at_ms);
    })
}

#[test]
fn a_histogram_is_admitted_replaced_and_ended_as_a_whole() {
    let mut table = Table::default();
    let one_series = Limits { series_max: 1, ..LIMITS };
    assert_eq!(table.add(&histogram(&["1", "+Inf"], &[], 5.0, 1), one_series, 1), Skipped::default());
    table.add(&histogram(&["2", "+Inf"], &[("le", "x")], 1.0, 2), LIMITS, 2);
    let expected = "# TYPE p_h histogram\np_h_bucket{le=\"2\"} 1\np_h_bucket{le=\"+Inf\"} 1\np_h_count 1\n";
    assert_eq!(page(&mut table, Format::Text, 2), expected);
    let gauge = request(|out| {
        out.family("h_sum", Type::Gauge, "");
        out.sample("h_sum", &[], 1.0, 2);
    });
    assert_eq!(table.add(&gauge, LIMITS, 2).conflicting, 1);
    table.add(&histogram(&["2", "+Inf"], &[], f64::from_bits(STALE), 3), LIMITS, 3);
    assert_eq!(page(&mut table, Format::Text, 3), "");
}

#[test]
fn the_preferred_format_is_chosen() {
    let protobuf = "application/vnd.google.protobuf;proto=io.prometheus.client.MetricFamily;encoding=delimited";
    for (accept, format) in [
        ("", Format::Text),
        ("*/*", Format::Text),
        ("application/openmetrics-text;version=1.0.0;q=0.5,text/plain;q=0.3", Format::OpenMetrics),
        ("text/plain, application/openmetrics-text; q=0.9", Format::Text),
        (&format!("{protobuf},application/openmetrics-text;q=0.8"), Format::Protobuf),
    ] {
        assert_eq!(Format::negotiate(accept), format, "{accept}");
    }
}
