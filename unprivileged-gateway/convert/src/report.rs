//! The report of a conversion.
//!
//! It follows the order of a move: what to check, the commands to run, and a table of all parts. Values that may be
//! secret are never quoted. It has only what depends on the input; the guide has what is true of every conversion.

use crate::source::{Files, Position};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ItemStatus {
    Lost,
    /// A connection that was converted, but that no differential test covers.
    Unverified,
    /// A part whose work another program does beside the gateway. This only sets its result in the table.
    Beside,
    /// A file that has to be created before the first start.
    Secret,
    Changed,
    /// A setting that the gateway does not need.
    NotNeeded,
    Unconnected,
    Kept,
}

impl ItemStatus {
    const NAMES: [(ItemStatus, &str); 7] = [
        (ItemStatus::Lost, "lost"),
        (ItemStatus::Unverified, "not verified"),
        (ItemStatus::Secret, "files to write"),
        (ItemStatus::Changed, "changed"),
        (ItemStatus::NotNeeded, "not needed"),
        (ItemStatus::Unconnected, "not connected"),
        (ItemStatus::Kept, "kept"),
    ];
}

/// What a change costs an operator who overlooks it, from the most to the least.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Cost {
    /// Records may not arrive.
    Missing,
    /// The backends or the nodes store more.
    Volume,
    /// The new pods, or those who can reach them, may do more.
    Access,
    /// Something else needs a decision, such as a query that uses an old label.
    Work,
    Nothing,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Item {
    pub(crate) status: ItemStatus,
    pub(crate) cost: Cost,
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
    /// The commands and files of the move in order, each with the sentence that introduces it.
    commands: Vec<(String, Vec<String>)>,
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
        let fix = fix.into();
        let cost = if status == ItemStatus::Changed && fix.is_empty() { Cost::Nothing } else { Cost::Work };
        self.items.insert(Item { status, cost, at, part: part.to_owned(), what: what.into(), fix });
    }

    /// Adds a change that is listed before those which only need work.
    pub(crate) fn add_costly(
        &mut self,
        cost: Cost,
        at: Position,
        part: &str,
        what: impl Into<String>,
        fix: impl Into<String>,
    ) {
        let status = ItemStatus::Changed;
        self.items.insert(Item { status, cost, at, part: part.to_owned(), what: what.into(), fix: fix.into() });
    }

    /// Appends the lines of a command, or of a file that a command needs.
    pub(crate) fn command(&mut self, about: impl Into<String>, lines: impl IntoIterator<Item = impl Into<String>>) {
        self.commands.push((about.into(), lines.into_iter().map(Into::into).collect()));
    }

    /// Adds the items and the commands of another report that this one lacks.
    pub(crate) fn join(&mut self, other: Report) {
        self.items.extend(other.items);
        self.losses_reported += other.losses_reported;

        // The last command installs the result.
        let last = self.commands.pop();
        let new: Vec<_> =
            other.commands.into_iter().filter(|it| !self.commands.contains(it) && Some(it) != last.as_ref()).collect();
        self.commands.extend(new.into_iter().chain(last));
    }

    pub(crate) fn of(&self, status: ItemStatus) -> impl Iterator<Item = &Item> {
        self.items.iter().filter(move |item| item.status == status)
    }

    /// Returns the IDs of the parts that have an item.
    pub(crate) fn parts(&self) -> BTreeSet<String> {
        self.items.iter().map(|item| item.part.clone()).collect()
    }

    /// Returns one line per item, for a terminal.
    pub(crate) fn lines(&self, status: ItemStatus, files: &Files) -> Vec<String> {
        let line = |item: &Item| {
            let fix = if item.fix.is_empty() { String::new() } else { format!(" ({})", item.fix) };
            clean(&format!("{}: {}: {}{fix}", files.place(item.at), item.part, item.what))
        };
        self.of(status).map(line).collect()
    }

    pub(crate) fn markdown(&self, files: &Files, title: &str) -> String {
        let counts = ItemStatus::NAMES.map(|(status, name)| format!("{name}: {}", self.of(status).count()));
        let mut out = format!("# {}\n\n{}.\n\n## Check first\n", clean(title), counts.join(", "));
        let list = |status, heading: &str, about: &str| {
            let items = self.list(status, files);
            if items.is_empty() { items } else { format!("\n{heading}{about}\n\n{items}") }
        };
        let lost = "The gateway does not do these things. Decide on each of them before you switch.";
        let unverified = "These connections were converted, but may behave differently. Run both programs side by \
            side, and compare their records before you switch.";
        let checks = list(ItemStatus::Lost, "### Lost\n\n", lost)
            + &list(ItemStatus::Unverified, "### Not verified\n\n", unverified)
            + &list(
                ItemStatus::Changed,
                "### Changed\n\n",
                "These work differently than before. The costliest are first.",
            );
        out += if checks.is_empty() { "\nNothing was lost or changed.\n" } else { &checks };
        out += "\nWhat changes with every conversion is in `docs/guides/converting.md#what-always-changes`.\n";
        out += "\n## Commands\n";
        out +=
            &list(ItemStatus::Secret, "", "Secrets were not copied. Create these files, readable only by their users.");
        for (about, lines) in &self.commands {
            let _ = writeln!(out, "\n{}\n", clean(about));
            for line in lines {
                out += &format!("{}\n", format!("    {}", clean(line)).trim_end());
            }
        }
        out + "\n## All parts\n\n| part | line | result | details |\n|---|---|---|---|\n" + &self.rows(files)
    }

    /// Returns the items as a list in Markdown. Parts about which the same is said share an entry.
    fn list(&self, status: ItemStatus, files: &Files) -> String {
        let mut places: BTreeMap<(&str, &str), Vec<String>> = BTreeMap::new();
        for item in self.of(status) {
            let place = format!("`{}` ({})", clean(&item.part), files.place(item.at));
            places.entry((&item.what, &item.fix)).or_default().push(place);
        }

        let mut out = String::new();
        for Item { what, fix, .. } in self.of(status) {
            let Some(places) = places.remove(&(what.as_str(), fix.as_str())) else { continue };
            let _ = writeln!(out, "- {}: {}", places.join(", "), clean(what));
            if !fix.is_empty() {
                let _ = writeln!(out, "  *Do:* {}", clean(fix));
            }
        }
        out
    }

    /// Returns one row for each part, in the order of the input. Its details omit what the lists above have.
    fn rows(&self, files: &Files) -> String {
        let mut parts: BTreeMap<&str, Vec<&Item>> = BTreeMap::new();
        for item in &self.items {
            parts.entry(&item.part).or_default().push(item);
        }
        let mut rows = BTreeSet::new();
        for (part, items) in parts {
            let has = |status| items.iter().any(|item| item.status == status);
            let result = match () {
                () if has(ItemStatus::Beside) => "runs beside",
                () if has(ItemStatus::Lost) && has(ItemStatus::Kept) => "partly lost",
                () if has(ItemStatus::Lost) => "lost",
                () if has(ItemStatus::Unverified) => "not verified",
                () if has(ItemStatus::Changed) => "changed",
                () if has(ItemStatus::Unconnected) => "not connected",
                () => "kept",
            };
            let mut seen = BTreeSet::new();
            let details: Vec<&str> = [ItemStatus::Kept, ItemStatus::Unconnected, ItemStatus::NotNeeded]
                .iter()
                .flat_map(|status| items.iter().filter(move |item| item.status == *status))
                .map(|item| item.what.as_str())
                .filter(|what| seen.insert(*what))
                .collect();
            let at = items.iter().map(|item| item.at).min().unwrap_or_default();
            let cells = [&format!("`{part}`"), &files.place(at), result, &details.join("; ")];
            rows.insert((at, format!("| {} |\n", cells.map(|cell| clean(cell).replace('|', "\\|")).join(" | "))));
        }
        rows.into_iter().map(|(_, row)| row).collect()
    }
}

/// Replaces control characters, because names come from the input and must not affect a terminal or the Markdown.
fn clean(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect()
}
