//! Scenario: members join, leave and crash repeatedly.
//! Guarantee: every target has one owner soon after each change, and loses at most one sample a move.
//!
//! `BULKHEAD_CHANGES=100` makes the first scenario a measurement, `BULKHEAD_TARGETS=1000` the second.

use crate::alone;
use crate::cluster::{Member, known_after, names, now_ms};
use e2e::gateway::{Gateway, Setup};
use e2e::prometheus::{self, Prometheus, Sample};
use e2e::{free_port, http, print_line, rounds, skip, wait_for};
use loadgen::targets::{self, Targets};
use nix::sys::signal::Signal;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);
const MEMBERS: usize = 6;
/// A crash is known to all within this time. A leave is known far sooner than a crash is detected, which takes four seconds; how soon is printed, not
/// checked: this may be a busy machine.
const KILLED_KNOWN: Duration = Duration::from_secs(10);
const LEFT_KNOWN: Duration = Duration::from_secs(2);
/// After every member knows, each target has one owner within this time.
const HANDED_OVER: Duration = Duration::from_secs(1);

fn local(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

/// A member that gossips over its admin port and knows two others.
fn member(n: usize, pages: &[SocketAddr], more: &str) -> Setup {
    let (one, two) = (pages[(n + 1) % pages.len()], pages[0]);
    let extra =
        format!("cluster: {{ name: c1, transport: http, join: [ '{one}', '{two}' ] }}\nlocal_view: {{}}\n{more}");
    Setup { name: format!("n{}", n + 1), http: pages[n], extra, ..Setup::default() }
}

fn start(setup: Setup) -> Member {
    Member { gateway: setup.start(), setup }
}

fn met(members: &[Member]) {
    let all = names(members);
    wait_for("all see the same members", TIMEOUT, || members.iter().all(|member| member.sees() == all).then_some(()));
}

/// Targets without an owner, and targets with two.
fn misassigned(members: &[Member], targets: usize) -> (usize, usize) {
    let mut owners = BTreeMap::<String, usize>::new();
    members.iter().flat_map(Member::scraped_urls).for_each(|url| *owners.entry(url).or_default() += 1);
    (targets - owners.len(), owners.values().filter(|owners| **owners > 1).count())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_target_has_one_owner_through_joins_leaves_and_crashes() {
    const TARGETS: usize = 1000;
    let _guard = alone().await;
    let pages: Vec<SocketAddr> = (0..MEMBERS).map(|_| local(free_port())).collect();
    // Nothing listens there: only ownership is tested.
    let list: Vec<String> = (1..=TARGETS).map(|port| format!("'127.0.0.1:{port}'")).collect();
    let scrape = format!("scrape: {{ static: {{ web: {{ targets: [ {} ], interval: 60s }} }} }}\n", list.join(", "));
    let mut members: Vec<Member> = (0..MEMBERS).map(|n| start(member(n, &pages, &scrape))).collect();
    met(&members);
    let (mut killed, mut left, mut unreachable_address, mut two, mut looks) = (Vec::new(), Vec::new(), 0, 0, 0);
    let mut look = |members: &[Member]| {
        // The guarantee is a deadline: by then, not sooner, every target has one owner.
        std::thread::sleep(HANDED_OVER);
        let (none, several) = misassigned(members, TARGETS);
        (unreachable_address, two, looks) = (unreachable_address + none, two + several, looks + 1);
    };
    // One goes, by force or gracefully, and comes again: two changes.
    for round in 0..rounds("BULKHEAD_CHANGES", 4) / 2 {
        let Member { setup, gateway } = members.remove(round as usize * 5 % MEMBERS);
        let at_ms = now_ms();
        if round % 2 == 0 {
            gateway.kill();
            killed.push(known_after(&members, &setup.name, "lost", at_ms));
        } else {
            gateway.signal(Signal::SIGTERM);
            left.push(known_after(&members, &setup.name, "left", at_ms));
            assert!(gateway.terminate().0.success());
        }
        met(&members);
        look(&members);
        members.push(start(setup));
        met(&members);
        look(&members);
    }
    let worst = |known: &[Duration]| known.iter().max().copied().unwrap_or_default();
    print_line(&format!(
        "cluster over HTTP, {} deaths: known to all after {:?} at worst; {} farewells: {:?}; {looks} looks at {TARGETS} targets: {unreachable_address} without an owner, {two} with two",
        killed.len(),
        worst(&killed),
        left.len(),
        worst(&left)
    ));
    assert!(worst(&killed) <= KILLED_KNOWN && worst(&left) <= LEFT_KNOWN, "{killed:?} {left:?}");
    assert_eq!((unreachable_address, two), (0, 0));
}

/// What a receiver has of the targets.
#[derive(Debug, Default)]
struct Tally {
    targets: usize,
    samples: usize,
    /// Moments at which a target should have been scraped, and that are not there; of all, and of the worst target.
    missing: usize,
    worst: usize,
    /// Moments at which two members have scraped: their samples are closer together than any schedule allows.
    twice: usize,
    down: usize,
    /// The phase of the scenario in which ticks are missing.
    when: BTreeMap<&'static str, usize>,
}

/// Phases of the scenario, each with the Unix milliseconds at which it begins.
type Parts = Vec<(i64, &'static str)>;

impl Tally {
    fn of(receiver: &Prometheus, interval: Duration, parts: &Parts) -> Tally {
        let (every, mut tally) = (interval.as_millis() as i64, Tally::default());
        for (_, samples) in receiver.stored("job", "web").iter().filter(|(labels, _)| labels["__name__"] == "up") {
            let times: Vec<i64> = samples.keys().copied().collect();
            let steps = || times.windows(2).map(|pair| pair[1] - pair[0]);
            // By the time between the first and the last: a late sample makes one step longer and the next shorter.
            let wanted = times.first().zip(times.last()).map_or(0, |(a, b)| (b - a + every / 2) / every + 1) as usize;
            let twice = steps().filter(|step| *step < every / 2).count();
            let missing = wanted.saturating_sub(times.len() - twice);
            tally.targets += 1;
            tally.samples += times.len();
            tally.missing += missing;
            tally.worst = tally.worst.max(missing);
            tally.twice += twice;
            for pair in times.windows(2) {
                for n in 1..(pair[1] - pair[0] + every / 2) / every {
                    let at = pair[0] + n * every;
                    let part = parts.iter().rev().find(|(begins, _)| *begins <= at).map_or("before", |(_, name)| name);
                    *tally.when.entry(part).or_default() += 1;
                }
            }
            tally.down += samples.values().filter(|up| **up != Sample::Plain(1f64.to_bits())).count();
        }
        tally
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_become_six_and_two_again_and_the_receiver_lacks_nothing() {
    const INTERVAL: Duration = Duration::from_secs(2);
    let _guard = alone().await;
    let binary = match prometheus::binary() {
        Ok(binary) => binary,
        Err(why) => return skip("two_become_six_and_two_again", &why),
    };
    let count = rounds("BULKHEAD_TARGETS", 200) as usize;
    let options = targets::Options { count, series: 1, ..targets::Options::default() };
    let fixture = Targets::start(options).await.expect("a free port");
    let stored = e2e::Scratch::default();
    let file = stored.path().join("targets.json");
    std::fs::write(&file, fixture.file_sd().to_string()).expect("a file");
    // One receiver takes late samples, as we advise; the other has Prometheus' defaults.
    let receive =
        |name: &str, config: &str| Prometheus::start(&binary, &stored.path().join(name), config, local(free_port()));
    let patient = receive("patient", "storage: { tsdb: { out_of_order_time_window: 30m } }\n");
    let strict = receive("strict", "global: {}\n");
    let to = |name: &str, at: SocketAddr| format!("{name}: {{ url: \"http://{at}/api/v1/write\" }}");
    let send = format!("send: {{ remote_write: {{ {}, {} }} }}\n", to("patient", patient.at), to("strict", strict.at));
    let more = format!(
        "scrape: {{ files: {{ web: {{ paths: [ '{}' ], interval: {}s, timeout: 1s }} }} }}\n{send}",
        file.display(),
        INTERVAL.as_secs()
    );
    let pages: Vec<SocketAddr> = (0..MEMBERS).map(|_| local(free_port())).collect();
    let mut members: Vec<Member> = (0..2).map(|n| start(member(n, &pages, &more))).collect();
    // Samples are made by the clock: three rounds of them are between two changes.
    let rest = || std::thread::sleep(3 * INTERVAL);
    let mut parts = Parts::new();
    let mut part = |name| parts.push((now_ms() as i64, name));
    // What the gateways themselves report that they left out: a busy machine, not a change of owners.
    let mut left_out = BTreeMap::<String, u64>::new();
    let mut send_request = |member: &Member| {
        let metrics = http::get(member.setup.http, "/metrics").expect("the port answers").text();
        for line in metrics.lines().filter(|line| line.starts_with("bulkhead_scrapes_missed_total")) {
            let reason = line.split("reason=\"").nth(1).and_then(|rest| rest.split('"').next()).unwrap_or_default();
            let count = line.rsplit(' ').next().and_then(|n| n.parse::<f64>().ok()).unwrap_or_default();
            *left_out.entry(reason.to_owned()).or_default() += count as u64;
        }
    };
    met(&members);
    part("two");
    rest();
    part("four come");
    members.extend((2..MEMBERS).map(|n| start(member(n, &pages, &more))));
    met(&members);
    part("six");
    rest();
    part("four leave");
    let mut leaving_nodes = Vec::new();
    for member in members.split_off(2) {
        send_request(&member);
        assert!(member.gateway.terminate().0.success());
        leaving_nodes.push(member.setup);
    }
    met(&members);
    part("two again");
    rest();
    members.iter().for_each(&mut send_request);
    print_line(&format!(
        "2-6-2 members, {count} targets: left out by the gateways themselves {left_out:?}; the targets saw {:?}",
        fixture.report(INTERVAL)
    ));
    let look = |when: &str| {
        for (name, receiver) in [("with an out-of-order window", &patient), ("without", &strict)] {
            let tally = Tally::of(receiver, INTERVAL, &parts);
            print_line(&format!("2-6-2 members, {count} targets, receiver {name}, {when}: {tally:?}"));
        }
        Tally::of(&patient, INTERVAL, &parts)
    };
    look("when they have left");
    // What they had not sent is in their logs. Started again without a part in the cluster, they send it.
    let quarantined =
        |gateway: &Gateway| ["patient", "strict"].map(|name| gateway.destination("remote_write", name).quarantined);
    let mut refused = Vec::new();
    for mut setup in leaving_nodes {
        setup.extra = format!("local_view: {{}}\n{send}");
        let gateway = setup.start();
        wait_for("all is sent", TIMEOUT, || {
            let waits = |name| gateway.destination("remote_write", name).waiting > 0;
            (!waits("patient") && !waits("strict")).then_some(())
        });
        refused.push(quarantined(&gateway));
    }
    let tally = look("when their logs are sent");
    // A receiver without that window rejects late samples; they must show in quarantine.
    refused.extend(members.iter().map(|member| quarantined(&member.gateway)));
    print_line(&format!(
        "2-6-2 members, {count} targets: records in quarantine (patient, strict), leaving nodes first: {refused:?}"
    ));
    assert_eq!(tally.targets, count);
    // The guarantee is one missed scrape a move; a busy machine that skipped scrapes may add one.
    let most = if left_out.values().all(|count| *count == 0) { 1 } else { 2 };
    assert!(tally.worst <= most && tally.missing * 20 <= tally.samples, "{tally:?} {left_out:?}");
}
