//! Offers records to the members, and tells the oracle which of them were acknowledged.

use super::World;
use crate::records::{self, Form, INVALID_TEAM, Record};
use crate::settings::Destination;
use futures_util::FutureExt;
use std::time::Duration;
use store::AppendResult;
use store::SignalLog;
use store::intake::IncomingFrame;
use telemetry::{now_ns, unix_ms};

impl World<'_> {
    pub(super) async fn offer_until(&mut self, end: Duration) {
        loop {
            let pause = Duration::from_secs_f64(-(1.0 - self.rng.f64()).ln() / self.scenario.load.requests_per_s);
            let left = end.saturating_sub(self.tasks.elapsed());
            self.pass(pause.min(left)).await;
            if pause >= left {
                return;
            }
            let member = self.rng.usize(..self.members.len());
            if self.members[member].process.is_some() {
                self.offer(member).await;
            }
        }
    }

    fn choose_team(&mut self) -> u32 {
        let load = &self.scenario.load;
        if self.rng.u8(..100) < load.busy_percent {
            0
        } else if load.has_churn {
            1 + (self.second() * u64::from(load.teams) / self.scenario.seconds) as u32 + self.rng.u32(..3)
        } else {
            self.rng.u32(..load.teams)
        }
    }

    fn new_record(&mut self, member: usize, form: Form, sender: u32, weight: u64) -> Record {
        let load = &self.scenario.load;
        let mut team = sender;
        if form.is_otlp() && self.rng.u32(..1_000) < load.invalid_per_mille {
            team = INVALID_TEAM;
        } else if load.is_mixed && (form.is_otlp() || form == Form::Scrape) {
            team = self.choose_team();
        }
        self.newest_ms = unix_ms().max(self.newest_ms + 1);
        let mut oracle = self.oracle.lock();
        let is_poison = self.rng.u32(..1_000) < load.poison_per_mille;
        let program = self.rng.u8(..2);
        let record = Record { id: oracle.next_id(), form, team, sender, program, is_poison, at_ms: self.newest_ms };
        oracle.offer(record, member, weight);
        record
    }

    async fn offer(&mut self, member: usize) {
        let load = &self.scenario.load;
        let form = load.forms[self.rng.usize(..load.forms.len())];
        let sender = self.choose_team();
        let count = if form == Form::Profile { 1 } else { self.rng.usize(1..=load.records_max) };
        let padding = self.rng.usize(..=load.padding_max);
        if form == Form::FileLines {
            return self.offer_lines(member, sender, count, padding).await;
        }
        let records: Vec<Record> = (0..count).map(|_| self.new_record(member, form, sender, 1)).collect();
        let ids = records.iter().map(|record| record.id).collect();
        self.append(member, &records::frame(&records, padding, now_ns()), ids);
        // Some frames wait for a later commit, so that a crash finds them unacknowledged.
        if self.rng.u8(..4) > 0 && self.settings.max_delay_s == 1 {
            self.commit(member);
        }
    }

    /// Appends lines in one chunk, or in two with a pause between them.
    async fn offer_lines(&mut self, member: usize, team: u32, count: usize, padding: usize) {
        let mut text = String::new();
        let mut ids = Vec::new();
        let mut ends = Vec::new();
        for _ in 0..count {
            let pieces = self.rng.usize(1..4);
            // A chunk without a line feed counts as one more record.
            let record = self.new_record(member, Form::FileLines, team, pieces as u64 + 1);
            text += &records::file_line(&record, padding, pieces);
            ids.push(record.id);
            ends.push(text.len());
        }
        // A line that is closed before its end must still have its whole marker in one part.
        let cut = if self.rng.bool() { text.len() } else { self.rng.usize(1..text.len()) };
        let cut = text[..cut].rfind('#').filter(|at| cut < at + 8).unwrap_or(cut);
        let rest = ids.split_off(ends.partition_point(|end| *end <= cut));
        if self.append_chunk(member, team, &text[..cut], ids) && cut < text.len() {
            let pause = Duration::from_millis(self.rng.u64(..400));
            self.pass(pause).await;
            self.append_chunk(member, team, &text[cut..], rest);
        }
    }

    /// Returns whether the chunk was stored. Otherwise the team continues with another file.
    fn append_chunk(&mut self, member: usize, team: u32, bytes: &str, ids: Vec<usize>) -> bool {
        let fresh = (self.rng.u32(..), 0);
        let Some(process) = &mut self.members[member].process else { return false };
        let (generation, offset) = process.files.remove(&team).unwrap_or(fresh);
        let is_appended = self.append(member, &records::file_chunk(team, generation, offset, bytes, now_ns()), ids);
        let is_stored = self.commit(member) && is_appended;
        if let Some(process) = self.members[member].process.as_mut().filter(|_| is_stored) {
            process.files.insert(team, (generation, offset + bytes.len() as u64));
        }
        is_stored
    }

    fn append(&mut self, member: usize, frame: &IncomingFrame, ids: Vec<usize>) -> bool {
        let Some(process) = &mut self.members[member].process else { return false };
        let result = process.storage.intake.append(frame, None);
        let mut oracle = self.oracle.lock();
        oracle.trace(|| {
            format!("member {member} gets {ids:?} as {:?} of {:?}: {result:?}", frame.kind, frame.intake_meta.peer)
        });
        match result {
            Ok(AppendResult::New(receipt)) => {
                process.unsynced.push((receipt, ids));
                return true;
            }
            Ok(other) => oracle.violate(format!("a new frame is {other:?}")),
            Err(refusal) if self.scenario.expects_space => oracle.refused(ids[0], &refusal.message),
            Err(_) => {}
        }
        self.totals.refused += 1;
        self.totals.last_refused_s = self.tasks.elapsed().as_secs();
        false
    }

    /// Commits the WALs of a member, and acknowledges what is synced. Returns whether everything was.
    pub(super) fn commit(&mut self, member: usize) -> bool {
        let Some(process) = &mut self.members[member].process else { return false };
        process.commit();
        let mut oracle = self.oracle.lock();
        let mut is_synced = true;
        for (receipt, ids) in std::mem::take(&mut process.unsynced) {
            if process.storage.store.wait_synced(receipt).now_or_never() != Some(Ok(())) {
                is_synced = false;
                continue;
            }
            let has = |shard: &SignalLog, backend| {
                shard.log.stats().destinations.iter().any(|it| Destination::backend_of(it.id.as_str()) == Some(backend))
            };
            let is_registered =
                |backend| process.storage.store.shards(receipt.signal).iter().all(|shard| has(shard, backend));
            let is_registered: Vec<bool> = (0..self.settings.destinations.len()).map(is_registered).collect();
            for id in ids {
                oracle.acknowledge(id, &is_registered);
            }
        }
        is_synced
    }
}
