//! Summarises each service: requests, errors and latency from its spans, error lines from its logs, and its instances.
//!
//! Records are counted per minute on arrival, so the rates stay correct after they are evicted. A request is a root,
//! server or consumer span. "Now" is this minute and the previous one; it is compared with the rest of the last
//! [`MINUTES`]. Percentiles are accurate to 5 %.

use api::{Instance, ServiceChange, ServiceSummary, ServicesResponse};
use std::collections::{BTreeMap, VecDeque};

const SERVICES_MAX: usize = 500;
const NAME_BYTES_MAX: usize = 256;
const INSTANCES_MAX: usize = 64;
const MINUTES: u64 = 15;
const MINUTE_MS: u64 = 60_000;
const BUCKETS_PER_DOUBLING: f64 = 8.0;
/// Fewer records are not enough to detect a change of latency or rate.
const RECORDS_MIN: u64 = 10;

/// `local_pid` is the `process.pid` of a loopback sender outside containers. Other pids are meaningless here.
pub(super) fn instance_of(namespace: Option<&str>, pod: Option<&str>, local_pid: Option<u32>) -> Option<Instance> {
    let pod = namespace.zip(pod).filter(|(namespace, pod)| namespace.len().max(pod.len()) <= NAME_BYTES_MAX);
    pod.map(|(namespace, pod)| Instance::Pod { namespace: namespace.into(), pod: pod.into() })
        .or(local_pid.map(|pid| Instance::Process { pid }))
}

pub(super) fn is_loopback(peer: &str) -> bool {
    peer.parse().is_ok_and(|address: std::net::IpAddr| address.is_loopback())
}

#[derive(Default)]
pub(super) struct Counts {
    requests: u64,
    errors: u64,
    lines: u64,
    error_lines: u64,
    /// A histogram of request durations, by the logarithm of their microseconds.
    latency: BTreeMap<u8, u32>,
}

impl Counts {
    pub(super) fn add_request(&mut self, duration_ns: u64, has_failed: bool) {
        self.requests += 1;
        self.errors += u64::from(has_failed);
        *self.latency.entry(((duration_ns as f64 / 1e3).log2() * BUCKETS_PER_DOUBLING).round() as u8).or_default() += 1;
    }

    pub(super) fn add_line(&mut self, level: &str) {
        self.lines += 1;
        self.error_lines += u64::from(matches!(level, "error" | "critical" | "fatal"));
    }

    fn merge(mut self, other: &Counts) -> Counts {
        other.latency.iter().for_each(|(bucket, count)| *self.latency.entry(*bucket).or_default() += count);
        (self.requests, self.errors) = (self.requests + other.requests, self.errors + other.errors);
        (self.lines, self.error_lines) = (self.lines + other.lines, self.error_lines + other.error_lines);
        self
    }

    fn records(&self) -> u64 {
        self.requests + self.lines
    }

    fn failures(&self) -> u64 {
        self.errors + self.error_lines
    }

    fn p95_ms(&self) -> Option<f64> {
        let mut below = 0;
        let (bucket, _) = self.latency.iter().find(|(_, count)| {
            below += u64::from(**count);
            100 * below >= 95 * self.requests
        })?;
        Some((f64::from(*bucket) / BUCKETS_PER_DOUBLING).exp2() / 1e3)
    }
}

#[derive(Default)]
struct Service {
    first_ms: u64,
    minutes: VecDeque<(u64, Counts)>,
    /// Each instance with the last minute in which it sent records.
    instances: BTreeMap<Instance, u64>,
    /// The times of the first and last error in the current run of errors.
    errors_ms: Option<(u64, u64)>,
}

#[derive(Default)]
pub(super) struct Services {
    by_name: BTreeMap<String, Service>,
    is_cut: bool,
}

impl Services {
    pub(super) fn count(&mut self, name: &str, instance: Option<&Instance>, at_ms: u64, add: impl FnOnce(&mut Counts)) {
        if !name.is_empty() && !self.by_name.contains_key(name) {
            if self.by_name.len() >= SERVICES_MAX || name.len() > NAME_BYTES_MAX {
                self.is_cut = true;
                return;
            }
            self.by_name.insert(name.to_owned(), Service { first_ms: at_ms, ..Service::default() });
        }
        let (Some(service), minute) = (self.by_name.get_mut(name), at_ms / MINUTE_MS) else { return };
        service.first_ms = service.first_ms.min(at_ms);
        if let Some(last) = instance.and_then(|instance| service.instances.get_mut(instance)) {
            *last = minute.max(*last);
        } else if service.instances.len() < INSTANCES_MAX {
            service.instances.extend(instance.map(|instance| (instance.clone(), minute)));
        }
        // After a restart, logs and traces are reread independently, so minutes may arrive out of order.
        let at = service.minutes.binary_search_by_key(&minute, |(minute, _)| *minute).unwrap_or_else(|at| {
            service.minutes.insert(at, (minute, Counts::default()));
            at
        });
        let counts = &mut service.minutes[at].1;
        let failures = counts.failures();
        add(counts);
        if counts.failures() > failures {
            service.errors_ms = Some(match service.errors_ms {
                Some((first, last)) if at_ms + MINUTE_MS < first => (first, last),
                Some((first, last)) if at_ms <= last + MINUTE_MS => (first.min(at_ms), last.max(at_ms)),
                _ => (at_ms, at_ms),
            });
        }
    }

