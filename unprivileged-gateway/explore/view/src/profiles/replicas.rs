//! Sums up the CPU time, the memory and the restarts of each pod, and of each process outside of pods.
//!
//! Limitation: the probe reports a process only in the windows in which it has a sample, so an idle one has gaps.

use super::Window;
use api::{Instance, Replica};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

const POINTS: u64 = 15;
const REPLICAS_MAX: usize = 100;
/// A process without a sample is assumed to be idle for this long, and then to have exited.
const IDLE_MS_MAX: u64 = 60_000;
/// A process that has samples for no longer than this, and that another one outlives, is taken for a child of that one.
const CHILD_MS_MAX: u64 = 20_000;

#[derive(Default)]
struct Process {
    name: Arc<str>,
    cpu_ms: f64,
    /// The start of its first window and the end of its last one.
    seen: Range<u64>,
    /// The resident bytes at the end of each window, oldest first.
    memory: Vec<(u64, u64)>,
}

/// The windows must be sorted by their start.
pub(super) fn of(windows: &[Arc<Window>], range: Range<u64>) -> Vec<Replica> {
    let mut replicas: BTreeMap<(&str, Instance), BTreeMap<u32, Process>> = BTreeMap::new();
    for window in windows {
        let [from_ms, to_ms] = [window.from_ns, window.to_ns].map(|ns| ns / 1_000_000);
        for samples in &window.processes {
            let instance = match window.pod() {
                ("", _) => Instance::Process { pid: samples.pid },
                (namespace, pod) => Instance::Pod { namespace: namespace.into(), pod: pod.into() },
            };
            let name = if samples.script.is_empty() { &samples.comm } else { &samples.script };
            let process = replicas.entry((&window.node, instance)).or_default().entry(samples.pid);
            let process =
                process.or_insert_with(|| Process { name: name.clone(), seen: from_ms..to_ms, ..Process::default() });
            process.cpu_ms += samples.samples as f64 * window.period_ns as f64 / 1e6;
            process.seen.end = process.seen.end.max(to_ms);
            process.memory.extend(samples.resident_bytes.map(|bytes| (to_ms, bytes)));
        }
    }
    let shown = |((node, instance), processes): ((&str, Instance), BTreeMap<u32, Process>)| {
        replica(node, &instance, &processes.into_values().collect::<Vec<_>>(), &range)
    };
    let mut rows: Vec<Replica> = replicas.into_iter().filter_map(shown).collect();
    let is_brief = |row: &Replica| row.pid.is_some() && row.last_ms - row.first_ms <= CHILD_MS_MAX;
    let lasting: Vec<_> = rows.iter().filter(|row| !is_brief(row)).map(|row| row.first_ms..=row.last_ms).collect();
    let is_outlived = |row: &Replica| lasting.iter().any(|it| it.contains(&row.first_ms) && it.contains(&row.last_ms));
    rows.retain(|row| !(is_brief(row) && is_outlived(row)));

    rows.sort_by_key(|row| std::cmp::Reverse(row.resident_bytes));
    rows.truncate(REPLICAS_MAX);
    rows
}

fn replica(node: &str, instance: &Instance, processes: &[Process], range: &Range<u64>) -> Option<Replica> {
    let busiest = processes.iter().max_by(|a, b| a.cpu_ms.total_cmp(&b.cpu_ms))?;
    let first_ms = processes.iter().map(|process| process.seen.start).min()?;
    let last_ms = processes.iter().map(|process| process.seen.end).max()?;
    let restarts_ms = restarts(processes.iter().filter(|process| process.name == busiest.name));
    let step_ms = range.end.saturating_sub(range.start).div_ceil(POINTS).max(1);
    let mut measured_at = [None; POINTS as usize];
    for (at_ms, _) in processes.iter().flat_map(|process| &process.memory) {
        let point = (at_ms.saturating_sub(range.start) / step_ms).min(POINTS - 1) as usize;
        measured_at[point] = measured_at[point].max(Some(*at_ms));
    }
    let memory_trend = measured_at.map(|at_ms| Some(memory_at(processes, at_ms?, &restarts_ms)));
    let (pod, pid) = match instance {
        Instance::Pod { namespace, pod } => (format!("{namespace}/{pod}"), None),
        Instance::Process { pid } => (String::new(), Some(*pid)),
    };
    Some(Replica {
        node: node.to_owned(),
        pod,
        pid,
        program: busiest.name.to_string(),
        first_ms,
        last_ms,
        cores: processes.iter().map(|process| process.cpu_ms).sum::<f64>()
            / last_ms.saturating_sub(first_ms).max(1) as f64,
        resident_bytes: memory_trend.iter().rev().find_map(|bytes| *bytes),
        memory_trend: memory_trend.into(),
        restarts_ms,
    })
}

/// Returns the times at which a process began after all earlier ones had ended.
fn restarts<'a>(processes: impl Iterator<Item = &'a Process>) -> Vec<u64> {
    let mut seen: Vec<&Range<u64>> = processes.map(|process| &process.seen).collect();
    seen.sort_by_key(|seen| (seen.start, seen.end));
    let mut restarts = Vec::new();
    let mut earlier: Option<Range<u64>> = None;
    for next in seen {
        let Some(earlier) = &mut earlier else {
            earlier = Some(next.clone());
            continue;
        };
        // The old and the new process may share one window, but a worker that ends within it replaces nothing.
        let shared_ms = earlier.end.saturating_sub(next.start);
        if shared_ms <= super::STEP_MS + 1_000 && next.start > earlier.start && next.end > earlier.end {
            restarts.push(next.start);
            earlier.start = next.start;
        }
        earlier.end = earlier.end.max(next.end);
    }
    restarts
}

fn memory_at(processes: &[Process], at_ms: u64, restarts_ms: &[u64]) -> u64 {
    let restart_ms = restarts_ms.iter().rfind(|ms| **ms < at_ms).copied().unwrap_or(0);
    let is_running = |process: &&Process| process.seen.start >= restart_ms && at_ms <= process.seen.end + IDLE_MS_MAX;
    let bytes = |process: &Process| process.memory.iter().rfind(|(ms, _)| *ms <= at_ms).map(|(_, bytes)| *bytes);
    processes.iter().filter(is_running).filter_map(bytes).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a process that has a sample in each of these windows.
    fn process(windows: Range<u64>, mib: u64) -> Process {
        let memory = windows.clone().map(|number| ((number + 1) * 15_000, mib << 20)).collect();
        Process { name: "app".into(), cpu_ms: 150.0, seen: windows.start * 15_000..windows.end * 15_000, memory }
    }

    fn pod(processes: &[Process]) -> (Option<u64>, Vec<u64>) {
        let row = replica("node", &Instance::Process { pid: 1 }, processes, &(0..900_000)).unwrap();
        (row.resident_bytes.map(|bytes| bytes >> 20), row.restarts_ms)
    }

    #[test]
    fn workers_add_up_and_a_restart_replaces_them() {
        assert_eq!(pod(&[process(0..60, 100), process(0..58, 50), process(20..21, 900)]), (Some(150), vec![]));
        let restarted = [process(0..59, 900), process(0..59, 900), process(58..60, 30), process(58..60, 30)];
        assert_eq!(pod(&restarted), (Some(60), vec![870_000]));
    }
}
