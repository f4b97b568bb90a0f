//! The thread of one source, which chooses the boots to read, and starts again after an error.

use super::export::Wanted;
use super::journalctl::Journalctl;
use super::labels::EntryLabels;
use super::other_boots::OtherBoots;
use super::position::Positions;
use super::reading::{Reading, Unread};
use super::{access, cursor};
use logs::multiline::{self, Multiline};
use retry::Backoff;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use store::Intake;
use telemetry::Telemetry;
use telemetry::problems::{Finding, Kind, Raised};
use tokio_util::sync::CancellationToken;

/// The delay before journalctl is restarted or an append is retried. It doubles after each failure.
const RETRY_FIRST: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(60);
/// The interval at which the access to the journal's files is checked.
const ACCESS_CHECK_INTERVAL: Duration = Duration::from_secs(20);
/// A journalctl that has run for this long works.
const WORKS_AFTER: Duration = Duration::from_secs(5);

pub(super) fn backoff() -> Backoff {
    Backoff::new(RETRY_FIRST, RETRY_MAX)
}

/// What keeps a journal from being read.
#[derive(Default)]
struct Faults {
    /// Why the last journalctl has ended.
    of_child: Option<Raised>,
    of_access: Option<Raised>,
    access_checked_at: Option<Instant>,
}

/// The last record of a boot that is not followed, which may get further lines.
struct OpenRecord {
    /// The cursor of its last line so far.
    cursor: String,
    complete_at: Instant,
}

/// The boots that have to be read again although their files may not change.
#[derive(Default)]
struct Unfinished {
    /// Whether no other boot can get further entries.
    have_ended: bool,
    open: BTreeMap<String, OpenRecord>,
    failed: BTreeMap<String, Raised>,
}

pub(super) struct Reader {
    pub(super) multiline: Option<Multiline>,
    /// The fields of an entry that are read.
    pub(super) wanted: Wanted,
    pub(super) journalctl: Journalctl,
    pub(super) positions: Positions,
    pub(super) stored_name: String,
    pub(super) intake: Intake,
    pub(super) telemetry: Telemetry,
    pub(super) stop: CancellationToken,
}

impl Reader {
    pub(super) fn run(self, mut labels: EntryLabels) {
        let mut backoff = backoff();
        let mut faults = Faults::default();
        while !self.stop.is_cancelled() {
            let began = Instant::now();
            let Err(why) = self.read(&mut labels, &mut faults) else { return };
            if self.stop.is_cancelled() {
                return;
            }
            if began.elapsed() > RETRY_MAX {
                backoff.reset();
            }
            let pause = backoff.pause();
            let source = &self.journalctl.path;
            tracing::warn!(again_in_s = pause.as_secs(), source, "cannot read the journal: {why}");
            let remedy = "Correct this error; reading then resumes by itself.";
            faults.of_child = Some(self.raise(&why, remedy));
            self.sleep(pause);
        }
    }

    /// Reads until the gateway stops or an error occurs.
    fn read(&self, labels: &mut EntryLabels, faults: &mut Faults) -> Result<(), String> {
        let own_boot = telemetry::clock::boot_id().map_err(|error| format!("the boot's ID is unknown: {error}"))?;
        let own_boot = own_boot.replace('-', "");
        let mut others = OtherBoots::new(&self.journalctl, &own_boot)?;
        let boots = self.journalctl.boots()?;
        self.positions.begin(&self.journalctl, &boots, &own_boot)?;
        self.positions.forget_absent(&boots);

        let mut unfinished = Unfinished { have_ended: others.have_ended(), ..Unfinished::default() };
        self.read_to_ends(&boots, &own_boot, &mut unfinished, labels);

        let began = Instant::now();
        let should_follow = true;
        let mut own = Reading::start(self, &own_boot, should_follow)?;
        while !self.stop.is_cancelled() {
            own.step(labels)?;
            if own.has_ended() {
                return Err("journalctl has exited".to_owned());
            }
            self.update_faults(faults, began);

            if others.is_due() {
                let mut boots = others.changed(&self.journalctl)?;
                boots.extend(unfinished.open.keys().chain(unfinished.failed.keys()).cloned());
                let with_entries = self.read_to_ends(&boots, &own_boot, &mut unfinished, labels);
                others.pause(&boots, &with_entries);
            }
        }
        Ok(())
    }

