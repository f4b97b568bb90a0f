//! Scores the lines of incidents on the recordings of Nezha (Yu et al., FSE 2023), from a checkout of its repository.
//!
//! The data has no statuses, so only its faults of CPU and network are used. It has no span kinds either: a span whose
//! parent is in another service is a request, and that parent is its call. Each fault has about one minute before it,
//! so the healthy time is joined from the minutes before the nearest injections of its day. A quarter-hour without a
//! fault is joined in the same way, from those minutes and the fault-free recording of the day.

use super::*;
use std::collections::HashMap;
use std::path::{Path, PathBuf};

const SHOPS: [(&str, [&str; 2]); 2] =
    [("Online Boutique", ["2022-08-22", "2022-08-23"]), ("Train Ticket", ["2023-01-29", "2023-01-30"])];
const FAULTS: [&str; 3] = ["cpu_contention", "cpu_consumed", "network_delay"];
const HEALTHY_MINUTES: usize = 8;
/// A minute is not healthy if the p90 of its requests is more than this multiple of the day's median.
const STILL_FAULTY_ABOVE: u64 = 3;
const MINUTE_NS: u64 = MINUTE_MS * 1_000_000;

struct Injection {
    at_ns: u64,
    service: String,
    kind: String,
}

/// Removes the two suffixes that a Deployment adds.
fn service_of(pod: &str) -> String {
    pod.rsplitn(3, '-').last().unwrap().to_owned()
}

