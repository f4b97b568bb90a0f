//! Cheaply generates responses that resemble an exporter's.
//!
//! Names and labels are formatted once for all targets, and each request fills in the values. Two thirds of the series
//! are counters that grow at different rates, and some are constant, as in real exporters. All targets have the same
//! series, which is the best case for a scraper that shares data between targets.

use std::fmt::Write as _;

/// The number of series per family. For a histogram, these are its buckets, sum and count.
const SERIES_PER_FAMILY: usize = 12;
const HANDLERS: [&str; 4] = ["/api/v1/orders", "/api/v1/orders/{id}", "/checkout", "/healthz"];
const CODES: [&str; 3] = ["200", "404", "500"];
const BOUNDS: [&str; SERIES_PER_FAMILY - 2] =
    ["0.005", "0.01", "0.025", "0.05", "0.1", "0.25", "0.5", "1", "2.5", "+Inf"];

/// How the value of a series changes over time.
#[derive(Clone, Copy, Debug, PartialEq)]
enum ValueKind {
    /// Increases by this amount per second.
    Counter(u32),
    /// Varies around a mean.
    Gauge,
    /// A cumulative histogram bucket that increases by this amount per second.
    Bucket(u32),
}

/// The text before each number, and how the number changes.
pub struct BodyTemplate {
    series_prefixes: Vec<(Box<str>, ValueKind)>,
    bytes: usize,
}

impl BodyTemplate {
    /// Returns a template with exactly `series` series.
    pub fn new(series: usize) -> BodyTemplate {
        let mut series_prefixes = Vec::with_capacity(series);
        let mut text = String::new();
        let mut add = |text: &mut String, kind| {
            if series_prefixes.len() < series {
                series_prefixes.push((std::mem::take(text).into_boxed_str(), kind));
            }
        };
        for family in 0..series.div_ceil(SERIES_PER_FAMILY) {
            let rate = |i: usize| ((family * 31 + i * 17) % 40) as u32;
            match family % 3 {
                0 => {
                    let name = format!("app_http_requests_{family}_total");
                    let _ =
                        write!(text, "# HELP {name} Requests served, by handler and code.\n# TYPE {name} counter\n");
                    for i in 0..SERIES_PER_FAMILY {
                        let handler = HANDLERS[i % 4];
                        let code = CODES[i / 4];
                        let _ = write!(text, "{name}{{handler=\"{handler}\",code=\"{code}\",method=\"GET\"}} ");
                        // Errors are rare, so a third of the counters are constant.
                        add(&mut text, ValueKind::Counter(if code == "500" { 0 } else { 1 + rate(i) }));
                    }
                }
                1 => {
                    let name = format!("app_request_duration_{family}_seconds");
                    let _ = write!(text, "# HELP {name} How long requests took.\n# TYPE {name} histogram\n");
                    for (i, bound) in BOUNDS.iter().enumerate() {
                        let _ = write!(text, "{name}_bucket{{le=\"{bound}\"}} ");
                        add(&mut text, ValueKind::Bucket(1 + i as u32));
                    }
                    for (part, kind) in
                        [("sum", ValueKind::Counter(3)), ("count", ValueKind::Bucket(BOUNDS.len() as u32))]
                    {
                        let _ = write!(text, "{name}_{part} ");
                        add(&mut text, kind);
                    }
                }
                _ => {
                    let name = format!("app_pool_{family}_connections");
                    let _ = write!(text, "# HELP {name} Connections of a pool.\n# TYPE {name} gauge\n");
                    for i in 0..SERIES_PER_FAMILY {
                        let _ = write!(text, "{name}{{pool=\"shard-{i:02}\",state=\"busy\"}} ");
                        add(&mut text, ValueKind::Gauge);
                    }
                }
            }
        }
        let bytes = series_prefixes.iter().map(|(text, _)| text.len() + 12).sum();
        BodyTemplate { series_prefixes, bytes }
    }

    /// Returns one target's body in the text format 0.0.4, at `age_s` seconds after the start.
    pub fn fill(&self, target: usize, age_s: u64) -> String {
        let mut body = String::with_capacity(self.bytes);
        for (i, (text, kind)) in self.series_prefixes.iter().enumerate() {
            body.push_str(text);
            let seed = (target as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_add(i as u64 * 7_919) >> 7;
            let value = match kind {
                ValueKind::Counter(rate) => seed % 1_000_000 + age_s * u64::from(*rate),
                ValueKind::Gauge => seed % 50 + (age_s + seed) % 13,
                ValueKind::Bucket(share) => (target as u64 % 1_000 + age_s) * u64::from(*share),
            };
            let _ = writeln!(body, "{value}");
        }
        body
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values(body: &str) -> Vec<u64> {
        body.lines().filter(|l| !l.starts_with('#')).map(|l| l.rsplit(' ').next().unwrap().parse().unwrap()).collect()
    }

    #[test]
    fn a_body_has_as_many_different_series_as_configured_and_counters_only_rise() {
        for series in [1, 12, 100, 500] {
            let template = BodyTemplate::new(series);
            let first = template.fill(7, 0);
            let later = template.fill(7, 30);
            let names: std::collections::HashSet<_> =
                first.lines().filter(|l| !l.starts_with('#')).map(|l| l.rsplit_once(' ').unwrap().0).collect();
            assert_eq!(names.len(), series);
            let pairs = template.series_prefixes.iter().zip(values(&first).into_iter().zip(values(&later)));
            assert!(pairs.into_iter().all(|((_, kind), (a, b))| *kind == ValueKind::Gauge || a <= b));
            assert_ne!(first, later);
            assert_ne!(first, template.fill(8, 0));
        }
    }
}
