//! Tests the points of a stage `metric` while WALs and the checkpoint cannot be written.

use crate::incoming::{Refusal, RefusalReason};
use crate::tests::{config, open_on, request, shard};
use crate::{AppendResult, Storage, frame_codec};
use config::Config;
use futures_util::FutureExt;
use model::signal::Signal;
use opentelemetry_proto::tonic::metrics::v1::{MetricsData, metric::Data, number_data_point::Value};
use prost::Message;
use serde_json::json;
use std::pin::pin;
use std::time::Duration;
use telemetry::{now, now_ns};
use wal::simulated_volume::SimulatedVolume;

/// This is a resource with a scope with one empty record.
const ONE_LINE: [u8; 6] = [10, 4, 18, 2, 18, 0];

/// A store that counts lines. Its WALs are synced only when a test waits for that.
struct Counter {
    config: Config,
    volume: SimulatedVolume,
    storage: Storage,
}

impl Counter {
    fn new(temporality: &str) -> Counter {
        telemetry::clock::simulate(std::time::Instant::now(), 1_800_000_000_000_000_000);
        let mut config = config(&["a"], json!({}));
        let metric = json!({ "name": "lines", "temporality": temporality, "interval": "60s" });
        config.process =
            serde_json::from_value(json!([{ "name": "lines", "signal": "logs", "metric": metric }])).unwrap();
        Counter::open(config, SimulatedVolume::new(1))
    }

    fn open(config: Config, volume: SimulatedVolume) -> Counter {
        let storage = open_on(&volume, &config);
        storage.set_stages(crate::process::Stages::new(&config, &Default::default()).unwrap());
        Counter { config, volume, storage }
    }

    /// Stops without saving the state, and starts again.
    fn crash(self) -> Counter {
        let Counter { config, volume, storage } = self;
        drop(storage);
        for disk in volume.disks() {
            disk.restart_process();
        }
        Counter::open(config, volume)
    }

    fn receive_line(&self) -> Result<AppendResult, Refusal> {
        self.storage.intake.append(&request(Signal::Logs, ONE_LINE.to_vec()), None)
    }

    fn commit(&self) {
        for shard in self.storage.store.logs() {
            shard.committer.commit_now();
        }
    }

    /// Receives a line that is synced, and then one whose write will fail.
    fn receive_lines_before_failure(&self) {
        self.receive_line().unwrap();
        self.commit();
        self.receive_line().unwrap();
        self.volume.directory("logs").set_read_only(true);
    }

    fn repair(&self, signal: Signal) {
        self.volume.directory(signal.name()).set_read_only(false);
        shard(&self.storage, signal).log.reopen(now_ns()).unwrap();
    }

    fn let_export_fall_due(&self) {
        let interval = Duration::from_secs(61);
        telemetry::clock::simulate(now() + interval, now_ns() + interval.as_nanos() as u64);
    }

    /// Exports what is due, and returns the values above zero of all points in the WAL.
    fn export(&self, is_last: bool) -> Vec<f64> {
        let mut export = pin!(self.storage.intake.export_stage_metrics(is_last));
        while export.as_mut().now_or_never().is_none() {
            self.commit();
        }

        let mut values = Vec::new();
        let frames = shard(&self.storage, Signal::Metrics).log.reader(0).read(usize::MAX).unwrap().frames;
        for frame in frames.iter().filter(|frame| frame.items > 0) {
            let resources = MetricsData::decode(frame_codec::open(frame).unwrap().raw).unwrap().resource_metrics;
            for metric in resources.into_iter().flat_map(|it| it.scope_metrics).flat_map(|it| it.metrics) {
                let Some(Data::Sum(sum)) = metric.data else { panic!("{} is no sum", metric.name) };
                values.extend(sum.data_points.iter().filter_map(|point| point.value).map(|value| match value {
                    Value::AsInt(value) => value as f64,
                    Value::AsDouble(value) => value,
                }));
            }
        }
        values.retain(|value| *value > 0.0);
        values
    }
}

#[test]
fn points_wait_for_a_checkpoint_if_the_write_of_their_records_fails() {
    let counter = Counter::new("cumulative");
    counter.receive_lines_before_failure();
    counter.let_export_fall_due();
    assert!(counter.export(false).is_empty(), "a line is neither in the WAL nor in the checkpoint");

    counter.repair(Signal::Logs);
    assert!(counter.export(false).is_empty());
    counter.storage.derived.save_if_due();
    assert_eq!(counter.export(false), [2.0]);
}

#[test]
fn deltas_that_have_waited_for_a_checkpoint_also_wait_for_their_wal() {
    let counter = Counter::new("delta");
    counter.receive_lines_before_failure();
    counter.let_export_fall_due();
    assert!(counter.export(false).is_empty());

    counter.volume.directory("metrics").set_read_only(true);
    shard(&counter.storage, Signal::Metrics).log.roll(now_ns()).unwrap_err();
    counter.repair(Signal::Logs);
    counter.storage.derived.save_if_due();
    assert!(counter.export(false).is_empty());

    counter.repair(Signal::Metrics);
    assert_eq!(counter.export(false), [2.0]);
}

#[test]
fn the_last_points_wait_for_a_checkpoint_too() {
    let counter = Counter::new("cumulative");
    counter.receive_lines_before_failure();
    counter.commit();
    assert!(counter.export(true).is_empty());

    counter.storage.derived.save();
    assert_eq!(counter.export(true), [2.0]);
}

#[test]
fn deltas_that_still_wait_for_a_checkpoint_at_a_stop_are_written_after_the_restart() {
    let counter = Counter::new("delta");
    counter.receive_lines_before_failure();
    assert!(counter.export(true).is_empty());
    counter.storage.derived.save_at_stop();
    counter.volume.directory("logs").set_read_only(false);

    let counter = counter.crash();
    counter.let_export_fall_due();
    assert_eq!(counter.export(false), [1.0], "the sender repeats the refused line");
}

#[test]
fn a_counter_continues_after_a_stop_with_a_closed_wal() {
    let counter = Counter::new("cumulative");
    counter.receive_lines_before_failure();
    counter.storage.derived.save();
    counter.volume.directory("logs").set_read_only(false);

    // This line gets the number of the refused one.
    let counter = counter.crash();
    counter.receive_line().unwrap();
    counter.commit();
    assert_eq!(counter.crash().export(true), [3.0]);
}

#[test]
fn lines_are_refused_while_the_checkpoint_is_ahead_of_their_wal() {
    let counter = Counter::new("cumulative");
    counter.receive_lines_before_failure();
    counter.storage.derived.save();
    counter.volume.directory("logs").set_read_only(false);
    counter.volume.directory("").set_read_only(true);

    let counter = counter.crash();
    assert_eq!(counter.receive_line().unwrap_err().reason, RefusalReason::DiskFailed);
    counter.volume.directory("").set_read_only(false);
    counter.storage.derived.save();
    counter.receive_line().unwrap();
}
