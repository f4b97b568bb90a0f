//! Exports the remote-write counters of [`RemoteStorage`] under Prometheus' names.

use crate::destination::Destination;
use crate::exposition::{Family, Labels};
use crate::labels::{component, with};
use crate::remote_storage::{CountsByType, RemoteStorage};
use crate::{LedgerSnapshot, StatusSnapshot};
use metrics::remote_write::CUSTOM_BUCKETS_DROPPED;
use model::destination::ExportProtocol;
use model::drop_rule::DropRule;
use model::signal::Signal;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

struct MetricNames {
    sent: &'static str,
    failed: &'static str,
    retried: &'static str,
    /// The names of the dropped, pending and incoming metrics, which metadata does not have.
    more: Option<[&'static str; 3]>,
}

macro_rules! names {
    ($kind:literal, $more:expr) => {
        MetricNames {
            sent: concat!("prometheus_remote_storage_", $kind),
            failed: concat!("prometheus_remote_storage_", $kind, "_failed"),
            retried: concat!("prometheus_remote_storage_", $kind, "_retried"),
            more: $more,
        }
    };
    ($kind:literal) => {
        names!(
            $kind,
            Some([
                concat!("prometheus_remote_storage_", $kind, "_dropped"),
                concat!("prometheus_remote_storage_", $kind, "_pending"),
                concat!("prometheus_remote_storage_", $kind, "_in"),
            ])
        )
    };
}

/// The order matches that of [`CountsByType`].
const NAMES: [MetricNames; 4] =
    [names!("samples"), names!("exemplars"), names!("histograms"), names!("metadata", None)];
const SAMPLES: usize = 0;
const EXEMPLARS: usize = 1;
const HISTOGRAMS: usize = 2;
const FAMILIES: usize = 3;

/// Alloy's reasons, which are initialised to zero. Additional ones appear when they are first counted.
const REASONS: [&str; 4] = ["too_old", "dropped_series", "unintentionally_dropped_series", CUSTOM_BUCKETS_DROPPED];

/// Returns the `reason` label and the data type of the items that `rule` drops.
fn reason_of(rule: &str) -> (&str, usize) {
    match DropRule::from_name(rule) {
        Some(DropRule::WriteRelabel) => ("dropped_series", SAMPLES),
        Some(DropRule::NativeHistogramsOff) => (rule, HISTOGRAMS),
        _ if rule == CUSTOM_BUCKETS_DROPPED => (rule, HISTOGRAMS),
        _ => (rule, SAMPLES),
    }
}

/// The state of the metrics WAL, which all remote-write destinations share.
pub(super) struct MetricsLog {
    /// The Unix time of the newest record, or 0 if there has been none since startup.
    pub(super) newest_s: f64,
    /// The duration of its recovery at startup.
    pub(super) recovery_s: f64,
    /// The number of unreadable ranges.
    pub(super) damage: u64,
}

/// Returns all `prometheus_remote_storage_` and `prometheus_remote_write_` families.
pub(super) fn families(
    destinations: &[Arc<Destination>],
    snapshot: &StatusSnapshot,
    metrics: &MetricsLog,
) -> Vec<Family> {
    let remote_writes: Vec<(&Arc<Destination>, Labels, Labels)> = destinations
        .iter()
        .filter(|d| d.info().wire == ExportProtocol::RemoteWrite)
        .filter_map(|d| {
            let component = component(&d.info().component_id()?);
            let labels = with(component.clone(), &[("remote_name", &d.info().name), ("url", &d.info().url)]);
            Some((d, component, labels))
        })
        .collect();
    let waiting = |destination: &Destination| ledger(destination, snapshot).map_or(0, |l| l.waiting.records);
    let mut all = Vec::new();
    for (at, names) in NAMES.into_iter().enumerate() {
        let mut sent = Family::counter(names.sent, "Items accepted by the receiver.");
        let mut failed = Family::counter(
            names.failed,
            "Items rejected by the receiver. Rejected samples are kept in the quarantine.",
        );
        let mut retried = Family::counter(names.retried, "Items that were retried after a temporary failure.");
        for (d, _, labels) in &remote_writes {
            let read = |kinds: &CountsByType| kinds.0[at].load(Relaxed);
            sent.count(labels.clone(), read(&d.remote.sent));
            failed.count(labels.clone(), read(&d.remote.failed));
            retried.count(labels.clone(), read(&d.remote.retried));
        }
        all.extend([sent, failed, retried]);
        let Some([dropped, pending, entered]) = names.more else { continue };
        let mut dropped = Family::counter(dropped, "Items dropped before sending, by reason.");
        let mut pending = Family::gauge(pending, "Samples in the backlog, including histograms and exemplars.");
        let mut entered = Family::counter(entered, "Items read from the WAL to be sent.");
        for (d, component, labels) in &remote_writes {
            for reason in REASONS {
                dropped.count(with(labels.clone(), &[("reason", reason)]), 0);
            }
            for (rule, count) in d.remote.dropped.lock().iter() {
                let (reason, kind) = reason_of(rule);
                if kind == at {
                    dropped.count(with(labels.clone(), &[("reason", reason)]), *count);
                }
            }
            if at == SAMPLES {
                pending.count(labels.clone(), waiting(d));
            }
            entered.count(component.clone(), d.remote.entered.0[at].load(Relaxed));
        }
        all.extend([dropped, entered]);
        // The contents of the records are unknown until they are read.
        if at == SAMPLES {
            all.push(pending);
        }
    }
    all.extend(wal_families(&remote_writes, snapshot, metrics));
    all.extend(gauges(&remote_writes, metrics.newest_s));
    all
}

/// Returns the metrics of Alloy's per-component WAL. Here all destinations share one WAL.
fn wal_families(
    remote_writes: &[(&Arc<Destination>, Labels, Labels)],
    snapshot: &StatusSnapshot,
    metrics: &MetricsLog,
) -> Vec<Family> {
    let mut appended = Family::counter(
        "prometheus_remote_write_wal_samples_appended",
        "Records appended to the WAL for this destination.",
    );
    let mut exemplars =
        Family::counter("prometheus_remote_write_wal_exemplars_appended", "Exemplars read from the WAL to be sent.");
    let mut active = Family::gauge(
        "prometheus_remote_write_wal_storage_active_series",
        "Series in the latest record of each target that was seen in the last five minutes.",
    );
    let mut families = Family::counter(
        "prometheus_remote_write_wal_metadata_updates",
        "Metric metadata read from the WAL to be sent.",
    );
    let mut late = Family::counter(
        "prometheus_remote_write_wal_out_of_order_samples",
        "Always 0, because the WAL accepts samples in any order. Scrapes skip late samples, and a receiver may reject \
         them.",
    );
    let mut damage = Family::counter("prometheus_remote_write_wal_corruptions", "Unreadable ranges found in the WAL.");
    let mut replay =
        Family::gauge("prometheus_remote_write_data_replay_duration_seconds", "Duration of WAL recovery at startup.");
    let mut read = Family::counter("prometheus_wal_watcher_records_read", "WAL records read for this destination.");
    for (d, component, _) in remote_writes {
        families.count(component.clone(), d.remote.entered.0[FAMILIES].load(Relaxed));
        late.count(component.clone(), 0);
        damage.count(component.clone(), metrics.damage);
        replay.real(component.clone(), metrics.recovery_s);
        read.count(with(component.clone(), &[("consumer", &d.info().name)]), d.remote.records.load(Relaxed));
        appended.count(component.clone(), ledger(d, snapshot).map_or(0, |ledger| ledger.accepted));
        exemplars.count(component.clone(), d.remote.entered.0[EXEMPLARS].load(Relaxed));
        active.count(component.clone(), d.remote.active.load(Relaxed));
    }
    vec![appended, exemplars, active, families, late, damage, replay, read]
}

fn ledger<'a>(destination: &Destination, snapshot: &'a StatusSnapshot) -> Option<&'a LedgerSnapshot> {
    let row = snapshot.destinations.iter().find(|row| row.info.label() == destination.info().label())?;
    row.ledgers.iter().find(|ledger| ledger.signal == Signal::Metrics)
}

