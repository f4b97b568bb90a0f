use super::message::Sample;
use super::reading::{Bucket, POSITIVE, Reading};
use super::*;
use crate::series::{self as stored, STALE, SeriesWriter, Type};

const START_MS: u64 = 1_800_000_000_000;

fn aggregator(name: &str) -> SeriesAggregator {
    SeriesAggregator::new(Identity::new(name.into(), "cluster".into()))
}

fn ms(second: u64) -> u64 {
    START_MS + 1_000 * second
}

fn part(kind: Kind, input: u64, second: u64, value: Option<f64>) -> Part {
    let mut shape = Shape { kind: kind.into(), interval_ms: 10_000, ..Shape::default() };
    attributes::put(&mut shape.labels, "__name__", "requests");
    let reading = value.map(Reading::of_number);
    Part::of(shape, vec![Sample { input, at_ms: ms(second), reading, ..Sample::default() }])
}

/// Adds a part that arrives at a second.
fn receive(aggregator: &mut SeriesAggregator, mut part: Part, second: u64) {
    assert!(part.receive_at(ms(second)));
    aggregator.apply(aggregator.plan_samples(vec![part], false, ms(second)));
}

fn add(aggregator: &mut SeriesAggregator, kind: Kind, input: u64, second: u64, value: Option<f64>) {
    receive(aggregator, part(kind, input, second, value), second);
}

fn requests(aggregator: &mut SeriesAggregator, registry: &Registry, second: u64) -> Vec<u8> {
    let mut due = aggregator.due(|_| true, ms(second));
    std::iter::from_fn(|| aggregator.export(&mut due, registry, false, ms(second))).flat_map(|it| it.request).collect()
}

/// Returns the instance, the second and the value of each sample that is due. A stale marker is -1.
fn points(aggregator: &mut SeriesAggregator, second: u64) -> Vec<(String, u64, f64)> {
    let mut points = Vec::new();
    for part in stored::parts(&requests(aggregator, &Registry::default(), second)) {
        let Ok(stored::Part::Series(series)) = part else { panic!("{part:?}") };
        let (_, instance) = series.labels.iter().find(|(name, _)| *name == "collector_instance_id").unwrap();
        for (at_ms, value) in series.samples {
            let value = if value.to_bits() == STALE { -1.0 } else { value };
            points.push((instance.to_string(), (at_ms as u64 - START_MS) / 1_000, value));
        }
    }
    points
}

fn values(aggregator: &mut SeriesAggregator, second: u64) -> Vec<f64> {
    points(aggregator, second).into_iter().map(|(.., value)| value).collect()
}

fn move_all(from: &mut SeriesAggregator, to: &mut SeriesAggregator, second: u64) {
    from.apply(from.plan_owners(|_| true, ms(second)));
    for batch in from.batches(|_| Some(0), 1 << 16, ms(second)) {
        // The response to the first attempt is lost.
        for _ in 0..2 {
            to.apply(SeriesAggregator::plan_batch(&batch.bytes, ms(second)).unwrap());
        }
        from.apply(batch.accepted);
    }
    assert!(from.is_empty() && from.backlog_bytes() == 0);
}

#[test]
fn a_counter_adds_increases_through_resets_gaps_and_repeats() {
    let aggregator = &mut aggregator("a");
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
        add(aggregator, Kind::Counter, input, second, value);
    }
    assert_eq!(points(aggregator, 14), []);
    assert_eq!(points(aggregator, 15), [("a".into(), 1, 0.0), ("a".into(), 10, 13.0)]);
    add(aggregator, Kind::Counter, 1, 16, Some(1_030.0));
    assert_eq!(values(aggregator, 25), [37.0]);

    assert!(values(aggregator, 4_000).is_empty() && aggregator.is_empty());
    assert!(values(aggregator, 4_001).is_empty() && aggregator.sums_bytes == 0);
}

