//! Compares the gateway with Prometheus. Both scrape the same targets, the gateway writes to a second Prometheus, and
//! every series of the two databases is compared.
//!
//! The scripts under `tests/scrapes` are misbehaving exporters. The live targets are Prometheus' Go and Python clients
//! and Debian's node-exporter. Set `BULKHEAD_PROMETHEUS_BIN` to compare with a newer Prometheus.

mod differences;
mod mixin;

use differences::{INTENDED, JobSeries, Verdict, compare};
use e2e::gateway::{Gateway, Setup};
use e2e::prometheus::{Prometheus, Stored, binary, version};
use e2e::tool::{go_target, node_exporter, python_target};
use e2e::{Scratch, eventually, free_address, http, print_line, skip, workspace};
use loadgen::targets::script::Script;
use loadgen::targets::{self, Targets};
use std::fmt::Write as _;
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

const TIMEOUT: Duration = Duration::from_secs(60);
/// The number of scrapes of a live target that are compared.
const LIVE: usize = 4;

/// One target, which is a separate job in both scrapers.
#[derive(Clone)]
struct Job {
    name: String,
    at: SocketAddr,
    scrapes: usize,
    /// Whether the values change over time, in which case only names and labels are compared.
    moving: bool,
    /// Whether exemplars are compared too. Those of live targets are not, because scrape counts differ and 2.42 keeps
    /// only one exemplar of a native histogram.
    scripted: bool,
}

impl Job {
    /// Returns the job's configuration for Prometheus and for the gateway, in YAML flow style. No script exposes the
    /// label `script`.
    fn yaml(&self) -> (String, String) {
        let Job { name, at, .. } = self;
        let honor = name == "honored";
        let labels = format!("labels: {{ script: {name}, team: core, zone: z1 }}");
        (
            format!(
                "job_name: {name}, honor_labels: {honor}, static_configs: [ {{ targets: [ \"{at}\" ], {labels} }} ]"
            ),
            format!("{name}: {{ targets: [ \"{at}\" ], interval: 1s, timeout: 1s, honor_labels: {honor}, {labels} }}"),
        )
    }
}

/// Serves scripts as targets. `honored` is a second copy of `clash`, because a script counts its requests.
async fn scripted(names: &[&str]) -> (Targets, Vec<Job>) {
    let start_ms =
        SystemTime::now().duration_since(UNIX_EPOCH).expect("the clock should be after 1970").as_millis() as i64;
    let dir = workspace().join("unprivileged-gateway/tests/scrapes");
    let read = |name: &&str| {
        let file = dir.join(if *name == "honored" { "clash" } else { *name }).with_extension("txt");
        let text = fs::read_to_string(&file).unwrap_or_else(|e| panic!("{}: {e}", file.display()));
        Script::read(name, &text, start_ms).unwrap_or_else(|e| panic!("{e}"))
    };
    let scripts: Vec<Script> = names.iter().map(read).collect();
    // Repeat the last step once, which must change nothing.
    let lengths: Vec<usize> = scripts.iter().map(|script| script.count() + 1).collect();
    let options = targets::Options { scripts, ..targets::Options::default() };
    let targets = Targets::start(options).await.expect("start the test server");
    let job = |((name, at), scrapes): ((&str, SocketAddr), usize)| Job {
        name: name.into(),
        at,
        scrapes,
        moving: false,
        scripted: true,
    };
    let jobs = targets.scripts().zip(lengths).map(job).collect();
    (targets, jobs)
}

/// The reference Prometheus, and the gateway with the Prometheus that it writes to.
struct ComparisonSetup {
    reference: Prometheus,
    receiver: Prometheus,
    version: (u32, u32),
    begun: Instant,
    _gateway: Gateway,
    setup: Setup,
}

