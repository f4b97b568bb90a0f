//! The stored positions of a source, of which each boot has its own.
//!
//! The entries of one boot have an order that no clock can disturb. Those of different boots or machines have none, so
//! one cursor for a whole journal would skip a boot whose clock is behind, or a machine whose entries arrive late.
//!
//! A position is the text of a watermark in the WAL, and is stored in the same record as the entries before it. A boot
//! without a position is new, and is read from its beginning. The first start therefore gives a position to each boot
//! that the journal already has.

use super::cursor::{self, Place};
use super::journalctl::{Journalctl, Range};
use config::JournalSource;
use model::envelope::{FrameKind, IntakeMetadata};
use model::signal::Signal;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use store::Intake;
use store::intake::IncomingFrame;
use telemetry::now_ns;
use telemetry::source::Source;
use tokio::runtime::Handle;
use wal::{FrameOrigin, Stream, Watermark};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

/// The first start reads the existing entries up to this age, and at least this number of them.
const FIRST_AGE: Duration = Duration::from_secs(7 * 3_600);
const FIRST_ENTRIES: usize = 1_000;
/// The position of a boot that has left the journal is kept for this long after its last entry was stored.
const ABSENT_BOOT_MEMORY: Duration = Duration::from_secs(30 * 86_400);
/// The stream of this name, which no boot has, marks that the first start is complete.
const FIRST_START: &str = "first start";
const AT_PREFIX: &str = "at ";

/// Where the unread entries of a boot begin.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Position {
    Beginning,
    At(String),
    After(String),
}

impl Position {
    pub(super) fn range(&self) -> Range<'_> {
        match self {
            Position::Beginning => Range::All,
            Position::At(cursor) | Position::After(cursor) => Range::From(cursor),
        }
    }

    fn parse(text: &str) -> Position {
        match text.strip_prefix(AT_PREFIX) {
            Some(cursor) => Position::At(cursor.to_owned()),
            None if text.is_empty() => Position::Beginning,
            None => Position::After(text.to_owned()),
        }
    }

    fn text(&self) -> String {
        match self {
            Position::Beginning => String::new(),
            Position::At(cursor) => format!("{AT_PREFIX}{cursor}"),
            Position::After(cursor) => cursor.clone(),
        }
    }
}

/// Returns the ID of a source. It depends on the directory and the name, or for `logs.journal` on the directory and the
/// units. No other setting may be added, because the journal would then be read again.
pub(super) fn source_id(JournalSource { name, settings }: JournalSource<'_>) -> [u8; 16] {
    let name = match name {
        Some(name) => format!("{name}={:?}", settings.directory),
        None => format!("{:?} {:?}", settings.directory, settings.units),
    };
    xxh3_128(name.as_bytes()).to_le_bytes()
}

pub(super) struct Positions {
    pub(super) source_id: [u8; 16],
    pub(super) intake: Intake,
    pub(super) runtime: Handle,
}

impl Positions {
    pub(super) fn of(&self, boot: &str) -> Position {
        self.watermark(self.stream_of(boot)).map_or(Position::Beginning, |mark| Position::parse(&mark.text))
    }

    /// Returns the origin of the next frame of a boot, which moves its position.
    pub(super) fn next_origin(&self, boot: &str, position: &Position) -> FrameOrigin {
        let journal = self.stream_of(boot);
        // The frames of a stream are numbered from 0, and the watermark ends at the next number.
        let seq = self.watermark(journal).and_then(|mark| mark.contiguous_end()).unwrap_or(0);
        FrameOrigin::Journal { journal, seq, cursor: position.text() }
    }

    /// Gives a position to each of `boots`, unless an earlier start has done that.
    pub(super) fn begin(&self, journalctl: &Journalctl, boots: &[String], own_boot: &str) -> Result<(), String> {
        if self.watermark(self.stream_of(FIRST_START)).is_some() {
            return Ok(());
        }
        // Releases up to 0.6.0 have stored one cursor for all boots.
        let single_cursor = self.watermark(self.source_id).map(|mark| mark.text).filter(|text| !text.is_empty());
        let positions = match single_cursor {
            Some(cursor) => positions_after(journalctl, boots, own_boot, cursor)?,
            None => first_positions(journalctl, boots, own_boot)?,
        };
        for (boot, position) in &positions {
            self.store(boot, position)?;
        }
        self.store(FIRST_START, &Position::Beginning)
    }