#[test]
fn a_sample_that_has_waited_on_another_member_adds_its_increase_before_a_reset() {
    let [owner, other] = &mut ["a", "b"].map(aggregator);
    let mut delayed = part(Kind::Counter, 1, 6, Some(1_007.0));
    assert!(delayed.receive_at(ms(6)));
    other.apply(other.plan_samples(vec![delayed], true, ms(6)));
    for (second, value) in [(1, 1_000.0), (11, 2.0), (26, 3.0)] {
        add(owner, Kind::Counter, 1, second, Some(value));
    }

    move_all(other, owner, 27);
    add(owner, Kind::Counter, 1, 28, Some(4.0));
    assert_eq!(values(owner, 60).last(), Some(&11.0));
}

#[test]
fn a_backlog_counts_at_its_own_time_also_beside_a_sender_that_is_on_time() {
    for has_other_sender in [false, true] {
        let aggregator = &mut aggregator("a");
        add(aggregator, Kind::Counter, 1, 5, Some(0.0));
        add(aggregator, Kind::Counter, 2, if has_other_sender { 595 } else { 5 }, Some(0.0));
        points(aggregator, 610);

        for second in [15, 25, 35] {
            receive(aggregator, part(Kind::Counter, 1, second, Some(second as f64)), 610);
        }
        let name = if has_other_sender { "a-late1" } else { "a" };
        let expected = [(20, 15.0), (30, 25.0), (40, 35.0)].map(|(second, value)| (name.to_owned(), second, value));
        assert!(points(aggregator, 620).ends_with(&expected));
    }
}

#[test]
fn a_gauge_adds_the_values_that_its_inputs_had_at_each_point() {
    let aggregator = &mut aggregator("a");
    for (input, second, value) in [(1, 1, 5.0), (2, 2, 7.0), (1, 6, 4.0), (1, 12, 6.0)] {
        add(aggregator, Kind::Gauge, input, second, Some(value));
    }
    assert_eq!(points(aggregator, 15), [("cluster".into(), 10, 11.0)]);
    add(aggregator, Kind::Gauge, 2, 17, None);
    assert_eq!(values(aggregator, 25), [6.0]);
    add(aggregator, Kind::Gauge, 3, 315, Some(1.0));
    assert_eq!(values(aggregator, 325), [1.0], "the first input has expired");
    add(aggregator, Kind::Gauge, 3, 326, None);
    assert_eq!(values(aggregator, 335), [-1.0]);
}

#[test]
fn inputs_whose_clock_is_set_back_continue() {
    for (kind, expected) in [(Kind::Counter, 3.0), (Kind::Gauge, 8.0)] {
        let aggregator = &mut aggregator("a");
        add(aggregator, kind, 1, 3_601, Some(5.0));
        points(aggregator, 3_620);

        let mut earlier = part(kind, 1, 25, Some(8.0));
        assert!(earlier.receive_at(ms(25)));
        aggregator.apply(aggregator.plan_samples(vec![earlier], false, ms(3_625)));
        assert!(matches!(points(aggregator, 3_640).last(), Some((_, 30, value)) if *value == expected), "{kind:?}");
    }
}

#[test]
fn a_sum_that_moves_loses_no_increase_whether_it_or_the_next_sample_comes_first() {
    for is_sample_first in [false, true] {
        let [old, new] = &mut [aggregator("a"), aggregator("b")];
        for (second, value) in [(1, 100.0), (6, 105.0), (11, 110.0)] {
            add(old, Kind::Counter, 1, second, Some(value));
        }
        assert_eq!(values(old, 15), [0.0, 5.0]);
        if is_sample_first {
            add(new, Kind::Counter, 1, 16, Some(115.0));
        }

        move_all(old, new, 16);
        add(new, Kind::Counter, 1, 16, Some(115.0));
        assert_eq!(points(new, 31), [("a".into(), 20, 15.0)]);
    }
}

#[test]
fn a_saved_sum_continues_exactly() {
    let original = &mut aggregator("a");
    add(original, Kind::Delta, 1, 3, Some(2.0));
    assert_eq!(values(original, 15), [0.0, 2.0]);
    add(original, Kind::Delta, 1, 16, Some(5.0));

    let restored = &mut aggregator("a");
    original.save(ms(16), &mut |change| restored.apply(Change::decode(&change.encode_to_vec()[..]).unwrap()));
    add(restored, Kind::Delta, 1, 16, Some(5.0));
    assert_eq!(points(restored, 25), [("a".into(), 20, 7.0)]);
    assert_eq!(values(restored, 35), [7.0], "deltas have a point in every interval");
}

