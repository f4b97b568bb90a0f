//! Keeps the lists in the manual equal to those in the code.

use expression::functions::{self, UNSUPPORTED};
use expression::{DERIVED_NAMES, SHORT_NAMES, ShortName};
use process::DETECTORS;
use std::path::Path;

/// Compares the text between the two marks with this name, or rewrites it.
fn assert_current(page: &str, name: &str, lines: impl IntoIterator<Item = String>) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs").join(page);
    let stored = std::fs::read_to_string(&path).unwrap();
    let begin = format!("<!-- generated: {name} -->\n");
    let (before, rest) = stored.split_once(&begin).unwrap();
    let (_, after) = rest.split_once("<!-- end -->").unwrap();
    let list: String = lines.into_iter().map(|line| line + "\n").collect();
    let current = format!("{before}{begin}{list}<!-- end -->{after}");
    if std::env::var_os("BULKHEAD_REGENERATE").is_some() {
        return std::fs::write(path, current).unwrap();
    }
    assert!(stored == current, "{page} is out of date; run with BULKHEAD_REGENERATE=1");
}

#[test]
fn the_manual_lists_every_format_of_text() {
    let row = |format: logs::formats::FormatId| {
        let entry = format.entry();
        let groups = entry.expression.map(|text| text.split("(?P<").skip(1).filter_map(|rest| rest.split('>').next()));
        let mut fields: Vec<&str> = groups.map_or_else(|| format.fields().collect(), Iterator::collect);
        let mut seen = std::collections::HashSet::new();
        fields.retain(|name| *name != "message" && seen.insert(*name));
        let sample = entry.patterns[0].1.replace('|', "\\|").replace('\t', "→");
        vec![format!("`{}`", entry.name), entry.writers.to_owned(), format!("`{sample}`"), fields.join(", ")]
    };
    let rows = logs::formats::FormatId::all().map(row);
    assert_current(
        "guides/collecting-logs.md",
        "formats",
        table(&["`format`", "written by", "example", "fields"], rows),
    );
}

fn table(head: &[&str], rows: impl IntoIterator<Item = Vec<String>>) -> Vec<String> {
    let rows = [head.iter().map(|title| (*title).to_owned()).collect()].into_iter().chain(rows);
    let mut lines: Vec<String> = rows.map(|cells| format!("| {} |", cells.join(" | "))).collect();
    lines.insert(1, format!("|{}", "---|".repeat(head.len())));
    lines
}

#[test]
fn the_manual_lists_the_short_names_and_the_detectors() {
    let row = |short: &ShortName| {
        let signals: Vec<&str> = short.signals.iter().map(|signal| signal.name()).collect();
        let signals = if signals.len() == 4 { "all".to_owned() } else { signals.join(", ") };
        vec![format!("`{}`", short.name), signals, short.description.to_owned()]
    };
    for (name, names) in [("short names", SHORT_NAMES), ("derived names", DERIVED_NAMES)] {
        assert_current("reference/conditions.md", name, table(&["name", "signals", "value"], names.iter().map(row)));
    }
    let detectors =
        DETECTORS.iter().map(|detector| vec![format!("`{}`", detector.name), detector.description.to_owned()]);
    assert_current("guides/redaction.md", "detectors", table(&["detector", "what it finds"], detectors));
}

#[test]
fn the_manual_lists_the_functions_of_ottl() {
    for (name, is_editor) in [("editors", true), ("converters", false)] {
        let functions = functions::all().filter(|function| function.is_editor() == is_editor);
        let mut signatures: Vec<String> = functions.map(|function| format!("    {}", function.signature())).collect();
        signatures.sort();
        assert_current(
            "reference/conditions.md",
            name,
            [vec![String::new()], signatures, vec![String::new()]].concat(),
        );
    }
    let rows = UNSUPPORTED.map(|(names, instead)| vec![format!("`{}`", names.join("`, `")), instead.to_owned()]);
    assert_current("reference/conditions.md", "unsupported", table(&["functions", "instead"], rows));
}
