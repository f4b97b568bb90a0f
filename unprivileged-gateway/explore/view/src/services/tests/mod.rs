mod causes;
mod combined;
mod incidents;

use super::*;
use api::ServiceChange;
use std::ops::Range;

fn seen(second: u64, ms: u64, has_failed: bool) -> Observation {
    Observation { at_ms: second * 1000, duration_ns: Some(ms * 1_000_000), has_failed, ..Observation::default() }
}

/// Adds one request a second, and expires as the reader does.
fn serve(services: &mut Services, name: &str, minutes: Range<u64>, request: impl Fn(u64) -> (u64, bool)) {
    for second in minutes.start * 60..minutes.end * 60 {
        let (ms, has_failed) = request(second);
        services.add_request(name, "GET /", seen(second, ms, has_failed));
        services.expire(second * 1000);
    }
}

fn row_at(services: &mut Services, minute: u64) -> ServiceSummary {
    services.snapshot(minute * MINUTE_MS).list(&Evidence::default(), |_| false).services.remove(0)
}

#[test]
fn a_query_before_the_first_requests_are_counted_forgets_no_deploy() {
    let mut services = Services::default();
    let starts = &mut services.service("cart", 0).unwrap().starts;
    starts.note(("1.4".into(), 0), (0, 8 * MINUTE_MS));
    starts.note(("1.5".into(), 0), (6 * MINUTE_MS, 8 * MINUTE_MS));
    services.expire(8 * MINUTE_MS);

    serve(&mut services, "cart", 0..8, |_| (10, false));

    let starts = row_at(&mut services, 8).starts;
    assert_eq!(starts.iter().map(|start| (&*start.version, start.is_deploy)).collect::<Vec<_>>(), [("1.5", true)]);
}

#[test]
fn changed_services_come_first_with_their_rates_and_first_error() {
    let mut services = Services::default();
    for second in 0..600 {
        let is_late = second >= 550;
        let mut request = |name, ms: u64, has_failed| services.add_request(name, "GET /", seen(second, ms, has_failed));
        request("even", 71, second % 10 == 0);
        request("slow", if is_late { 900 } else { 10 }, false);
        request("web", 10, is_late || second == 30);
        request(if second < 540 { "gone" } else { "fresh" }, 10, false);
    }
    let rows = services.snapshot(600_000).list(&Evidence::default(), |_| false).services;
    let order: Vec<_> = rows.iter().map(|row| (&*row.name, row.change)).collect();
    assert_eq!(
        order,
        [
            ("web", ServiceChange::MoreErrors),
            ("slow", ServiceChange::Slower),
            ("gone", ServiceChange::Silent),
            ("fresh", ServiceChange::New),
            ("even", ServiceChange::None)
        ]
    );
    assert_eq!((rows[0].errors_since_ms, rows[0].error_trend[13]), (Some(550_000), 50));
    assert_eq!((rows[1].slower_since_ms, rows[2].silent_since_ms), (Some(540_000), Some(539_000)));
    assert_eq!((rows[4].requests_per_s, rows[4].errors_per_s, rows[4].p95_ms.map(f64::round)), (1.0, 0.1, Some(71.0)));
    services.expire(75 * MINUTE_MS);
    assert!(services.by_name.is_empty());
}

#[test]
fn a_service_is_slower_until_it_recovers_and_the_next_incident_has_the_same_baseline() {
    let mut services = Services::default();
    let slowdown = |services: &mut Services, minute| {
        let row = row_at(services, minute);
        (row.change, row.slower_since_ms.map(|ms| ms / MINUTE_MS), row.usual_p95_ms.map(f64::round))
    };
    serve(&mut services, "orders", 0..1, |_| (2000, false));
    serve(&mut services, "orders", 1..5, |_| (185, false));
    serve(&mut services, "orders", 5..9, |_| (960, false));
    assert_eq!(slowdown(&mut services, 9), (ServiceChange::Slower, Some(5), Some(185.0)));
    let trend: Vec<_> = row_at(&mut services, 9).p95_trend.iter().map(|ms| ms.map(f64::round)).collect();
    assert_eq!(trend[9..], [Some(185.0), Some(962.0), Some(962.0), Some(962.0), Some(962.0), None]);
    serve(&mut services, "orders", 9..200, |_| (960, false));
    assert_eq!(slowdown(&mut services, 200), (ServiceChange::Slower, Some(5), Some(185.0)));
    serve(&mut services, "orders", 200..202, |_| (185, false));
    assert_eq!(slowdown(&mut services, 202), (ServiceChange::None, None, Some(185.0)));
    serve(&mut services, "orders", 202..206, |_| (680, false));
    assert_eq!(slowdown(&mut services, 206), (ServiceChange::Slower, Some(202), Some(185.0)));
}

