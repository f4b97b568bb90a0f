//! Reports what the probe does not collect, from its connection and from its report of the log files.

use api::ProbeResponse;
use ipc::{LossCause, LostText, SkippedPaths};
use model::file_roots::{DOCKER, PODS};
use std::time::Duration;
use telemetry::problems::{EVENT_LIFETIME, Finding, Kind, LOSS_LIFETIME, Observations, Unit, sentence};
use telemetry::{FileFault, Telemetry};

/// A probe that starts beside the gateway needs some seconds to load its programs.
const STARTING: Duration = Duration::from_secs(15);
/// A program that starts beside the probe needs some time to create its directory and its file.
const FIRST_FILE: Duration = Duration::from_secs(15);
/// The probe catches up with a burst within this time.
const BURST: Duration = Duration::from_secs(30);
/// These two are the limits of the alerts `LogTailBehind` and `ProbeSamplesLost`.
const UNREAD_BYTES_MAX: u64 = 64 << 20;
const LOST_SHARE_MAX: f64 = 0.01;
/// The probe's name for the set that the gateway calls [`DOCKER`].
const DOCKER_SET: &str = "docker";

pub(super) fn disconnected(probe: &ProbeResponse) -> Finding {
    let why = probe.last_error.as_ref().map_or("it has not responded", |error| &error.text);
    let text = format!("the probe is not connected, so no log files or CPU profiles are collected: {why}");
    let remedy = "Start the probe. If it runs, check its socket and its `--peer-uid`, and read its process log.";
    Finding::new(Kind::ProbeDisconnected, &probe.socket, text, remedy).since(probe.since_ms).after(STARTING)
}

pub(super) fn stalled(probe: &ProbeResponse) -> Finding {
    let remedy = "Check that it is not stopped or short of CPU time, and restart it.";
    Finding::new(Kind::ProbeStalled, &probe.socket, "the probe is connected, but has stopped reporting", remedy)
}

/// Reports the problems of a connected probe. `sources` are the sets of files that the configuration names.
pub(super) fn observe(probe: &ProbeResponse, sources: &[String], telemetry: &Telemetry, observed: &mut Observations) {
    observe_sampling(probe, telemetry, observed);

    let mut features = probe.hello.iter().flat_map(|hello| &hello.features);
    if let Some(logs) = features.find(|feature| feature.name == "logs" && !feature.on) {
        let text = format!("the probe reads no log files: {}", logs.reason);
        for source in sources {
            observed.add(inactive(source, &text));
        }
    }

    let Some(report) = &probe.files else { return };
    for source in sources.iter().filter(|_| !report.sets.is_empty()) {
        let name = if source == DOCKER { DOCKER_SET } else { source };
        if report.sets.iter().all(|set| set.name != name) {
            observed.add(inactive(source, "the probe has no path for it, so nothing is read"));
        }
    }
    observed.findings.extend(report.skipped.iter().map(skipped));
    observed.findings.extend(report.lost.iter().map(lost));

    let unread_bytes = probe.status.as_ref().map_or(0, |status| status.log.unread + status.log.unread_deleted);
    if unread_bytes > UNREAD_BYTES_MAX {
        let subject = report.files.first().map_or(&probe.socket, |file| &file.path);
        let remedy = "Check that the WAL accepts logs, and that the probe and the gateway have enough CPU time.";
        let finding =
            Finding::new(Kind::FilesBehind, "log files", format!("reading is behind, most in {subject}"), remedy);
        observed.add(finding.costing(unread_bytes, Unit::BytesUnread).after(BURST));
    }
}

fn observe_sampling(probe: &ProbeResponse, telemetry: &Telemetry, observed: &mut Observations) {
    const SECTION: &str = "profiles.cpu";
    if let Some(reason) = telemetry.probe().sampling_error() {
        let text = format!("the probe cannot sample: {reason}");
        let finding = Finding::new(Kind::ProbeNotSampling, SECTION, text, "Run `probe doctor` on the node.");
        observed.add(finding.asked_by(SECTION));
    }

    let samples_per_s: f64 = probe.rates.cpus.iter().map(|cpu| cpu.per_s).sum();
    if probe.rates.lost_per_s > (LOST_SHARE_MAX * samples_per_s).max(1.0) {
        let text = format!("the probe loses {:.0} stack samples per second", probe.rates.lost_per_s);
        let remedy = "The Probe page has the causes. Give the probe more CPU time, or lower its `--hz`.";
        observed.add(Finding::new(Kind::SamplesLost, SECTION, text, remedy).after(BURST).asked_by(SECTION));
    }
}

