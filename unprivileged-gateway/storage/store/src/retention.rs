//! Decides which delivered records a WAL keeps for searches.

use crate::{Role, destinations_of};
use config::Config;
use model::signal::Signal;
use std::time::Duration;
use wal::RecentFrames;

#[derive(Clone, Copy, Default)]
pub(crate) struct Retention {
    /// How long all records are kept.
    pub(crate) all_ns: u64,
    /// The log lines and spans that the local view reads from the WAL.
    pub(crate) recent: RecentFrames,
}

impl Retention {
    pub(crate) fn of(config: &Config, signal: Signal) -> Retention {
        let ns = |duration: Duration| u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        let requested = config.storage.retain.get(&signal).copied().unwrap_or_default();
        let mut retention = Retention { all_ns: ns(requested), ..Retention::default() };
        let Some(view) = &config.local_view else { return retention };

        if destinations_of(config, signal).iter().all(|destination| Role::of_kind(&destination.kind) == Role::View) {
            // The WAL has the only copy of these records.
            retention.all_ns = ns(requested.max(view.window));
        } else if matches!(signal, Signal::Logs | Signal::Traces) {
            retention.recent = RecentFrames { age_ns: ns(view.window), bytes: view.max };
        }
        retention
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_view_keeps_recent_lines_and_spans_that_a_destination_has_received() {
        let send = serde_json::from_value(json!({ "otlp": { "all": { "endpoint": "http://127.0.0.1:1" } } })).unwrap();
        let local_view = serde_json::from_value(json!({ "window": "2s", "max": "1MiB" })).unwrap();
        let mut config = Config { send, local_view, ..Config::default() };
        let kept = |config: &Config, signal| {
            let Retention { all_ns, recent } = Retention::of(config, signal);
            (all_ns, recent.age_ns, recent.bytes)
        };

        assert_eq!(kept(&config, Signal::Logs), (0, 2_000_000_000, 1 << 20));
        assert_eq!(kept(&config, Signal::Traces), (0, 2_000_000_000, 1 << 20));
        assert_eq!(kept(&config, Signal::Metrics), (0, 0, 0));

        config.local_view = None;
        assert_eq!(kept(&config, Signal::Logs), (0, 0, 0));
    }
}
