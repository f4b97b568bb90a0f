//! A task that limits the backlogs, logs the destinations' state, counts the quarantine and checks the disk for
//! free space, failed reads and commits that hang, once per second.
//!
//! `at_most` applies to all signals and shards of a destination together, and the oldest records of them all are
//! dropped first. It counts only what the destination has to get ([`needed`]). `max_age` counts from the time at which
//! this gateway received a record. This module only sets the floors ([`crate::Ledger::drop_below`]); each delivery loop
//! drops and counts the records. A *floor* is the sequence number below which a destination drops its backlog.

use crate::needed::{self, Backlog};
use crate::{Floor, PUSH_REFUSED_FROM, Releases, SignalLog, Store, disk_size, wal_full};
use arc_swap::ArcSwap;
use config::{Config, DestinationRef};
use model::signal::Signal;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use wal::{DestinationId, Log};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A longer pause between checks does not count as time in which a sector has failed.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(10);
/// From this fill level on, cursors are saved without the delay that `node.max_delay` allows.
const SAVE_CURSORS_FROM: f64 = 0.75;
/// What backends have confirmed is saved while another destination is this far behind.
const SAVE_CONFIRMED_FROM: Duration = Duration::from_secs(5);

/// Runs until `stopped` is cancelled.
pub async fn watch(releases: Arc<Releases>, config: Arc<ArcSwap<Config>>, stopped: CancellationToken) {
    let store = releases.store().clone();
    tokio::join!(check_backlogs(releases, config, &stopped), check_for_hangs(&store, &stopped));
}

/// This has a loop of its own, because the other checks wait for the disk.
async fn check_for_hangs(store: &Store, stopped: &CancellationToken) {
    while !stopped.is_cancelled() {
        store.check_for_hangs();
        stopped.run_until_cancelled(store.schedule().next_check(CHECK_INTERVAL)).await;
    }
}

impl Store {
    /// Closes the intake of all WALs while a commit hangs. It never waits for the disk.
    pub fn check_for_hangs(&self) {
        for log in self.open_logs() {
            log.check_for_hang(telemetry::now());
        }
        let does_any_hang = self.open_logs().into_iter().any(|log| log.hangs());
        for log in self.open_logs() {
            log.set_neighbour_hangs(does_any_hang && !log.hangs());
        }
    }

    /// Reads the sectors again that have failed, and gives up those that keep failing. It blocks.
    fn retry_failed_reads(&self) {
        let mut retried_at = self.0.reads_retried_at.lock();
        let elapsed = telemetry::now().saturating_duration_since(*retried_at).min(CHECK_INTERVAL_MAX);
        *retried_at = telemetry::now();
        for log in self.open_logs() {
            log.retry_failed_reads(elapsed);
        }
    }
}

async fn check_backlogs(releases: Arc<Releases>, config: Arc<ArcSwap<Config>>, stopped: &CancellationToken) {
    let store = releases.store();
    let mut refusing = [false; Signal::ALL.len()];
    let schedule = store.schedule().clone();
    while !stopped.is_cancelled() {
        report_intake(store, &mut refusing);
        note_backlogs(store);

        let releases = releases.clone();
        let config = config.load_full();
        // Finding a position in an old segment may read from disk.
        let round = tokio::task::spawn_blocking(move || {
            check_destinations(&releases, &config);
            disk_size::follow_free_space(releases.store(), &config);
        });
        if let Err(e) = round.await {
            tracing::error!(error = %e, "the periodic check of the destinations failed, will retry");
        }

        let was_idle = schedule.is_idle();
        stopped.run_until_cancelled(schedule.next_check(CHECK_INTERVAL)).await;
        if was_idle && !schedule.is_idle() {
            // A WAL without new frames may have to make room for another one.
            for log in store.logs() {
                log.committer.end_rest();
            }
        }
    }
}

/// Keeps the gateway from being idle while it has a backlog, and saves the cursors of a WAL that needs their space.
fn note_backlogs(store: &Store) {
    for shard in store.logs() {
        if shard.ledgers().keys().any(|id| shard.log.waiting(id).bytes > 0) {
            store.schedule().note_activity();
        }
        if shard.log.pending().cursors && store.space().pressure(shard.signal.name()).fraction >= SAVE_CURSORS_FROM {
            let is_urgent = true;
            shard.committer.wake(0, is_urgent);
        }
    }
}

