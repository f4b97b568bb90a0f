//! Tests of requests that would take much more memory than their size.

use super::*;

#[test]
fn a_record_with_too_many_values_is_shortened_and_marked() {
    let view = view();
    let many = LogRecord { attributes: vec![attribute("k", "v"); 100_000], ..record(T0, 9, "many") };
    let long =
        LogRecord { attributes: attributes(&[("a", &"x".repeat(2 << 20)), ("b", "kept")]), ..record(T0, 9, "long") };
    view.logs(&intake_meta(T0), &request(&[], vec![many, long]));
    let lines = query(&view, LogFilter::default()).lines;
    assert_eq!((lines[1].line.as_str(), lines[1].metadata["bulkhead_view_cut"].as_str()), ("many", "true"));
    assert!(lines[0].metadata["b"] == "kept" && !lines[0].metadata.contains_key("bulkhead_view_cut"));
}

#[test]
fn one_request_of_series_adds_at_most_half_of_the_view() {
    let view = View::new(1 << 20, Duration::from_secs(900));
    let mut writer = ::metrics::series::SeriesWriter::new(&[("job", "many")]);
    for at in 0..10_000 {
        writer.sample(&format!("series_{at}"), &[], 1.0, 7);
    }
    view.series(1, &intake_meta(T0), &writer.finish()).unwrap();
    let stats = view.stats();
    assert!((1 << 19..(1 << 19) + 1_000).contains(&stats.bytes), "{stats:?}");
    assert_eq!(stats.series + stats.samples_evicted, 10_000);
}