#[test]
fn only_an_input_that_has_just_begun_counts_from_zero() {
    for (has_appeared, start_second, expected) in
        [(true, None, 7.0), (false, Some(190), 7.0), (false, Some(1), 0.0), (false, None, 0.0)]
    {
        let aggregator = &mut aggregator("a");
        let mut first = part(Kind::Counter, 1, 205, Some(7.0));
        first.begin_input(has_appeared, start_second.map_or(0, ms));
        receive(aggregator, first, 205);
        assert_eq!(values(aggregator, 215), [0.0, expected]);
    }
}

#[test]
fn the_start_of_a_series_is_its_created_time_and_never_that_of_its_process() {
    let mut writer = SeriesWriter::new(&[("job", "a")]);
    writer.sample("x_bucket", &[("le", "1"), ("k", "1")], 1.0, 0);
    writer.sample("x_bucket", &[("le", "1"), ("k", "2")], 1.0, 0);
    writer.sample("x_created", &[("k", "1")], 9.0, 0);
    writer.sample("process_start_time_seconds", &[], 5.0, 0);
    let request = writer.finish();

    let starts = Starts::of(&request);
    let series = model::edit::all(&request, model::proto::remote_write::write_request::TIMESERIES);
    assert_eq!(series.take(2).map(|it| starts.of_series(it)).collect::<Vec<_>>(), [9_000, 0]);
}

#[test]
fn a_guess_does_not_replace_a_stated_type_and_the_sum_has_its_metadata() {
    let aggregator = &mut aggregator("a");
    add(aggregator, Kind::Counter, 1, 1, Some(500.0));
    let mut guessed = part(Kind::Gauge, 1, 6, Some(502.0));
    guessed.shape.is_guessed = true;
    receive(aggregator, guessed, 6);

    let mut described = SeriesWriter::new(&[]);
    described.family("requests", Type::Counter, "Help.");
    let mut registry = Registry::default();
    registry.describe("", &described.finish());
    let request = requests(aggregator, &registry, 15);
    assert_eq!(stored::families(&request).map(|it| (it.kind, it.help)).collect::<Vec<_>>(), [(Type::Counter, "Help.")]);

    add(aggregator, Kind::Counter, 1, 16, Some(503.0));
    assert_eq!(values(aggregator, 25), [3.0]);
}

#[test]
fn members_admit_what_one_of_them_has_admitted_and_no_input_while_one_is_full() {
    let [first, second] = &mut [Registry::default(), Registry::default()];
    for registry in [&mut *first, &mut *second] {
        registry.advance(START_MS);
    }
    assert_eq!([1, 2].map(|labels| first.admit_label_set("s", "m", labels, 1)), [Admission::Known, Admission::Refused]);
    assert_eq!([7, 7].map(|input| first.admit_input(input, true)), [Admission::New, Admission::Known]);

    first.set_full(true);
    for news in first.advance(START_MS).into_iter().chain(first.warning()) {
        second.learn(&news);
    }
    assert_eq!(
        [2, 1].map(|labels| second.admit_label_set("s", "m", labels, 1)),
        [Admission::Refused, Admission::Known]
    );
    assert_eq!([7, 8].map(|input| second.admit_input(input, true)), [Admission::Known, Admission::Refused]);

    second.advance(ms(1_000));
    assert_eq!(
        (second.admit_label_set("s", "m", 2, 1), second.admit_input(8, true)),
        (Admission::Known, Admission::New)
    );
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
    let aggregator = &mut aggregator("cluster");
    add(aggregator, Kind::Gauge, 1, 1, Some(500.0));
    assert_eq!(values(aggregator, 15), [500.0]);
    add(aggregator, Kind::Counter, 1, 16, Some(510.0));
    add(aggregator, Kind::Counter, 1, 18, Some(512.0));
    assert_eq!(values(aggregator, 25), [0.0, 2.0]);

    let mut slower = part(Kind::Counter, 1, 26, Some(515.0));
    slower.shape.interval_ms = 20_000;
    receive(aggregator, slower, 26);
    assert_eq!(points(aggregator, 35), []);
    assert_eq!(values(aggregator, 45), [5.0]);
}

