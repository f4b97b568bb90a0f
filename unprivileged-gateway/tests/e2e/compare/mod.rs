//! Prometheus as the reference: the same targets scraped by both, our remote write taken in by a second Prometheus, and every series
//! of the two databases compared.
//!
//! The scripts under `tests/scrapes` are misbehaving exporters; the live targets are Prometheus' Go and Python clients and Debian's
//! node-exporter. `BULKHEAD_PROMETHEUS_BIN` names a newer Prometheus to compare with.

mod differences;
mod mixin;

use crate::shared;
use differences::{INTENDED, JobSeries, Verdict, compare};
use e2e::gateway::{Gateway, Setup};
use e2e::prometheus::{Prometheus, Stored, binary, version};
use e2e::tool::{go_target, node_exporter, python_target};
use e2e::{Scratch, free_port, http, print_line, skip, wait_for, workspace};
use loadgen::targets::script::Script;
use loadgen::targets::{self, Targets};
use std::fmt::Write as _;
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

const TIMEOUT: Duration = Duration::from_secs(60);
/// Scrapes of live targets that are compared.
const LIVE: usize = 4;

fn local(port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], port))
}

/// One target, a job of its own for both scrapers.
#[derive(Clone)]
struct Job {
    name: String,
    at: SocketAddr,
    /// Scrapes to compare.
    scrapes: usize,
    /// The values change over time: compare only names and labels.
    moving: bool,
    /// Compare exemplars, too. A live target has had more scrapes by then, and 2.42 keeps but one exemplar of a native histogram.
    scripted: bool,
}

