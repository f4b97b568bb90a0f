//! Writes metric families as classic text or as OpenMetrics.

use super::{Family, Labels, MetricKind, Value};
use crate::histogram::HistogramCounts;
use metrics::page::{Format, Number, TextWriter};

pub(super) fn encode(families: &[Family], format: Format) -> Vec<u8> {
    let mut out = TextWriter::new(format).with_empty_braces();
    for family in families.iter().filter(|family| !family.rows.is_empty()) {
        push_family(&mut out, family, format);
    }
    out.finish()
}

fn push_family(out: &mut TextWriter, family: &Family, format: Format) {
    let name = family.name;
    let (suffix, kind) = match family.kind {
        MetricKind::Counter => ("_total", "counter"),
        MetricKind::Gauge => ("", "gauge"),
        MetricKind::Histogram => ("", "histogram"),
    };

    // In OpenMetrics, `_total` belongs to the samples of a counter and not to its name.
    let header_suffix = if format == Format::OpenMetrics { "" } else { suffix };
    out.push_header(&[name, header_suffix].concat(), kind, family.help);

    for row in &family.rows {
        match &row.value {
            Value::Whole(value) => push_line(out, name, suffix, &row.labels, Number::Integer(*value)),
            Value::Real(value) => push_line(out, name, suffix, &row.labels, Number::Decimal(*value)),
            Value::Histogram(histogram) => push_histogram(out, name, &row.labels, &histogram.counts()),
        }
    }
}

fn push_histogram(out: &mut TextWriter, name: &str, labels: &Labels, counts: &HistogramCounts) {
    push_line(out, name, "_sum", labels, Number::Decimal(counts.sum));
    push_line(out, name, "_count", labels, Number::Integer(counts.count));

    let mut cumulative = 0;
    for &(bound, count) in &counts.buckets {
        cumulative += count;
        let bound = if bound == f64::INFINITY { "+Inf".to_owned() } else { Number::Decimal(bound).to_string() };
        let labels = std::iter::once(("le", bound.as_str())).chain(pairs(labels));
        out.push_sample(name, "_bucket", labels, Number::Integer(cumulative));
        out.end_line();
    }
}

fn push_line(out: &mut TextWriter, name: &str, suffix: &str, labels: &Labels, value: Number) {
    out.push_sample(name, suffix, pairs(labels), value);
    out.end_line();
}

fn pairs(labels: &Labels) -> impl Iterator<Item = (&str, &str)> {
    labels.iter().map(|(name, value)| (*name, value.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::histogram::Histogram;

    const CLASSIC: &str = r#"# HELP sent_total Records.
# TYPE sent_total counter
sent_total{} 18446744073709551615
# HELP size Bytes.
# TYPE size histogram
size_sum{to="a\"b"} 2.0
size_count{to="a\"b"} 1
size_bucket{le="0.5",to="a\"b"} 0
size_bucket{le="1048576.0",to="a\"b"} 1
size_bucket{le="+Inf",to="a\"b"} 1
"#;

    #[test]
    fn both_formats_keep_their_exact_text() {
        let mut sent = Family::counter("sent", "Records.");
        sent.count(Vec::new(), u64::MAX);
        let histogram = Histogram::new([0.5, 1048576.0]);
        histogram.observe(2.0);
        let mut size = Family::histogram("size", "Bytes.");
        size.observe(vec![("to", "a\"b".to_owned())], histogram);
        let families = [sent, Family::gauge("unused", "It has no series."), size];

        let text = |format| String::from_utf8(encode(&families, format)).unwrap();
        assert_eq!(text(Format::Classic), CLASSIC);
        assert_eq!(text(Format::OpenMetrics), CLASSIC.replace(" sent_total ", " sent ") + "# EOF\n");
    }
}
