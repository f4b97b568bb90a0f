//! Selects the lines near each match for `gateway logs -C`, separately for each file or stream.
//!
//! Limitation: above [`HELD_BYTES_MAX`] of lines that may yet precede a match, all of them are forgotten.

use api::LogLine;
use std::collections::{HashMap, VecDeque};

const HELD_BYTES_MAX: usize = 256 << 20;
/// The estimated size of a line's labels and metadata.
const LINE_OVERHEAD_BYTES: usize = 2048;

pub(super) struct Context<T> {
    lines: usize,
    origins: HashMap<Vec<String>, SourceContext<T>>,
    held_bytes: usize,
    /// The origin of the last line that was selected, unless a line of that origin has been omitted since.
    continued: Option<Vec<String>>,
}

struct SourceContext<T> {
    /// The latest lines that were not selected, each with its size.
    before: VecDeque<(T, usize)>,
    /// The number of lines that still follow the last match.
    after: usize,
}

/// Lines to print. They do not follow the previous ones in their file or stream if `is_apart` is set.
pub(super) struct Selected<T> {
    pub(super) is_apart: bool,
    pub(super) lines: Vec<T>,
}

impl<T> Context<T> {
    pub(super) fn new(lines: usize) -> Context<T> {
        Context { lines, origins: HashMap::new(), held_bytes: 0, continued: None }
    }

    /// Takes the next line with the value that stands for it.
    pub(super) fn add(&mut self, line: &LogLine, value: T) -> Option<Selected<T>> {
        if self.held_bytes > HELD_BYTES_MAX {
            self.origins.retain(|_, origin| origin.after > 0);
            self.held_bytes = 0;
        }
        let key: Vec<String> =
            api::origin(&line.service, &line.labels, &line.metadata).into_iter().map(str::to_owned).collect();
        let origin = self.origins.entry(key.clone()).or_insert(SourceContext { before: VecDeque::new(), after: 0 });
        if line.is_context && origin.after == 0 {
            let bytes = LINE_OVERHEAD_BYTES + line.line.len();
            origin.before.push_back((value, bytes));
            self.held_bytes += bytes;
            if let Some((_, bytes)) =
                origin.before.len().checked_sub(self.lines + 1).and_then(|_| origin.before.pop_front())
            {
                self.held_bytes -= bytes;
                self.continued.take_if(|continued| *continued == key);
            }
            return None;
        }
        origin.after = if line.is_context { origin.after - 1 } else { self.lines };
        self.held_bytes -= origin.before.iter().map(|(_, bytes)| bytes).sum::<usize>();
        let lines = origin.before.drain(..).map(|(value, _)| value).chain([value]).collect();
        let is_apart = self.continued.as_ref() != Some(&key);
        self.continued = Some(key);
        Some(Selected { is_apart, lines })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each word is a line whose first letter is its service. A line with `!` matches.
    fn printed(lines: usize, words: &str) -> String {
        let mut context = Context::new(lines);
        let selected = words.split(' ').filter_map(|word| {
            let line = LogLine { service: word[..1].into(), is_context: !word.ends_with('!'), ..LogLine::default() };
            context.add(&line, word)
        });
        let words = selected.flat_map(|selected| selected.is_apart.then_some("--").into_iter().chain(selected.lines));
        words.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn each_line_near_a_match_of_its_own_origin_is_printed_once() {
        assert_eq!(printed(1, "a1 a2 b1 a3! b2 a4 a5 a6! a7 a8 a9 a10!"), "-- a2 a3! a4 a5 a6! a7 -- a9 a10!");
        assert_eq!(printed(2, "a1! b1 b2! a2 b3"), "-- a1! -- b1 b2! -- a2 -- b3");
        assert_eq!(printed(0, "a1! a2! a3 a4!"), "-- a1! a2! -- a4!");
    }
}
