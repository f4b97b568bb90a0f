//! Averages the rates of signals that arrive in batches, which would be zero between two of them.

use crate::commands::client::Client;
use api::HistoryResponse;
use std::time::Duration;

/// Metrics and profiles may arrive once a minute, and SDKs send spans every 5 s.
const LONG_S: usize = 60;
const TRACES_S: usize = 15;

#[derive(Default)]
pub(super) struct History(HistoryResponse);

impl History {
    /// Returns an empty history after an error, so that the caller uses the difference of two samples.
    pub(super) fn fetch(client: &Client, timeout: Duration) -> History {
        History(client.get(&format!("history?window_s={LONG_S}"), timeout).unwrap_or_default())
    }

    /// Returns the mean of a series, or `None` if it has no values or only counts logs.
    pub(super) fn rate(&self, series: &str, signals: &[impl AsRef<str>]) -> Option<f64> {
        let seconds = signals.iter().map(|signal| match signal.as_ref() {
            "logs" => 0,
            "traces" => TRACES_S,
            _ => LONG_S,
        });
        let values: Vec<f64> =
            self.0.series.get(series)?.iter().rev().take(seconds.max()?).flatten().copied().collect();
        (!values.is_empty()).then(|| values.iter().sum::<f64>() / values.len() as f64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_are_averaged_over_their_interval_and_logs_are_not() {
        let values = (0..60).map(|second| Some(if second == 50 { 120.0 } else { 0.0 })).collect();
        let history = History(HistoryResponse { series: [("x".into(), values)].into(), ..HistoryResponse::default() });
        let rates = [["logs", "logs"], ["logs", "traces"], ["traces", "profiles"]].map(|all| history.rate("x", &all));
        assert_eq!(rates, [None, Some(8.0), Some(2.0)]);
    }
}
