//! The report of a conversion.
//!
//! Losses come first, each with its line and what to do. Nothing that may be secret is ever quoted.

use crate::source::{Files, Position};
use std::collections::BTreeSet;
use std::fmt::Write;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ItemStatus {
    Lost,
    /// A file that has to be written before the start.
    Secret,
    Changed,
    /// A setting that nothing here needs.
    NotNeeded,
    Unconnected,
    Kept,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Item {
    pub(crate) status: ItemStatus,
    pub(crate) at: Position,
    /// `loki.write.default`.
    pub(crate) part: String,
    pub(crate) what: String,
    /// What to do; may be empty.
    pub(crate) fix: String,
}

#[derive(Debug, Default)]
pub(crate) struct Report {
    items: BTreeSet<Item>,
    /// How many losses were reported.
    pub(crate) losses_reported: usize,
}

impl Report {
    pub(crate) fn add(
        &mut self,
        status: ItemStatus,
        at: Position,
        part: &str,
        what: impl Into<String>,
        fix: impl Into<String>,
    ) {
        self.losses_reported += usize::from(status == ItemStatus::Lost);
        self.items.insert(Item { status, at, part: part.to_owned(), what: what.into(), fix: fix.into() });
    }

    pub(crate) fn of(&self, status: ItemStatus) -> impl Iterator<Item = &Item> {
        self.items.iter().filter(move |item| item.status == status)
    }

    /// One line per loss, for a terminal.
    pub(crate) fn losses(&self, files: &Files) -> Vec<String> {
        let line = |item: &Item| {
            let fix = if item.fix.is_empty() { String::new() } else { format!(" ({})", item.fix) };
            clean(&format!("{}: {}: {}{fix}", files.place(item.at), item.part, item.what))
        };
        self.of(ItemStatus::Lost).map(line).collect()
    }

    pub(crate) fn markdown(&self, files: &Files, title: &str) -> String {
        let sections = [
            (ItemStatus::Lost, "Lost", "Nothing here does this. Read each before you move."),
            (
                ItemStatus::Secret,
                "Files to write",
                "No secret was copied. Write each of these before the start, readable by the gateway alone.",
            ),
            (ItemStatus::Changed, "Changed", "It works, but not in every way as before."),
            (
                ItemStatus::NotNeeded,
                "Not needed",
                "These settings have no counterpart, because nothing is worse without them.",
            ),
            (
                ItemStatus::Unconnected,
                "Not connected",
                "Nothing led here, or nothing led away, so it did nothing. It was left out.",
            ),
            (ItemStatus::Kept, "Kept", ""),
        ];
        let mut out = format!("# {title}\n\n");
        let counts: Vec<String> = sections
            .iter()
            .map(|(status, name, _)| format!("{}: {}", name.to_lowercase(), self.of(*status).count()))
            .collect();
        let _ = writeln!(out, "{}.", counts.join(", "));
        for (status, name, about) in sections {
            let items: Vec<&Item> = self.of(status).collect();
            if items.is_empty() {
                continue;
            }
            let _ = writeln!(out, "\n## {name}\n");
            if !about.is_empty() {
                let _ = writeln!(out, "{about}\n");
            }
            for item in items {
                let _ = write!(out, "- `{}` ({}): {}", clean(&item.part), files.place(item.at), clean(&item.what));
                let _ =
                    if item.fix.is_empty() { writeln!(out) } else { writeln!(out, "\n  *Do:* {}", clean(&item.fix)) };
            }
        }
        out
    }
}

/// Names come from the file, so neither a terminal nor Markdown may interpret them.
fn clean(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect()
}
