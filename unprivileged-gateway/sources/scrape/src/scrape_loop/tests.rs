//! Tests the scrape loop with a simulated clock, so hours pass in milliseconds and machine load does not matter.

use super::*;
use discovery::relabel::{self, TargetDefaults};
use discovery::{Job, Jobs, Limits, Settings, SingleNode};
use model::labels::Labels;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicI64, Ordering};
use tokio::sync::watch;
use tokio_util::sync::DropGuard;

/// The events at the endpoints, each with its simulated time in milliseconds and its instance.
type EventLog = Arc<Mutex<Vec<(i64, String, String)>>>;

#[derive(Default)]
struct FakeTargets {
    events: EventLog,
    /// The duration of the scrapes of these instances.
    slow: BTreeMap<String, Duration>,
    /// Every scrape uses up its timeout, and then takes this long to store the result.
    storing: Option<Duration>,
    /// The instances whose scrapes panic.
    bad: Vec<String>,
}

impl FakeTargets {
    fn write(&self, scrape: &ScheduledScrape, event: String) {
        let instance = scrape.watched.target.labels.get("instance").to_owned();
        self.events.lock().unwrap().push((scrape.at_ms, instance, event));
    }
}

impl TargetTask for FakeTargets {
    /// The number of scrapes so far.
    type Memory = u32;

    async fn fetch(&self, scrape: &ScheduledScrape, memory: &mut u32) -> Result<(), ScrapeFailure> {
        *memory += 1;
        let path = &scrape.watched.target.path;
        self.write(scrape, format!("{path} {memory}"));
        let instance = scrape.watched.target.labels.get("instance");
        if let Some(slow) = self.slow.get(instance) {
            sleep(*slow).await;
        }
        if let Some(storing) = self.storing {
            sleep(scrape.timeout + storing).await;
        }
        assert!(!self.bad.iter().any(|bad| bad == instance), "scripted panic");
        Err(ScrapeFailure::Target("down".to_owned()))
    }

    async fn target_removed(&self, scrape: &ScheduledScrape, memory: u32) {
        self.write(scrape, format!("ends after {memory}"));
    }
}

const INTERVAL: Duration = Duration::from_secs(30);
/// The start of the simulated clock.
const START_MS: i64 = 1_700_000_000_000;

/// Builds the job `id` with these targets. `path` is not a label of its series.
fn job(id: &str, path: &str, addresses: &[&str]) -> Arc<Job> {
    job_with(id, path, addresses, Settings { interval: INTERVAL, ..Settings::default() })
}

fn job_with(id: &str, path: &str, addresses: &[&str], settings: Settings) -> Arc<Job> {
    let preset = TargetDefaults { path: path.to_owned(), ..TargetDefaults::new("api", &settings) };
    let found = addresses.iter().map(|address| Labels::new([("__address__", *address)]));
    Arc::new(relabel::job(id, settings, preset, &Default::default(), found))
}

struct LoopTest {
    registry: JobRegistry,
    events: EventLog,
    loop_status: LoopStatus,
    /// The offset by which the wall clock has been stepped.
    step_ms: Arc<AtomicI64>,
    stop: DropGuard,
    loop_: tokio::task::JoinHandle<()>,
}

impl LoopTest {
    fn new(endpoints: FakeTargets, owner: Arc<dyn TargetOwnership>) -> LoopTest {
        let begun = Instant::now();
        let step_ms = Arc::new(AtomicI64::new(0));
        let step = step_ms.clone();
        let clock: Clock =
            Arc::new(move || START_MS + begun.elapsed().as_millis() as i64 + step.load(Ordering::Relaxed));
        let registry = JobRegistry::default();
        let loop_status = LoopStatus::default();
        let events = endpoints.events.clone();
        let scrape_loop = ScrapeLoop {
            registry: registry.clone(),
            owner,
            task: endpoints.into(),
            clock,
            loop_status: loop_status.clone(),
        };
        let stopped = CancellationToken::new();
        let stop = stopped.clone().drop_guard();
        LoopTest { registry, events, loop_status, step_ms, stop, loop_: tokio::spawn(scrape_loop.run(stopped)) }
    }

