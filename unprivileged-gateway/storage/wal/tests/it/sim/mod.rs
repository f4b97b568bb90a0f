//! Simulates the WAL's environment: a disk that loses unsynced data, two senders that retry, destinations with a
//! backend, and an oracle that checks these invariants:
//!
//! - I1: An acknowledged frame is delivered or in the backlog, for every destination that was registered at the time.
//! - I2: No range of an origin is stored twice. I3: Frames are delivered in order.
//! - I4: No cursor falls behind its synced position. Duplicates occur only after a fault, and within the bound.
//! - I5: The WAL opens. I6: Nothing that a destination needs is deleted (detected through I1 at the next start).
//! - I7: A sequence number identifies one frame. I8: `waiting` is exact.

mod oracle;
mod scenario;
pub(crate) mod shrink;

pub(crate) use scenario::*;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use wal::simulated_disk::{Fault, SimulatedDisk};
use wal::*;

/// A SplitMix64 generator. Its seed determines the whole run.
#[derive(Clone)]
pub(crate) struct Prng(pub u64);

impl Prng {
    pub(crate) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }
    pub(crate) fn below(&mut self, n: u64) -> u64 {
        self.next() % n.max(1)
    }
}

/// The frames that a destination has received.
#[derive(Clone, Default)]
pub(crate) struct SimDestination {
    pub(crate) id: Option<DestinationId>,
    /// The first sequence number that the destination must receive.
    pub(crate) from: u64,
    pub(crate) synced: u64,
    pub(crate) delivered: BTreeMap<u64, u32>,
    pub(crate) last: u64,
    pub(crate) read_to: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct Written {
    pub(crate) seq: u64,
}

#[derive(Default, Clone, Debug)]
pub(crate) struct SimCounters {
    pub(crate) cuts: u64,
    pub(crate) kills: u64,
    pub(crate) acked: u64,
    pub(crate) duplicates: u64,
    pub(crate) duplicates_allowed: u64,
    pub(crate) refused: u64,
    pub(crate) deleted: u64,
    pub(crate) rolls: u64,
    pub(crate) torn: u64,
    pub(crate) failures: u64,
}

pub(crate) type OnStart = Box<dyn FnMut(&Log, u64)>;

pub(crate) struct Sim {
    pub(crate) disk: SimulatedDisk,
    pub(crate) log: Option<Log>,
    pub(crate) now: u64,
    pub(crate) starts: u64,
    seed: u64,
    pub(crate) segment_bytes: u64,
    pub(crate) space_bytes: u64,
    config: usize,
    next_fid: u64,
    pub(crate) frames: BTreeMap<u64, Written>,
    pub(crate) acked: BTreeSet<u64>,
    waiting_for_sync: Vec<u64>,
    pub(crate) visible: BTreeMap<u64, u64>,
    pub(crate) sim_destinations: Vec<SimDestination>,
    hop_next: u64,
    file_next: u64,
    /// The positions up to which the two senders have released their data.
    hop_released: u64,
    file_released: u64,
    file_fids: BTreeMap<u64, u64>,
    hop_fids: BTreeMap<u64, u64>,
    pub(crate) tally: SimCounters,
    /// A hook that is called with the reopened WAL at every start, to attach the index.
    pub(crate) on_start: Option<OnStart>,
}

const HOP_NODE: NodeId = NodeId([7; 16]);
const HOP_EPOCH: Epoch = Epoch { counter: 1, random: 9 };
pub(crate) const FILE: FileKey = FileKey { id: [3; 16], generation: 1 };
/// The number of source bytes in one file chunk.
const FILE_STEP: u64 = 10;

pub(crate) fn payload(fid: u64, bytes: u64) -> Vec<u8> {
    let mut rng = Prng(fid);
    let mut p = fid.to_le_bytes().to_vec();
    p.extend(bytes.to_le_bytes());
    while (p.len() as u64) < 16 + bytes {
        p.extend(rng.next().to_le_bytes());
    }
    p.truncate(16 + bytes as usize);
    p
}

pub(crate) fn fid_of(p: &[u8]) -> Option<u64> {
    let fid = u64::from_le_bytes(p.get(..8)?.try_into().ok()?);
    let bytes = u64::from_le_bytes(p.get(8..16)?.try_into().ok()?);
    (p.len() as u64 == 16 + bytes && payload(fid, bytes) == p).then_some(fid)
}

fn d(name: &str, from: StartAt, was: Option<&str>, on_remove: OnRemove) -> Destination {
    Destination { kind: "sink".into(), name: name.into(), from, was: was.map(str::to_string), on_remove }
}

/// Returns configuration `i`. Slot 0 is renamed in the last one and slot 2 is discarded. Slot 1 receives frames only if
/// a step requires it.
fn configuration(i: usize) -> Vec<Destination> {
    let a = d("a", StartAt::Now, None, OnRemove::Keep);
    let b = d("b", StartAt::Oldest, None, OnRemove::Keep);
    match i {
        0 => vec![a],
        1 => vec![a, b],
        2 => vec![a, b, d("c", StartAt::Now, None, OnRemove::Discard)],
        _ => vec![d("a2", StartAt::Now, Some("a"), OnRemove::Keep), b],
    }
}

pub(crate) type Check = Result<(), String>;

impl Sim {
    pub(crate) fn new(seed: u64, segment_bytes: u64, space_bytes: u64) -> Sim {
        Sim {
            disk: SimulatedDisk::new(seed),
            log: None,
            now: 1_000_000_000,
            starts: 0,
            seed,
            segment_bytes,
            space_bytes,
            config: 0,
            next_fid: 0,
            frames: BTreeMap::new(),
            acked: BTreeSet::new(),
            waiting_for_sync: Vec::new(),
            visible: BTreeMap::new(),
            sim_destinations: vec![SimDestination::default(); 3],
            hop_next: 0,
            file_next: 0,
            hop_released: 0,
            file_released: 0,
            file_fids: BTreeMap::new(),
            hop_fids: BTreeMap::new(),
            tally: SimCounters::default(),
            on_start: None,
        }
    }