#[test]
#[ignore = "slow"]
fn a_change_that_has_lasted_for_a_day_becomes_usual() {
    let mut services = Services::default();
    let mut changes = Vec::new();
    for minute in 0..1_500 {
        for second in 0..50 {
            let is_changed = minute >= 10;
            let request = seen(minute * 60 + second, if is_changed { 900 } else { 20 }, is_changed && second % 10 == 0);
            services.add_request("orders", "GET /", request);
        }
        changes.push(row_at(&mut services, minute + 1).change);
    }
    assert_eq!([changes[1_400], changes[1_499]], [ServiceChange::MoreErrors, ServiceChange::None]);
}

#[test]
fn a_service_with_few_requests_is_judged_over_several_minutes() {
    let mut services = Services::default();
    for minute in 0..60 {
        let ms = if minute < 20 { 50 } else { 900 };
        for _ in 0..2 {
            services.add_request("rare", "GET /", seen(minute * 60, ms, false));
        }
        services.expire(minute * MINUTE_MS);
    }
    assert_eq!(row_at(&mut services, 60).slower_since_ms, Some(20 * MINUTE_MS));
}

#[test]
fn a_service_that_fails_quickly_at_its_start_is_not_slower_once_it_works() {
    let mut services = Services::default();
    serve(&mut services, "cart", 0..3, |_| (1, true));
    serve(&mut services, "cart", 3..12, |_| (50, false));
    assert_eq!(row_at(&mut services, 12).slower_since_ms, None);
}

#[test]
fn a_storm_of_errors_stays_marked_and_a_steady_few_do_not() {
    let mut services = Services::default();
    serve(&mut services, "billing", 0..20, |second| (10, second % 20 == 0));
    assert_eq!(row_at(&mut services, 20).change, ServiceChange::None);
    serve(&mut services, "billing", 20..90, |second| (10, second % 3 == 0));
    assert_eq!(row_at(&mut services, 90).change, ServiceChange::MoreErrors);
    serve(&mut services, "billing", 90..92, |second| (10, second % 20 == 0));
    assert_eq!(row_at(&mut services, 92).change, ServiceChange::None);
}

#[test]
fn only_a_sender_without_metrics_is_silent_and_it_stays_listed() {
    let mut services = Services::default();
    for second in 0..300 {
        services.add_lines("file", second * 1000, [(second * 1000, "info")].into_iter(), false);
        services.add_lines("sdk", second * 1000, [(second * 1000, "info")].into_iter(), true);
        services.add_request("idle", "GET /", seen(second, 1, false));
    }
    let changes = |services: &mut Services, minute: u64| -> Vec<_> {
        let rows = services.snapshot(minute * MINUTE_MS).list(&Evidence::default(), |name| name == "idle").services;
        rows.into_iter().map(|row| (row.name, row.change == ServiceChange::Silent)).collect()
    };
    assert_eq!(changes(&mut services, 8), [("sdk".into(), true), ("idle".into(), false), ("file".into(), false)]);
    services.expire(40 * MINUTE_MS);
    assert_eq!(changes(&mut services, 40), [("sdk".into(), true), ("idle".into(), false)]);
}

#[test]
fn the_slowdown_of_a_quiet_service_begins_in_the_minute_of_its_first_slow_request() {
    for onset in 12..15 {
        let mut services = Services::default();
        for second in (0..1_200).step_by(15) {
            services.add_request("feed", "GET /", seen(second, if second < onset * 60 { 10 } else { 900 }, false));
        }
        assert_eq!(row_at(&mut services, 20).slower_since_ms, Some(onset * MINUTE_MS));
    }
}

#[test]
fn the_errors_of_a_storm_begin_with_the_storm_and_not_with_the_steady_few() {
    let mut services = Services::default();
    serve(&mut services, "billing", 0..20, |second| (10, second % 20 == 0));
    serve(&mut services, "billing", 20..60, |second| (10, second % 3 == 0));
    assert_eq!(row_at(&mut services, 60).errors_since_ms, Some(20 * MINUTE_MS));
}

#[test]
fn few_failures_of_few_requests_stay_marked_and_so_do_many_from_the_start() {
    for (healthy_minutes, one_in) in [(10, 15), (0, 2)] {
        let mut services = Services::default();
        serve(&mut services, "billing", 0..healthy_minutes, |_| (10, false));
        serve(&mut services, "billing", healthy_minutes..120, |second| (10, second % one_in == 0));
        let row = row_at(&mut services, 120);
        assert_eq!((row.change, row.errors_since_ms), (ServiceChange::MoreErrors, Some(healthy_minutes * MINUTE_MS)));
    }
}

