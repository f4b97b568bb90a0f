//! The report of a conversion.
//!
//! Losses come first, each with its line and a fix. Values that may be secret are never quoted.

use crate::source::{Files, Position};
use std::collections::BTreeSet;
use std::fmt::Write;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ItemStatus {
    Lost,
    /// A file that has to be created before the first start.
    Secret,
    Changed,
    /// A setting that the gateway does not need.
    NotNeeded,
    Unconnected,
    Kept,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Item {
    pub(crate) status: ItemStatus,
    pub(crate) at: Position,
    /// The ID of the component, such as `loki.write.default`.
    pub(crate) part: String,
    pub(crate) what: String,
    /// The suggested fix, which may be empty.
    pub(crate) fix: String,
}

#[derive(Debug, Default)]
pub(crate) struct Report {
    items: BTreeSet<Item>,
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

    /// Returns one line per loss, for a terminal.
    pub(crate) fn losses(&self, files: &Files) -> Vec<String> {
        let line = |item: &Item| {
            let fix = if item.fix.is_empty() { String::new() } else { format!(" ({})", item.fix) };
            clean(&format!("{}: {}: {}{fix}", files.place(item.at), item.part, item.what))
        };
        self.of(ItemStatus::Lost).map(line).collect()
    }

    pub(crate) fn markdown(&self, files: &Files, title: &str) -> String {
        let sections = [
            (ItemStatus::Lost, "Lost", "These features were not converted. Review each of them before you switch."),
            (
                ItemStatus::Secret,
                "Files to write",
                "Secrets were not copied. Create each of these files before the first start, readable only by the \
                 gateway.",
            ),
            (ItemStatus::Changed, "Changed", "These features work, but differently than before."),
            (
                ItemStatus::NotNeeded,
                "Not needed",
                "These settings were omitted, because the gateway does not need them.",
            ),
            (
                ItemStatus::Unconnected,
                "Not connected",
                "These components had no input or no output, and therefore no effect. They were skipped.",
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

/// Replaces control characters, because names come from the input and must not affect a terminal or the Markdown.
fn clean(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect()
}