fn gauges(remote_writes: &[(&Arc<Destination>, Labels, Labels)], newest_in_s: f64) -> Vec<Family> {
    let gauge = |name: &'static str, help: &'static str, value: &dyn Fn(&RemoteStorage) -> f64| {
        let mut family = Family::gauge(name, help);
        for (d, _, labels) in remote_writes {
            family.real(labels.clone(), value(&d.remote));
        }
        family
    };
    let read = |counter: &AtomicU64| counter.load(Relaxed) as f64;
    let mut all = vec![
        gauge("prometheus_remote_storage_shards", "Maximum number of concurrent requests.", &|r| read(&r.shards)),
        gauge(
            "prometheus_remote_storage_shards_desired",
            "Desired number of concurrent requests, before rounding.",
            &|r| f64::from_bits(r.wanted.load(Relaxed)),
        ),
        gauge(
            "prometheus_remote_storage_shards_min",
            "Minimum number of concurrent requests. The value is always 1.",
            &|_| 1.0,
        ),
        gauge("prometheus_remote_storage_shards_max", "The destination's `limits.requests`.", &|r| read(&r.shards_max)),
        gauge("prometheus_remote_storage_max_samples_per_send", "The destination's `limits.samples`.", &|r| {
            read(&r.samples_max)
        }),
        gauge(
            "prometheus_remote_storage_shard_capacity",
            "Maximum samples per request, because the WAL is the only queue.",
            &|r| read(&r.samples_max),
        ),
        gauge(
            "prometheus_remote_storage_queue_highest_sent_timestamp_seconds",
            "Unix time of the newest record that the receiver accepted.",
            &|r| read(&r.newest) / 1e3,
        ),
        gauge(
            "prometheus_remote_storage_queue_highest_timestamp_seconds",
            "Unix time of the newest record in the WAL.",
            &|_| newest_in_s,
        ),
    ];
    let mut newest = Family::gauge(
        "prometheus_remote_storage_highest_timestamp_in_seconds",
        "Unix time of the newest record in the WAL.",
    );
    for (_, component, _) in remote_writes {
        newest.real(component.clone(), newest_in_s);
    }
    let mut bytes =
        Family::counter("prometheus_remote_storage_bytes", "Compressed bytes of requests that the receiver accepted.");
    let mut metadata = Family::counter(
        "prometheus_remote_storage_metadata_bytes",
        "Compressed bytes of metadata requests that the receiver accepted.",
    );
    let mut enqueue =
        Family::counter("prometheus_remote_storage_enqueue_retries", "Always 0, because the WAL is the only queue.");
    let mut duration = Family::histogram(
        "prometheus_remote_storage_sent_batch_duration_seconds",
        "Duration of remote-write requests.",
    );
    for (d, _, labels) in remote_writes {
        bytes.count(labels.clone(), d.remote.bytes.load(Relaxed));
        metadata.count(labels.clone(), d.remote.metadata_bytes.load(Relaxed));
        enqueue.count(labels.clone(), 0);
        duration.observe(labels.clone(), d.remote.batches.clone());
    }
    let mut restarted = Family::counter(
        "bulkhead_restarted_sums",
        "Cumulative sums of OTLP deltas that were evicted because too many were tracked. Receivers see a counter \
         reset.",
    );
    for (d, ..) in remote_writes {
        restarted.count(vec![("destination", d.info().label())], d.remote.restarted.load(Relaxed));
    }
    all.extend([newest, bytes, metadata, enqueue, duration, restarted]);
    all
}
