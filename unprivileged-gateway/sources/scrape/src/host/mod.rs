//! Collects basic host metrics under node-exporter's names: CPU, memory, disks, network, pressure and file systems.
//!
//! A collector is a function that reads its files completely before it writes samples, so an unreadable file affects
//! only that collector. Names, labels and exclusions are those of Debian's node-exporter 1.5, and a test compares the
//! two on the same machine. Other hardware metrics (RAID, link speed) are left to node-exporter.

mod devices;
pub(crate) mod files;
mod hwmon;
mod kernel;
mod mounts;
mod network;
mod systemd;
mod textfile;
mod timex;

#[cfg(test)]
mod tests;

use crate::LocalTarget;
use crate::local_scrape::LocalReadError;
use config::HostMetrics;
use files::{HostReadError, Reason, Root};
use metrics::series::{SeriesWriter, Type};
use mounts::Mounts;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Instant;
use telemetry::Telemetry;
use telemetry::problems::{Finding, Kind, Raised};
use telemetry::source::Source;

pub(crate) struct SampleWriter<'a> {
    writer: &'a mut SeriesWriter,
    at_ms: i64,
}

impl SampleWriter<'_> {
    fn family(&mut self, name: &str, kind: Type, help: &str) {
        self.writer.family(name, kind, help);
    }

    fn row(&mut self, name: &str, labels: &[(&str, &str)], value: f64) {
        self.writer.sample(name, labels, value, self.at_ms);
    }

    /// Writes a family that has one series without labels.
    fn one(&mut self, name: &str, kind: Type, help: &str, value: f64) {
        self.family(name, kind, help);
        self.row(name, &[], value);
    }
}

type Collector = fn(&Root, &mut SampleWriter<'_>) -> Result<(), HostReadError>;

/// The collectors with node-exporter's names and in its order. `filesystem` is separate because it uses its own thread.
const COLLECTORS: [(&str, Collector); 14] = [
    ("cpu", kernel::cpu),
    ("diskstats", devices::disks),
    ("entropy", kernel::entropy),
    ("filefd", kernel::file_descriptors),
    ("loadavg", kernel::load),
    ("meminfo", kernel::memory),
    ("netdev", devices::network),
    ("netstat", network::protocols),
    ("pressure", kernel::pressure),
    ("sockstat", network::sockets),
    ("stat", kernel::stat),
    ("time", kernel::time),
    ("uname", kernel::uname),
    ("vmstat", kernel::vmstat),
];

/// The host as a target of the scraper.
pub struct Host {
    settings: HostMetrics,
    root: Root,
    mounts: Mounts,
    telemetry: Telemetry,
    /// The errors of the last scrape, so that a lasting error is logged only once.
    reported_errors: Mutex<BTreeMap<&'static str, (Reason, Option<Raised>)>>,
}

impl Host {
    pub fn new(settings: HostMetrics, telemetry: Telemetry) -> Host {
        Host {
            root: Root::of(&settings),
            settings,
            mounts: Mounts::default(),
            telemetry,
            reported_errors: Mutex::default(),
        }
    }

    fn collect(&self, name: &'static str, out: &mut SampleWriter<'_>, outcomes: &mut Vec<(&'static str, bool, f64)>) {
        let begun = Instant::now();
        let read = match (COLLECTORS.iter().find(|(known, _)| *known == name), name, &self.settings.textfile) {
            (Some((_, collector)), ..) => collector(&self.root, out),
            (None, "hwmon", _) => hwmon::collect(&self.root, out),
            (None, "systemd", _) => systemd::collect(&self.root, out),
            (None, "timex", _) => timex::collect(&self.root, out),
            (None, "textfile", Some(directory)) => textfile::collect(directory, out),
            (None, ..) => self.mounts.collect(&self.root, out),
        };
        outcomes.push((name, read.is_ok(), begun.elapsed().as_secs_f64()));
        let mut reported = self.reported_errors.lock();
        match read {
            Ok(()) => {
                reported.remove(name);
            }
            Err(unread) => {
                self.telemetry.host_unread(name, unread.reason.name());
                let before = reported.insert(name, (unread.reason, self.raise(name, &unread)));
                if before.is_none_or(|(reason, _)| reason != unread.reason) {
                    tracing::warn!(collector = name, "{unread}; skipping this collector");
                }
            }
        }
    }

    /// A kernel may lack what a collector reads, or keep it from ordinary users. But the operator knows that those
    /// with a remedy of their own should work.
    fn raise(&self, collector: &str, unread: &HostReadError) -> Option<Raised> {
        let remedy = match collector {
            "systemd" => {
                "D-Bus must run and know the gateway's user. In a container, mount /run/dbus below `scrape.host.root`."
            }
            "timex" => "Allow the system calls adjtimex and clock_adjtime, which systemd's ProtectClock forbids.",
            "textfile" => "Repair that file or directory.",
            _ if matches!(unread.reason, Reason::Missing | Reason::Denied) => return None,
            _ => "Repair that file or mount.",
        };
        let subject = format!("scrape.host ({collector})");
        let finding = Finding::new(Kind::MetricsIncomplete, subject, unread.to_string(), remedy);
        Some(self.telemetry.problems().raise(finding.asked_by("scrape.host")))
    }
}

impl LocalTarget for Host {
    fn job(&self) -> &str {
        &self.settings.job
    }

    fn source(&self) -> Source {
        Source::Host
    }

    fn read(&self, writer: &mut SeriesWriter, at_ms: i64) -> Result<(), LocalReadError> {
        let mut out = SampleWriter { writer, at_ms };
        let mut outcomes = Vec::new();
        let HostMetrics { hwmon, systemd, timex, textfile, .. } = &self.settings;
        let optional = [("hwmon", *hwmon), ("systemd", *systemd), ("textfile", textfile.is_some()), ("timex", *timex)];
        let optional = optional.into_iter().filter_map(|(name, is_on)| is_on.then_some(name));
        for name in COLLECTORS.iter().map(|(name, _)| *name).chain(["filesystem"]).chain(optional) {
            self.collect(name, &mut out, &mut outcomes);
        }
        let duration = "node_scrape_collector_duration_seconds";
        let success = "node_scrape_collector_success";
        out.family(duration, Type::Gauge, "Duration of a collector.");
        out.family(success, Type::Gauge, "Whether a collector succeeded.");
        for (name, ok, seconds) in &outcomes {
            out.row(duration, &[("collector", name)], *seconds);
            out.row(success, &[("collector", name)], f64::from(u8::from(*ok)));
        }
        if outcomes.iter().any(|(_, ok, _)| *ok) { Ok(()) } else { Err(LocalReadError::NoProcFiles) }
    }
}
