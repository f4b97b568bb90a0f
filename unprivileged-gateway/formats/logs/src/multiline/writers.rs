//! Joins the lines of a source in which many programs write, such as the journal or syslog.
//!
//! Each writer has an open record of its own. Records leave in the order of their first lines, and only up to a
//! *boundary*: a line before which every record is complete. A source that stores its position with the records can
//! therefore resume at a boundary without splitting or repeating one.
//!
//! Limits: a record is completed when it has waited too long, and all are when [`HELD_BYTES_MAX`] bytes are held.

use super::{Joiner, Multiline, Rule};
use std::collections::{HashMap, VecDeque};
use std::hash::Hash;

const HELD_BYTES_MAX: usize = 4 << 20;
/// The estimated memory of a line without its text.
const LINE_OVERHEAD_BYTES: usize = 512;
/// The pieces of a line wait for this long without `multiline`.
const PIECE_WAIT_NS: u64 = 3_000_000_000;
/// Everything is completed if there was no boundary for this many times `wait`.
const WAITS_MAX: u64 = 10;

/// A line with everything else that its source knows of it.
pub trait Joinable {
    fn text(&mut self) -> &mut Vec<u8>;

    /// Returns the time at which it was written, in nanoseconds.
    fn written_at(&self) -> u64;

    /// Whether its text is only a piece of a line, which the writer's next one continues.
    fn is_piece(&self) -> bool;

    /// Notes that it is the part with this number, from 1, of a record that exceeds a limit.
    fn mark_part(&mut self, number: usize);
}

/// One line that was added. Its record is `None` if it has been appended to an earlier one.
struct Slot<T, P> {
    record: Option<T>,
    position: P,
    /// The number of the last line of the record, or `u64::MAX` while it is open.
    last: u64,
    bytes: usize,
    added_at: u64,
}

/// A record or a line that is not complete.
#[derive(Clone, Copy)]
struct Open {
    first: u64,
    last: u64,
}

struct Writer<T> {
    joiner: Joiner,
    record: Option<Open>,
    pieces: Option<Open>,
    /// The first line of the traceback in the record, in case that is taken back.
    traceback: Option<Appended<T>>,
    /// The number of lines in the open record, and the number of parts before it.
    lines: usize,
    parts: usize,
    written_at: u64,
    /// The clock at which its record is complete.
    due_at: u64,
    is_auto: bool,
}

struct Appended<T> {
    line: T,
    place: Open,
    /// The last line of the record before this one.
    previous: u64,
    /// The size of the record before this line.
    bytes_before: usize,
    lines_before: usize,
}

/// `K` identifies a writer, and `P` is the position in the source after a line.
pub struct Writers<K, T, P> {
    writers: HashMap<K, Writer<T>>,
    lines: Lines<T, P>,
    /// No writer is due before this clock.
    next_due: u64,
    /// The records before the last boundary, and the position of that if it has not been taken.
    ready: Vec<T>,
    position: Option<P>,
}

struct Lines<T, P> {
    slots: VecDeque<Slot<T, P>>,
    /// The number of the first slot.
    first: u64,
    bytes: usize,
    /// The number of slots that have been searched for a boundary, and the last line of their records.
    searched: usize,
    reach: u64,
    can_resume: bool,
}

impl<K: Hash + Eq, T: Joinable, P> Writers<K, T, P> {
    /// A source that cannot resume has no need for boundaries, so each record leaves as soon as the earlier ones have.
    pub fn new(can_resume: bool) -> Self {
        let lines = Lines { slots: VecDeque::new(), first: 0, bytes: 0, searched: 0, reach: 0, can_resume };
        Writers { writers: HashMap::new(), lines, next_due: u64::MAX, ready: Vec::new(), position: None }
    }

    pub fn is_empty(&self) -> bool {
        self.lines.slots.is_empty() && self.ready.is_empty()
    }

    /// Adds a line. `clock` is in nanoseconds, and should stand still while further lines could not arrive.
    pub fn add(
        &mut self,
        key: impl FnOnce(&T) -> K,
        mut line: T,
        position: P,
        multiline: Option<&Multiline>,
        clock: u64,
    ) {
        let number = self.lines.first + self.lines.slots.len() as u64;
        let key = (multiline.is_some() || line.is_piece() || !self.writers.is_empty()).then(|| key(&line));
        let is_piece = line.is_piece();
        let written_at = line.written_at();
        let bytes = line.text().len() + LINE_OVERHEAD_BYTES;
        self.lines.bytes += bytes;
        self.lines.slots.push_back(Slot { record: Some(line), position, last: number, bytes, added_at: clock });
        let Some(key) = key.filter(|key| multiline.is_some() || is_piece || self.writers.contains_key(key)) else {
            return self.limit(multiline, clock);
        };
        let writer = self.writers.entry(key).or_insert_with(Writer::new);
        let mut whole = Open { first: number, last: number };
        if let Some(pieces) = writer.pieces.take() {
            self.lines.append(pieces.first, number);
            whole.first = pieces.first;
        }
        if is_piece {
            self.lines.slot(whole.first).last = u64::MAX;
            writer.pieces = Some(whole);
        } else {
            writer.add_line(&mut self.lines, whole, multiline, written_at.saturating_sub(writer.written_at));
            writer.written_at = written_at;
        }
        writer.due_at = clock.saturating_add(wait_ns(multiline));
        self.next_due = self.next_due.min(writer.due_at);
        self.limit(multiline, clock);
    }