/// Logs when a signal's senders begin to be refused for lack of space, and when they are accepted again.
fn report_intake(store: &Store, refusing: &mut [bool]) {
    /// The margin prevents repeated log lines, because a WAL at its limit crosses the threshold constantly.
    const MARGIN: f64 = 0.05;
    for signal in Signal::ALL.into_iter().filter(|signal| store.log(*signal).is_some()) {
        let fill = store.space().pressure(signal.name()).fraction;
        let refusing = &mut refusing[signal as usize];
        if !*refusing && fill >= PUSH_REFUSED_FROM {
            tracing::warn!(
                %signal,
                "senders are refused because this signal's share of storage.max is {:.0} % full; fix its destinations \
                 or raise storage.max",
                fill * 100.0
            );
            *refusing = true;
        } else if *refusing && fill < PUSH_REFUSED_FROM - MARGIN {
            tracing::warn!(%signal, "senders are accepted again");
            *refusing = false;
        }
    }
}

/// Limits the backlogs, writes the log lines that are due, and counts the quarantine. It may read from the disk.
pub fn check_destinations(releases: &Arc<Releases>, config: &Config) {
    let store = releases.store();
    let now = telemetry::now();
    store.retry_failed_reads();
    store.check_clock();
    let is_stopping = false;
    store.save_log_ends(is_stopping);
    limit_backlogs(store, config);
    for (name, to) in config.send.all() {
        for backlog in backlogs_of(store, &DestinationId::new(to.kind().name(), name)) {
            needed::free_space(releases, config, to, &backlog);
        }
    }
    if let Some(metrics) = store.log(Signal::Metrics) {
        store.moved_targets().check(metrics, store.is_filling(Signal::Metrics), store.telemetry().clock());
    }
    store.quarantine().shrink(store.space(), config);
    for log in store.logs() {
        save_confirmed(store, log);
        wal_full::make_room(store, config, log);
    }
    for signal in Signal::ALL {
        store.limit_unconfigured(signal, store.space().pressure(signal.name()).fraction);
    }
    for log in store.logs() {
        for ledger in log.ledgers().values() {
            ledger.announce(now);
        }
    }
    // This handles renames at startup, and those that could not be written during a reload.
    store.quarantine().follow_renames(config);
    store.quarantine().count_some();
}

fn save_confirmed(store: &Store, shard: &SignalLog) {
    let received_at = shard.log.time_at(shard.forget_unneeded_confirmations());
    if received_at.is_some_and(|at| store.telemetry().clock().age_of(at) >= SAVE_CONFIRMED_FROM) {
        shard.confirmed.save_if_due();
    }
}

/// Sets the floors of all destinations. The store also calls it before a delivery loop can start with a new ledger.
pub(super) fn limit_backlogs(store: &Store, config: &Config) {
    for (name, to) in config.send.all() {
        let id = DestinationId::new(to.kind().name(), name);
        if let Some(max_age) = to.common().max_age {
            limit_age(store, &id, max_age);
        }
        if let Some(at_most) = to.common().at_most {
            limit_size(store, config, &id, to, at_most);
        }
    }
}

/// Sets a destination's floors to the first record of each WAL that is not older than `max_age`.
fn limit_age(store: &Store, id: &DestinationId, max_age: Duration) {
    let since = store.telemetry().clock().earliest_within(u64::try_from(max_age.as_nanos()).unwrap_or(u64::MAX));
    for backlog in backlogs_of(store, id) {
        let start = backlog.start();
        match backlog.shard.log.first_since(start, since) {
            Ok(seq) if seq > start => backlog.ledger.drop_below(seq, Floor::MaxAge),
            Ok(_) => {}
            Err(error) => tracing::error!(destination = %id, %error, "failed to apply `max_age`, will retry"),
        }
    }
}

