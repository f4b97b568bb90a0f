//! Adds up the metrics of all replicas, while replicas start and stop.
//!
//! Limitation: what a replica counts between its last reading and its end is missing.

use std::collections::BTreeMap;
use std::net::SocketAddr;

const START: &str = "alloy_resources_process_start_time_seconds";
pub(super) const CPU: &str = "alloy_resources_process_cpu_seconds_total";
pub(super) const MEMORY: &str = "alloy_resources_process_resident_memory_bytes";
pub(super) const SENT: &str = "bulkhead_sent_records_total";
pub(super) const WAITING: &str = "bulkhead_waiting_records";
pub(super) const UNWANTED: &str = "bulkhead_destination_unwanted_records_total";
pub(super) const QUARANTINED: &str = "bulkhead_quarantined_records_total";
pub(super) const DAMAGED: &str = "bulkhead_destination_damaged_records_total";
pub(super) const WAL_FILL: &str = "bulkhead_wal_fill_ratio";

/// The values of logs and of the process, by metric and destination. Those of the process have an empty destination.
#[derive(Clone, Debug, Default)]
pub(super) struct Values {
    sums: BTreeMap<(&'static str, String), f64>,
    /// The highest value of any replica.
    pub(super) wal_fill: f64,
}

impl Values {
    fn parse(page: &str) -> Values {
        let mut values = Values::default();
        for (series, value) in page.lines().filter_map(|line| line.rsplit_once(' ')) {
            let (name, labels) = series.split_once('{').unwrap_or((series, ""));
            let wanted = [START, CPU, MEMORY, SENT, WAITING, UNWANTED, QUARANTINED, DAMAGED, WAL_FILL];
            let Some(name) = wanted.into_iter().find(|wanted| *wanted == name) else { continue };
            if label(labels, "signal").is_none_or(|signal| signal == "logs") {
                let destination = label(labels, "destination").unwrap_or_default().to_owned();
                *values.sums.entry((name, destination)).or_default() += value.parse().unwrap_or(0.0);
            }
        }
        values
    }

    pub(super) fn get(&self, metric: &'static str, destination: &str) -> f64 {
        self.sums.get(&(metric, destination.to_owned())).copied().unwrap_or_default()
    }

    pub(super) fn sent_since(&self, earlier: &Values, destination: &str) -> f64 {
        self.get(SENT, destination) - earlier.get(SENT, destination)
    }

    pub(super) fn destinations(&self) -> Vec<String> {
        self.sums
            .keys()
            .filter(|(metric, to)| *metric == SENT && to != "view/local")
            .map(|(_, destination)| destination.clone())
            .collect()
    }
}

fn label<'a>(labels: &'a str, name: &str) -> Option<&'a str> {
    labels.split_once(&format!("{name}=\""))?.1.split('"').next()
}

/// The last values of each process, by its address and its start.
#[derive(Default)]
pub(super) struct Replicas(BTreeMap<(SocketAddr, u64), Values>);

impl Replicas {
    /// Returns the sums with these new pages. A process without a page keeps its counters. It keeps its gauges only if
    /// it is `silent`, which means that it exists and has not responded.
    pub(super) fn update(&mut self, pages: &[(SocketAddr, String)], silent: &[SocketAddr]) -> Values {
        for ((address, _), values) in &mut self.0 {
            values.sums.retain(|(metric, _), _| metric.ends_with("_total") || silent.contains(address));
        }
        for (address, page) in pages {
            let values = Values::parse(page);
            self.0.insert((*address, values.get(START, "") as u64), values);
        }

        let mut sums = Values::default();
        for values in self.0.values() {
            for (key, value) in &values.sums {
                *sums.sums.entry(key.clone()).or_default() += value;
            }
            sums.wal_fill = sums.wal_fill.max(values.get(WAL_FILL, ""));
        }
        sums
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(port: u16, start: u32, sent: u32) -> (SocketAddr, String) {
        let text = format!(
            "# HELP {SENT} 1\n{START} {start}\n{MEMORY} 10\n{SENT}{{destination=\"a\",signal=\"logs\"}} {sent}\n\
             {SENT}{{destination=\"a\",signal=\"traces\"}} 900\n"
        );
        (([127, 0, 0, 1], port).into(), text)
    }

    #[test]
    fn counters_survive_a_restart_and_the_end_of_a_replica() {
        let mut replicas = Replicas::default();
        let mut read = |pages: &[_]| {
            let sums = replicas.update(pages, &[]);
            [sums.get(SENT, "a"), sums.get(MEMORY, "")]
        };

        assert_eq!(read(&[page(1, 1, 5)]), [5.0, 10.0]);
        assert_eq!(read(&[page(1, 1, 7), page(2, 1, 20)]), [27.0, 20.0]);
        assert_eq!(read(&[page(1, 2, 1)]), [28.0, 10.0]);
        assert_eq!(replicas.update(&[], &[page(1, 2, 1).0]).get(MEMORY, ""), 10.0);
    }
}
