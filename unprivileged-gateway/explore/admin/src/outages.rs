//! Remembers when each destination has accepted nothing, for the timeline of the web UI.
//!
//! Limitation: the outages are kept in memory, so a restart forgets those that have ended.

use api::Outage;
use parking_lot::Mutex;
use telemetry::DestinationStatus;

pub(super) const OUTAGES_MAX: usize = 20;
/// A shorter failure is an ordinary retry.
const OUTAGE_MS_MIN: u64 = 10_000;
const TEXT_BYTES_MAX: usize = 200;

#[derive(Default)]
pub(super) struct Outages(Mutex<Vec<Outage>>);

impl Outages {
    pub(super) fn note(&self, node: &str, destinations: &[DestinationStatus], now_ms: u64) {
        let failing = destinations.iter().filter_map(|to| {
            let since_ms = to.condition.failing_since_ms.filter(|since_ms| since_ms + OUTAGE_MS_MIN <= now_ms)?;
            let text = to.last_error.as_ref().map_or("", |error| &error.text);
            let text = text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned();
            Some(Outage { node: node.to_owned(), destination: to.info.label(), since_ms, until_ms: None, text })
        });
        update(&mut self.0.lock(), failing.collect(), now_ms);
    }

    pub(super) fn list(&self) -> Vec<Outage> {
        self.0.lock().clone()
    }
}

fn update(outages: &mut Vec<Outage>, mut failing: Vec<Outage>, now_ms: u64) {
    for outage in outages.iter_mut().filter(|outage| outage.until_ms.is_none()) {
        match failing.iter().position(|it| it.destination == outage.destination) {
            Some(at) => outage.text = failing.swap_remove(at).text,
            None => outage.until_ms = Some(now_ms),
        }
    }

    // The signals of one destination recover one after another, so the same start may be reported again.
    for mut new in failing {
        let earlier = outages.iter().filter(|it| it.destination == new.destination).filter_map(|it| it.until_ms);
        new.since_ms = earlier.fold(new.since_ms, u64::max);
        outages.push(new);
    }
    keep_latest(outages);
}

/// Keeps the outages that go on, and then those that have ended last.
pub(super) fn keep_latest(outages: &mut Vec<Outage>) {
    while outages.len() > OUTAGES_MAX {
        let oldest = (0..outages.len()).min_by_key(|at| outages[*at].until_ms.unwrap_or(u64::MAX));
        outages.remove(oldest.unwrap_or(0));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_has_one_entry_from_its_first_failure_to_the_recovery() {
        let failing = |since_ms, text: &str| {
            vec![Outage { destination: "loki/main".into(), since_ms, text: text.into(), ..Outage::default() }]
        };
        let mut outages = Vec::new();
        update(&mut outages, failing(100, "refused"), 200);
        update(&mut outages, failing(100, "timeout"), 300);
        update(&mut outages, Vec::new(), 400);
        update(&mut outages, Vec::new(), 500);
        update(&mut outages, failing(600, "refused"), 700);

        let times: Vec<_> = outages.iter().map(|it| (it.since_ms, it.until_ms, &*it.text)).collect();
        assert_eq!(times, [(100, Some(400), "timeout"), (600, None, "refused")]);
    }
}