impl Job {
    /// The key `static_configs` of Prometheus and the keys of ours, in flow form. No script claims the label `script`.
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

/// Scripts as targets. `honored` is a second copy of `clash`, because a script counts its requests.
async fn scripted(names: &[&str]) -> (Targets, Vec<Job>) {
    let start_ms = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970").as_millis() as i64;
    let folder = workspace().join("unprivileged-gateway/tests/scrapes");
    let read = |name: &&str| {
        let file = folder.join(if *name == "honored" { "clash" } else { *name }).with_extension("txt");
        let text = fs::read_to_string(&file).unwrap_or_else(|e| panic!("{}: {e}", file.display()));
        Script::read(name, &text, start_ms).unwrap_or_else(|e| panic!("{e}"))
    };
    let scripts: Vec<Script> = names.iter().map(read).collect();
    // The last step again: it must change nothing.
    let lengths: Vec<usize> = scripts.iter().map(|script| script.count() + 1).collect();
    let options = targets::Options { scripts, ..targets::Options::default() };
    let targets = Targets::start(options).await.expect("a free port");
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

/// A reference, a receiver, and the gateway between the targets and the receiver.
struct ComparisonSetup {
    reference: Prometheus,
    receiver: Prometheus,
    version: (u32, u32),
    begun: Instant,
    _gateway: Gateway,
    setup: Setup,
}

impl ComparisonSetup {
    /// `None`: there is no Prometheus here, and that was reported. `list`: a `file_sd` list that both read as job `leaving`.
    fn start(scenario: &str, jobs: &[Job], list: Option<&Path>) -> Option<ComparisonSetup> {
        let binary = binary().map_err(|why| skip(scenario, &why)).ok()?;
        let version = version(&binary).unwrap_or_else(|e| panic!("{e}"));
        // Later versions need flags for what 2.42 does by default, and may keep classic buckets as we do.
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
        let (at, receiver) = (local(free_port()), local(free_port()));
        let _ =
            writeln!(ours, "send: {{ remote_write: {{ prometheus: {{ url: \"http://{receiver}/api/v1/write\" }} }} }}");
        ours += "local_view: {}\n";
        let setup = Setup { extra: ours, ..Setup::default() };
        let folder = |name| setup.scratch.path().join(name);
        let begun = Instant::now();
        let receiver = Prometheus::start(&binary, &folder("receiver"), "{}", receiver);
        let reference = Prometheus::start(&binary, &folder("reference"), &theirs, at);
        let gateway = setup.start();
        Some(ComparisonSetup { reference, receiver, version, begun, _gateway: gateway, setup })
    }

    /// A job as both databases have it, once `form` finds enough there.
    fn compare(&self, job: &str, form: impl Fn(Stored) -> Option<JobSeries>) -> Verdict {
        let look = |prometheus: &Prometheus, who: &str| {
            wait_for(&format!("what {who} has of {job}"), TIMEOUT, || form(prometheus.stored("script", job)))
        };
        let (theirs, ours) = (look(&self.reference, "Prometheus"), look(&self.receiver, "the gateway"));
        compare(job, self.version, &theirs, &ours)
    }

    fn compare_all(&self, jobs: &[Job]) -> Verdict {
        let mut verdict = Verdict::default();
        for job in jobs {
            let form = |stored| {
                let picture = JobSeries::new(stored, job.scrapes)?;
                Some(if job.moving { picture.names_and_labels() } else { picture })
            };
            verdict.add(self.compare(&job.name, form));
            if job.scripted {
                let [theirs, ours] = [&self.reference, &self.receiver].map(|p| p.exemplars("script", &job.name));
                verdict.add_exemplars(&job.name, &theirs, &ours);
            }
        }
        verdict
    }

    /// Type and help of every family, as Prometheus has them of its targets and as our web UI shows them: 2.42 keeps none that are sent
    /// to it. Gives how many there were.
    fn compare_descriptions(&self, verdict: &mut Verdict) -> usize {
        let theirs = self.reference.send_request("/api/v1/metadata").expect("descriptions");
        let ours = http::get(self.setup.http, "/api/v1/series?limit=2000").expect("the port answers").json();
        let mut known = 0;
        for row in ours["names"].as_array().expect("a list of names") {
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
                    .push(format!("{name}: Prometheus says {family}, we say {} {}", row["type"], row["help"]));
            }
        }
        known
    }

    /// Prints the figures, and fails if a difference is not on the list.
    fn evaluate(&self, scenario: &str, verdict: &Verdict) {
        let (major, minor) = self.version;
        print_line(&format!(
            "{scenario}: {verdict}; Prometheus {major}.{minor}, {:.0} s",
            self.begun.elapsed().as_secs_f64()
        ));
        let known = INTENDED.iter().filter(|known| verdict.intended.contains_key(known.name));
        let known: Vec<String> = known.map(|known| format!("{}: {}", known.name, known.why)).collect();
        let found = verdict.unexplained.join("\n");
        assert!(found.is_empty(), "not on the list of intended differences:\n{found}\non it:\n{}", known.join("\n"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nasty_targets_end_up_as_prometheus_stores_them() {
    let _guard = shared().await;
    let scenario = "nasty_targets_end_up_as_prometheus_stores_them";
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
    // Renamed into place: no scraper may read half a list.
    let write = |targets: String| {
        let new = list.with_extension("new");
        fs::write(&new, targets).and_then(|()| fs::rename(&new, &list)).expect("a list of targets");
    };
    write(leaving.file_sd().to_string());
    let all: Vec<Job> = jobs.iter().chain(&quoted).cloned().collect();
    let Some(comparison) = ComparisonSetup::start(scenario, &all, Some(&list)) else { return };
    wait_for("both have seen who will leave", TIMEOUT, || {
        let came = leaving.report(Duration::ZERO);
        (came.len() == 2 && came.values().all(|scraper| scraper.requests >= 2)).then_some(())
    });
    write("[]".into());
    let mut verdict = comparison.compare_all(&jobs);
    verdict.add(comparison.compare(&left[0].name, JobSeries::ended));
    comparison.evaluate(scenario, &verdict);
    assert!(verdict.series > 150, "only {verdict}");
    // 2.42 reads no quoted names, and stores what we make of them: frames that it knows, as Alloy does.
    let names = ["plain", "http_requests", "plain_quoted"];
    wait_for("quoted names", TIMEOUT, || {
        let stored = comparison.receiver.stored("script", "utf8");
        let named = |name: &&str| stored.keys().any(|labels| labels.get("__name__").is_some_and(|known| known == name));
        let code = stored.keys().any(|labels| labels.get("status_code").is_some_and(|code| code == "200"));
        (code && names.iter().all(named)).then_some(())
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn live_exporters_end_up_as_prometheus_stores_them() {
    let _guard = shared().await;
    let scenario = "live_exporters_end_up_as_prometheus_stores_them";
    if let Err(why) = binary() {
        return skip(scenario, &why);
    }
    let started = [("go", go_target(), false), ("python", python_target(), false), ("node", node_exporter(), true)];
    let (mut jobs, mut running) = (Vec::new(), Vec::new());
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