fn inactive(source: &str, text: &str) -> Finding {
    let (section, flag) = match source {
        PODS => ("logs.pods".to_owned(), "--log-root".to_owned()),
        DOCKER => ("logs.docker".to_owned(), "--containers".to_owned()),
        name => (format!("logs.files.{name}"), format!("--files {name}=GLOB")),
    };
    let remedy = format!("Start the probe with `{flag}` or the same in its file, or remove `{section}`.");
    Finding::new(Kind::SourceInactive, &section, text, remedy).asked_by(section)
}

fn skipped(paths: &SkippedPaths) -> Finding {
    let is_pattern = [SkippedPaths::MISSING_DIRECTORY, SkippedPaths::NO_MATCH].contains(&&*paths.reason);
    let (kind, delay) =
        if is_pattern { (Kind::PatternUnmatched, FIRST_FILE) } else { (Kind::FileSkipped, Duration::ZERO) };
    let (first, others) = paths.paths.split_first().unwrap_or((&paths.set, &[]));

    let finding = Finding::new(kind, first, &paths.text, sentence(&paths.remedy));
    let finding = finding.caused_by(format!("{} in {}", paths.reason, paths.set)).among(paths.count, others);
    finding.costing(paths.bytes, Unit::BytesUnread).after(delay)
}

fn lost(loss: &LostText) -> Finding {
    let (why, remedy) = match loss.cause {
        LossCause::Vanished => (
            "it was deleted or overwritten while the probe did not have it open",
            "Keep the probe running, or keep more rotated files, as with the kubelet's `containerLogMaxFiles`.",
        ),
        LossCause::Truncated => {
            ("it was truncated while it was being written", "Rotate it by renaming, or copy it before truncating it.")
        }
        LossCause::GivenUp => (
            "it was deleted while reading was behind, and the node needed its resources",
            "Keep the gateway running and its WAL below its limit, or rotate log files later.",
        ),
        LossCause::Unreadable => ("it was deleted while its reads failed", "Check the disk."),
    };
    let time = |seconds: u64| jiff::Timestamp::from_second(seconds.cast_signed()).unwrap_or_default();
    let text = format!("its last lines may be lost, because {why} ({} to {})", time(loss.from_s), time(loss.until_s));

    let Some((first, others)) = loss.paths.split_first() else {
        return Finding::new(Kind::ProbeDataLost, "log files", text, remedy);
    };
    let finding = Finding::new(Kind::ProbeDataLost, first, text, remedy).caused_by(why).among(loss.files, others);
    finding.costing(loss.bytes, Unit::BytesLost).since(loss.from_s.saturating_mul(1_000))
}

/// Returns by how much the probe's losses have grown, in bytes. Each file adds one, so that an alert fires for it.
pub(super) fn growth_of_losses(earlier: &[LostText], now: &[LostText]) -> u64 {
    let amount = |loss: &LostText| loss.bytes.saturating_add(loss.files);
    let mut growth: u64 = 0;
    for loss in now {
        let before = earlier.iter().find(|it| it.cause == loss.cause && it.files <= loss.files);
        growth = growth.saturating_add(amount(loss).saturating_sub(before.map_or(0, amount)));
    }
    growth
}

/// Counts and lists a fault that has cost text of a log file.
#[cold]
pub(super) fn note_file_fault(telemetry: &Telemetry, path: &str, fault: FileFault) {
    telemetry.probe().file_fault(path, fault);
    match fault {
        FileFault::Encoding => {
            let text = "it has bytes that are invalid in its encoding, which are replaced";
            let finding = Finding::new(Kind::FileDamaged, path, text, "Set `encoding` for its set in `logs.files`.");
            telemetry.problems().note(finding.caused_by("encoding"), EVENT_LIFETIME);
        }
        FileFault::Damaged => {
            let text = "it is truncated or corrupt, and was read only up to the damage";
            let finding = Finding::new(Kind::FileDamaged, path, text, "Check it with `gzip -t`.");
            telemetry.problems().note(finding.caused_by("compression"), 2 * EVENT_LIFETIME);
        }
        // The probe reports the file for as long as it cannot read it.
        FileFault::Unreadable => {}
    }
}

/// Lists data that the probe can no longer supply. `bytes` is 0 if the loss has no known size.
pub(super) fn note_loss(telemetry: &Telemetry, subject: &str, cause: &str, bytes: u64) {
    let text = "the probe could not keep this data until the gateway had stored it";
    let remedy = "Keep the gateway running and its WAL below its limit, or rotate log files later.";
    let finding = Finding::new(Kind::ProbeDataLost, subject, text, remedy).caused_by(cause);
    telemetry.problems().note(finding.costing(bytes, Unit::BytesLost), LOSS_LIFETIME);
}
