//! The records that a preview shows.

use crate::value::head;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;

const EXAMPLES_MAX: usize = 3;
const SHOWN_BYTES_MAX: usize = 400;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Example {
    /// The line, or the name of the span or the metric.
    pub text: String,
    pub level: String,
    pub namespace: String,
    pub service: String,
    pub attributes: Vec<(String, String)>,
}

impl Example {
    pub(super) fn shown(&self) -> String {
        let attributes: Vec<String> = self.attributes.iter().map(|(name, value)| format!("{name}={value:?}")).collect();
        let text = head(&self.text, SHOWN_BYTES_MAX);
        if attributes.is_empty() { text.to_owned() } else { format!("{text} {{{}}}", attributes.join(", ")) }
    }
}

/// A record that a destination gets.
pub(super) struct Sent {
    pub(super) example: Example,
    /// It stays the same when a stage changes the record.
    pub(super) identity: u64,
    pub(super) is_error: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Examples {
    /// Records before and after the change.
    pub(super) changed: Vec<[Option<Example>; 2]>,
    /// The errors that would no longer be sent.
    pub(super) errors: Vec<Example>,
}

fn push_new<T: PartialEq>(list: &mut Vec<T>, items: impl IntoIterator<Item = T>) {
    for item in items {
        if list.len() < EXAMPLES_MAX && !list.contains(&item) {
            list.push(item);
        }
    }
}

/// Returns the records of `these` that `others` lack.
fn only_in<'a>(these: &'a [Sent], others: &[Sent]) -> Vec<&'a Sent> {
    let key = |sent: &Sent| format!("{:?}", sent.example);
    let mut counts: HashMap<String, usize> = HashMap::new();
    for sent in others {
        *counts.entry(key(sent)).or_default() += 1;
    }
    let mut is_matched =
        |sent: &&Sent| counts.get_mut(&key(sent)).filter(|left| **left > 0).map(|left| *left -= 1).is_some();
    these.iter().filter(|sent| !is_matched(sent)).collect()
}

impl Examples {
    pub(super) fn wants_more(&self, loses_errors: bool) -> bool {
        self.changed.len() < EXAMPLES_MAX || loses_errors && self.errors.len() < EXAMPLES_MAX
    }

    /// Takes examples from the records of one frame before and after the change.
    pub(super) fn add(&mut self, before: &[Sent], after: &[Sent]) {
        let mut gone = only_in(before, after);
        let mut new = only_in(after, before);
        let example = |sent: &&Sent| Some(sent.example.clone());
        if gone.len() == new.len() {
            return push_new(&mut self.changed, gone.iter().zip(&new).map(|(old, new)| [example(old), example(new)]));
        }

        let mut by_identity: HashMap<u64, Vec<&Sent>> = HashMap::new();
        for sent in new.drain(..).rev() {
            by_identity.entry(sent.identity).or_default().push(sent);
        }
        let mut pairs = Vec::new();
        gone.retain(|old| {
            let Some(new) = by_identity.get_mut(&old.identity).and_then(Vec::pop) else { return true };
            pairs.push((*old, new));
            false
        });
        new.extend(by_identity.into_values().flatten());

        push_new(&mut self.changed, pairs.iter().map(|(old, new)| [example(old), example(new)]).take(1));
        push_new(&mut self.changed, gone.iter().map(|old| [example(old), None]).take(EXAMPLES_MAX));
        push_new(&mut self.changed, new.iter().map(|new| [None, example(new)]).take(EXAMPLES_MAX));
        push_new(&mut self.errors, gone.iter().filter(|sent| sent.is_error).filter_map(example));
    }

    /// Adds a series that a stage has made, which is shown whatever else is.
    pub(super) fn add_made(&mut self, made: Example) {
        if self.changed.iter().all(|[before, _]| before.is_some()) {
            self.changed.truncate(EXAMPLES_MAX - 1);
            self.changed.push([None, Some(made)]);
        }
    }

    pub(super) fn merge(&mut self, other: Examples) {
        push_new(&mut self.changed, other.changed);
        push_new(&mut self.errors, other.errors);
    }
}
