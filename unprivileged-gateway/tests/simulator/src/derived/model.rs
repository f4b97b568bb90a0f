//! What the senders have had acknowledged, what a backend has got, and the rules that compare the two.

use super::senders::{COUNTER, DELTAS, GAUGE, LINES};
use metrics::series::{self, Part};
use model::envelope::FrameKind;
use opentelemetry_proto::tonic::metrics::v1::{MetricsData, metric, number_data_point};
use prost::Message;
use std::collections::BTreeMap;
use store::frame_codec;
use wal::Frame;

/// A sum may count an increase this much later than its time, and a gateway with a slow clock this much earlier.
const LATE_MS: u64 = 30_000;
const EARLY_MS: u64 = 10_000;

#[derive(Default)]
pub(super) struct Model {
    /// The metric, the time and the value of each increase.
    pub(super) acknowledged: Vec<(&'static str, u64, u64)>,
    /// The same for each request whose write has failed, and which was then sent again.
    pub(super) refused: Vec<(&'static str, u64, u64)>,
    /// The points of each series by its name and its labels, in the order of their arrival.
    series: BTreeMap<(String, String), Vec<(u64, f64)>>,
    /// The series whose points are deltas.
    has_deltas: bool,
}

impl Model {
    /// Stores the points of a frame of the WAL of metrics.
    pub(super) fn deliver(&mut self, frame: &Frame) {
        let decoded = frame_codec::open(frame).unwrap();
        if decoded.kind == FrameKind::Series {
            for part in series::parts(&decoded.raw) {
                let Part::Series(one) = part.unwrap() else { continue };
                let points = self.series.entry((one.name().to_owned(), format!("{:?}", one.labels))).or_default();
                points.extend(one.samples.iter().map(|(at_ms, value)| (*at_ms as u64, *value)));
            }
        } else if decoded.kind == FrameKind::OtlpMetrics {
            let resources = MetricsData::decode(decoded.raw).unwrap().resource_metrics;
            for one in resources.into_iter().flat_map(|it| it.scope_metrics).flat_map(|it| it.metrics) {
                let Some(metric::Data::Sum(sum)) = one.data else { panic!("{} has lost its type", one.name) };
                self.has_deltas |= sum.aggregation_temporality == 1;
                for point in sum.data_points {
                    let value = match point.value {
                        Some(number_data_point::Value::AsInt(value)) if point.flags == 0 => value as f64,
                        Some(number_data_point::Value::AsDouble(value)) if point.flags == 0 => value,
                        _ => f64::NAN,
                    };
                    let points = self.series.entry((one.name.clone(), format!("{:?}", point.attributes))).or_default();
                    points.push((point.time_unix_nano / 1_000_000, value));
                }
            }
        }
    }

    fn points_of(&self, name: &str) -> impl Iterator<Item = &Vec<(u64, f64)>> {
        self.series.iter().filter(move |((own, _), _)| own == name).map(|(_, points)| points)
    }

    /// Returns the time and the size of each increase of a counter at the backend. It may fall only after its end.
    fn increases(&self, name: &str, is_in_order: bool) -> Result<Vec<(u64, f64)>, String> {
        let mut all = Vec::new();
        for points in self.points_of(name) {
            let mut points = points.clone();
            if name != LINES {
                // The points of a sum that has moved come from several WALs.
                points.sort_by_key(|(at_ms, _)| *at_ms);
            }
            let mut last = (0, 0.0);
            for (at_ms, value) in points {
                if name == LINES && self.has_deltas {
                    all.push((at_ms, value));
                } else if value < last.1 || is_in_order && at_ms == last.0 && value > last.1 {
                    return Err(format!("{name} has {value} at {at_ms}, after {last:?}"));
                } else if !value.is_nan() {
                    all.push((at_ms, value - last.1));
                }
                last = (at_ms, if value.is_nan() { 0.0 } else { value });
            }
        }
        Ok(all)
    }

    /// `threads` is the sum of the gauges, which is checked from the time `settled_ms` on.
    pub(super) fn check(&self, threads: f64, settled_ms: u64) -> Result<(), String> {
        for name in [COUNTER, DELTAS, LINES] {
            let arrived = self.increases(name, name != LINES)?;
            let own = || self.acknowledged.iter().filter(|(of, ..)| *of == name);
            let got = |until_ms: u64| arrived.iter().filter(|it| it.0 <= until_ms).map(|it| it.1).sum::<f64>();
            let sent = |until_ms: u64| own().filter(|it| it.1 <= until_ms).map(|it| it.2).sum::<u64>() as f64;
            // A failed write may add its own request once more.
            let refused = self.refused.iter().filter(|(of, ..)| *of == name).map(|it| it.2).sum::<u64>() as f64;
            if !(sent(u64::MAX)..=sent(u64::MAX) + refused).contains(&got(u64::MAX)) {
                return Err(format!("{name} has risen by {} instead of {}", got(u64::MAX), sent(u64::MAX)));
            }

            let is_wrong = |at_ms: &u64| !(sent(at_ms - LATE_MS)..=sent(at_ms + EARLY_MS)).contains(&got(*at_ms));
            if name != LINES
                && self.refused.is_empty()
                && let Some(at_ms) = own().map(|it| it.1).step_by(7).find(is_wrong)
            {
                return Err(format!(
                    "{name} has risen by {} until {at_ms}, and its inputs by {}",
                    got(at_ms),
                    sent(at_ms)
                ));
            }
        }

        let gauge: Vec<&(u64, f64)> = self.points_of(GAUGE).flatten().collect();
        let is_wrong = |(at_ms, value): &&&(u64, f64)| *value > threads || *at_ms >= settled_ms && *value != threads;
        match gauge.iter().find(is_wrong) {
            Some(point) => Err(format!("the sum of the gauges is {threads}, but has the point {point:?}")),
            None if self.points_of(GAUGE).count() != 1 => Err("the gauge does not have exactly one series".into()),
            None if gauge.iter().all(|(at_ms, _)| *at_ms < settled_ms) => Err("the gauge has stopped".into()),
            None => Ok(()),
        }
    }
}
