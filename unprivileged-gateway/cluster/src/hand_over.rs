//! The state machines of a hand-over and of a return after an interrupted one. The caller does the I/O.
//!
//! [`Leaving`] tries members in turn, and waits a little for one that already has a part. Invariant: a successor is recorded in the
//! [`Note`] before it gets data. [`Returning`] queries those successors and removes the note once the cursors are corrected.
//! Limitation: if a successor is gone by then, the last records that it took are delivered twice.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::Duration;

use crate::ring::Name;

/// How long a member that has got a part is waited for before another one gets the same.
pub const LOYAL: Duration = Duration::from_secs(5);
/// Pause before somebody who could not be reached, or could take no more, is asked again.
pub const AGAIN: Duration = Duration::from_secs(1);
/// How long after its time a member may still look for somebody whom it can tell what stays.
const TELL: Duration = Duration::from_secs(3);
/// Members on a note; the newest stay.
pub const NOTED_MAX: usize = 16;

/// Another member that may take over.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heir {
    pub name: Name,
    /// Its entrance for members that leave.
    pub at: SocketAddr,
    /// It is about to leave too: better than nobody, and asked once.
    pub goes_too: bool,
}

/// How an attempt to hand over has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Gave {
    All,
    /// It has said that it takes no more for now; what it has signed for is all that it has.
    Refused,
    /// The connection has ended: it may have more than it could sign for.
    Broken,
}

/// What a member that leaves does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Meet this one; then [`Leaving::met`].
    Meet(Heir),
    /// Have the note on the disk; then [`Leaving::noted`].
    Note(Note),
    /// Cross off what it says it has got before, and hand over until nothing waits; then [`Leaving::gave`].
    Give,
    /// Nobody is there now.
    Wait(Duration),
    /// Say goodbye to whoever was met last, and end. `rest`: something stays, and he is told how much.
    End { rest: bool },
}

struct Asked {
    heir: Heir,
    /// None: never again.
    again_at: Option<Duration>,
    /// It may have more than it could sign for, since then.
    knows: Option<Duration>,
    /// It was there when it was asked last.
    there: bool,
    /// It was asked only to be told what stays.
    told: bool,
}

/// A member that leaves.
pub struct Leaving {
    all: Vec<Asked>,
    until: Duration,
    note: Note,
    /// Whoever is connected, and whether he stands on the note.
    with: Option<(usize, bool)>,
    /// Nothing survives on this disk, so that no note is worth stopping for.
    ephemeral: bool,
    given: bool,
}

impl Leaving {
    /// `heirs`: the best first. `note`: as it lies on the disk. All times are on one clock.
    pub fn new(heirs: Vec<Heir>, note: Note, ephemeral: bool, until: Duration) -> Leaving {
        let (now, later): (Vec<Heir>, Vec<Heir>) = heirs.into_iter().partition(|heir| !heir.goes_too);
        let asked = |heir| Asked { heir, again_at: Some(Duration::ZERO), knows: None, there: false, told: false };
        Leaving {
            all: now.into_iter().chain(later).map(asked).collect(),
            until,
            note,
            with: None,
            ephemeral,
            given: false,
        }
    }

    /// Whether somebody may have more than he could sign for: then the note stays, whatever is on the disk beside it.
    pub fn is_unsure(&self) -> bool {
        let interrupted = !self.given && self.with.is_some_and(|(_, noted)| noted);
        interrupted || self.all.iter().any(|one| one.knows.is_some())
    }

    /// `waits`: whether anything is left to hand over.
    pub fn step(&mut self, now: Duration, waits: bool) -> Step {
        if !waits {
            return Step::End { rest: false };
        }
        if self.given || now >= self.until {
            return self.tell(now);
        }
        if let Some((at, noted)) = self.with {
            if noted {
                // It has just said what it has.
                self.all[at].knows = None;
                return Step::Give;
            }
            // First the note: a crash from here on must not make anything go out twice.
            let Heir { name, at, .. } = &self.all[at].heir;
            self.note.add(name, *at);
            return Step::Note(self.note.clone());
        }
        let loyal = |one: &Asked| one.knows.is_some_and(|since| now < since + LOYAL);
        let waited_for = self.all.iter().position(|one| one.again_at.is_some() && loyal(one));
        let soonest = || {
            let all = self.all.iter().enumerate().filter_map(|(at, one)| Some((one.again_at?, at)));
            all.min().map(|(_, at)| at)
        };
        let Some((at, again_at)) = waited_for.or_else(soonest).and_then(|at| Some((at, self.all[at].again_at?))) else {
            return self.tell(now);
        };
        if again_at > now {
            return Step::Wait((again_at - now).min(self.until - now));
        }
        self.with = Some((at, false));
        Step::Meet(self.all[at].heir.clone())
    }

