//! Once a second, off the data path: keeps each destination within its `at_most`, logs what destinations rejected, counts quarantine.
//!
//! The limit holds for all signals of a destination together. Above it each signal keeps its share of what waits, newest records first; the
//! delivery loop drops the others ([`crate::Ledger::drop_below`]) under the rule [`crate::AT_MOST`]. Limitation: a log knows its places at
//! about every MiB, so up to that much more is given up.

use crate::{DropRule, Ledger, PUSH_REFUSED_FROM, SignalLog, Store};
use arc_swap::ArcSwap;
use config::Config;
use model::signal::Signal;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch::Receiver;
use wal::DestinationId;

const EVERY: Duration = Duration::from_secs(1);

/// Runs until `stopped` turns true.
pub async fn watch(store: Store, config: Arc<ArcSwap<Config>>, mut stopped: Receiver<bool>) {
    let mut refusing = [false; Signal::ALL.len()];
    while !*stopped.borrow() {
        report_intake(&store, &mut refusing);
        let (store, config) = (store.clone(), config.load_full());
        // A place in an old segment may have to be looked up on the disk.
        let round = tokio::task::spawn_blocking(move || look(&store, &config, Instant::now()));
        if let Err(e) = round.await {
            tracing::error!(error = %e, "watching the destinations failed; trying again");
        }
        let _ = tokio::time::timeout(EVERY, stopped.wait_for(|stopped| *stopped)).await;
    }
}

/// Logs when a signal's senders begin to be refused for lack of space, and when that is over.
fn report_intake(store: &Store, refusing: &mut [bool]) {
    /// Hysteresis: a WAL at its limit crosses the threshold constantly.
    const MARGIN: f64 = 0.05;
    for signal in Signal::ALL.into_iter().filter(|signal| store.log(*signal).is_some()) {
        let (fill, refusing) = (store.space().pressure(signal.name()).fraction, &mut refusing[signal as usize]);
        if !*refusing && fill >= PUSH_REFUSED_FROM {
            tracing::warn!(%signal, "senders are refused: this signal's share of storage.max is {:.0} % full; fix its destinations or raise storage.max", fill * 100.0);
            *refusing = true;
        } else if *refusing && fill < PUSH_REFUSED_FROM - MARGIN {
            tracing::warn!(%signal, "senders are accepted again");
            *refusing = false;
        }
    }
}

fn look(store: &Store, config: &Config, now: Instant) {
    for (name, to) in config.send.all() {
        if let Some(at_most) = to.common().at_most {
            limit(store, &DestinationId::new(to.kind().name(), name), at_most);
        }
    }
    for log in store.logs() {
        log.ledgers().values().for_each(|ledger| ledger.announce(now));
    }
    store.quarantine().count_some();
}

/// Signals the loops of a destination to drop the oldest records if more than `at_most` bytes wait for it.
fn limit(store: &Store, id: &DestinationId, at_most: u64) {
    let waits: Vec<(&SignalLog, Arc<Ledger>, u64)> =
        store.logs().filter_map(|log| Some((log, log.ledger(id)?, log.log.waiting(id).bytes))).collect();
    let total: u64 = waits.iter().map(|(.., bytes)| bytes).sum();
    if total <= at_most {
        return;
    }
    for (log, ledger, bytes) in waits {
        let share = (u128::from(at_most) * u128::from(bytes) / u128::from(total)) as u64;
        match log.log.newest(share) {
            Ok(seq) => ledger.drop_below(seq, DropRule::AtMost),
            Err(e) => tracing::error!(destination = %id, error = %e, "`at_most` cannot be kept now; trying again"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::intake::{IncomingFrame, Intake};
    use config::{FakeEnvironment, Request, load};
    use model::envelope::{IntakeMetadata, Kind};
    use telemetry::source::Source;
    use telemetry::{Telemetry, now_ns};

    async fn offer(store: &Store, signal: Signal, kind: Kind) {
        let intake_meta = IntakeMetadata { received_at: now_ns(), ..IntakeMetadata::default() };
        let body = vec![vec![7_u8; 100 << 10].into()];
        let offered =
            IncomingFrame { signal, kind, items: 1, intake_meta, body, source: Source::OtlpHttp, origin: None };
        store.accept(offered).await.expect("there is space");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_oldest_records_beyond_at_most_are_given_up_of_each_signal() {
        let dir = tempfile::tempdir().expect("a folder");
        let file = dir.path().join("c.yaml");
        let text = format!(
            "storage: {{ path: '{}/s', max: 1GiB }}\nsend: {{ otlp: {{ old: {{ endpoint: 'http://127.0.0.1:1', at_most: 6MiB }}, \
             fine: {{ endpoint: 'http://127.0.0.1:1' }} }} }}\n",
            dir.path().display()
        );
        std::fs::write(&file, text).expect("written");
        let request = Request { files: vec![file], ..Request::default() };
        let config = load(&request, &FakeEnvironment::default()).unwrap_or_else(|e| panic!("{e}")).config;
        let store = Store::open(&config, Telemetry::new()).expect("a fresh store opens");
        let floor = |name: &str, signal| {
            let log = store.log(signal).expect("served");
            log.ledger(&DestinationId::new("otlp", name)).expect("registered").floor()
        };
        for _ in 0..50 {
            offer(&store, Signal::Logs, Kind::OtlpLogs).await;
        }
        look(&store, &config, Instant::now());
        assert_eq!(floor("old", Signal::Logs), 0, "5 MiB wait");
        for _ in 0..30 {
            offer(&store, Signal::Logs, Kind::OtlpLogs).await;
            offer(&store, Signal::Traces, Kind::OtlpTraces).await;
        }
        look(&store, &config, Instant::now());
        // 8 MiB of logs and 3 MiB of traces wait; 6 of 11 parts stay of each, less up to a MiB.
        let (logs, traces) = (floor("old", Signal::Logs), floor("old", Signal::Traces));
        assert!((37..=49).contains(&logs) && (14..=26).contains(&traces), "{logs} {traces}");
        assert_eq!(floor("fine", Signal::Logs), 0);
        store.close();
    }
}