    fn limit(&mut self, multiline: Option<&Multiline>, clock: u64) {
        self.advance();
        let held_for = self.lines.slots.front().map_or(0, |oldest| clock.saturating_sub(oldest.added_at));
        if self.lines.bytes > HELD_BYTES_MAX || held_for > wait_ns(multiline).saturating_mul(WAITS_MAX) {
            // Those that hold the boundary back may be few, so the others stay open if completing those is enough.
            let half = self.lines.first + self.lines.slots.len() as u64 / 2;
            self.complete(|writer| writer.record.or(writer.pieces).is_none_or(|open| open.first <= half));
            if self.lines.boundary().is_none() {
                self.flush();
            }
            self.advance();
        }
    }

    /// Completes the records that no line has followed for their `wait`.
    pub fn expire(&mut self, clock: u64) {
        if clock >= self.next_due {
            self.complete(|writer| writer.due_at <= clock);
        }
    }

    pub fn flush(&mut self) {
        self.complete(|_| true);
    }

    fn complete(&mut self, is_chosen: impl Fn(&Writer<T>) -> bool) {
        self.writers.retain(|_, writer| {
            let is_kept = !is_chosen(writer);
            if !is_kept {
                writer.close(&mut self.lines, false);
                if let Some(pieces) = writer.pieces {
                    self.lines.slot(pieces.first).last = pieces.last;
                }
            }
            is_kept
        });
        self.next_due = self.writers.values().map(|writer| writer.due_at).min().unwrap_or(u64::MAX);
    }

    /// Moves the records before the last boundary to `out`, and returns the position of that if it has moved.
    pub fn take(&mut self, out: &mut Vec<T>) -> Option<P> {
        self.advance();
        out.append(&mut self.ready);
        self.position.take()
    }

    fn advance(&mut self) {
        while let Some(count) = self.lines.boundary() {
            for slot in self.lines.slots.drain(..count) {
                self.lines.bytes -= slot.bytes;
                self.ready.extend(slot.record);
                self.position = Some(slot.position);
            }
            self.lines.first += count as u64;
            self.lines.searched = 0;
        }
    }
}

/// Returns how long an open record waits for its next line.
pub fn wait_ns(multiline: Option<&Multiline>) -> u64 {
    multiline.map_or(PIECE_WAIT_NS, |multiline| multiline.wait.as_nanos() as u64)
}

impl<T: Joinable> Writer<T> {
    fn new() -> Writer<T> {
        let joiner = Joiner::default();
        Writer {
            joiner,
            record: None,
            pieces: None,
            traceback: None,
            lines: 0,
            parts: 0,
            written_at: 0,
            due_at: 0,
            is_auto: false,
        }
    }

    fn split_before_traceback<P>(&mut self, lines: &mut Lines<T, P>) {
        let (Some(open), Some(traceback)) = (self.record, self.traceback.take()) else { return };
        let Appended { mut line, place, previous, bytes_before, lines_before } = traceback;
        *line.text() = lines.text(open.first).split_off(bytes_before);
        self.record = Some(Open { last: previous, ..open });
        self.close(lines, false);
        let slot = lines.slot(place.first);
        slot.record = Some(line);
        slot.last = u64::MAX;
        self.record = Some(Open { first: place.first, last: open.last });
        self.lines -= lines_before;
    }

