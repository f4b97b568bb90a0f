//! Joins the entries of the journal that are lines of one record, because the journal splits a service's output.
//!
//! A joined entry has the cursor of its last line. The open entry is in no batch, so it is read again after a restart.
//! Limitation: lines are joined only if no entry of another process stands between them.

use super::entry::Entry;
use logs::multiline::{Joiner, Multiline};
use process::stream::PART;
use std::time::Duration;

pub(super) struct EntryJoiner<'a> {
    multiline: Option<&'a Multiline>,
    joiner: Joiner,
    open: Option<Entry>,
    /// The number of lines in the open entry, and the number of parts of its record before it.
    lines: usize,
    parts: usize,
}

impl<'a> EntryJoiner<'a> {
    pub(super) fn new(multiline: Option<&'a Multiline>) -> EntryJoiner<'a> {
        EntryJoiner { multiline, joiner: Joiner::default(), open: None, lines: 0, parts: 0 }
    }

    /// Adds an entry, and appends those that are complete to `batch`.
    pub(super) fn add(&mut self, entry: Entry, batch: &mut Vec<Entry>) {
        let Some(Multiline { rule, max_lines, max_bytes, .. }) = self.multiline else { return batch.push(entry) };
        let line = entry.message.as_bytes();
        let open = self.open.as_mut().filter(|open| open.has_writer_of(&entry));
        match open.filter(|open| self.joiner.continues(rule, open.message.as_bytes(), line)) {
            Some(open) if self.lines < *max_lines && open.message.len() + line.len() < *max_bytes => {
                open.message.extend(["\n", &entry.message]);
                open.cursor = entry.cursor;
                self.lines += 1;
            }
            continued => {
                let is_part = continued.is_some();
                self.close(is_part, batch);
                if is_part {
                    self.joiner.begin_part();
                }
                let is_whole = !is_part && self.joiner.begin(rule, line);
                self.open = Some(entry);
                self.lines = 1;
                if is_whole {
                    self.close(false, batch);
                }
            }
        }
    }

    /// Completes the open entry if the journal has been quiet for long enough.
    pub(super) fn expire(&mut self, quiet_for: Duration, batch: &mut Vec<Entry>) {
        if self.multiline.is_some_and(|multiline| quiet_for >= multiline.wait) {
            self.close(false, batch);
        }
    }

    fn close(&mut self, is_continued: bool, batch: &mut Vec<Entry>) {
        let Some(mut entry) = self.open.take() else { return };
        if is_continued || self.parts > 0 {
            entry.attributes.push((PART, (self.parts + 1).to_string()));
        }
        self.parts = if is_continued { self.parts + 1 } else { 0 };
        batch.push(entry);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::journal::entry::tests::parse;
    use logs::multiline::Rule;

    #[test]
    fn consecutive_lines_of_one_process_are_joined_and_the_open_entry_stays_out_of_the_batch() {
        let multiline = Multiline { rule: Rule::Auto, wait: Duration::from_secs(3), max_lines: 2, max_bytes: 1000 };
        let mut joiner = EntryJoiner::new(Some(&multiline));
        let mut batch = Vec::new();
        let lines = [(1, "ERROR a"), (1, "\tat b"), (1, "\tat c"), (2, "\tat d"), (2, "INFO e")];
        for (cursor, (pid, line)) in lines.into_iter().enumerate() {
            let text = format!("__CURSOR={cursor}\n__REALTIME_TIMESTAMP=1\nMESSAGE={line}\n_PID={pid}\n\n");
            joiner.add(parse(text.as_bytes()).expect("the entry is valid"), &mut batch);
        }
        joiner.expire(Duration::from_secs(2), &mut batch);
        assert_eq!(batch.len(), 3);
        joiner.expire(Duration::from_secs(3), &mut batch);
        let shown = |entry: &Entry| {
            let part = entry.attributes.iter().find(|(name, _)| *name == PART).map_or("-", |(_, part)| part);
            format!("{} {part} {}", entry.cursor, entry.message)
        };
        let expected = ["1 1 ERROR a\n\tat b", "2 2 \tat c", "3 - \tat d", "4 - INFO e"];
        assert_eq!(batch.iter().map(shown).collect::<Vec<_>>(), expected);
    }
}
