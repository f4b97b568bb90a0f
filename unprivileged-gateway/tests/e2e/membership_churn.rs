//! Tests members that join, leave and crash repeatedly. Every target must have one owner soon after each change, and
//! may lose at most one sample per move.
//!
//! For measurements, run the first test with `BULKHEAD_CHANGES=100` and the second with `BULKHEAD_TARGETS=1000`.

use crate::cluster::{Member, known_after, names};
use e2e::gateway::{Gateway, Setup};
use e2e::prometheus::{self, Prometheus, Sample};
use e2e::{eventually, free_address, http, now_ms, print_line, rounds};
use loadgen::targets::{self, Targets};
use nix::sys::signal::Signal;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);
const MEMBERS: usize = 6;
/// The time within which each target must have one owner, once all members know of a change.
const HANDED_OVER: Duration = Duration::from_secs(1);

/// Configures a member that gossips over its admin port and joins through two others.
fn member(n: usize, admin_addresses: &[SocketAddr], more: &str) -> Setup {
    let one = admin_addresses[(n + 1) % admin_addresses.len()];
    let two = admin_addresses[0];
    let extra =
        format!("cluster: {{ name: c1, transport: http, join: [ '{one}', '{two}' ] }}\nlocal_view: {{}}\n{more}");
    Setup { name: format!("n{}", n + 1), http: admin_addresses[n], extra, ..Setup::default() }
}

fn start(setup: Setup) -> Member {
    Member { gateway: setup.start(), setup }
}

fn met(members: &[Member]) {
    let all = names(members);
    eventually("all members see each other", TIMEOUT, || members.iter().all(|member| member.sees() == all));
}

/// Returns the numbers of targets without an owner and with several owners.
fn misassigned(members: &[Member], targets: usize) -> (usize, usize) {
    let mut owners = BTreeMap::<String, usize>::new();
    for url in members.iter().flat_map(Member::scraped_urls) {
        *owners.entry(url).or_default() += 1;
    }
    (targets - owners.len(), owners.values().filter(|owners| **owners > 1).count())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn timed_each_target_has_one_owner_through_joins_leaves_and_crashes() {
    const TARGETS: usize = 1000;
    let admin_addresses: Vec<SocketAddr> = (0..MEMBERS).map(|_| free_address()).collect();
    // Nothing listens on these ports, because only ownership is tested.
    let list: Vec<String> = (1..=TARGETS).map(|port| format!("'127.0.0.1:{port}'")).collect();
    let scrape = format!("scrape: {{ static: {{ web: {{ targets: [ {} ], interval: 60s }} }} }}\n", list.join(", "));
    let mut members: Vec<Member> = (0..MEMBERS).map(|n| start(member(n, &admin_addresses, &scrape))).collect();
    met(&members);
    let mut killed = Vec::new();
    let mut left = Vec::new();
    let mut unowned = 0;
    let mut two = 0;
    let mut checks = 0;
    let mut check = |members: &[Member]| {
        // The guarantee is a deadline, so check only once it has passed.
        std::thread::sleep(HANDED_OVER);
        let (none, several) = misassigned(members, TARGETS);
        unowned += none;
        two += several;
        checks += 1;
    };
    // Each round makes two changes: a member is killed or leaves, and then rejoins.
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
        check(&members);
        members.push(start(setup));
        met(&members);
        check(&members);
    }
    let worst = |known: &[Duration]| known.iter().max().copied().unwrap_or_default();
    print_line(&format!(
        "cluster over HTTP, {} crashes: detected by all within {:?}; {} leaves: within {:?}; {checks} checks of \
         {TARGETS} targets: {unowned} without an owner, {two} with two",
        killed.len(),
        worst(&killed),
        left.len(),
        worst(&left)
    ));
    assert_eq!((unowned, two), (0, 0));
}

/// Statistics about the samples at a receiver.
#[derive(Debug, Default)]
struct Tally {
    targets: usize,
    samples: usize,
    /// The number of missed scrapes, in total and for the worst target.
    missing: usize,
    worst: usize,
    /// The number of duplicate scrapes, detected as samples that are closer together than the schedule allows.
    twice: usize,
    down: usize,
    /// The number of missed scrapes in each phase of the test.
    when: BTreeMap<&'static str, usize>,
}