#[test]
fn a_program_that_logs_only_errors_is_marked_when_they_multiply() {
    let mut services = Services::default();
    for (minutes, lines, change) in [(0..20, 2, ServiceChange::None), (20..60, 200, ServiceChange::MoreErrors)] {
        for minute in minutes.clone() {
            services.add_lines(
                "postgres",
                minute * MINUTE_MS,
                std::iter::repeat_n((minute * MINUTE_MS, "error"), lines),
                false,
            );
        }
        assert_eq!(row_at(&mut services, minutes.end).change, change);
    }
}

#[test]
fn steady_random_traffic_is_almost_never_marked() {
    let mut services = Services::default();
    let mut random = fastrand::Rng::with_seed(1);
    let mut marked = 0;
    for minute in 0..300 {
        for request in 0..120 {
            let ms = (-50.0 * (1.0 - random.f64()).ln()) as u64;
            let route = format!("GET /{}", random.u8(..8));
            services.add_request("web", &route, seen(minute * 60 + request / 2, ms, random.u8(..50) == 0));
        }
        marked += u32::from(minute >= 5 && row_at(&mut services, minute + 1).change != ServiceChange::None);
    }
    assert!(marked <= 9, "marked in {marked} of 295 minutes");
}

#[test]
fn a_route_that_is_too_rare_to_change_the_p95_marks_its_service() {
    let mut services = Services::default();
    for second in 0..3600 {
        for _ in 0..30 {
            services.add_request("orders", "GET /cart", seen(second, 20, false));
        }
        if second % 5 == 0 {
            services.add_request("orders", "GET /history", seen(second, if second < 600 { 50 } else { 950 }, false));
        }
    }
    let row = row_at(&mut services, 60);
    let route = row.slower_route.unwrap();
    assert_eq!((row.change, row.p95_ms, &*route.name), (ServiceChange::Slower, row.usual_p95_ms, "GET /history"));
    let rounded = [route.figures.usual_p95_ms, route.figures.p95_ms].map(|ms| ms.map(f64::round));
    assert_eq!((route.figures.slower_since_ms, rounded), (Some(600_000), [Some(51.0), Some(962.0)]));
}

#[test]
fn a_curve_has_the_true_rate_in_minutes_that_are_incomplete() {
    let mut services = Services::default();
    for second in 20..221 {
        services.add_request("web", "GET /", seen(second, 10, false));
        let page = services.snapshot((second + 1) * 1000).page("web", "", &Evidence::default(), |_| false).unwrap();
        let rates: Vec<f64> = page.requests.curves.requests_per_s.into_iter().flatten().collect();
        assert!(second < 25 || !rates.is_empty() && rates.iter().all(|rate| *rate == 1.0), "{second}: {rates:?}");
    }
}

#[test]
fn routes_and_calls_are_limited_and_the_routes_still_add_up() {
    let mut services = Services::default();
    for (service, number) in (0..50).flat_map(|service| (0..300).map(move |number| (service, number))) {
        let name = format!("s{service:02}");
        let call = seen(0, 1, false);
        services.add_request(&name, &format!("GET /user/{number}"), call);
        let callee = NodeName { kind: NodeKind::External, name: format!("host-{number}") };
        services.add_call(&name, Direction::Outgoing, callee, call);
    }
    let snapshot = services.snapshot(10_000);
    let page = snapshot.page("s00", "", &Evidence::default(), |_| false).unwrap();
    assert_eq!((page.routes.len(), &*page.routes[0].name, page.calls.len()), (101, OTHER_ROUTE, CALLEES_MAX));
    assert_eq!(page.routes.iter().map(|route| route.figures.requests_per_s).sum::<f64>().round(), 30.0);
    assert!(snapshot.map(&Evidence::default(), |_| false).is_cut);
    assert!(services.parts <= PARTS_MAX + 50, "{}", services.parts);
    assert!(!services.snapshot(20 * MINUTE_MS).map(&Evidence::default(), |_| false).is_cut && services.parts == 0);
}

#[test]
fn a_few_very_slow_requests_mark_a_service_from_one_start_on() {
    for percent in [3, 5] {
        let mut services = Services::default();
        let mut random = fastrand::Rng::with_seed(percent);
        for second in 0..40 * 60 {
            for _ in 0..6 {
                let is_slow = second >= 600 && random.u64(..100) < percent;
                let ms = if is_slow { random.u64(2000..5000) } else { random.u64(40..100) };
                services.add_request("payments", "POST /pay", seen(second, ms, false));
            }
            if second >= 720 && second % 10 == 0 {
                let row = services.snapshot(second * 1000).list(&Evidence::default(), |_| false).services.remove(0);
                assert_eq!(row.slower_since_ms, Some(600_000), "{percent} % at second {second}");
            }
        }
    }
}

