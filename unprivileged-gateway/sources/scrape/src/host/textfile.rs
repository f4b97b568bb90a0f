//! Collects the series of the files `*.prom` in a directory, which other programs write in Prometheus' text format.
//!
//! A file is used whole or not at all. One with a mistake does not affect the others.

use super::SampleWriter;
use super::files::{HostReadError, Reason, entries, read_file};
use metrics::exposition::text::{Line, Lines, unescaped};
use metrics::series::Type;
use model::labels::NAME;
use std::collections::{BTreeMap, HashSet};
use std::path::Path;
use std::time::UNIX_EPOCH;

const MODIFIED: &str = "node_textfile_mtime_seconds";

type Labels = BTreeMap<String, String>;

#[derive(Default)]
struct Content {
    families: BTreeMap<String, (Type, String)>,
    series: Vec<(Labels, f64)>,
}

fn parse(text: &str) -> Result<Content, String> {
    if !text.is_empty() && !text.ends_with('\n') {
        return Err("the last line has no line feed, so it may be incomplete".to_owned());
    }
    let mut content = Content::default();
    let mut lines = Lines::new(text.as_bytes(), false);
    while let Some(line) = lines.line().map_err(|error| error.in_text(text.as_bytes()))? {
        match line {
            Line::Help { family, help } => {
                content.families.entry(family.to_owned()).or_default().1 = unescaped(help, false).into_owned();
            }
            Line::Type { family, kind } => content.families.entry(family.to_owned()).or_default().0 = kind,
            Line::Unit { .. } => {}
            Line::Series { point, .. } if point.at_ms.is_some() => return Err("a sample has a timestamp".to_owned()),
            Line::Series { point, .. } => {
                let labels = lines.labels().filter(|(_, value)| !value.is_empty());
                content.series.push((labels.map(|(name, value)| (name.into(), value.into())).collect(), point.value));
            }
        }
    }
    Ok(content)
}

fn write_file(path: &Path, seen: &mut HashSet<Labels>, out: &mut SampleWriter<'_>) -> Result<(), HostReadError> {
    let file = path.display().to_string();
    let malformed = |detail| HostReadError { what: file.clone(), reason: Reason::Malformed, detail };
    let content = parse(&read_file(path)?).map_err(malformed)?;
    for (name, (kind, help)) in &content.families {
        out.family(name, *kind, help);
    }
    for (labels, value) in content.series {
        if !seen.contains(&labels) {
            let own = labels.iter().filter(|(name, _)| *name != NAME).map(|(name, value)| (&name[..], &value[..]));
            out.row(labels.get(NAME).map_or("", String::as_str), &own.collect::<Vec<_>>(), value);
            seen.insert(labels);
        }
    }
    let modified = path.metadata().and_then(|it| it.modified()).ok().and_then(|at| at.duration_since(UNIX_EPOCH).ok());
    out.row(MODIFIED, &[("file", &file)], modified.unwrap_or_default().as_secs() as f64);
    Ok(())
}

pub(super) fn collect(directory: &Path, out: &mut SampleWriter<'_>) -> Result<(), HostReadError> {
    out.family(MODIFIED, Type::Gauge, "Unixtime mtime of textfiles successfully read.");
    let mut seen = HashSet::new();
    let result = entries(directory).and_then(|paths| {
        // Opening a FIFO would block.
        let files = paths.iter().filter(|path| path.extension().is_some_and(|it| it == "prom") && path.is_file());
        let results: Vec<_> = files.map(|path| write_file(path, &mut seen, out)).collect();
        results.into_iter().collect()
    });
    let help = "1 if there was an error opening or reading a file, 0 otherwise";
    out.one("node_textfile_scrape_error", Type::Gauge, help, f64::from(u8::from(result.is_err())));
    result
}