    /// Forgets the boots that the journal has lost long ago. `boots` are those that it has.
    pub(super) fn forget_absent(&self, boots: &[String]) {
        let Some(logs) = self.intake.store().log(Signal::Logs) else { return };
        // An empty directory may be one that is not mounted.
        if boots.is_empty() {
            return;
        }
        let mut kept: BTreeSet<[u8; 16]> = boots.iter().map(|boot| self.stream_of(boot)).collect();
        kept.insert(self.stream_of(FIRST_START));

        let clock = self.intake.store().telemetry().clock();
        logs.log.forget_streams(&|stream, mark| match stream {
            Stream::Journal(id) if id[..8] == self.source_id[..8] && !kept.contains(id) => {
                clock.age_of(mark.touched_at) < ABSENT_BOOT_MEMORY
            }
            _ => true,
        });
    }

    fn stream_of(&self, boot: &str) -> [u8; 16] {
        let mut id = self.source_id;
        id[8..].copy_from_slice(&xxh3_64(boot.as_bytes()).to_le_bytes());
        id
    }

    fn watermark(&self, stream: [u8; 16]) -> Option<Watermark> {
        self.intake.store().synced_watermark(Signal::Logs, &Stream::Journal(stream))
    }

    fn store(&self, boot: &str, position: &Position) -> Result<(), String> {
        let frame = IncomingFrame {
            signal: Signal::Logs,
            kind: FrameKind::OtlpLogs,
            items: 0,
            intake_meta: IntakeMetadata {
                received_at: now_ns(),
                peer: model::envelope::JOURNAL_PEER.into(),
                ..IntakeMetadata::default()
            },
            body: Vec::new(),
            source: Source::Journal,
            origin: Some(self.next_origin(boot, position)),
        };
        match self.runtime.block_on(self.intake.append_and_sync(frame)) {
            Ok(_) => Ok(()),
            Err(refusal) => Err(format!("its position cannot be stored: {refusal}")),
        }
    }
}

/// Returns the positions before the entries of [`FIRST_AGE`], and before the newest [`FIRST_ENTRIES`] entries, which
/// are of this boot if the journal has that.
fn first_positions(
    journalctl: &Journalctl,
    boots: &[String],
    own_boot: &str,
) -> Result<BTreeMap<String, Position>, String> {
    let only_boot = boots.iter().any(|boot| boot == own_boot).then_some(own_boot);
    let mut positions = positions_before(journalctl, boots, only_boot, Range::Newest(FIRST_ENTRIES))?;

    let since = Range::Since((now_ns() / 1_000_000_000).saturating_sub(FIRST_AGE.as_secs()));
    for (boot, position) in &mut positions {
        let visited = journalctl.visit_cursors(Some(boot), since, |first| {
            let is_earlier = !matches!(&*position, Position::At(newer) if cursor::place(first, newer) == Place::After);
            if cursor::boot(first) == boot && is_earlier {
                *position = Position::At(first.to_owned());
            }
            false
        });
        if let Err(why) = visited {
            tracing::warn!(boot, "cannot find the recent entries of a boot in the journal; they are not read: {why}");
        }
    }
    Ok(positions)
}

/// Returns the positions that a single cursor stands for.
fn positions_after(
    journalctl: &Journalctl,
    boots: &[String],
    own_boot: &str,
    cursor: String,
) -> Result<BTreeMap<String, Position>, String> {
    let cursors_boot = cursor::boot(&cursor).to_owned();
    // A journal loses its oldest entries first, so all that it still has are newer.
    if !boots.contains(&cursors_boot) {
        return Ok(BTreeMap::from([(cursors_boot, Position::After(cursor))]));
    }
    let mut positions = positions_before(journalctl, boots, None, Range::From(&cursor))?;
    // This boot is not earlier than the cursor's, whatever its clock has shown.
    positions.remove(own_boot);
    positions.insert(cursors_boot, Position::After(cursor));
    Ok(positions)
}

/// Returns for each boot the position of its first entry in a range, or its end if it has none there.
fn positions_before(
    journalctl: &Journalctl,
    boots: &[String],
    only_boot: Option<&str>,
    range: Range<'_>,
) -> Result<BTreeMap<String, Position>, String> {
    // The ends are read first, so that an entry which is written meanwhile lies after them.
    let mut positions = BTreeMap::new();
    for boot in boots {
        // A boot whose end cannot be read, as after a power cut, is placed by the time.
        let last = journalctl.last_cursor(boot).unwrap_or_else(|why| {
            tracing::warn!(boot, "cannot find the end of a boot in the journal; its older entries are not read: {why}");
            Some(cursor::at_time(now_ns() / 1_000))
        });
        positions.extend(last.map(|last| (boot.clone(), Position::After(last))));
    }

    let mut firsts = BTreeMap::new();
    journalctl.visit_cursors(only_boot, range, |cursor| {
        if !firsts.contains_key(cursor::boot(cursor)) {
            firsts.insert(cursor::boot(cursor).to_owned(), Position::At(cursor.to_owned()));
        }
        true
    })?;
    positions.append(&mut firsts);
    Ok(positions)
}
