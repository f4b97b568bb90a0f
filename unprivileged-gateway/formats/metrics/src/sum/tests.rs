use super::message::Sample;
use super::reading::{Bucket, FIXED, POSITIVE, Reading};
use super::*;
use crate::series::{self as stored, STALE};

const START_MS: u64 = 1_800_000_000_000;

fn summer(name: &str) -> Summer {
    Summer::new(Identity { own: name.into(), shared: "cluster".into() }, START_MS)
}

fn part(kind: Kind, input: u64, second: u64, value: Option<f64>) -> Part {
    let mut shape = Shape { kind: kind.into(), interval_ms: 10_000, ..Shape::default() };
    attributes::put(&mut shape.labels, "__name__", "requests");
    let reading = value.map(Reading::of_number);
    let sample = Sample { input, at_ms: START_MS + 1_000 * second, reading, ..Sample::default() };
    Part { shape, samples: vec![sample], total: None }
}

fn add(summer: &mut Summer, kind: Kind, input: u64, second: u64, value: Option<f64>) {
    summer.add(part(kind, input, second, value), START_MS + 1_000 * second);
}

/// Returns the instance, the second and the value of each sample that is due. A stale marker is -1.
fn points(summer: &mut Summer, second: u64) -> Vec<(String, u64, f64)> {
    let mut points = Vec::new();
    for export in summer.export(|_| true, START_MS + 1_000 * second) {
        for part in stored::parts(&export.request) {
            let Ok(stored::Part::Series(series)) = part else { panic!("{part:?}") };
            let (_, instance) = series.labels.iter().find(|(name, _)| *name == "collector_instance_id").unwrap();
            for (at_ms, value) in series.samples {
                let value = if value.to_bits() == STALE { -1.0 } else { value };
                points.push((instance.to_string(), (at_ms as u64 - START_MS) / 1_000, value));
            }
        }
    }
    points
}

fn values(summer: &mut Summer, second: u64) -> Vec<f64> {
    points(summer, second).into_iter().map(|(.., value)| value).collect()
}

#[test]
fn a_counter_adds_increases_through_resets_gaps_and_repeats() {
    let summer = &mut summer("a");
    let samples = [
        (1, 1, Some(1_000.0)),
        (2, 2, Some(50.0)),
        (1, 6, Some(1_010.0)),
        (1, 6, Some(1_010.0)),
        (2, 7, Some(3.0)),
        (1, 11, None),
        (2, 12, Some(7.0)),
    ];
    for (input, second, value) in samples {
        add(summer, Kind::Counter, input, second, value);
    }
    assert_eq!(points(summer, 14), []);
    assert_eq!(points(summer, 15), [("a".into(), 1, 0.0), ("a".into(), 10, 13.0)]);
    add(summer, Kind::Counter, 1, 16, Some(1_030.0));
    assert_eq!(values(summer, 25), [37.0]);
    assert_eq!(values(summer, 305), [37.0]);
    assert_eq!(values(summer, 325), [-1.0]);
    assert!(summer.is_empty() && summer.sums_bytes == 0);
}

#[test]
fn a_gauge_adds_the_last_values_of_the_inputs_that_are_not_stale() {
    let summer = &mut summer("a");
    for (input, second, value) in [(1, 1, 5.0), (2, 2, 7.0), (1, 6, 4.0)] {
        add(summer, Kind::Gauge, input, second, Some(value));
    }
    assert_eq!(points(summer, 15), [("cluster".into(), 10, 11.0)]);
    add(summer, Kind::Gauge, 2, 17, None);
    assert_eq!(values(summer, 25), [4.0]);
    add(summer, Kind::Gauge, 1, 26, None);
    assert_eq!(values(summer, 35), [-1.0]);
}

