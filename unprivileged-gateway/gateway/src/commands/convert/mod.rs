//! `gateway convert`: another collector's files into ours.
//!
//! Reads the files, calls the crate `convert`, and writes `gateway.yaml` to standard output or a file, the report to another, losses to
//! standard error. Losses also decide the exit code.
//!
//! With a list of targets that the old side saved, the new file is run over it, and the report lists the targets that would be lost.

mod compare;
mod target_lists;

use crate::cli::Exit;
use compare::{Comparison, compare};
use config::{Scrape, read_section, text_file};
use convert::{INPUT_BYTES_MAX, Input, SourceFormat};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use target_lists::SavedTargets;

/// What to convert, and where to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConvertRequest {
    pub from: SourceFormat,
    /// Files, or folders whose files of that kind are read in name order.
    pub files: Vec<PathBuf>,
    /// None: standard output.
    pub output: Option<PathBuf>,
    pub report: Option<PathBuf>,
    /// What Prometheus or Alloy answered for its targets.
    pub targets: Vec<PathBuf>,
}

/// Largest list of targets; ten thousand with all their labels are about a quarter of this. Unit: bytes.
const TARGETS_BYTES_MAX: u64 = 256 << 20;

/// Where `scrape` is in `gateway.yaml`, and in values of the chart.
const SCRAPE: [&str; 3] = ["scrape", "gateway.config.scrape", "collector.config.scrape"];

/// Runs the verb; the configuration goes to `out` unless a file is named, everything else to `err`.
pub fn run(task: &ConvertRequest, out: &mut dyn Write, err: &mut dyn Write) -> io::Result<Exit> {
    let inputs = match task.files.iter().map(|path| read(path)).collect::<Result<Vec<_>, _>>() {
        Ok(inputs) => inputs.into_iter().flatten().collect(),
        Err(why) => {
            writeln!(err, "error: {why}")?;
            return Ok(Exit::Config);
        }
    };
    let mut converted = match convert::convert_in(&std::env::current_dir().unwrap_or_default(), task.from, inputs) {
        Ok(converted) => converted,
        Err(unreadable) => {
            write!(err, "{unreadable}")?;
            return Ok(Exit::Config);
        }
    };
    let targets = match compare_targets(&task.targets, &converted.yaml) {
        Ok(targets) => targets,
        Err(why) => {
            writeln!(err, "error: {}", why.trim_end())?;
            return Ok(Exit::Config);
        }
    };
    if let Some((names, targets)) = &targets {
        converted.report += &targets.markdown(names);
        converted.losses.extend(targets.losses().into_iter().map(|loss| format!("{names}: {loss}")));
    }
    for (path, text) in [(&task.output, &converted.yaml), (&task.report, &converted.report)] {
        if let Some(path) = path
            && let Err(e) = std::fs::write(path, text)
        {
            writeln!(err, "error: cannot write {}: {e}", path.display())?;
            return Ok(Exit::Failed);
        }
    }
    if task.output.is_none() {
        out.write_all(converted.yaml.as_bytes())?;
    }
    converted.losses.iter().try_for_each(|loss| writeln!(err, "lost: {loss}"))?;
    if let Some((_, targets)) = &targets {
        writeln!(err, "targets: {}", targets.sum())?;
    }
    if task.report.is_none() {
        writeln!(err, "`--report FILE` lists what became of each part, and which files to write")?;
    }
    Ok(if converted.losses.is_empty() { Exit::Success } else { Exit::IncompleteConversion })
}

/// Runs the new configuration over the saved targets, if there are any. Gives the files' names with the result.
fn compare_targets(files: &[PathBuf], yaml: &str) -> Result<Option<(String, Comparison)>, String> {
    if files.is_empty() {
        return Ok(None);
    }
    let (mut saved, mut names) = (SavedTargets::default(), Vec::new());
    for path in files {
        let name = path.display().to_string();
        let text = text_file::read(path, TARGETS_BYTES_MAX).map_err(|e| format!("cannot read {name}: {e}"))?;
        saved.read(&text).map_err(|why| format!("{name}: {why}"))?;
        names.push(name);
    }
    if saved.requested.is_empty() {
        return Err(format!(
            "{}: it has no active target; add what Prometheus or Alloy reports of its targets",
            names.join(", ")
        ));
    }
    let variable = |name: &str| std::env::var(name).ok();
    let scrape: Scrape = read_section("the converted file", yaml, &SCRAPE, &variable).map_err(|findings| {
        format!(
            "the targets cannot be compared; set the variables that the file names, as the gateway will have them\n{}",
            findings.render()
        )
    })?;
    let comparison = compare(&scrape, &saved).map_err(|bad| format!("a rule of the old file cannot be used: {bad}"))?;
    Ok(Some((names.join(", "), comparison)))
}

/// The texts behind a path.
fn read(path: &Path) -> Result<Vec<Input>, String> {
    let cannot = |e: io::Error| format!("cannot read {}: {e}", path.display());
    if !path.is_dir() {
        let read = text_file::read(path, INPUT_BYTES_MAX as u64);
        return read.map(|text| vec![Input { name: path.display().to_string(), text }]).map_err(cannot);
    }
    let entries = std::fs::read_dir(path).and_then(Iterator::collect::<Result<Vec<_>, _>>).map_err(cannot)?;
    let mut files: Vec<PathBuf> = entries.iter().map(std::fs::DirEntry::path).collect();
    files.retain(|file| file.extension().is_some_and(|extension| extension == "alloy"));
    files.sort();
    if files.is_empty() {
        return Err(format!("the folder {} holds no *.alloy file", path.display()));
    }
    files
        .iter()
        .map(|file| read(file))
        .collect::<Result<Vec<_>, _>>()
        .map(|inputs| inputs.into_iter().flatten().collect())
}

#[cfg(test)]
mod tests;