    fn add_line<P>(&mut self, lines: &mut Lines<T, P>, line: Open, multiline: Option<&Multiline>, gap_ns: u64) {
        lines.slot(line.first).last = line.last;
        let Some(Multiline { rule, max_lines, max_bytes, .. }) = multiline else { return self.close(lines, false) };
        let text = std::mem::take(lines.text(line.first));
        // Podman leaves the line feed in each message.
        let plain = text.strip_suffix(b"\n").unwrap_or(&text);
        if self.joiner.takes_back_traceback(plain) {
            self.split_before_traceback(lines);
        }
        let open = self.record.filter(|open| self.joiner.continues(rule, lines.text(open.first), plain, gap_ns));
        let fits =
            open.filter(|open| self.lines < *max_lines && lines.text(open.first).len() + plain.len() < *max_bytes);
        if let Some(open) = fits {
            let record = lines.text(open.first);
            record.truncate(record.len() - usize::from(self.lines == 1 && record.ends_with(b"\n")));
            record.push(b'\n');
            let bytes_before = record.len();
            record.extend_from_slice(plain);
            if let Some(appended) = lines.slot(line.first).record.take().filter(|_| self.joiner.has_new_traceback()) {
                let lines_before = self.lines;
                self.traceback =
                    Some(Appended { line: appended, place: line, previous: open.last, bytes_before, lines_before });
            }
            self.record = Some(Open { last: line.last, ..open });
            self.lines += 1;
            if self.joiner.has_ended() {
                self.close(lines, false);
            }
            return;
        }
        self.close(lines, open.is_some());
        if open.is_some() {
            self.joiner.begin_part();
        }
        if open.is_some() || !self.joiner.begin(rule, plain) {
            lines.slot(line.first).last = u64::MAX;
            self.record = Some(line);
            self.lines = 1;
            self.is_auto = matches!(rule, Rule::Auto);
        }
        *lines.text(line.first) = text;
    }

    fn close<P>(&mut self, lines: &mut Lines<T, P>, is_continued: bool) {
        let Some(open) = self.record.take() else { return };
        self.traceback = None;
        let slot = lines.slot(open.first);
        slot.last = open.last;
        let Some(record) = &mut slot.record else { return };
        if is_continued || self.parts > 0 {
            record.mark_part(self.parts + 1);
        }
        self.parts = if is_continued { self.parts + 1 } else { 0 };
        // `auto` joins empty lines before it knows whether the record continues after them.
        while self.is_auto && self.lines > 1 && !is_continued && record.text().pop_if(|last| *last == b'\n').is_some() {
        }
    }
}

impl<T: Joinable, P> Lines<T, P> {
    fn slot(&mut self, number: u64) -> &mut Slot<T, P> {
        &mut self.slots[(number - self.first) as usize]
    }

    fn text(&mut self, number: u64) -> &mut Vec<u8> {
        self.slot(number).record.as_mut().expect("an open record has not been appended to another").text()
    }

    /// Appends the text of a piece to that of the first piece of its line.
    fn append(&mut self, first: u64, piece: u64) {
        if let Some(mut piece) = self.slot(piece).record.take() {
            self.text(first).append(piece.text());
        }
    }

