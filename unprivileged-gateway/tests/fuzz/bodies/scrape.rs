//! An arbitrary response of a target either fails the scrape or gives frames that hold every counted sample.

use metrics::scrape::{Format, ScrapeOptions, ScrapeTime, TargetCache, frames};
use metrics::series::{Part, parts};
use model::labels::Labels;

/// A form feed separates the responses of consecutive scrapes, so that the series cache is exercised too.
pub(crate) fn responses(data: &[u8]) {
    let options = ScrapeOptions::default();
    let target = Labels::new([("instance", "a:80"), ("job", "j")]);
    for format in [Format::Text, Format::OpenMetrics, Format::Protobuf] {
        let mut cache = TargetCache::new(1);
        for (body, at_ms) in data.split(|byte| *byte == b'\x0c').zip([1_000, 2_000, 3_000]) {
            let time = ScrapeTime { at_ms, ..ScrapeTime::default() };
            let mut record = Vec::new();
            let counts = cache.scraped(&options, &target, body, format, time, &mut record).unwrap_or_else(|_| {
                assert!(record.is_empty(), "a failed scrape wrote samples");
                cache.failed(&options, &target, time, &mut record)
            });
            let stored: usize = frames(&record, counts.items, &target).map(|frame| samples(&frame.request)).sum();
            assert_eq!(stored, counts.items as usize);
        }
    }
}

fn samples(request: &[u8]) -> usize {
    let count = |part| match part {
        Part::Series(series) => series.samples.len() + series.histograms.len(),
        _ => 0,
    };
    parts(request).map(|part| count(part.expect("the frame of a scrape is readable"))).sum()
}