    pub(crate) fn run(&mut self, ops: &[Op]) -> Check {
        self.start()?;
        for op in ops {
            self.step(op)?;
        }
        // Every run ends with a power cut, after which all undelivered frames must still be there.
        self.power();
        self.start()?;
        self.check()
    }

    /// Prints a history with the segment table after every step, for debugging.
    pub(crate) fn run_verbose(&mut self, ops: &[Op]) -> Check {
        self.start()?;
        for op in ops {
            let done = self.step(op);
            println!("{op:?}\n   {}", self.log().describe());
            done?;
        }
        Ok(())
    }

    pub(crate) fn step(&mut self, op: &Op) -> Check {
        self.now += 1_000_000;
        match op {
            Op::Append { source, bytes } => self.append(*source, *bytes)?,
            Op::Commit => self.commit()?,
            Op::Deliver { slot, frames, notified } => self.deliver(*slot, *frames, *notified)?,
            Op::Configure => {
                self.config = (self.config + 1).min(3);
                self.register()?;
            }
            Op::Time { seconds } => self.now += seconds * 1_000_000_000,
            Op::Arm { after, fault } => self.disk.arm(*after, *fault),
            Op::Kill => self.die(false)?,
            Op::Power => self.die(true)?,
            Op::PowerTwice { after } => {
                self.power();
                self.disk.arm(*after, Fault::Crash);
                self.start()?;
            }
            Op::Reopen => self.reopen()?,
            Op::Full { left } => {
                let used = self.disk.used();
                self.disk.set_capacity(left.map(|l| used + l));
            }
        }
        if self.disk.is_dead() {
            self.die((self.now / 1_000_000).is_multiple_of(2))?;
        }
        Ok(())
    }

    fn log(&self) -> Log {
        self.log.clone().expect("a step begins with an open WAL")
    }

    // Starts and crashes.

    fn power(&mut self) {
        self.drop_log();
        self.disk.set_capacity(None);
        self.disk.power_cut();
        self.tally.cuts += 1;
    }

    fn drop_log(&mut self) {
        if let Some(log) = self.log.take() {
            let stats = log.stats();
            self.tally.deleted += stats.deleted;
            self.tally.rolls += stats.rolls;
            self.tally.failures += stats.failures;
        }
        // Frames delivered beyond the synced cursor may be delivered again.
        for t in &mut self.sim_destinations {
            self.tally.duplicates_allowed +=
                t.delivered.keys().filter(|f| self.frames[f].seq >= t.synced).count() as u64;
        }
        self.waiting_for_sync.clear();
    }

    fn die(&mut self, power: bool) -> Check {
        if power {
            self.power();
        } else {
            self.drop_log();
            self.disk.restart_process();
            self.tally.kills += 1;
        }
        self.start()
    }