    /// Stores the unread entries of all `boots` but the own one, and returns the boots that had some. A boot
    /// that cannot be read, as in a file that a power cut has damaged, does not delay the others.
    fn read_to_ends<'b>(
        &self,
        boots: &'b [String],
        own_boot: &str,
        unfinished: &mut Unfinished,
        labels: &mut EntryLabels,
    ) -> Vec<&'b String> {
        let mut errors = BTreeMap::new();
        let mut unread = Vec::new();
        for boot in BTreeSet::from_iter(boots) {
            if boot == own_boot || self.stop.is_cancelled() {
                continue;
            }
            match self.first_unread_time(boot) {
                Ok(Some(time)) => unread.push((time, boot)),
                Ok(None) => _ = unfinished.open.remove(boot),
                Err(why) => _ = errors.insert(boot, why),
            }
        }

        // Backends may refuse a line that is much older than one that they already have.
        unread.sort();
        let mut with_entries = Vec::new();
        for (_, boot) in unread {
            match self.read_to_end(boot, unfinished, labels) {
                Ok(()) => with_entries.push(boot),
                Err(why) => _ = errors.insert(boot, why),
            }
        }

        unfinished.failed.retain(|boot, _| errors.contains_key(boot));
        for (boot, why) in errors {
            if unfinished.failed.contains_key(boot) || self.stop.is_cancelled() {
                continue;
            }
            let path = &self.journalctl.path;
            tracing::warn!(source = path, boot, "cannot read a boot of the journal; will retry: {why}");
            let text = format!("the boot {boot} is not read to its end: {why}");
            let remedy =
                "Find the damaged file with `journalctl --verify`, and move it out of the journal's directory.";
            let finding =
                Finding::new(Kind::JournalUnreadable, path, text, remedy).caused_by(format!("boots of {path}"));
            unfinished.failed.insert(boot.clone(), self.telemetry.problems().raise(finding.after(WORKS_AFTER)));
        }
        with_entries
    }

    fn first_unread_time(&self, boot: &str) -> Result<Option<u64>, String> {
        let position = self.positions.of(boot);
        let mut unread = Unread::new(position.clone());
        let mut first = None;
        self.journalctl.visit_cursors(Some(boot), position.range(), |cursor| {
            if cursor::boot(cursor) == boot && unread.has(cursor) {
                first = Some(cursor::time(cursor).unwrap_or(0));
            }
            first.is_none()
        })?;
        Ok(first)
    }

    fn read_to_end(&self, boot: &str, unfinished: &mut Unfinished, labels: &mut EntryLabels) -> Result<(), String> {
        let should_follow = false;
        let mut reading = Reading::start(self, boot, should_follow)?;
        while !reading.has_ended() {
            if self.stop.is_cancelled() {
                return Ok(());
            }
            reading.step(labels)?;
        }

        let earlier = unfinished.open.remove(boot).filter(|record| record.cursor == reading.last_cursor);
        if !reading.has_open_record() {
            return Ok(());
        }
        let record = earlier.unwrap_or_else(|| OpenRecord {
            cursor: reading.last_cursor.clone(),
            complete_at: Instant::now() + Duration::from_nanos(multiline::wait_ns(self.multiline.as_ref())),
        });
        if unfinished.have_ended || Instant::now() >= record.complete_at {
            return reading.complete();
        }
        unfinished.open.insert(boot.to_owned(), record);
        Ok(())
    }

    fn raise(&self, why: &str, remedy: &str) -> Raised {
        let path = &self.journalctl.path;
        let finding = Finding::new(Kind::JournalUnreadable, path, format!("it is not read: {why}"), remedy);
        self.telemetry.problems().raise(finding.after(WORKS_AFTER).asked_by(path))
    }

    /// Updates the faults while a journalctl runs, which has started at `began`.
    fn update_faults(&self, faults: &mut Faults, began: Instant) {
        let now = Instant::now();
        if faults.of_child.is_some() && now.duration_since(began) >= WORKS_AFTER {
            faults.of_child = None;
        }
        if faults.access_checked_at.is_none_or(|at| now.duration_since(at) >= ACCESS_CHECK_INTERVAL) {
            faults.access_checked_at = Some(now);
            let error = access::check(&self.journalctl.journal).err();
            faults.of_access = error.map(|error| self.raise(&error.to_string(), error.remedy()));
        }
    }

    /// Sleeps for `how_long`, or until the stop signal.
    pub(super) fn sleep(&self, how_long: Duration) {
        let stopped = async { tokio::time::timeout(how_long, self.stop.cancelled()).await };
        let _ = self.positions.runtime.block_on(stopped);
    }
}
