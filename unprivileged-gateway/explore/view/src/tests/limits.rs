//! Tests of requests that would take much more memory than their size.

use super::*;

#[test]
fn a_record_with_too_many_values_is_shortened_and_marked() {
    let view = view();
    let many = LogRecord { attributes: vec![attribute("k", "v"); 100_000], ..record(T0, 9, "many") };
    let long =
        LogRecord { attributes: attributes(&[("a", &"x".repeat(2 << 20)), ("b", "kept")]), ..record(T0, 9, "long") };
    assert_eq!(view.logs(1, &intake_meta(T0), &request(&[], vec![many, long])).unwrap(), 2);
    assert!(view.stats().bytes < 1 << 20);
    let lines = query(&view, LogFilter::default()).lines;
    assert_eq!((lines[1].line.as_str(), lines[1].metadata["bulkhead_view_cut"].as_str()), ("many", "true"));
    assert!(lines[0].metadata["b"] == "kept" && !lines[0].metadata.contains_key("bulkhead_view_cut"));
}

#[tokio::test]
async fn a_tail_does_not_keep_evicted_lines() {
    let view = View::new(50_000, Duration::from_secs(900));
    let mut tail = view.tail(LogFilter::default());
    for seq in 0..5 {
        view.logs(seq, &intake_meta(T0), &request(&[], vec![record(T0, 9, &"x".repeat(30_000))])).unwrap();
    }
    let got = tail.next().await.unwrap();
    assert_eq!((got.lines.len(), got.skipped), (1, 4));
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