    fn start(&mut self) -> Check {
        for attempt in 0.. {
            if attempt > 8 {
                return Err("I5 the WAL does not open".into());
            }
            self.starts += 1;
            let mut rng = Prng(self.seed ^ (self.starts << 32));
            let epoch = Epoch { counter: self.starts, random: rng.next() };
            let space = Space::new(self.space_bytes, &["logs"]);
            let options = LogOptions {
                segment_bytes: self.segment_bytes,
                tail_bytes: 8192,
                ..LogOptions::new("logs", NodeId([1; 16]), epoch, space, Box::new(move || rng.next()))
            };
            let disk: Arc<dyn Disk> = Arc::new(self.disk.clone());
            let (log, recovery) = Log::open(disk, options, self.now).map_err(|e| format!("I5 {e}"))?;
            self.tally.torn += recovery.torn.len() as u64;
            self.log = Some(log);
            if !self.disk.is_dead() {
                break;
            }
            self.die_again();
        }
        self.after_start()
    }

    fn die_again(&mut self) {
        self.log = None;
        self.disk.power_cut();
        self.tally.cuts += 1;
    }

    fn after_start(&mut self) -> Check {
        let log = self.log();
        for t in &mut self.sim_destinations {
            t.last = 0;
            t.read_to = 0;
            let Some(id) = &t.id else { continue };
            let ids = [id.clone(), DestinationId::new("sink", "a2")];
            let cursor = ids.iter().find_map(|id| log.cursor(id));
            let Some(cursor) = cursor else { return Err(format!("I6 {id} is no longer registered")) };
            if cursor.seq < t.synced {
                return Err(format!("I4 cursor of {id} went back from {} to {}", t.synced, cursor.seq));
            }
        }
        // Senders reconnect: they release the frames that the WAL has synced, and resend the rest.
        let hop = Stream::Gateway(HOP_NODE, HOP_EPOCH);
        log.set_stream_start(&hop, 0);
        self.hop_next = log.synced_watermark(&hop).and_then(|m| m.contiguous_end()).unwrap_or(0);
        let file = log.synced_watermark(&Stream::File(FILE));
        self.file_next = file.filter(|m| m.ranges[0].0 == 0).and_then(|m| m.contiguous_end()).unwrap_or(0);
        self.hop_released = self.hop_released.max(self.hop_next);
        self.file_released = self.file_released.max(self.file_next);
        if let Some(f) = &mut self.on_start {
            f(&log, self.starts);
        }
        self.register()?;
        if self.log.is_some() { self.check() } else { Ok(()) }
    }

    fn register(&mut self) -> Check {
        let log = self.log();
        let wanted = configuration(self.config);
        if self.config >= 3 {
            self.sim_destinations[2] = SimDestination::default();
        }
        let done = log.register(&wanted, self.now);
        self.settle();
        if done.map_err(|e| e.to_string())?.unsaved.is_some() {
            return Ok(());
        }
        for (slot, want) in wanted.iter().enumerate() {
            let t = &mut self.sim_destinations[slot];
            let cursor = log.cursor(&want.id()).ok_or_else(|| format!("{} is not registered", want.id()))?;
            if t.id.is_none() {
                t.from = cursor.seq;
            }
            t.id = Some(want.id());
            t.synced = t.synced.max(cursor.seq);
        }
        Ok(())
    }

    fn reopen(&mut self) -> Check {
        let log = self.log();
        if log.stats().closed.is_none() {
            return Ok(());
        }
        if log.reopen(self.now).is_ok() {
            for t in &mut self.sim_destinations {
                t.last = 0;
                t.read_to = 0;
            }
            self.hop_next = log
                .synced_watermark(&Stream::Gateway(HOP_NODE, HOP_EPOCH))
                .and_then(|m| m.contiguous_end())
                .unwrap_or(0);
            let file = log.synced_watermark(&Stream::File(FILE));
            self.file_next = file.filter(|m| m.ranges[0].0 == 0).and_then(|m| m.contiguous_end()).unwrap_or(0);
            self.register()?;
        }
        Ok(())
    }

    // Intake.