#[test]
fn a_sum_that_moves_loses_no_increase_whether_it_or_the_next_sample_comes_first() {
    for is_sample_first in [false, true] {
        let [old, new] = &mut [summer("a"), summer("b")];
        for (second, value) in [(1, 100.0), (6, 105.0), (11, 110.0)] {
            add(old, Kind::Counter, 1, second, Some(value));
        }
        assert_eq!(values(old, 15), [0.0, 5.0]);
        if is_sample_first {
            add(new, Kind::Counter, 1, 16, Some(115.0));
        }
        for batch in old.take_foreign(|_| Some(0), 1 << 16, START_MS + 16_000) {
            assert!(new.receive(&batch.bytes, START_MS + 16_000));
        }
        add(new, Kind::Counter, 1, 16, Some(115.0));
        assert_eq!(points(new, 25), [("a".into(), 20, 15.0)]);
        assert!(old.is_empty());
    }
}

#[test]
fn samples_that_alternate_between_members_count_once() {
    let [owner, other] = &mut [summer("a"), summer("b")];
    assert!(other.take_foreign(|_| Some(0), 1 << 16, START_MS).is_empty());
    for second in 1..=10 {
        add(if second % 2 == 0 { &mut *other } else { &mut *owner }, Kind::Counter, 1, second, Some(second as f64));
        for batch in other.take_foreign(|_| Some(0), 1 << 16, START_MS + 1_000 * second) {
            assert!(owner.receive(&batch.bytes, START_MS + 1_000 * second));
        }
    }
    assert_eq!((values(owner, 15), values(other, 15)), (vec![0.0, 9.0], vec![]));
}

#[test]
fn endless_inputs_are_bounded_and_counted() {
    let summer = &mut summer("a");
    let mut large = part(Kind::Counter, 0, 1, Some(1.0));
    let buckets = (0..1_000).map(|index| Bucket { side: FIXED, index, count: 1.0 }).collect();
    large.samples[0].reading = Some(Reading { buckets, ..Reading::default() });
    large.shape.kind = Kind::Gauge.into();
    for input in 0..9_000 {
        large.samples[0].input = input;
        summer.add(large.clone(), START_MS);
    }
    assert!(summer.take_lost() > 500 && summer.sums_bytes < SUMS_BYTES_MAX + (1 << 20));
}

#[test]
fn exponential_buckets_are_added_at_the_coarser_scale_and_a_falling_bucket_is_a_reset() {
    let reading = |scale, counts: &[(i32, f64)]| Reading {
        value: counts.iter().map(|(_, count)| count).sum(),
        sum: 0.0,
        scale,
        buckets: counts.iter().map(|&(index, count)| Bucket { side: POSITIVE, index, count }).collect(),
    };
    let fine = reading(3, &[(-1, 1.0), (4, 2.0), (5, 3.0)]);
    let coarse = reading(2, &[(-1, 1.0), (2, 9.0)]);
    assert_eq!(coarse.increase_since(&fine), reading(2, &[(2, 4.0)]));
    let restarted = reading(3, &[(9, 20.0)]);
    assert_eq!(restarted.increase_since(&fine), restarted);
    let mut wide = reading(8, &[(0, 1.0)]);
    wide.add(&reading(8, &[(1_000, 1.0)]));
    assert_eq!(wide, reading(6, &[(0, 1.0), (250, 1.0)]));
}

#[test]
fn one_series_has_one_sum_when_its_interval_or_its_type_changes() {
    let summer = &mut summer("cluster");
    add(summer, Kind::Gauge, 1, 1, Some(500.0));
    assert_eq!(values(summer, 15), [500.0]);
    add(summer, Kind::Counter, 1, 16, Some(510.0));
    add(summer, Kind::Counter, 1, 18, Some(512.0));
    assert_eq!(values(summer, 25), [2.0]);
    let mut slower = part(Kind::Counter, 1, 26, Some(515.0));
    slower.shape.interval_ms = 20_000;
    summer.add(slower, START_MS + 26_000);
    assert_eq!(points(summer, 35), []);
    assert_eq!(values(summer, 45), [5.0]);
}

#[test]
fn a_retried_request_with_several_deltas_counts_once() {
    let summer = &mut summer("a");
    for (second, value) in [(3, 1.0), (4, 10.0), (3, 1.0), (4, 10.0)] {
        add(summer, Kind::Delta, 1, second, Some(value));
    }
    assert_eq!(values(summer, 15).last(), Some(&11.0));
}