    /// Something stays, and somebody should know.
    fn tell(&mut self, now: Duration) -> Step {
        let who = |there| self.all.iter().position(|one| !one.told && one.there == there);
        // Whoever does not answer costs all the time that there is.
        let next = who(true).or_else(|| who(false)).filter(|_| self.with.is_none() && now < self.until + TELL);
        if let Some(at) = next {
            self.all[at].told = true;
            self.with = Some((at, false));
            return Step::Meet(self.all[at].heir.clone());
        }
        Step::End { rest: true }
    }

    /// `false`: it could not be reached, or let nobody in.
    pub fn met(&mut self, now: Duration, there: bool) {
        if let Some((at, _)) = self.with {
            self.all[at].there = there;
        }
        if !there {
            self.part(now, false);
        }
    }

    /// `false`: the disk took no note.
    pub fn noted(&mut self, now: Duration, written: bool) {
        match &mut self.with {
            Some((_, noted)) if written || self.ephemeral => *noted = true,
            // What stays is sent by whoever starts here again; what was given without a note would be sent twice.
            _ => self.part(now, false),
        }
    }

    /// Not to be said when the time was over before the other side had an answer: then it is still there.
    pub fn gave(&mut self, now: Duration, how: Gave) {
        match how {
            Gave::All => self.given = true,
            Gave::Refused => self.part(now, false),
            Gave::Broken => self.part(now, true),
        }
    }

    fn part(&mut self, now: Duration, knows: bool) {
        let Some(one) = self.with.take().and_then(|(at, _)| self.all.get_mut(at)) else { return };
        one.again_at = (!one.heir.goes_too).then_some(now + AGAIN);
        if knows {
            // At once: connections break for small reasons.
            one.again_at = one.again_at.map(|_| now);
            (one.knows, one.there) = (Some(now), false);
        }
    }
}

/// Who was given something, as it lies on the disk: an address and a name a line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Note(Vec<(SocketAddr, String)>);

impl Note {
    /// Lines that say nothing are passed over.
    pub fn read(text: &str) -> Note {
        let line = |line: &str| {
            let (at, name) = line.split_once(' ').unwrap_or((line, ""));
            Some((at.parse().ok()?, name.to_owned()))
        };
        let mut note = Note::default();
        text.lines().filter_map(line).for_each(|(at, name)| note.add(&name, at));
        note
    }

    pub fn text(&self) -> String {
        self.0.iter().map(|(at, name)| format!("{at} {name}\n")).collect()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn add(&mut self, name: &str, at: SocketAddr) {
        self.0.retain(|(known, _)| *known != at);
        self.0.push((at, name.to_owned()));
        self.0.drain(..self.0.len().saturating_sub(NOTED_MAX));
    }
}

/// What a member does after a start, before it sends anything.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Back {
    /// Ask this one what it has, and cross that off; then [`Returning::step`].
    Ask { name: String, at: SocketAddr },
    /// Have the cursors on the disk; then [`Returning::kept`].
    Keep,
    /// Take the note down.
    Forget,
    /// Begin to send.
    Begin,
}

/// A member that comes back to its disk.
pub struct Returning {
    ask: VecDeque<(SocketAddr, String)>,
    kept: Option<bool>,
    ended: bool,
}

impl Returning {
    pub fn new(note: Note) -> Returning {
        let ended = note.is_empty();
        // Whoever was asked last has most.
        Returning { ask: note.0.into_iter().rev().collect(), kept: None, ended }
    }

    pub fn step(&mut self) -> Back {
        if self.ended {
            return Back::Begin;
        }
        if let Some((at, name)) = self.ask.pop_front() {
            return Back::Ask { name, at };
        }
        match self.kept {
            None => Back::Keep,
            Some(true) => {
                self.ended = true;
                Back::Forget
            }
            // What was crossed off is known in memory only: the next start must ask again.
            Some(false) => Back::Begin,
        }
    }