    fn append(&mut self, source: Source, bytes: u64) -> Check {
        let log = self.log();
        let (origin, range) = match source {
            Source::Plain => (None, None),
            Source::Hop => {
                let n = self.hop_next;
                let origin = FrameOrigin::Gateway { node: HOP_NODE, epoch: HOP_EPOCH, seq: n };
                (Some(origin), Some((source, n, n + 1)))
            }
            Source::File => {
                let n = self.file_next;
                (
                    Some(FrameOrigin::LogBytes { file: FILE, offset: n, len: FILE_STEP }),
                    Some((source, n, n + FILE_STEP)),
                )
            }
        };
        // A source's chunk keeps its ID when it is resent.
        let fid = match range {
            Some((Source::Hop, n, _)) => *self.hop_fids.entry(n).or_insert_with(|| n | 1 << 40),
            Some((Source::File, n, _)) => *self.file_fids.entry(n).or_insert_with(|| n | 1 << 41),
            _ => {
                self.next_fid += 1;
                self.next_fid
            }
        };
        let items = (fid % 5 + 1) as u32;
        let body = payload(fid, bytes);
        let parts: [&[u8]; 2] = [&body[..8], &body[8..]];
        let frame =
            NewFrame { parts: &parts, items, origin: origin.as_ref(), appended_at: self.now, ..NewFrame::default() };
        match log.append(frame) {
            Ok(Appended::New { seq }) => {
                if let Some(other) = self.visible.get(&seq) {
                    return Err(format!("I7 seq {seq} was reused; it already identifies frame {other}"));
                }
                self.frames.insert(fid, Written { seq });
                self.waiting_for_sync.push(fid);
                self.advance_source(source, range);
            }
            Ok(Appended::Duplicate { .. }) => self.advance_source(source, range),
            Ok(Appended::Rewind { to }) => self.hop_next = to,
            Ok(Appended::Trim { from, .. }) => return Err(format!("unexpected trim to {from}; chunks never overlap")),
            Err(Refused::Full { .. } | Refused::Closed { .. }) => self.tally.refused += 1,
            Err(e) => return Err(e.to_string()),
        }
        Ok(())
    }

    fn advance_source(&mut self, source: Source, range: Option<(Source, u64, u64)>) {
        match (source, range) {
            (Source::Hop, Some((_, _, to))) => self.hop_next = to,
            (Source::File, Some((_, _, to))) => self.file_next = to,
            _ => {}
        }
    }

    fn commit(&mut self) -> Check {
        let log = self.log();
        let done = log.commit(self.now);
        self.settle();
        if done.is_ok() && !self.disk.is_dead() {
            for t in &mut self.sim_destinations {
                if let Some(cursor) = t.id.as_ref().and_then(|id| log.cursor(id)) {
                    t.synced = t.synced.max(cursor.seq);
                }
            }
        }
        Ok(())
    }

    /// Acknowledges or refuses each outstanding frame whose outcome is known.
    fn settle(&mut self) {
        let log = self.log();
        let frames = &self.frames;
        let acked = &mut self.acked;
        let tally = &mut self.tally;
        self.waiting_for_sync.retain(|fid| match log.outcome(frames[fid].seq) {
            Outcome::Pending => true,
            Outcome::Synced => {
                tally.acked += u64::from(acked.insert(*fid));
                false
            }
            Outcome::Refused => {
                tally.refused += 1;
                false
            }
        });
    }

    // Destinations.

    fn deliver(&mut self, slot: usize, frames: u64, notified: bool) -> Check {
        let log = self.log();
        let Some(id) = self.sim_destinations[slot].id.clone() else { return Ok(()) };
        let Some(cursor) = log.cursor(&id) else { return Ok(()) };
        let mut reader = log.reader(cursor.seq);
        let mut items = 0;
        let mut last = cursor.seq;
        for _ in 0..frames {
            let batch = reader.read(1).map_err(|e| e.to_string())?;
            self.may_be_missing(&batch.skipped, cursor.seq)?;
            items += batch.skipped.iter().map(|s| s.items).sum::<u64>();
            let Some(f) = batch.frames.first() else { break };
            let fid =
                fid_of(&f.payload).ok_or_else(|| format!("seq {} holds a payload that was never written", f.seq))?;
            let t = &mut self.sim_destinations[slot];
            if f.seq < last {
                return Err(format!("I3 {id} got seq {} after {last}", f.seq));
            }
            let times = t.delivered.entry(fid).or_default();
            *times += 1;
            if *times > 1 {
                self.tally.duplicates += 1;
            }
            items += u64::from(f.items);
            last = f.seq + 1;
        }
        if notified {
            log.advance(&id, last, items, last);
        } else {
            // The backend has the frames but its response was lost, so they are resent through no fault of the WAL.
            self.tally.duplicates_allowed += frames;
        }
        Ok(())
    }
}