impl ComparisonSetup {
    /// Returns `None` and prints SKIP if Prometheus is missing. `list` is a `file_sd` file that both scrapers read as
    /// job `leaving`.
    fn start(scenario: &str, jobs: &[Job], list: Option<&Path>) -> Option<ComparisonSetup> {
        let binary = binary(scenario)?;
        let version = version(&binary).unwrap_or_else(|e| panic!("{e}"));
        // Later versions need settings for the default behaviour of 2.42, and can keep classic buckets as the gateway
        // does.
        let more = match version {
            (0..3, _) => "",
            (3, 0..8) => ", fallback_scrape_protocol: PrometheusText0.0.4, always_scrape_classic_histograms: true",
            _ => {
                ", fallback_scrape_protocol: PrometheusText0.0.4, always_scrape_classic_histograms: true, \
                 scrape_native_histograms: true"
            }
        };
        let mut theirs = "global: { scrape_interval: 1s, scrape_timeout: 1s }\nscrape_configs:\n".to_owned();
        let mut ours = "scrape:\n  static:\n".to_owned();
        for (reference, own) in jobs.iter().map(Job::yaml) {
            let _ = writeln!(theirs, "  - {{ {reference}{more} }}");
            let _ = writeln!(ours, "    {own}");
        }
        if let Some(list) = list.map(Path::display) {
            let _ =
                writeln!(theirs, "  - {{ job_name: leaving, file_sd_configs: [ {{ files: [ \"{list}\" ] }} ]{more} }}");
            let _ = writeln!(ours, "  files:\n    leaving: {{ paths: [ \"{list}\" ], interval: 1s, timeout: 1s }}");
        }
        let at = free_address();
        let receiver = free_address();
        let _ =
            writeln!(ours, "send: {{ remote_write: {{ prometheus: {{ url: \"http://{receiver}/api/v1/write\" }} }} }}");
        ours += "local_view: {}\n";
        let setup = Setup { extra: ours, ..Setup::default() };
        let dir = |name| setup.scratch.path().join(name);
        let begun = Instant::now();
        let receiver = Prometheus::start(&binary, &dir("receiver"), "{}", receiver);
        let reference = Prometheus::start(&binary, &dir("reference"), &theirs, at);
        let gateway = setup.start();
        Some(ComparisonSetup { reference, receiver, version, begun, _gateway: gateway, setup })
    }

    /// Waits until `form` finds enough data in both databases, and compares the job.
    fn compare(&self, job: &str, form: impl Fn(Stored) -> Option<JobSeries>) -> Verdict {
        let read_series = |prometheus: &Prometheus, scraper: &str| {
            eventually(&format!("the series of {job} from {scraper}"), TIMEOUT, || {
                form(prometheus.stored("script", job))
            })
        };
        let theirs = read_series(&self.reference, "Prometheus");
        let ours = read_series(&self.receiver, "the gateway");
        compare(job, self.version, &theirs, &ours)
    }

    fn compare_all(&self, jobs: &[Job]) -> Verdict {
        let mut verdict = Verdict::default();
        for job in jobs {
            let form = |stored| {
                let series = JobSeries::new(stored, job.scrapes)?;
                Some(if job.moving { series.names_and_labels() } else { series })
            };
            verdict.add(self.compare(&job.name, form));
            if job.scripted {
                let [theirs, ours] = [&self.reference, &self.receiver].map(|p| p.exemplars("script", &job.name));
                verdict.add_exemplars(&job.name, &theirs, &ours);
            }
        }
        verdict
    }

    /// Compares the type and help of every family between the reference and the local view, because 2.42 does not store
    /// metadata from remote write. Returns the number of families.
    fn compare_descriptions(&self, verdict: &mut Verdict) -> usize {
        let theirs = self.reference.send_request("/api/v1/metadata").expect("query Prometheus");
        let ours = http::get(self.setup.http, "/api/v1/series?limit=2000").expect("send the HTTP request").json();
        let mut known = 0;
        for row in ours["names"].as_array().expect("the value should be an array") {
            let name = row["name"].as_str().unwrap_or_default();
            let family = ["", "_bucket", "_sum", "_count"].iter().find_map(|ending| {
                let family = name.strip_suffix(ending)?;
                theirs[family].as_array().filter(|all| all.len() == 1).map(|all| (ending.is_empty(), &all[0]))
            });
            let Some((whole, family)) = family else { continue };
            known += 1;
            if row["help"] != family["help"] || whole && row["type"] != "" && row["type"] != family["type"] {
                verdict
                    .unexplained
                    .push(format!("{name}: Prometheus has {family}, the gateway has {} {}", row["type"], row["help"]));
            }
        }
        known
    }