/// Phases of the scenario, each with the Unix milliseconds at which it begins.
type Phases = Vec<(i64, &'static str)>;

impl Tally {
    fn of(receiver: &Prometheus, interval: Duration, phases: &Phases) -> Tally {
        let every = interval.as_millis() as i64;
        let mut tally = Tally::default();
        for (_, samples) in receiver.stored("job", "web").iter().filter(|(labels, _)| labels["__name__"] == "up") {
            let times: Vec<i64> = samples.keys().copied().collect();
            let steps = || times.windows(2).map(|pair| pair[1] - pair[0]);
            // Use the whole time span, because a late sample makes one step longer and the next shorter.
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
                    let phase =
                        phases.iter().rev().find(|(begins, _)| *begins <= at).map_or("before", |(_, name)| name);
                    *tally.when.entry(phase).or_default() += 1;
                }
            }
            tally.down += samples.values().filter(|up| **up != Sample::Plain(1f64.to_bits())).count();
        }
        tally
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn timed_two_become_six_and_two_again_and_the_receiver_lacks_nothing() {
    const INTERVAL: Duration = Duration::from_secs(2);
    let Some(binary) = prometheus::binary("two_become_six_and_two_again") else { return };
    let count = rounds("BULKHEAD_TARGETS", 200) as usize;
    let options = targets::Options { count, series: 1, ..targets::Options::default() };
    let fixture = Targets::start(options).await.expect("start the test server");
    let stored = e2e::Scratch::default();
    let file = stored.path().join("targets.json");
    std::fs::write(&file, fixture.file_sd().to_string()).expect("write the file");
    // One receiver accepts late samples, as the manual recommends. The other has Prometheus' defaults.
    let receive =
        |name: &str, config: &str| Prometheus::start(&binary, &stored.path().join(name), config, free_address());
    let patient = receive("patient", "storage: { tsdb: { out_of_order_time_window: 30m } }\n");
    let strict = receive("strict", "global: {}\n");
    let to = |name: &str, at: SocketAddr| format!("{name}: {{ url: \"http://{at}/api/v1/write\" }}");
    let send = format!("send: {{ remote_write: {{ {}, {} }} }}\n", to("patient", patient.at), to("strict", strict.at));
    let more = format!(
        "scrape: {{ files: {{ web: {{ paths: [ '{}' ], interval: {}s, timeout: 1s }} }} }}\n{send}",
        file.display(),
        INTERVAL.as_secs()
    );
    let admin_addresses: Vec<SocketAddr> = (0..MEMBERS).map(|_| free_address()).collect();
    let mut members: Vec<Member> = (0..2).map(|n| start(member(n, &admin_addresses, &more))).collect();
    // Each phase lasts three scrape intervals, because the test counts the scrapes that are missed in that time.
    let rest = || std::thread::sleep(3 * INTERVAL);
    let mut phases = Phases::new();
    let mut phase = |name| phases.push((now_ms() as i64, name));
    // Count the scrapes that the gateways report as missed, which a busy machine causes and not a change of owner.
    let mut missed = BTreeMap::<String, u64>::new();
    let mut count_missed = |member: &Member| {
        let metrics = http::get(member.setup.http, "/metrics").expect("send the HTTP request").text();
        for line in metrics.lines().filter(|line| line.starts_with("bulkhead_scrapes_missed_total")) {
            let reason = line.split("reason=\"").nth(1).and_then(|rest| rest.split('"').next()).unwrap_or_default();
            let count = line.rsplit(' ').next().and_then(|n| n.parse::<f64>().ok()).unwrap_or_default();
            *missed.entry(reason.to_owned()).or_default() += count as u64;
        }
    };
    met(&members);
    phase("two");
    rest();
    phase("four join");
    members.extend((2..MEMBERS).map(|n| start(member(n, &admin_addresses, &more))));
    met(&members);
    phase("six");
    rest();
    phase("four leave");
    let mut leaving_nodes = Vec::new();
    for member in members.split_off(2) {
        count_missed(&member);
        assert!(member.gateway.terminate().0.success());
        leaving_nodes.push(member.setup);
    }
    met(&members);
    phase("two again");
    rest();
    for member in &members {
        count_missed(member);
    }
    print_line(&format!(
        "2-6-2 members, {count} targets: scrapes that the gateways skipped {missed:?}; the targets saw {:?}",
        fixture.report(INTERVAL)
    ));
    let check = |when: &str| {
        for (name, receiver) in [("with an out-of-order window", &patient), ("without", &strict)] {
            let tally = Tally::of(receiver, INTERVAL, &phases);
            print_line(&format!("2-6-2 members, {count} targets, receiver {name}, {when}: {tally:?}"));
        }
        Tally::of(&patient, INTERVAL, &phases)
    };
    check("after four members left");
    // The members that left still have a backlog in their WALs. Restart them outside the cluster to deliver it.
    let quarantined =
        |gateway: &Gateway| ["patient", "strict"].map(|name| gateway.destination("remote_write", name).quarantined);
    let mut refused = Vec::new();
    for mut setup in leaving_nodes {
        setup.extra = format!("local_view: {{}}\n{send}");
        let gateway = setup.start();
        eventually("all records are sent", TIMEOUT, || {
            let waits = |name| gateway.destination("remote_write", name).waiting > 0;
            !waits("patient") && !waits("strict")
        });
        refused.push(quarantined(&gateway));
    }
    let tally = check("after their backlog was delivered");
    // A receiver without an out-of-order window rejects late samples, which must appear in the quarantine.
    refused.extend(members.iter().map(|member| quarantined(&member.gateway)));
    print_line(&format!(
        "2-6-2 members, {count} targets: records in quarantine (patient, strict), leaving nodes first: {refused:?}"
    ));
    assert_eq!(tally.targets, count);
    // The guarantee is one missed scrape per move. A busy machine that skipped scrapes may add one.
    let max_missing = if missed.values().all(|count| *count == 0) { 1 } else { 2 };
    e2e::assert_timely!(tally.worst <= max_missing && tally.missing * 20 <= tally.samples, "{tally:?} {missed:?}");
}