    fn publish(&self, jobs: &[&Arc<Job>]) {
        self.registry.replace_jobs("test", jobs.iter().map(|job| (job.id.clone(), Arc::clone(job))).collect::<Jobs>());
    }

    async fn pass(&self, seconds: u64) {
        sleep(Duration::from_secs(seconds)).await;
    }

    /// Takes the events so far.
    fn read(&self) -> Vec<(i64, String, String)> {
        std::mem::take(&mut *self.events.lock().unwrap())
    }

    fn events(&self) -> Vec<String> {
        self.read().into_iter().map(|(_, instance, event)| format!("{instance}{event}")).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn every_target_is_scraped_at_its_own_tick_and_carries_its_time() {
    let loop_test = LoopTest::new(FakeTargets::default(), Arc::new(SingleNode));
    let addresses: Vec<String> = (0..500).map(|n| format!("10.0.{}.{}:1", n / 250, n % 250)).collect();
    let addresses: Vec<&str> = addresses.iter().map(String::as_str).collect();
    let job = job("static/a", "/", &addresses);
    loop_test.publish(&[&job]);
    loop_test.pass(301).await;
    let mut events = loop_test.read();
    let first_ms = events[0].0;
    events.retain(|(at, ..)| *at < first_ms + 300_000);
    assert_eq!(events.len(), 5000, "500 targets, ten rounds");
    for target in &job.targets {
        let times: Vec<i64> =
            events.iter().filter(|(_, i, _)| i == target.labels.get("instance")).map(|(at, ..)| *at).collect();
        assert!(times.iter().all(|at| *at as u64 % 30_000 == target.key % 30_000 / 100 * 100), "{times:?}");
        assert!(times.windows(2).all(|pair| pair[1] - pair[0] == 30_000));
    }
    // The targets are spread over the interval, so no second has three times its share.
    let mut seconds = [0; 30];
    for (at, ..) in events.iter().take(500) {
        seconds[(at / 1000 % 30) as usize] += 1;
    }
    assert!(seconds.iter().all(|count| *count < 50), "{seconds:?}");
}

#[tokio::test(start_paused = true)]
async fn a_removed_target_ends_after_two_rounds_and_one_that_returns_does_not() {
    let loop_test = LoopTest::new(FakeTargets::default(), Arc::new(SingleNode));
    let both = job("static/a", "/", &["a:1", "b:1"]);
    loop_test.publish(&[&both]);
    loop_test.pass(30).await;
    let last = loop_test.read();
    let at = |name: &str| last.iter().find(|(_, instance, _)| instance == name).unwrap().0;
    loop_test.publish(&[&job("static/a", "/", &["a:1"])]);
    loop_test.pass(29).await;
    assert_eq!(loop_test.events(), ["a:1/ 2"], "no staleness markers are written yet");
    loop_test.pass(60).await;
    let events = loop_test.read();
    let ends: Vec<_> = events.iter().filter(|(_, instance, _)| instance == "b:1").collect();
    assert_eq!(
        ends,
        [&(at("b:1") + 30_000, "b:1".to_owned(), "ends after 1".to_owned())],
        "the markers have the time of the next tick"
    );

    loop_test.publish(&[&both]);
    loop_test.pass(30).await;
    loop_test.publish(&[&job("static/a", "/", &["a:1"])]);
    loop_test.pass(30).await;
    loop_test.publish(&[&both]);
    loop_test.read();
    loop_test.pass(120).await;
    assert!(loop_test.events().contains(&"b:1/ 2".to_owned()), "the target keeps its state");
    assert!(loop_test.events().iter().all(|event| !event.contains("ends")));
}

#[tokio::test(start_paused = true)]
async fn target_keeps_its_state_across_a_change_of_path_or_job() {
    let loop_test = LoopTest::new(FakeTargets::default(), Arc::new(SingleNode));
    loop_test.publish(&[&job("static/a", "/old", &["a:1"])]);
    loop_test.pass(30).await;
    loop_test.publish(&[&job("static/a", "/new", &["a:1"])]);
    loop_test.pass(60).await;
    loop_test.publish(&[&job("serviceMonitor/x/y/0", "/new", &["a:1"])]);
    loop_test.pass(120).await;
    let events = loop_test.events();
    assert_eq!(events[..3], ["a:1/old 1", "a:1/new 2", "a:1/new 3"]);
    assert!(events.iter().all(|event| !event.contains("ends")), "{events:?}");
}

#[tokio::test(start_paused = true)]
async fn scrapes_of_a_target_never_overlap_and_a_panic_costs_one() {
    let slow = BTreeMap::from([("slow:1".to_owned(), Duration::from_secs(44))]);
    let endpoints = FakeTargets { slow, bad: vec!["bad:1".to_owned()], ..FakeTargets::default() };
    let loop_test = LoopTest::new(endpoints, Arc::new(SingleNode));
    loop_test.publish(&[&job("static/a", "/", &["slow:1", "bad:1", "good:1"])]);
    loop_test.pass(180).await;
    let events = loop_test.events();
    let count = |name: &str| events.iter().filter(|event| event.starts_with(name)).count();
    assert_eq!((count("slow"), count("bad"), count("good")), (4, 6, 6), "{events:?}");
    assert_eq!(loop_test.loop_status.missed(), BTreeMap::from([("running", 1)]));
    assert!(events.contains(&"slow:1/ 3".to_owned()));
    assert_eq!(events.iter().filter(|event| *event == "bad:1/ 1").count(), 6, "a panic resets the state");
    let watched = loop_test.loop_status.watched();
    let good = watched.iter().find(|w| w.target.labels.get("instance") == "good:1").unwrap();
    assert_eq!(good.last().error.as_deref(), Some("down"));
}

#[tokio::test(start_paused = true)]
async fn late_tick_is_skipped_without_marking_the_target_down() {
    let loop_test = LoopTest::new(FakeTargets::default(), Arc::new(SingleNode));
    let job = job("static/a", "/", &["a:1"]);
    let begun = Instant::now();
    loop_test.publish(&[&job]);
    loop_test.pass(1).await;
    // Jumps to 4 s after the next tick without running the loop.
    let oversleep = async || {
        let now_ms = START_MS + begun.elapsed().as_millis() as i64;
        let next_ms = crate::schedule::next_slot(job.targets[0].key, INTERVAL, now_ms);
        tokio::time::advance(Duration::from_millis((next_ms + 4000 - now_ms) as u64)).await;
        loop_test.pass(1).await;
    };
    oversleep().await;
    let last = loop_test.loop_status.watched()[0].last();
    assert_eq!((last.begun_ms, last.error, last.skipped.is_some()), (None, None, true));
    assert_eq!((loop_test.events().len(), loop_test.loop_status.missed()), (0, BTreeMap::from([("late", 1)])));
    oversleep().await;
    assert_eq!(loop_test.events(), ["a:1/ 1"], "a target that was skipped once is scraped despite the same delay");
    assert_eq!(loop_test.loop_status.watched()[0].last().skipped, None);
}

/// Owns the listed keys.
struct FixedOwner(watch::Sender<u64>, Mutex<Vec<u64>>);

impl TargetOwnership for FixedOwner {
    fn owns(&self, key: u64) -> bool {
        self.1.lock().unwrap().contains(&key)
    }
    fn changes(&self) -> watch::Receiver<u64> {
        self.0.subscribe()
    }
}

#[tokio::test(start_paused = true)]
async fn target_that_moves_to_another_node_gets_no_staleness_markers() {
    let job = job("static/a", "/", &["a:1", "b:1"]);
    let keys: Vec<u64> = job.targets.iter().map(|target| target.key).collect();
    let ring = Arc::new(FixedOwner(watch::channel(0).0, Mutex::new(keys.clone())));
    let loop_test = LoopTest::new(FakeTargets::default(), ring.clone());
    loop_test.publish(&[&job]);
    loop_test.pass(30).await;
    assert_eq!(loop_test.events().len(), 2);
    ring.1.lock().unwrap().remove(0);
    ring.0.send_modify(|n| *n += 1);
    loop_test.pass(300).await;
    let moved = job.targets[0].labels.get("instance");
    assert!(loop_test.events().iter().all(|event| !event.starts_with(moved)));
    assert_eq!(loop_test.loop_status.tally().moved, 1);
    assert_eq!(loop_test.loop_status.watched().len(), 1);
}

/// The path is part of a target's key and not of its series' labels.
#[tokio::test(start_paused = true)]
async fn target_whose_new_key_belongs_to_another_node_gets_no_staleness_markers() {
    let before = job("static/a", "/old", &["a:1"]);
    let after = job("static/a", "/new", &["a:1"]);
    let ring = Arc::new(FixedOwner(watch::channel(0).0, Mutex::new(vec![before.targets[0].key])));
    let loop_test = LoopTest::new(FakeTargets::default(), ring);
    loop_test.publish(&[&before]);
    loop_test.pass(30).await;
    loop_test.publish(&[&after]);
    loop_test.pass(300).await;
    assert_eq!(loop_test.events(), ["a:1/old 1"]);
    assert_eq!(loop_test.loop_status.tally().moved, 1);
}

#[tokio::test(start_paused = true)]
async fn stalled_loop_is_reported_as_lagging() {
    let loop_test = LoopTest::new(FakeTargets::default(), Arc::new(SingleNode));
    loop_test.publish(&[&job("static/a", "/", &["a:1", "b:1"])]);
    loop_test.pass(300).await;
    loop_test.publish(&[&job("static/a", "/", &["a:1"])]);
    // A queue entry may outlive its target, which must not count as lag.
    for _ in 0..600 {
        sleep(Duration::from_millis(100)).await;
        assert!(!loop_test.loop_status.is_lagging(Instant::now()));
    }
    loop_test.loop_.abort();
    loop_test.pass(59).await;
    assert!(!loop_test.loop_status.is_lagging(Instant::now()));
    loop_test.pass(10).await;
    assert!(loop_test.loop_status.is_lagging(Instant::now()));
}

#[tokio::test(start_paused = true)]
async fn too_many_targets_forbid_the_whole_job_and_no_other() {
    let loop_test = LoopTest::new(FakeTargets::default(), Arc::new(SingleNode));
    let limited =
        Settings { interval: INTERVAL, limits: Limits { targets: 1, ..Limits::default() }, ..Settings::default() };
    loop_test.publish(&[&job_with("static/a", "/", &["a:1", "b:1"], limited), &job("static/b", "/", &["c:1"])]);
    loop_test.pass(1).await;
    let forbidden: Vec<bool> =
        loop_test.loop_status.watched().iter().map(|watched| watched.forbidden.is_some()).collect();
    assert_eq!(forbidden, [true, true, false]);
}

#[tokio::test(start_paused = true)]
async fn shutdown_writes_no_staleness_markers() {
    let loop_test = LoopTest::new(FakeTargets::default(), Arc::new(SingleNode));
    loop_test.publish(&[&job("static/a", "/", &["a:1"])]);
    loop_test.pass(30).await;
    loop_test.stop.token().cancel();
    loop_test.loop_.await.unwrap();
    sleep(Duration::from_secs(600)).await;
    assert_eq!(loop_test.events.lock().unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn running_scrape_is_finished_before_shutdown() {
    let slow =
        ["slow:1", "slower:1"].map(|name| name.to_owned()).into_iter().zip([900, 60_000].map(Duration::from_millis));
    let loop_test = LoopTest::new(FakeTargets { slow: slow.collect(), ..FakeTargets::default() }, Arc::new(SingleNode));
    loop_test.publish(&[&job("static/a", "/", &["slow:1", "slower:1"])]);
    for target in ["slow:1", "slower:1"] {
        while !loop_test.events.lock().unwrap().iter().any(|(_, instance, _)| instance == target) {
            sleep(Duration::from_millis(1)).await;
        }
    }
    let begun = Instant::now();
    loop_test.stop.token().cancel();
    loop_test.loop_.await.unwrap();
    assert_eq!(begun.elapsed(), SHUTDOWN_TIMEOUT, "shutdown is bounded");
    let finished = |w: &Arc<ActiveTarget>| w.last().begun_ms.is_some();
    let watched = loop_test.loop_status.watched();
    let finished: Vec<&str> = watched.iter().filter(|w| finished(w)).map(|w| w.target.labels.get("instance")).collect();
    assert_eq!(finished, ["slow:1"]);
}

fn job_every(interval: Duration, addresses: &[&str]) -> Arc<Job> {
    job_with("static/a", "/", addresses, Settings { interval, timeout: interval, ..Settings::default() })
}

#[tokio::test(start_paused = true)]
async fn a_timeout_as_long_as_the_interval_costs_no_tick() {
    for interval in [Duration::from_millis(100), INTERVAL] {
        let hanging = FakeTargets { storing: Some(interval / 20), ..FakeTargets::default() };
        let loop_test = LoopTest::new(hanging, Arc::new(SingleNode));
        loop_test.publish(&[&job_every(interval, &["a:1"])]);
        sleep(interval * 200).await;
        let count = loop_test.read().len();
        assert!((199..=200).contains(&count), "{count} scrapes");
        assert_eq!(loop_test.loop_status.missed(), BTreeMap::new());
    }
}

#[tokio::test(start_paused = true)]
async fn a_step_of_the_clock_costs_no_scrape_and_no_marker() {
    for step_ms in [-21_600_123, 21_600_123] {
        let loop_test = LoopTest::new(FakeTargets::default(), Arc::new(SingleNode));
        loop_test.publish(&[&job("static/a", "/", &["a:1", "b:1"])]);
        loop_test.pass(30).await;
        loop_test.publish(&[&job("static/a", "/", &["a:1"])]);
        sleep(Duration::from_millis(1)).await;
        let before = loop_test.read();
        loop_test.step_ms.store(step_ms, Ordering::Relaxed);
        loop_test.pass(65).await;
        let after = loop_test.read();
        for (at_ms, instance, _) in before {
            let next = after.iter().find(|(_, other, _)| *other == instance).expect("a scrape or a marker follows");
            assert_eq!(next.0, at_ms + 30_000 + step_ms, "{after:?}");
        }
        assert_eq!(loop_test.loop_status.missed(), BTreeMap::new());
    }
}

#[tokio::test(start_paused = true)]
async fn every_tick_of_a_stall_is_counted_and_the_last_one_is_scraped() {
    let loop_test = LoopTest::new(FakeTargets::default(), Arc::new(SingleNode));
    loop_test.publish(&[&job_every(Duration::from_millis(100), &["a:1"])]);
    loop_test.pass(1).await;
    tokio::time::advance(Duration::from_secs(2)).await;
    loop_test.pass(1).await;
    assert_eq!((loop_test.read().len(), loop_test.loop_status.missed()), (21, BTreeMap::from([("late", 19)])));
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_daily_target_is_scraped_after_a_start_just_after_its_tick_and_ends_soon_after_its_next_one() {
    const DAY: Duration = Duration::from_secs(86_400);
    let loop_test = LoopTest::new(FakeTargets::default(), Arc::new(SingleNode));
    let job = job_every(DAY, &["a:1"]);
    let tick_ms = crate::schedule::next_slot(job.targets[0].key, DAY, START_MS);
    loop_test.step_ms.store(tick_ms + 20_000 - START_MS, Ordering::Relaxed);
    loop_test.publish(&[&job]);
    sleep(DAY).await;
    loop_test.publish(&[]);
    sleep(DAY + Duration::from_secs(300)).await;
    let times: Vec<i64> = loop_test.read().iter().map(|(at_ms, ..)| (at_ms - tick_ms) / 1000).collect();
    assert_eq!(times, [20, 86_400, 2 * 86_400]);
}