    /// Returns the number of slots before the first boundary, if there is one.
    fn boundary(&mut self) -> Option<usize> {
        while self.searched == 0 || self.can_resume && self.reach >= self.first + self.searched as u64 {
            let slot = self.slots.get(self.searched).filter(|slot| slot.last != u64::MAX)?;
            self.reach = self.reach.max(slot.last);
            self.searched += 1;
        }
        Some(self.searched)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::time::Duration;

    const SECOND: u64 = 1_000_000_000;
    const ANY_LINE: &str =
        r#"[ab](ERROR x|10:00:00 INFO x|Traceback \(most recent call last\):|  File, in <module>|\tat|\{"a":1\})\+?"#;

    /// The writer is the first character, and `+` at the end marks a piece.
    struct Line(char, Vec<u8>, bool);

    impl Joinable for Line {
        fn text(&mut self) -> &mut Vec<u8> {
            &mut self.1
        }

        fn written_at(&self) -> u64 {
            0
        }

        fn is_piece(&self) -> bool {
            self.2
        }

        fn mark_part(&mut self, number: usize) {
            self.1.extend(format!(" #{number}").bytes());
        }
    }

    fn auto(max_lines: usize) -> Multiline {
        Multiline { rule: Rule::Auto, wait: Duration::from_secs(3), max_lines, max_bytes: 1 << 30 }
    }

    fn add(writers: &mut Writers<char, Line, usize>, text: &str, position: usize, multiline: Option<&Multiline>) {
        let line = Line(text.as_bytes()[0].into(), text[1..].trim_end_matches('+').into(), text.ends_with('+'));
        writers.add(|line| line.0, line, position, multiline, 0);
    }

    fn take(writers: &mut Writers<char, Line, usize>) -> (Vec<String>, Option<usize>) {
        let mut out = Vec::new();
        let position = writers.take(&mut out);
        (out.into_iter().map(|line| format!("{}{}", line.0, String::from_utf8(line.1).unwrap())).collect(), position)
    }

    fn joined<S: AsRef<str>>(lines: &[S], multiline: Option<&Multiline>) -> Vec<String> {
        let mut writers = Writers::new(true);
        for line in lines {
            add(&mut writers, line.as_ref(), 0, multiline);
        }
        writers.flush();
        take(&mut writers).0
    }

    #[test]
    fn each_writer_has_its_own_record_and_its_own_pieces() {
        let lines = ["aERROR x\n", "bGET /+", "a\tat +", "b1", "ay\n", "a\tat z\n", "b\tat w"];
        assert_eq!(joined(&lines, Some(&auto(9))), ["aERROR x\n\tat y\n\tat z", "bGET /1\n\tat w"]);
        assert_eq!(joined(&lines, Some(&auto(2))), ["aERROR x\n\tat y #1", "bGET /1\n\tat w", "a\tat z\n #2"]);
        assert_eq!(joined(&lines, None), ["aERROR x\n", "bGET /1", "a\tat y\n", "a\tat z\n", "b\tat w"]);
    }

    #[test]
    fn an_uncaught_exception_of_python_is_taken_back_from_the_record_before_it() {
        let lines = ["a10:00:00 INFO x", "aTraceback (most recent call last):", "by", "a  File a, in <module>"];
        let trace = "aTraceback (most recent call last):\n  File a, in <module>";
        assert_eq!(joined(&lines, Some(&auto(9))), [lines[0], trace, "by"]);
    }

    #[test]
    fn a_message_that_looks_like_the_start_of_a_traceback_takes_nothing_back() {
        let start = "aTraceback (most recent call last):";
        let lines = ["a10:00:00 INFO x", start, "a  File a, in f", start, "a  File a, in <module>"];
        assert_eq!(joined(&lines, Some(&auto(9))).len(), 1);
    }

    #[test]
    fn a_chain_of_exceptions_is_taken_back_whole_if_its_last_one_was_not_caught() {
        let chain = |outermost| {
            let start = "Traceback (most recent call last):";
            let cause = "The above exception was the direct cause of the following exception:";
            [start, "  File a, in f", "ValueError: x", "", cause, "", start, outermost, "KeyError: y"]
        };
        let records = |chain: [&str; 9]| {
            let lines: Vec<String> = ["10:00:00 INFO x"].iter().chain(&chain).map(|line| format!("a{line}")).collect();
            joined(&lines, Some(&auto(99)))
        };
        let [uncaught, logged] = ["  File a, in <module>", "  File a, in g"].map(chain);
        assert_eq!(records(uncaught), ["a10:00:00 INFO x".to_owned(), format!("a{}", uncaught.join("\n"))]);
        assert_eq!(records(logged), [format!("a10:00:00 INFO x\n{}", logged.join("\n"))]);
    }

    #[test]
    fn an_open_record_holds_back_later_ones_until_it_has_waited_or_too_much_is_held() {
        let mut writers = Writers::new(true);
        add(&mut writers, "aERROR x", 1, Some(&auto(9)));
        add(&mut writers, "b{\"a\":1}", 2, Some(&auto(9)));
        writers.expire(2 * SECOND);
        assert_eq!(take(&mut writers).1, None);
        writers.expire(3 * SECOND);
        assert_eq!(take(&mut writers).1, Some(2));
        let piece = format!("a{}+", "x".repeat(1 << 20));
        for position in 0..4 {
            assert_eq!(take(&mut writers).1, None);
            add(&mut writers, &piece, position, None);
        }
        assert_eq!(take(&mut writers).1, Some(3));
    }

    #[test]
    fn records_that_always_overlap_stay_whole_if_the_source_needs_no_boundaries() {
        let mut writers = Writers::new(false);
        for line in ["aERROR x", "b\tat y", "bERROR x", "a\tat y"].iter().cycle().take(40_000) {
            add(&mut writers, line, 0, Some(&auto(9)));
        }
        writers.flush();
        assert_eq!(take(&mut writers).0.len(), 20_001);
    }

    proptest! {
        #[test]
        #[ignore = "slow"]
        fn resuming_at_any_boundary_gives_the_same_records(
            lines in prop::collection::vec(ANY_LINE, 0..30),
        ) {
            let multiline = auto(99);
            let mut writers = Writers::new(true);
            let mut stored = Vec::new();
            for (index, line) in lines.iter().enumerate() {
                add(&mut writers, line, index + 1, Some(&multiline));
                let (records, position) = take(&mut writers);
                stored.extend(records);
                if let Some(position) = position {
                    let resumed = [stored.clone(), joined(&lines[position..], Some(&multiline))].concat();
                    prop_assert_eq!(resumed, joined(&lines, Some(&multiline)));
                }
            }
        }
    }
}