/// Sets a destination's floors so that its backlog is at most `at_most` bytes.
fn limit_size(store: &Store, config: &Config, id: &DestinationId, to: DestinationRef<'_>, at_most: u64) {
    let backlogs: Vec<Backlog<'_>> = backlogs_of(store, id).collect();
    if backlogs.iter().map(|backlog| backlog.shard.log.waiting(id).bytes).sum::<u64>() <= at_most {
        return;
    }

    let starts: Vec<(&Log, u64)> = backlogs.iter().map(|backlog| (&backlog.shard.log, backlog.start())).collect();
    let is_overtaken = || backlogs.iter().any(|backlog| !backlog.progress(store).is_ok_and(|runs| runs.is_empty()));
    // If the destination skips some records, or has already got some, the size in the WAL overstates its backlog.
    let floors = if needed::is_selective(config, to) || is_overtaken() {
        needed::keep_newest(store, config, to, &backlogs, at_most)
    } else {
        wal::keep_newest(&starts, at_most)
    };
    match floors {
        Ok(floors) => {
            for ((backlog, (_, start)), seq) in backlogs.iter().zip(starts).zip(floors) {
                // Setting a floor that drops nothing new would count the drops of `max_age` under `at_most`.
                if seq > start {
                    backlog.ledger.drop_below(seq, Floor::AtMost);
                }
            }
        }
        Err(error) => tracing::error!(destination = %id, %error, "failed to apply `at_most`, will retry"),
    }
}

