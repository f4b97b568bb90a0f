//! `gateway convert`: converts another collector's configuration.
//!
//! The `convert` crate does the conversion. The result goes to standard output or a file, the report to another file,
//! and losses to standard error. Losses and connections that are not verified determine the exit code.
//!
//! With `--targets`, the new configuration is applied to the old collector's saved targets, and the report lists the
//! targets that would be lost.

mod compare;
mod target_lists;

use crate::cli::{ConvertRequest, Exit};
use compare::{Comparison, compare};
use config::{Scrape, read_section, text_file};
use convert::{INPUT_BYTES_MAX, Input, Surroundings};
use std::collections::BTreeSet;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use target_lists::SavedTargets;

/// The maximum size of a target list. Ten thousand targets with all their labels need about a quarter of it.
const TARGETS_BYTES_MAX: u64 = 256 << 20;

/// The paths of the `scrape` section in `gateway.yaml` and in the chart's values.
const SCRAPE_PATHS: [&str; 3] = ["scrape", "gateway.config.scrape", "collector.config.scrape"];

/// Writes the configuration to `out` unless an output file is given, and all messages to `err`.
pub fn run(task: &ConvertRequest, out: &mut dyn Write, err: &mut dyn Write) -> io::Result<Exit> {
    let inputs = match task.files.iter().map(|path| read(path)).collect::<Result<Vec<_>, _>>() {
        Ok(inputs) => inputs.into_iter().flatten().collect(),
        Err(why) => {
            writeln!(err, "error: {why}")?;
            return Ok(Exit::Config);
        }
    };
    // A path in a configuration may name a pipe or a device, and reading that would never end.
    let import = |path: &Path| (path.is_file() || path.is_dir()).then(|| read(path));
    let dir = std::env::current_dir().unwrap_or_default();
    let surroundings = Surroundings { dir: &dir, read: &import, send_to: task.send_to.as_deref() };
    let mut converted = match convert::convert_with(surroundings, task.from, inputs) {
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
    let files = [(&task.output, &converted.yaml), (&task.report, &converted.report), (&task.trial, &converted.trial)];
    let paths = Vec::from_iter(files.iter().filter_map(|(path, _)| path.as_ref()));
    if BTreeSet::from_iter(&paths).len() < paths.len() {
        writeln!(err, "error: --output, --report and --trial would overwrite each other; give each its own file")?;
        return Ok(Exit::Config);
    }
    for (path, text) in files {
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
    converted.unverified.iter().try_for_each(|connection| writeln!(err, "not verified: {connection}"))?;
    if let Some((_, targets)) = &targets {
        writeln!(err, "targets: {}", targets.sum())?;
    }
    if task.report.is_none() {
        writeln!(err, "use `--report FILE` to see how each component was converted and which files you must create")?;
    }
    let is_complete = converted.losses.is_empty() && converted.unverified.is_empty();
    Ok(if is_complete { Exit::Success } else { Exit::IncompleteConversion })
}

/// Applies the new configuration to the saved targets, if there are any. Returns the file names and the result.
fn compare_targets(files: &[PathBuf], yaml: &str) -> Result<Option<(String, Comparison)>, String> {
    if files.is_empty() {
        return Ok(None);
    }
    let mut saved = SavedTargets::default();
    let mut names = Vec::new();
    for path in files {
        let name = path.display().to_string();
        let text = text_file::read(path, TARGETS_BYTES_MAX).map_err(|e| format!("cannot read {name}: {e}"))?;
        saved.read(&text).map_err(|why| format!("{name}: {why}"))?;
        names.push(name);
    }
    if saved.scraped.is_empty() {
        return Err(format!(
            "{}: no active targets found; also pass the target list of Prometheus or Alloy with --targets",
            names.join(", ")
        ));
    }
    let variable = |name: &str| std::env::var(name).ok();
    let scrape: Scrape = read_section("the converted file", yaml, &SCRAPE_PATHS, &variable).map_err(|findings| {
        format!(
            "cannot compare the targets; set the environment variables that the converted configuration uses\n{}",
            findings.render()
        )
    })?;
    let comparison = compare(&scrape, &saved).map_err(|bad| format!("invalid rule in the old configuration: {bad}"))?;
    Ok(Some((names.join(", "), comparison)))
}

/// Reads a file, or all `*.alloy` files of a directory.
fn read(path: &Path) -> Result<Vec<Input>, String> {
    let read_error = |e: io::Error| format!("cannot read {}: {e}", path.display());
    if !path.is_dir() {
        let read = text_file::read(path, INPUT_BYTES_MAX as u64);
        return read.map(|text| vec![Input { name: path.display().to_string(), text }]).map_err(read_error);
    }
    let entries = std::fs::read_dir(path).and_then(Iterator::collect::<Result<Vec<_>, _>>).map_err(read_error)?;
    let mut files: Vec<PathBuf> = entries.iter().map(std::fs::DirEntry::path).collect();
    files.retain(|file| file.extension().is_some_and(|extension| extension == "alloy") && file.is_file());
    files.sort();
    if files.is_empty() {
        return Err(format!("the directory {} contains no *.alloy files", path.display()));
    }
    let mut inputs = Vec::new();
    for file in files {
        inputs.extend(read(&file)?);
        if inputs.iter().map(|input| input.text.len()).sum::<usize>() > INPUT_BYTES_MAX {
            let mib = INPUT_BYTES_MAX >> 20;
            return Err(format!("the files in {} are larger than {mib} MiB in total; check the path", path.display()));
        }
    }
    Ok(inputs)
}

#[cfg(test)]
mod tests;
