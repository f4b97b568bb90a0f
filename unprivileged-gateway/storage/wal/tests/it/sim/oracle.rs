//! The invariants, checked through the WAL's public interface.

use super::{Check, Sim, fid_of};
use std::collections::BTreeMap;
use wal::*;

impl Sim {
    pub(crate) fn check(&mut self) -> Check {
        let log = self.log();
        if !log.is_writable() {
            // A tail that could not be copied is hidden from readers until the next start.
            return Ok(());
        }
        let (readable, holes) = self.read_all(&log)?;
        for (slot, t) in self.sim_destinations.iter().enumerate() {
            let Some(id) = &t.id else { continue };
            let Some(cursor) = log.cursor(id).or_else(|| log.cursor(&DestinationId::new("sink", "a2"))) else {
                continue;
            };
            for fid in &self.acked {
                let w = &self.frames[fid];
                let held = readable.get(fid).is_some_and(|seq| *seq >= cursor.seq);
                if w.seq >= t.from && !t.delivered.contains_key(fid) && !held {
                    return Err(format!(
                        "I1 frame {fid} (seq {}) was acknowledged and is neither delivered nor stored for {id} (slot \
                         {slot}, cursor {})",
                        w.seq, cursor.seq
                    ));
                }
            }
            let items: u64 = readable.iter().filter(|(_, s)| **s >= cursor.seq).map(|(f, _)| fid_items(*f)).sum();
            // Frames lost in a torn tail count as waiting until the destination skips them. A cursor that was
            // registered inside such a hole counts some of them.
            let after: u64 = holes.iter().filter(|h| h.from >= cursor.seq).map(|h| h.items).sum();
            let around: u64 = holes.iter().filter(|h| h.to > cursor.seq).map(|h| h.items).sum();
            let reported = log.waiting(&log_id(&log, id)).items;
            if !(items + after..=items + around).contains(&reported) {
                return Err(format!("I8 {id}: the backlog has {} records, but {reported} are reported", items + after));
            }
        }
        self.acknowledged_frames_are_stored(&readable)?;
        if self.tally.duplicates > self.tally.duplicates_allowed {
            return Err(format!(
                "I4 {} duplicates, but at most {} are allowed",
                self.tally.duplicates, self.tally.duplicates_allowed
            ));
        }
        Ok(())
    }

    /// A sender discards what was acknowledged, so it must have been stored.
    fn acknowledged_frames_are_stored(&self, readable: &BTreeMap<u64, u64>) -> Check {
        let delivered = |fid: &u64| self.sim_destinations.iter().any(|t| t.delivered.contains_key(fid));
        let seen = |fid: &u64| readable.contains_key(fid) || self.visible.values().any(|f| f == fid);
        let stored = |fid: &u64| self.acked.contains(fid) || seen(fid) || delivered(fid);
        let hops = self.hop_fids.range(..self.hop_released).map(|(_, f)| f);
        let chunks = self.file_fids.range(..self.file_released).map(|(_, f)| f);
        match hops.chain(chunks).find(|fid| !stored(fid)) {
            Some(fid) => Err(format!("I1 chunk {fid} was released by its sender but was never stored")),
            None => Ok(()),
        }
    }

    /// A torn tail may lose only frames that were never acknowledged.
    pub(super) fn may_be_missing(&self, skipped: &[Skipped], owed_from: u64) -> Check {
        for s in skipped {
            let acked = self.acked.iter().find(|f| (s.from.max(owed_from)..s.to).contains(&self.frames[*f].seq));
            if let Some(fid) = acked {
                return Err(format!("I1 frame {fid} was acknowledged but is missing: {s:?}"));
            }
        }
        Ok(())
    }

    /// Reads all readable frames. Returns the sequence number of each frame ID, and the holes.
    fn read_all(&mut self, log: &Log) -> Result<(BTreeMap<u64, u64>, Vec<Skipped>), String> {
        let mut holes = Vec::new();
        let floor = log.stats().destinations.iter().map(|d| d.cursor.seq).min().unwrap_or(u64::MAX);
        // A cursor may precede the oldest segment if only a torn tail lies between them.
        let mut reader = log.reader(if floor < log.stats().oldest_seq { floor } else { 0 });
        let mut readable = BTreeMap::new();
        let mut ranges: BTreeMap<(u8, u64), u64> = BTreeMap::new();
        loop {
            let batch = reader.read(3000).map_err(|e| e.to_string())?;
            // A power cut may bring back some of the segments that were deleted, and not others.
            self.may_be_missing(&batch.skipped, floor)?;
            holes.extend(batch.skipped.iter().copied());
            if batch.frames.is_empty() && batch.skipped.is_empty() {
                return Ok((readable, holes));
            }
            for f in batch.frames {
                let fid = fid_of(&f.payload)
                    .ok_or_else(|| format!("seq {} holds a payload that was never written", f.seq))?;
                if *self.visible.entry(f.seq).or_insert(fid) != fid {
                    return Err(format!(
                        "I7 seq {} identifies both frame {} and frame {fid}",
                        f.seq, self.visible[&f.seq]
                    ));
                }
                if let Some(o) = &f.origin {
                    let (stream, from, _) = o.range();
                    let key = (u8::from(matches!(stream, Stream::File(_))), from);
                    if let Some(other) = ranges.insert(key, f.seq) {
                        return Err(format!("I2 {o:?} is stored as seq {other} and as seq {}", f.seq));
                    }
                }
                readable.insert(fid, f.seq);
            }
        }
    }
}

fn fid_items(fid: u64) -> u64 {
    fid % 5 + 1
}

fn log_id(log: &Log, id: &DestinationId) -> DestinationId {
    if log.cursor(id).is_some() { id.clone() } else { DestinationId::new("sink", "a2") }
}