#[test]
fn a_slow_ramp_does_not_become_usual() {
    let mut services = Services::default();
    serve(&mut services, "front", 0..10, |_| (60, false));
    serve(&mut services, "front", 10..50, |second| (60 + (second - 600) / 20, false));
    let row = row_at(&mut services, 50);
    assert_eq!((row.change, row.usual_p95_ms.map(f64::round)), (ServiceChange::Slower, Some(85.0)));
}

#[test]
fn lost_traffic_is_marked() {
    let mut services = Services::default();
    for second in 0..600 {
        for _ in 0..if second < 420 { 20 } else { 1 } {
            services.add_request("web", "GET /", seen(second, 10, false));
        }
    }
    let row = row_at(&mut services, 10);
    let expected = (ServiceChange::LessTraffic, Some(420_000), Some(20.0));
    assert_eq!((row.change, row.less_traffic_since_ms, row.usual_requests_per_s), expected);
}

#[test]
fn a_backlog_fills_its_hole_and_does_not_mark_the_present() {
    let mut services = Services::default();
    serve(&mut services, "web", 0..5, |_| (10, false));
    services.expire(480_000);
    for second in 300..480 {
        let request = Observation { delay_ms: (480 - second) * 1000, ..seen(second, 10, (305..324).contains(&second)) };
        services.add_request("web", "GET /", request);
    }
    let page = services.snapshot(480_000).page("web", "", &Evidence::default(), |_| false).unwrap();
    assert_eq!((page.summary.change, page.summary.errors, page.summary.requests_per_s), (ServiceChange::None, 0, 1.0));
    assert_eq!((&page.requests.curves.requests[6..14], page.summary.error_trend[11]), (&[60; 8][..], 19));
}

fn row_of_range(minutes: Range<u64>, request: impl Fn(u64) -> (u64, bool)) -> (ServiceSummary, Vec<suspects::Suspect>) {
    let to_ms = minutes.end * MINUTE_MS - 1;
    let mut services = Services { periods: Periods::of_range(minutes.start * MINUTE_MS, to_ms), ..Services::default() };
    for second in 60 * 60..minutes.end * 60 {
        let (ms, has_failed) = request(second / 60);
        services.add_request("orders", "GET /", seen(second, ms, has_failed));
    }
    let snapshot = services.snapshot(to_ms);
    (snapshot.list(&Evidence::default(), |_| false).services.remove(0), snapshot.suspects())
}

#[test]
fn a_time_range_is_marked_for_its_worst_incident_wherever_it_begins() {
    let request =
        |minute| (if (90..96).contains(&minute) { 900 } else { 20 }, minute == 78 || (84..88).contains(&minute));
    // The first range begins before the first record.
    for minutes in [30..120, 75..105, 86..101] {
        let (row, suspects) = row_of_range(minutes.clone(), request);
        assert_eq!(row.slower_since_ms.map(|ms| ms.div_ceil(2 * MINUTE_MS)), Some(45), "{minutes:?}");
        let errors_since = if minutes.start == 30 { 78 } else { 84 };
        assert_eq!(row.errors_since_ms, Some(errors_since * MINUTE_MS), "{minutes:?}");
        assert!(
            suspects.iter().flat_map(|suspect| suspect.draws()).all(|draw| draw.to_ms <= 97 * MINUTE_MS),
            "{suspects:?}"
        );
    }
    let (row, _) = row_of_range(110..115, |minute| (if minute >= 90 { 900 } else { 20 }, false));
    assert_eq!(row.slower_since_ms, Some(90 * MINUTE_MS));
}

#[test]
fn a_slowdown_keeps_its_start_and_its_baseline_after_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let [before, after] = [(); 2].map(|()| crate::View::new(1 << 20, std::time::Duration::from_secs(900)));
    serve(&mut before.buffers().services, "orders", 0..40, |second| (if second < 600 { 185 } else { 900 }, false));
    before.save_baselines(directory.path()).unwrap();
    after.restore_baselines(directory.path());
    let services = &mut after.buffers().services;
    serve(services, "orders", 27..42, |_| (900, false));
    let row = row_at(services, 42);
    assert_eq!((row.slower_since_ms, row.usual_p95_ms.map(f64::round)), (Some(10 * MINUTE_MS), Some(185.0)));
    assert_eq!(row.requests_per_s, 1.0);
}