fn injections(file: &Path) -> Vec<Injection> {
    let text = std::fs::read_to_string(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    let by_hour: BTreeMap<String, Vec<BTreeMap<String, String>>> = serde_json::from_str(&text).unwrap();
    let read = |it: &BTreeMap<String, String>| {
        let time: jiff::Timestamp = format!("{}Z", it["inject_time"]).parse().unwrap();
        Injection {
            at_ns: time.as_nanosecond() as u64,
            service: service_of(&it["inject_pod"]),
            kind: it["inject_type"].clone(),
        }
    };
    by_hour.values().flatten().map(read).collect()
}

/// Returns the traces of a day by their starts.
fn traces(directory: &Path) -> BTreeMap<(u64, String), Vec<Outline>> {
    let mut by_id: HashMap<String, BTreeMap<u64, Outline>> = HashMap::new();
    for file in std::fs::read_dir(directory).unwrap() {
        for row in std::fs::read_to_string(file.unwrap().path()).unwrap().lines().skip(1) {
            let [trace_id, id, parent, pod, name, .., start, end, _] = row.split(',').collect::<Vec<_>>()[..] else {
                panic!("invalid row: {row}");
            };
            let span = Outline {
                trace_id: trace_id.to_owned(),
                id: u64::from_str_radix(id, 16).unwrap(),
                parent: u64::from_str_radix(parent, 16).unwrap_or(0),
                service: service_of(pod),
                route: Some(name.to_owned()),
                start: start.parse().unwrap(),
                end: end.parse().unwrap(),
                ..Outline::default()
            };
            by_id.entry(span.trace_id.clone()).or_default().insert(span.id, span);
        }
    }
    let start = |spans: &BTreeMap<u64, Outline>| spans.values().map(|span| span.start).min().unwrap();
    by_id.into_iter().map(|(id, spans)| ((start(&spans), id), with_kinds(spans))).collect()
}

fn with_kinds(mut spans: BTreeMap<u64, Outline>) -> Vec<Outline> {
    for id in Vec::from_iter(spans.keys().copied()) {
        let (parent, service) = (spans[&id].parent, spans[&id].service.clone());
        match spans.get_mut(&parent) {
            Some(call) if call.service != service => call.callee = Some(causes::service_node(&service)),
            _ if parent == 0 => {}
            _ => spans.get_mut(&id).unwrap().route = None,
        }
    }
    spans.into_values().collect()
}

/// Returns the spans of the traces that begin within a minute.
fn minute(traces: &BTreeMap<(u64, String), Vec<Outline>>, from_ns: u64) -> Option<(u64, Vec<&Outline>)> {
    let found = traces.range((from_ns, String::new())..(from_ns + MINUTE_NS, String::new()));
    let (first, last) = (found.clone().next()?.0.0, found.clone().next_back()?.0.0);
    (last - first > MINUTE_NS / 3).then(|| (from_ns, found.flat_map(|(_, spans)| spans).collect()))
}

/// Puts the minutes one after the other.
fn joined(minutes: &[&(u64, Vec<&Outline>)]) -> Vec<Outline> {
    let mut spans = Vec::new();
    for (number, (from_ns, of_minute)) in (0..).zip(minutes) {
        let moved = |ns: u64| (ns + START_MS * 1_000_000 + number * MINUTE_NS).saturating_sub(*from_ns);
        spans.extend(of_minute.iter().map(|it| Outline {
            start: moved(it.start),
            end: moved(it.end),
            ..(*it).clone()
        }));
    }
    spans.retain(|span| span.end < START_MS * 1_000_000 + minutes.len() as u64 * MINUTE_NS);
    spans.sort_by_cached_key(|span| span.end);
    spans
}

fn count(services: &mut Services, spans: &[Outline]) {
    for span in spans {
        let seen =
            Observation { at_ms: span.end / 1_000_000, duration_ns: Some(span.duration()), ..Default::default() };
        if let Some(route) = &span.route {
            services.add_request(&span.service, route, seen);
        }
        if let Some(callee) = &span.callee {
            services.add_call(&span.service, Direction::Outgoing, callee.clone(), seen);
        }
    }
}

/// Ranks the callees by the factor by which the p90 of the calls to them has grown. It is told the time of the fault.
fn plain_ranking(spans: &[Outline], onset_ms: u64) -> Vec<&str> {
    let mut durations: BTreeMap<&str, [Vec<u64>; 2]> = BTreeMap::new();
    for span in spans {
        if let Some(callee) = &span.callee {
            durations.entry(&callee.name).or_default()[usize::from(span.end / 1_000_000 >= onset_ms)]
                .push(span.duration());
        }
    }
    let mut ranked = Vec::new();
    for (callee, both) in durations.into_iter().filter(|(_, both)| both.iter().all(|all| !all.is_empty())) {
        let [before, after] = both.map(|mut all| {
            all.sort();
            all[all.len() * 9 / 10] as f64
        });
        ranked.push((after / before, callee));
    }
    ranked.sort_by(|a, b| b.0.total_cmp(&a.0));
    ranked.into_iter().map(|(_, callee)| callee).collect()
}

/// Returns for each fault the position of its service among the lines as they are printed, and in the plain ranking.
fn positions(directory: &Path, day: &str) -> Vec<[Option<usize>; 2]> {
    let injections = injections(&directory.join(format!("{day}-fault_list.json")));
    let traces = traces(&directory.join("trace"));
    let mut healthy: Vec<_> = injections.iter().filter_map(|it| minute(&traces, it.at_ns - MINUTE_NS)).collect();

    let mut positions = Vec::new();
    for Injection { at_ns, service, kind } in injections.iter().filter(|it| FAULTS.contains(&&*it.kind)) {
        let faulty: Vec<_> = (0..2).filter_map(|number| minute(&traces, at_ns + number * MINUTE_NS)).collect();
        if faulty.is_empty() {
            println!("skipped: the checkout has no traces of {kind} in {service} on {day}");
            continue;
        }
        healthy.sort_by_key(|(from_ns, _)| from_ns.abs_diff(*at_ns));
        let minutes: Vec<_> = healthy[..HEALTHY_MINUTES].iter().rev().chain(&faulty).collect();
        let (mut services, spans) = (Services::default(), joined(&minutes));
        count(&mut services, &spans);
        let causes = incidents(&mut services, &spans, START_MS + minutes.len() as u64 * MINUTE_MS - 1, false)
            .at_entries()
            .causes;

        let ours = causes.iter().flat_map(|cause| &cause.lines).position(|line| is_about(line, service));
        let plain =
            plain_ranking(&spans, START_MS + HEALTHY_MINUTES as u64 * MINUTE_MS).iter().position(|it| it == service);
        if ours != Some(0) && std::env::var_os("BULKHEAD_VERBOSE").is_some() {
            let said: Vec<_> = causes.iter().map(|it| (&it.text, it.requests, &it.differences)).collect();
            println!("{kind} in {service} is at {ours:?}, and at {plain:?} in the plain ranking: {said:?}");
        }
        positions.push([ours, plain]);
    }
    positions
}

fn p90_of_roots(spans: &[&Outline]) -> u64 {
    let mut durations: Vec<u64> = spans.iter().filter(|span| span.parent == 0).map(|span| span.duration()).collect();
    durations.sort();
    durations[durations.len() * 9 / 10]
}

/// Returns for each run of 15 healthy minutes of a day whether it has an incident. The runs overlap.
fn false_incidents(checkout: &Path, day: &str) -> Vec<bool> {
    let directory = checkout.join("rca_data").join(day);
    let mut traces = traces(&directory.join("trace"));
    let injections = injections(&directory.join(format!("{day}-fault_list.json")));
    let mut starts: Vec<u64> = injections.iter().map(|it| it.at_ns - MINUTE_NS).collect();
    let fault_free = self::traces(&checkout.join("construct_data").join(day).join("trace"));
    starts.extend(fault_free.last_key_value().map(|((last_ns, _), _)| last_ns - MINUTE_NS));
    starts.sort();
    traces.extend(fault_free);
    let mut healthy: Vec<_> = starts.into_iter().filter_map(|from_ns| minute(&traces, from_ns)).collect();

    // The labels have no ends, and some faults still last in the minute before the next one.
    let mut p90s: Vec<u64> = healthy.iter().map(|(_, spans)| p90_of_roots(spans)).collect();
    p90s.sort();
    healthy.retain(|(_, spans)| p90_of_roots(spans) <= STILL_FAULTY_ABOVE * p90s[p90s.len() / 2]);
    println!("{day} has {} healthy minutes; {} more still have a fault", healthy.len(), p90s.len() - healthy.len());

    let has_incident = |minutes: &[&(u64, Vec<&Outline>)]| {
        let (mut services, spans) = (Services::default(), joined(minutes));
        let mut counted = 0;
        for minute in 1..=POINTS {
            let now_ms = START_MS + minute * MINUTE_MS - 1;
            let ended = spans.partition_point(|span| span.end / 1_000_000 <= now_ms);
            count(&mut services, &spans[std::mem::replace(&mut counted, ended)..ended]);
            if let Some(said) = healthy::false_incident(&mut services, &spans[..ended], now_ms) {
                if std::env::var_os("BULKHEAD_VERBOSE").is_some() {
                    println!("{day}, minute {minute}: {said}");
                }
                return true;
            }
        }
        false
    };
    // The first minutes follow the last ones again, so that each begins one run.
    let repeated: Vec<_> = healthy.iter().cycle().take(healthy.len() + POINTS as usize - 1).collect();
    repeated.windows(POINTS as usize).map(has_incident).collect()
}

fn checkout() -> Option<PathBuf> {
    let checkout = std::env::var_os("RECORDINGS").map(PathBuf::from);
    if checkout.is_none() {
        println!("skipped: set RECORDINGS to the absolute path of a checkout of IntelligentDDS/Nezha");
    }
    checkout
}

fn score((shop, days): (&str, [&str; 2])) {
    let Some(checkout) = checkout() else { return };
    let all = days.map(|day| positions(&checkout.join("rca_data").join(day), day)).concat();
    let within = |method: usize, lines| all.iter().filter(|it| it[method].is_some_and(|at| at < lines)).count();
    for (method, name) in ["the incidents", "the plain ranking"].into_iter().enumerate() {
        println!(
            "{shop}, {name}: {} first and {} in the first three, of {}",
            within(method, 1),
            within(method, 3),
            all.len()
        );
    }
    assert!(2 * within(0, 3) > all.len(), "most faults should be in the first three lines");
}

#[test]
#[ignore = "needs the recordings; run `make incidents RECORDINGS=PATH`"]
fn online_boutique() {
    score(SHOPS[0]);
}

#[test]
#[ignore = "needs the recordings; run `make incidents RECORDINGS=PATH`"]
fn train_ticket() {
    score(SHOPS[1]);
}

#[test]
#[ignore = "needs the recordings; run `make incidents RECORDINGS=PATH`"]
fn few_recorded_quarter_hours_without_a_fault_have_an_incident() {
    let Some(checkout) = checkout() else { return };
    let mut all = Vec::new();
    for (shop, days) in SHOPS {
        let runs = days.map(|day| false_incidents(&checkout, day)).concat();
        println!("{shop}: {} of {} have an incident", runs.iter().filter(|it| **it).count(), runs.len());
        all.extend(runs);
    }
    assert!(all.iter().filter(|it| **it).count() * 100 <= 2 * all.len(), "more than 2 % have an incident");
}
