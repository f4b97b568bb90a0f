//! Writes the series of a scrape or of a remote-write request as JSON, one series at a time.
//!
//! NaN and infinite values are written as null. Exemplars, start times and metadata are omitted.

use bytes::Bytes;
use metrics::series::{NativeHistogram, Part, Series};
use serde::{Serialize, Serializer};
use std::collections::BTreeMap;

#[derive(Serialize)]
struct SeriesJson<'a> {
    labels: BTreeMap<&'a str, &'a str>,
    /// Each sample is a time in Unix milliseconds and a value.
    samples: Vec<(i64, f64)>,
    #[serde(skip_serializing_if = "Vec::is_empty", serialize_with = "write_histograms")]
    histograms: Vec<NativeHistogram<'a>>,
}

#[derive(Serialize)]
struct HistogramJson {
    count: f64,
    sum: f64,
    schema: i32,
    /// This is `None` if the buckets cannot be decoded.
    #[serde(flatten)]
    buckets: Option<BucketsJson>,
}

#[derive(Serialize)]
struct BucketsJson {
    zero_threshold: f64,
    zero_count: f64,
    /// Each bucket is an index and a count.
    negative: Vec<(i64, f64)>,
    positive: Vec<(i64, f64)>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    custom_values: Vec<f64>,
}

impl<'a> SeriesJson<'a> {
    fn new(series: Series<'a>) -> SeriesJson<'a> {
        SeriesJson {
            labels: series.labels.into_iter().collect(),
            samples: series.samples,
            histograms: series.histograms,
        }
    }
}

impl HistogramJson {
    fn new(encoded: &NativeHistogram<'_>) -> HistogramJson {
        let buckets = encoded.open().ok().map(|histogram| BucketsJson {
            zero_threshold: histogram.zero_threshold,
            zero_count: histogram.zero_count.value(),
            negative: histogram.negative.indexed().collect(),
            positive: histogram.positive.indexed().collect(),
            custom_values: histogram.custom_values,
        });
        HistogramJson { count: encoded.count, sum: encoded.sum, schema: encoded.schema, buckets }
    }
}

pub(super) fn write<S: Serializer>(request: &Bytes, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(metrics::series::parts(request).flatten().filter_map(|part| match part {
        Part::Series(series) => Some(SeriesJson::new(series)),
        Part::Family(_) => None,
    }))
}

/// Decodes one histogram at a time, because its buckets take many times the size of their encoding.
fn write_histograms<S: Serializer>(histograms: &[NativeHistogram<'_>], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(histograms.iter().map(|encoded| (encoded.at_ms, HistogramJson::new(encoded))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use metrics::series::{Buckets, CUSTOM_BUCKETS, Count, Histogram, Span, put_label};
    use model::proto::remote_write::{time_series, write_request};
    use serde_json::json;

    fn shown(histogram: &Histogram) -> serde_json::Value {
        let mut series = Vec::new();
        put_label(&mut series, "__name__", "latency");
        histogram.put(&mut series, time_series::HISTOGRAMS);
        let mut request = Vec::new();
        model::wire::put_bytes(&mut request, write_request::TIMESERIES, &series);
        write(&request.into(), serde_json::value::Serializer).unwrap()[0]["histograms"].clone()
    }

    #[test]
    fn a_native_histogram_is_shown_with_the_index_and_count_of_each_bucket() {
        let spans = vec![Span { offset: -1, length: 2 }, Span { offset: 3, length: 1 }];
        let exponential = Histogram {
            at_ms: 7,
            count: Count::Whole(12),
            sum: 1.5,
            schema: 2,
            zero_threshold: 0.001,
            zero_count: Count::Whole(1),
            negative: Buckets { spans: vec![Span { offset: 2, length: 1 }], deltas: vec![3], counts: Vec::new() },
            positive: Buckets { spans, deltas: vec![2, 3, -4], counts: Vec::new() },
            ..Histogram::default()
        };
        let expected = json!({
            "count": 12.0, "sum": 1.5, "schema": 2, "zero_threshold": 0.001, "zero_count": 1.0,
            "negative": [[2, 3.0]], "positive": [[-1, 2.0], [0, 5.0], [4, 1.0]],
        });
        assert_eq!(shown(&exponential), json!([[7, expected]]));

        let custom = Histogram {
            count: Count::Float(0.5),
            zero_count: Count::Float(0.0),
            schema: CUSTOM_BUCKETS,
            positive: Buckets { spans: vec![Span { offset: 1, length: 1 }], deltas: Vec::new(), counts: vec![0.5] },
            custom_values: vec![0.1, 1.0],
            ..Histogram::default()
        };
        let custom = &shown(&custom)[0][1];
        assert_eq!((&custom["positive"], &custom["custom_values"]), (&json!([[1, 0.5]]), &json!([0.1, 1.0])));
    }
}