    pub(super) fn expire(&mut self, now_ms: u64) {
        let is_recent = |minute: u64| minute + MINUTES > now_ms / MINUTE_MS;
        self.by_name.retain(|_, service| {
            service.minutes.retain(|(minute, _)| is_recent(*minute));
            service.instances.retain(|_, minute| is_recent(*minute));
            !service.minutes.is_empty()
        });
    }

    pub(super) fn instances(&self) -> impl Iterator<Item = (&Instance, &str)> {
        self.by_name
            .iter()
            .flat_map(|(name, service)| service.instances.keys().map(move |instance| (instance, &**name)))
    }

    pub(super) fn list(&self, now_ms: u64) -> ServicesResponse {
        let oldest_ms = self.by_name.values().map(|service| service.first_ms).min().unwrap_or(0);
        let mut services: Vec<ServiceSummary> =
            self.by_name.iter().map(|(name, service)| service.row(name, oldest_ms, now_ms)).collect();
        services.sort_by_key(|row| (row.change, row.errors_since_ms.is_none(), row.p95_ms.is_none()));
        ServicesResponse { services, is_cut: self.is_cut }
    }
}

impl Service {
    fn row(&self, name: &str, oldest_ms: u64, now_ms: u64) -> ServiceSummary {
        /// SDKs send a batch every 5 s, so rates over shorter times would be inflated.
        const MEASURED_MS_MIN: u64 = 5_000;
        let first_minute = (now_ms / MINUTE_MS).saturating_sub(1);
        let [now, before] = [true, false].map(|is_now| {
            self.minutes
                .iter()
                .filter(|(minute, _)| (*minute >= first_minute) == is_now)
                .fold(Counts::default(), |sum, (_, counts)| sum.merge(counts))
        });
        let rate = |count: u64| {
            count as f64 * 1e3
                / now_ms.saturating_sub(self.first_ms.max(first_minute * MINUTE_MS)).max(MEASURED_MS_MIN) as f64
        };
        let failed = |counts: &Counts| counts.failures() as f64 / counts.records().max(1) as f64;
        let change = match () {
            () if failed(&now) > 2.0 * failed(&before) => ServiceChange::MoreErrors,
            () if now.requests.min(before.requests) >= RECORDS_MIN
                && now.p95_ms() > before.p95_ms().map(|ms| 2.0 * ms) =>
            {
                ServiceChange::Slower
            }
            () if now.records() == 0 && before.records() >= RECORDS_MIN && self.minutes.len() > 2 => {
                ServiceChange::Silent
            }
            () if before.records() == 0 && oldest_ms + MINUTE_MS < self.first_ms => ServiceChange::New,
            () => ServiceChange::None,
        };
        let failures_of = |at: usize| {
            self.minutes
                .iter()
                .find(|(minute, _)| minute + MINUTES == now_ms / MINUTE_MS + at as u64 + 1)
                .map_or(0, |(_, counts)| counts.failures())
        };
        ServiceSummary {
            name: name.to_owned(),
            change,
            requests_per_s: rate(now.requests),
            errors_per_s: rate(now.errors),
            p95_ms: now.p95_ms(),
            lines_per_s: rate(now.lines),
            error_lines_per_s: rate(now.error_lines),
            errors_since_ms: self.errors_ms.filter(|_| now.failures() > 0).map(|(first, _)| first),
            cores: None,
            instances: self
                .instances
                .iter()
                .filter(|(_, minute)| **minute >= first_minute)
                .map(|(instance, _)| instance.clone())
                .collect(),
            error_trend: (0..MINUTES as usize).map(failures_of).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_services_come_first_with_their_rates_and_first_error() {
        let mut services = Services::default();
        for second in 0..600 {
            let is_late = second >= 550;
            let mut request = |name, ms: u64, has_failed| {
                services.count(name, None, second * 1000, |counts| counts.add_request(ms * 1_000_000, has_failed))
            };
            request("even", 71, second % 10 == 0);
            request("slow", if is_late { 900 } else { 10 }, false);
            request("web", 10, is_late || second == 30);
            request(if second < 540 { "gone" } else { "fresh" }, 10, false);
        }
        let rows = services.list(600_000).services;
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
        assert_eq!(
            (rows[4].requests_per_s, rows[4].errors_per_s, rows[4].p95_ms.map(f64::round)),
            (1.0, 0.1, Some(71.0))
        );
        services.expire(25 * MINUTE_MS);
        assert!(services.by_name.is_empty());
    }
}
