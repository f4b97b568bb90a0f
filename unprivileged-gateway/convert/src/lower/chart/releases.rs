//! Joins the values that several old releases have become, because one release of our chart has both workloads.

use crate::report::{ItemStatus, Report};
use crate::source::Position;
use crate::yaml_output::{Map, Yaml};

const WORKLOADS: [&str; 2] = ["gateway", "collector"];

pub(super) fn is_enabled(values: &Map, workload: &str) -> bool {
    values.map(&[workload]).is_some_and(|keys| keys.get("enabled") != Some(&Yaml::word(false)))
}

/// Adds `other`, the result for the values at `at`. A workload that both need is reported as lost.
pub(crate) fn join(values: &mut Map, mut other: Map, at: Position, report: &mut Report) {
    for workload in WORKLOADS {
        let is_needed = is_enabled(&other, workload);
        let Some(keys) = other.remove(workload).filter(|_| is_needed) else { continue };
        if is_enabled(values, workload) {
            let what = format!("an earlier file already configures the {workload}, so this one's is omitted");
            report.add(ItemStatus::Lost, at, "values", what, "convert this file alone, and install a second release");
        } else {
            // This also removes the note on the disabled workload.
            values.remove(workload);
            values.put(workload, keys);
        }
    }

    values.add(&other);
    values.order(&WORKLOADS);

    let [first, second] = WORKLOADS.map(|workload| values.map(&[workload, "formerService"])?.get("name").cloned());
    if first.is_some() && first == second {
        values.at(&["collector"]).remove("formerService");
        let what = "the name of the DaemonSet's Service is not known, so it is not taken over";
        let fix = "set `fullnameOverride` in its values to that name, and convert them again";
        report.add(ItemStatus::Changed, at, "values", what, fix);
    }
}