    /// Whether the cursors are on the disk.
    pub fn kept(&mut self, kept: bool) {
        self.kept = Some(kept);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn heirs(names: &[&str]) -> Vec<Heir> {
        let heir = |(port, name): (u16, &&str)| Heir {
            name: (*name).into(),
            at: SocketAddr::from(([127, 0, 0, 1], port)),
            goes_too: name.starts_with("goes"),
        };
        (1..).zip(names).map(heir).collect()
    }

    fn leaving(names: &[&str]) -> Leaving {
        Leaving::new(heirs(names), Note::default(), false, 25 * SECOND)
    }

    /// Whom it means to meet.
    fn meets(leaving: &mut Leaving, now: Duration) -> Option<String> {
        match leaving.step(now, true) {
            Step::Meet(heir) => Some(heir.name.to_string()),
            _ => None,
        }
    }

    #[test]
    fn the_note_comes_before_the_first_thing_and_whoever_has_a_part_is_waited_for() {
        let mut leaving = leaving(&["goes-too", "a", "b"]);
        assert_eq!(meets(&mut leaving, SECOND).as_deref(), Some("a"), "who stays comes first");
        leaving.met(SECOND, true);
        let Step::Note(note) = leaving.step(SECOND, true) else { panic!("no note") };
        assert_eq!(note.text(), "127.0.0.1:2 a\n");
        leaving.noted(SECOND, true);
        assert_eq!(leaving.step(SECOND, true), Step::Give);
        leaving.gave(2 * SECOND, Gave::Broken);
        assert_eq!(meets(&mut leaving, 2 * SECOND).as_deref(), Some("a"), "at once");
        leaving.met(2 * SECOND, false);
        assert_eq!(leaving.step(2 * SECOND, true), Step::Wait(AGAIN), "nobody else gets the same");
        assert_eq!(meets(&mut leaving, 3 * SECOND).as_deref(), Some("a"));
        leaving.met(6 * SECOND, false);
        assert_eq!(meets(&mut leaving, 7 * SECOND).as_deref(), Some("b"), "but not for ever");
        leaving.met(7 * SECOND, false);
        assert_eq!(meets(&mut leaving, 7 * SECOND).as_deref(), Some("goes-too"));
        leaving.met(7 * SECOND, false);
        assert_eq!(meets(&mut leaving, 8 * SECOND).as_deref(), Some("a"), "in turn, as long as there is time");
        leaving.met(8 * SECOND, false);
        assert_eq!(leaving.step(9 * SECOND, false), Step::End { rest: false });
        assert_eq!(meets(&mut leaving, 25 * SECOND).as_deref(), Some("a"), "somebody should know what stays");
        leaving.met(26 * SECOND, false);
        assert_eq!(meets(&mut leaving, 26 * SECOND).as_deref(), Some("b"));
        leaving.met(26 * SECOND, true);
        assert_eq!(leaving.step(26 * SECOND, true), Step::End { rest: true });
        assert!(leaving.is_unsure(), "nobody knows how much `a` has");
    }

    #[test]
    fn without_a_note_only_a_disk_that_ends_gives_anything_away() {
        for (ephemeral, then) in [(true, Step::Give), (false, Step::Wait(AGAIN))] {
            let mut leaving = Leaving::new(heirs(&["a"]), Note::default(), ephemeral, 25 * SECOND);
            assert!(meets(&mut leaving, SECOND).is_some());
            leaving.met(SECOND, true);
            leaving.noted(SECOND, false);
            assert_eq!(leaving.step(SECOND, true), then);
        }
        assert_eq!(
            Leaving::new(Vec::new(), Note::default(), true, SECOND).step(Duration::ZERO, true),
            Step::End { rest: true }
        );
    }

    #[test]
    fn a_note_is_short_reads_back_and_goes_when_the_cursors_are_safe() {
        let mut note = Note::read("nonsense\n127.0.0.1:1\n[::1]:2 b\n127.0.0.1:1 a\n");
        assert_eq!(note.text(), "[::1]:2 b\n127.0.0.1:1 a\n");
        for port in 100..200 {
            note.add("x", SocketAddr::from(([10, 0, 0, 1], port)));
        }
        assert_eq!((note.0.len(), Note::read(&note.text())), (NOTED_MAX, note));
        for (kept, then) in [(true, [Back::Forget, Back::Begin]), (false, [Back::Begin, Back::Begin])] {
            let mut returning = Returning::new(Note::read("127.0.0.1:1 a\n127.0.0.1:2 b\n"));
            let asked = [returning.step(), returning.step()].map(|back| match back {
                Back::Ask { name, .. } => name,
                other => panic!("{other:?}"),
            });
            assert_eq!((asked, returning.step()), (["b".to_owned(), "a".to_owned()], Back::Keep));
            returning.kept(kept);
            assert_eq!([returning.step(), returning.step()], then);
        }
        assert_eq!(Returning::new(Note::default()).step(), Back::Begin);
    }
}