    /// Prints the statistics, and fails if a difference is not intended.
    fn evaluate(&self, scenario: &str, verdict: &Verdict) {
        let (major, minor) = self.version;
        print_line(&format!(
            "{scenario}: {verdict}; Prometheus {major}.{minor}, {:.0} s",
            self.begun.elapsed().as_secs_f64()
        ));
        let known = INTENDED.iter().filter(|known| verdict.intended.contains_key(known.name));
        let known: Vec<String> = known.map(|known| format!("{}: {}", known.name, known.why)).collect();
        let found = verdict.unexplained.join("\n");
        assert!(found.is_empty(), "unexpected differences:\n{found}\nintended differences:\n{}", known.join("\n"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn misbehaving_targets_end_up_as_prometheus_stores_them() {
    let scenario = "misbehaving_targets_end_up_as_prometheus_stores_them";
    let scripts = [
        "vanishing",
        "clash",
        "honored",
        "numbers",
        "times",
        "duplicates",
        "types",
        "labels",
        "openmetrics",
        "unlabelled",
    ];
    let (_targets, jobs) = scripted(&scripts).await;
    let (leaving, left) = scripted(&["leaving"]).await;
    let (_quoted, quoted) = scripted(&["utf8"]).await;
    let scratch = Scratch::default();
    let list = scratch.path().join("targets.json");
    // Rename the file into place, so that no scraper reads a partial list.
    let write = |targets: String| {
        let new = list.with_extension("new");
        fs::write(&new, targets).and_then(|()| fs::rename(&new, &list)).expect("write the target list");
    };
    write(leaving.file_sd().to_string());
    let all: Vec<Job> = jobs.iter().chain(&quoted).cloned().collect();
    let Some(comparison) = ComparisonSetup::start(scenario, &all, Some(&list)) else { return };
    eventually("both scrapers have scraped the target that will be removed", TIMEOUT, || {
        let came = leaving.report(Duration::ZERO);
        came.len() == 2 && came.values().all(|scraper| scraper.requests >= 2)
    });
    write("[]".into());
    let mut verdict = comparison.compare_all(&jobs);
    verdict.add(comparison.compare(&left[0].name, JobSeries::ended));
    comparison.evaluate(scenario, &verdict);
    assert!(verdict.series > 150, "too few series were compared: {verdict}");
    // 2.42 cannot parse quoted names, but it stores the escaped names that the gateway sends, as with Alloy.
    let names = ["plain", "http_requests", "plain_quoted"];
    eventually("the series with quoted names arrive", TIMEOUT, || {
        let stored = comparison.receiver.stored("script", "utf8");
        let named = |name: &&str| stored.keys().any(|labels| labels.get("__name__").is_some_and(|known| known == name));
        let code = stored.keys().any(|labels| labels.get("status_code").is_some_and(|code| code == "200"));
        code && names.iter().all(named)
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn live_exporters_end_up_as_prometheus_stores_them() {
    let scenario = "live_exporters_end_up_as_prometheus_stores_them";
    if binary(scenario).is_none() {
        return;
    }
    let started = [("go", go_target(), false), ("python", python_target(), false), ("node", node_exporter(), true)];
    let mut jobs = Vec::new();
    let mut running = Vec::new();
    for (name, served, moving) in started {
        match served {
            Ok(served) => {
                jobs.push(Job { name: name.into(), at: served.at, scrapes: LIVE, moving, scripted: false });
                running.push(served);
            }
            Err(why) => skip(&format!("{scenario}, {name}"), &why),
        }
    }
    let Some(comparison) = ComparisonSetup::start(scenario, &jobs, None) else { return };
    let mut verdict = comparison.compare_all(&jobs);
    let described = comparison.compare_descriptions(&mut verdict);
    comparison.evaluate(scenario, &verdict);
    assert!(described > 20, "only {described} families have a description");
}