fn backlogs_of<'a>(store: &'a Store, id: &DestinationId) -> impl Iterator<Item = Backlog<'a>> {
    store.logs().filter_map(move |shard| Some(Backlog { shard, ledger: shard.ledger(id)? }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::incoming::{FrameSink, IncomingFrame};
    use crate::reader::progress::{Generation, Progress, ProgressFiles};
    use crate::{Ledger, Storage};
    use config::{FakeEnvironment, Request, load};
    use model::drop_rule::DropRule;
    use model::envelope::{FrameKind, IntakeMetadata};
    use std::path::Path;
    use telemetry::source::Source;
    use telemetry::{Telemetry, now_ns};

    const MINUTE_NS: u64 = 60_000_000_000;

    /// A configuration with the destinations `otlp/unlimited` and, if it has `settings`, `otlp/limited`.
    fn configured(dir: &Path, settings: Option<&str>) -> Config {
        let file = dir.join("c.yaml");
        let endpoint = "endpoint: 'http://127.0.0.1:1'";
        let limited = settings.map(|settings| format!(", limited: {{ {endpoint}, {settings} }}")).unwrap_or_default();
        let storage = format!("storage: {{ path: '{}/s', max: 1GiB }}", dir.display());
        let text = format!("{storage}\nsend: {{ otlp: {{ unlimited: {{ {endpoint} }}{limited} }} }}\n");
        std::fs::write(&file, text).expect("failed to write the configuration");
        let request = Request { files: vec![file], ..Request::default() };
        load(&request, &FakeEnvironment::default()).unwrap_or_else(|e| panic!("{e}")).config
    }

    async fn append(storage: &Storage, signal: Signal, bytes: usize, minutes_ago: u64) {
        let kind = if signal == Signal::Logs { FrameKind::OtlpLogs } else { FrameKind::OtlpTraces };
        let received_at = now_ns() - minutes_ago * MINUTE_NS;
        let intake_meta = IntakeMetadata { received_at, ..IntakeMetadata::default() };
        let body = vec![vec![7_u8; bytes].into()];
        let incoming =
            IncomingFrame { signal, kind, items: 1, intake_meta, body, source: Source::OtlpHttp, origin: None };
        storage.intake.accept(incoming).await.expect("failed to append the frame");
    }

    fn ledger(storage: &Storage, name: &str, signal: Signal) -> Arc<Ledger> {
        storage
            .store
            .log(signal)
            .and_then(|log| log.ledger(&DestinationId::new("otlp", name)))
            .expect("the destination should be registered")
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn at_most_drops_the_oldest_records_of_a_busy_and_a_quiet_signal_alike() {
        let dir = tempfile::tempdir().expect("failed to create a temporary directory");
        let config = configured(dir.path(), Some("at_most: 6MiB"));
        let storage = Storage::open(&config, Telemetry::new()).expect("failed to open the store");
        let floors = |name| [Signal::Logs, Signal::Traces].map(|signal| ledger(&storage, name, signal).floor());
        for (rounds, expected) in [(50, [0, 0]), (30, [20, 19])] {
            for _ in 0..rounds {
                append(&storage, Signal::Logs, 100 << 10, 0).await;
                append(&storage, Signal::Traces, 10, 0).await;
            }
            check_destinations(&storage.releases, &config);
            // 6 MiB hold 61 of the large frames, and the small ones between and before them.
            assert_eq!(floors("limited"), expected);
        }
        assert_eq!(floors("unlimited"), [0, 0]);
        storage.close();
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn at_most_does_not_count_what_has_overtaken_the_backlog() {
        let dir = tempfile::tempdir().expect("failed to create a temporary directory");
        let config = configured(dir.path(), Some("at_most: 4MiB, fresh_first: 1h"));
        let storage = Storage::open(&config, Telemetry::new()).expect("failed to open the store");
        let limited = ledger(&storage, "limited", Signal::Logs);
        let progress =
            Progress { generations: vec![Generation::of_overtaken(vec![5..15, 16..26])], ..Progress::default() };
        let files = ProgressFiles::new(&storage.store, &storage.store.shards(Signal::Logs)[0].log, &limited.id);
        files.write(&progress).expect("failed to write the progress");

        // Ten of these frames fit, and twenty have been delivered.
        for (frames, floor) in [(30, 0), (2, 3)] {
            for _ in 0..frames {
                append(&storage, Signal::Logs, 400 << 10, 0).await;
            }
            check_destinations(&storage.releases, &config);
            assert_eq!(limited.floor(), floor);
        }
        storage.close();
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn max_age_is_in_place_after_a_start_and_a_reload_and_spares_younger_records() {
        let dir = tempfile::tempdir().expect("failed to create a temporary directory");
        let config = configured(dir.path(), Some("max_age: 20m"));
        let first = Storage::open(&config, Telemetry::new()).expect("failed to open the store");
        for minutes_ago in [60, 21, 19, 30, 0] {
            append(&first, Signal::Logs, 10, minutes_ago).await;
        }
        check_destinations(&first.releases, &config);
        assert_eq!(ledger(&first, "limited", Signal::Logs).floor(), 3);
        first.close();
        drop(first);

        let storage = Storage::open(&config, Telemetry::new()).expect("failed to reopen the store");
        let rules = |name| [1, 2, 3, 4, 5].map(|seq| ledger(&storage, name, Signal::Logs).floor_above(seq));
        let expired = Some(Floor::MaxAge);
        assert_eq!((rules("limited"), rules("unlimited")), ([expired, expired, None, None, None], [None; 5]));
        storage.reconfigure(&configured(dir.path(), Some("max_age: 10m")));
        assert_eq!(rules("limited"), [expired, expired, expired, expired, None]);
        storage.close();
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn max_age_goes_by_the_time_that_has_passed_when_the_wall_clock_steps() {
        let dir = tempfile::tempdir().expect("failed to create a temporary directory");
        let config = configured(dir.path(), Some("max_age: 20m"));
        let (start, start_ns) = (telemetry::now(), now_ns());
        let set_clocks = |passed: u64, shown: u64| {
            telemetry::clock::simulate(start + Duration::from_secs(passed * 60), start_ns + shown * MINUTE_NS);
        };

        set_clocks(0, 0);
        let storage = Storage::open(&config, Telemetry::new()).expect("failed to open the store");
        append(&storage, Signal::Logs, 10, 0).await;
        for (passed, shown, floor) in [(1, 1, 0), (2, 600, 0), (19, 617, 0), (23, 621, 2)] {
            set_clocks(passed, shown);
            check_destinations(&storage.releases, &config);
            assert_eq!(ledger(&storage, "limited", Signal::Logs).floor(), floor, "after {passed} minutes");
        }
        storage.close();
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_backlog_that_on_remove_discards_is_counted_once() {
        let dir = tempfile::tempdir().expect("failed to create a temporary directory");
        let telemetry = Telemetry::new();
        let mut config = configured(dir.path(), Some("on_remove: discard"));
        config.local_view = Some(config::LocalView::default());
        let storage = Storage::open(&config, telemetry.clone()).expect("failed to open the store");
        for signal in [Signal::Logs, Signal::Logs, Signal::Traces] {
            append(&storage, signal, 10, 0).await;
        }
        for _ in 0..2 {
            storage.reconfigure(&configured(dir.path(), None));
            let dropped = [Signal::Logs, Signal::Traces].map(|s| telemetry.dropped_by_rule(s, &Default::default()));
            assert_eq!(dropped, [2, 1].map(|records| [(DropRule::Discarded.name().to_owned(), records)].into()));
        }
        storage.close();
    }
}
