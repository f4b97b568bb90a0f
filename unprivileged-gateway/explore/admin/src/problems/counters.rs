//! Turns each increase of a counter of losses or failures into an event of the list of problems.
//!
//! A drop by a rule that is not known to be intended is a loss, so a new rule cannot lose records in silence.

use model::drop_rule::DropRule;
use model::signal::Signal;
use std::collections::HashMap;
use telemetry::problems::{EVENT_LIFETIME, Finding, Kind, LOSS_LIFETIME, Unit};
use telemetry::{StatusSnapshot, Telemetry};

/// The last value of each counter, by the kind and cause of its problem.
#[derive(Default)]
pub(super) struct Counters(HashMap<(Kind, String), u64>);

impl Counters {
    pub(super) fn note_increases(&mut self, telemetry: &Telemetry, snapshot: &StatusSnapshot) {
        let before = std::mem::take(&mut self.0);
        for (finding, total) in totals(telemetry, snapshot) {
            let key = (finding.kind, finding.problem.cause.clone());
            // The counters of a destination begin again if a reload changes it.
            let increase = total.checked_sub(before.get(&key).copied().unwrap_or(0)).unwrap_or(total);
            self.0.insert(key, total);
            if increase == 0 {
                continue;
            }

            let (unit, lifetime) = match finding.kind {
                // Damage is counted in sectors and ranges. The destinations that miss records count those.
                Kind::WalDamaged => {
                    telemetry.problems().note(finding, LOSS_LIFETIME);
                    continue;
                }
                Kind::StageFailing => (Unit::RecordsAffected, EVENT_LIFETIME),
                Kind::RecordsUnaccounted => (Unit::RecordsAffected, LOSS_LIFETIME),
                _ => (Unit::RecordsLost, LOSS_LIFETIME),
            };
            telemetry.problems().note(finding.costing(increase, unit), lifetime);
        }
    }
}

/// Returns the counters that are not zero, each with the finding for its increase.
fn totals(telemetry: &Telemetry, snapshot: &StatusSnapshot) -> Vec<(Finding, u64)> {
    let mut totals = Vec::new();
    for ((signal, rule), records) in telemetry.dropped_before_delivery() {
        totals.extend(dropped(signal.name(), signal, &rule, records));
    }

    for destination in snapshot.backends() {
        let name = destination.info.label();
        for ledger in &destination.ledgers {
            for (rule, records) in &ledger.dropped {
                totals.extend(dropped(&name, ledger.signal, rule, *records));
            }
        }
        let unaccounted = destination.totals().unaccounted;
        if unaccounted > 0 {
            let text = "delivery has lost track of some records, and has quarantined them";
            let remedy = "Run `gateway wal quarantine replay`, and report this fault.";
            totals.push((Finding::new(Kind::RecordsUnaccounted, name, text, remedy), unaccounted));
        }
    }

    let mut damage_by_log = std::collections::BTreeMap::new();
    for ((log, _), count) in telemetry.damage() {
        *damage_by_log.entry(log).or_insert(0) += count;
    }
    for (log, count) in damage_by_log {
        let text = "a part of it cannot be read";
        let remedy = "Run `gateway wal verify` to list the affected records, and check the disk.";
        let finding = Finding::new(Kind::WalDamaged, format!("the {log} WAL"), text, remedy);
        totals.push((finding.caused_by(log), count));
    }

    // A line that is not in the format of `parse` is ordinary, and is kept.
    for rule in telemetry.rules().into_iter().filter(|rule| rule.action != "parse") {
        if let Some(failure) = rule.failure {
            let subject = format!("the stage {}", rule.name);
            let remedy = "Correct the stage, or narrow its `where`.";
            totals.push((
                Finding::new(Kind::StageFailing, subject, format!("it has failed in {failure}"), remedy),
                rule.counts.failed,
            ));
        }
    }
    totals
}

fn dropped(subject: &str, signal: Signal, rule: &str, records: u64) -> Option<(Finding, u64)> {
    let known = DropRule::from_name(rule);
    if records == 0 || known.is_some_and(DropRule::is_intended) {
        return None;
    }
    let remedy = match known {
        Some(DropRule::AtMost | DropRule::MaxAge) => "Find out why the destination is behind, or raise that limit.",
        Some(DropRule::WalFull) => {
            "Restore the destination, or raise `storage.max`. Another backend has these records."
        }
        Some(DropRule::QuarantineFull) => "Fix the cause of the rejections, which `gateway wal quarantine list` shows.",
        _ => "docs/alerts.md#datadropped explains each rule.",
    };
    let finding = Finding::new(Kind::RecordsDropped, subject, format!("{signal} were dropped by `{rule}`"), remedy);
    Some((finding.caused_by(format!("{subject} {signal} {rule}")), records))
}