#[test]
fn a_retried_request_with_several_deltas_counts_once() {
    let aggregator = &mut aggregator("a");
    for (second, value) in [(3, 1.0), (4, 10.0), (3, 1.0), (4, 10.0)] {
        add(aggregator, Kind::Delta, 1, second, Some(value));
    }
    assert_eq!(values(aggregator, 15).last(), Some(&11.0));
}

#[test]
fn each_tenant_has_its_own_types_on_every_member() {
    let [first, told, joined] = &mut [Registry::default(), Registry::default(), Registry::default()];
    first.advance(START_MS);
    for (tenant, kind) in [("a", Type::Counter), ("b", Type::Gauge)] {
        let mut described = SeriesWriter::new(&[]);
        described.family("jobs", kind, "");
        first.describe(tenant, &described.finish());
    }
    for news in first.advance(START_MS) {
        told.learn(&news);
    }
    for news in first.all() {
        joined.learn(&news);
    }

    for registry in [first, told, joined] {
        let types = ["a", "b", ""].map(|tenant| registry.type_of(tenant, "jobs"));
        assert_eq!(types, [Some(Type::Counter), Some(Type::Gauge), None]);
    }
}

#[test]
fn a_sum_of_otlp_points_begins_with_a_zero() {
    use opentelemetry_proto::tonic::metrics::v1::{MetricsData, metric::Data, number_data_point::Value};
    let aggregator = &mut aggregator("a");
    let mut delta = part(Kind::Delta, 1, 3, Some(100.0));
    delta.shape.form = Form::MonotonicSum.into();
    receive(aggregator, delta, 3);

    let request = MetricsData::decode(&requests(aggregator, &Registry::default(), 15)[..]).unwrap();
    let metrics = request.resource_metrics.iter().map(|resource| &resource.scope_metrics[0].metrics[0].data);
    let points = metrics.map(|data| if let Some(Data::Sum(sum)) = data { &sum.data_points[0] } else { panic!() });
    let points: Vec<_> = points.map(|point| (point.time_unix_nano / 1_000_000, point.value)).collect();
    assert_eq!(points, [(ms(3), Some(Value::AsDouble(0.0))), (ms(10), Some(Value::AsDouble(100.0)))]);
}

#[test]
fn a_series_with_a_value_that_is_not_finite_is_not_taken() {
    for (value, is_taken) in [(1.0, true), (f64::from_bits(STALE), true), (f64::NAN, false), (f64::INFINITY, false)] {
        let mut series = Vec::new();
        stored::put_sample(&mut series, 1_000, value);
        assert_eq!(read_series(&series, Shape::default(), 1).is_some(), is_taken, "{value}");
    }
}

#[test]
fn a_large_first_value_counts_only_with_a_start_or_if_the_counter_goes_on_as_fast() {
    for (start_second, increase, expected) in
        [(None, 1e3, 1e3), (Some(205), 1e3, 1e3), (Some(190), 1e3, 5e6 + 1e3), (None, 4e6, 9e6)]
    {
        let aggregator = &mut aggregator("a");
        let mut first = part(Kind::Counter, 1, 205, Some(5e6));
        first.begin_input(true, start_second.map_or(0, ms));
        receive(aggregator, first, 205);
        add(aggregator, Kind::Counter, 1, 208, Some(5e6 + increase));
        assert_eq!(values(aggregator, 215), [0.0, expected], "{start_second:?}");
    }
}

#[test]
fn equal_deltas_all_count_and_only_a_repeated_request_does_not() {
    let aggregator = &mut aggregator("a");
    for request_id in [1, 2, 3, 1, 3] {
        for number in 0..20 {
            let mut delta = part(Kind::Delta, 1, 205, Some(1.0));
            delta.identify_delta(request_id, number, 0);
            receive(aggregator, delta, 205);
        }
    }
    assert_eq!(values(aggregator, 215), [0.0, 60.0]);
}
