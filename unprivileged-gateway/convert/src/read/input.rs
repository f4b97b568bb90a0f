//! Chooses the configuration to convert among those in the input files, and reads it as its program would.
//!
//! One conversion covers one program. Its files form one configuration, but of several in one file only the first is
//! used. The others are reported as lost, unless they are the values of further releases.

use crate::conversion::Conversion;
use crate::read::wrapped::{self, Found, Note, Program, Search, note};
use crate::report::ItemStatus;
use crate::source::{Files, Input, Position, SyntaxError};
use crate::tree;
use crate::value::{Body, Text, Value};
use crate::yaml_input;
use std::path::Path;

/// The program that the files are for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SourceFormat {
    /// Grafana Alloy, or whichever program the content shows. Several files form one configuration.
    Alloy,
    /// Values of Grafana's `alloy` chart, which become values of our chart.
    AlloyChart,
    Prometheus,
    Promtail,
    Otelcol,
}

/// A configuration in YAML, and its start.
pub(crate) type Document = (Position, Body);

pub(crate) struct Chosen {
    pub(crate) program: Program,
    pub(crate) parts: Vec<Found>,
    /// The values of Alloy's chart, or those of the Collector's in the same form.
    pub(crate) values: Option<Document>,
    pub(crate) notes: Vec<Note>,
    /// Further releases, whose values are converted separately.
    pub(crate) releases: Vec<Chosen>,
}

pub(crate) fn choose(files: &mut Files, from: SourceFormat, inputs: Vec<Input>) -> Result<Chosen, SyntaxError> {
    let named = match from {
        SourceFormat::Alloy | SourceFormat::AlloyChart => None,
        SourceFormat::Prometheus => Some(Program::Prometheus),
        SourceFormat::Promtail => Some(Program::Promtail),
        SourceFormat::Otelcol => Some(Program::Otelcol),
    };
    let inputs: Vec<usize> = inputs.into_iter().map(|input| files.add(input)).collect();
    if !inputs.is_empty() && inputs.iter().all(|file| files.text(*file).trim().is_empty()) {
        return Err(SyntaxError::new(Position::default(), "the file is empty", "check the command that wrote it"));
    }
    let mut search = Search {
        files,
        named,
        found: Vec::new(),
        values: None,
        notes: Vec::new(),
        mountable: Vec::new(),
        manifests: Vec::new(),
        nothing: None,
    };
    inputs.into_iter().try_for_each(|file| search.file(file))?;
    search.add_workloads();
    let Search { found, mut values, mut notes, nothing, .. } = search;
    let wanted = found.iter().find(|one| one.program == named.unwrap_or(Program::Alloy)).or(found.first());
    let program = match (wanted, nothing) {
        (Some(wanted), _) => wanted.program,
        (None, Some(error)) => return Err(error),
        (None, None) => Program::Alloy,
    };
    let mut parts: Vec<Found> = Vec::new();
    let mut releases = Vec::new();
    for mut one in found {
        if one.values.is_some() && values.is_some() && parts.iter().any(|part| part.wrapper.is_some()) {
            let values = one.wrapper.zip(one.values.take());
            let notes = std::mem::take(&mut one.notes);
            releases.push(Chosen { program: one.program, parts: vec![one], values, notes, releases: Vec::new() });
            continue;
        }

        let is_separate = |other: &Found| {
            let is_one_directory = program == Program::Alloy && other.wrapper == one.wrapper;
            one.wrapper.is_some() && other.wrapper.is_some() && !is_one_directory
        };
        if one.program != program || parts.iter().any(is_separate) {
            let what = format!("this is another configuration, of {}, and was not converted", one.program.name());
            let fix = "select its program with `--from`, or put it into a file of its own, and convert it separately";
            notes.push(note(ItemStatus::Lost, one.at, &one.name, what, fix));
            continue;
        }
        values = one.wrapper.zip(one.values.take()).or(values);
        notes.append(&mut one.notes);
        parts.push(one);
    }
    if let Some((at, _)) =
        values.take_if(|(at, _)| program != Program::Alloy && parts.iter().all(|it| it.wrapper != Some(*at)))
    {
        notes.push(note(
            ItemStatus::Lost,
            at,
            "values",
            "these values of Alloy's chart were not converted",
            wrapped::RENDER,
        ));
    }
    if from == SourceFormat::AlloyChart && values.is_none() {
        let help = "pass a values file with `alloy.configMap.content`, or omit `--from`";
        return Err(SyntaxError::new(Position::default(), "these are not values of Alloy's chart", help));
    }
    Ok(Chosen { program, parts, values, notes, releases })
}

/// Parses the variables and resolves the paths of configurations in YAML, and joins those that their program joins.
pub(crate) fn documents(conversion: &mut Conversion, parts: Vec<Found>, dir: &Path) -> Vec<Document> {
    let mut all: Vec<Document> = Vec::new();
    for Found { program, name, at, mut body, wrapper, .. } in parts {
        let scalar = match program {
            Program::Otelcol => yaml_input::of_otelcol,
            Program::Prometheus => yaml_input::bare,
            _ => yaml_input::of_promtail,
        };
        for entry in &mut body.0 {
            yaml_input::reread(&mut entry.value, scalar);
        }
        if program == Program::Prometheus {
            let own = if wrapper.is_some() { Path::new("").into() } else { dir.join(&name).with_file_name("") };
            resolve(&mut body, &own);
        }
        if program != Program::Prometheus || wrapper.is_some() {
            relative_paths(conversion, &name, &body);
        }
        match (all.first_mut(), body.0.as_slice()) {
            (Some((_, first)), _) if program == Program::Otelcol => tree::merge(first, body, false),
            // This is one of the `scrape_config_files`, whose jobs get the defaults of the main file.
            (Some((_, first)), [only]) if program == Program::Prometheus && only.name == "scrape_configs" => {
                if let Some(files) = tree::remove(first, "scrape_config_files") {
                    let what = "the jobs of the other input files were added";
                    let fix = "check that you passed all files";
                    conversion.report.add(ItemStatus::Changed, files.at, &files.name, what, fix);
                }
                first.0.append(&mut body.0);
            }
            _ => all.push((at, body)),
        }
    }
    all
}

/// Resolves paths relative to the file's directory, and parses variables in external labels, as Prometheus does.
fn resolve(body: &mut Body, dir: &Path) {
    for entry in &mut body.0 {
        let name = entry.name.as_str();
        let values = match &mut entry.value {
            Value::List(items) => items.iter_mut().map(|item| &mut item.value).collect(),
            Value::Map(labels) if name == "external_labels" => {
                labels.0.iter_mut().map(|label| &mut label.value).collect()
            }
            value => vec![value],
        };
        for value in values {
            match value {
                Value::Map(inner) if !name.ends_with("labels") && !name.ends_with("params") => resolve(inner, dir),
                Value::Text(text) if name == "external_labels" => {
                    *value = yaml_input::of_external_label(text.opening())
                }
                Value::Text(text) if (name == "files" || name.ends_with("_file")) && !text.is_empty() => {
                    *text = Text::from(dir.join(text.opening()).display().to_string());
                }
                _ => {}
            }
        }
    }
}

/// Reports the relative paths whose start cannot be known: a working directory, or the mount of a ConfigMap.
fn relative_paths(conversion: &mut Conversion, id: &str, body: &Body) {
    for entry in &body.0 {
        let is_path = entry.name.ends_with("_file") || matches!(entry.name.as_str(), "files" | "__path__");
        let values = match &entry.value {
            Value::List(items) => items.iter().map(|item| &item.value).collect(),
            value => vec![value],
        };
        for value in values {
            match value {
                Value::Map(inner) => relative_paths(conversion, id, inner),
                Value::Text(path) if is_path && path.opening().starts_with(|c| c != '/') => {
                    let what = format!("`{}` is a relative path, and now starts at another directory", entry.name);
                    conversion.report.add(ItemStatus::Changed, entry.at, id, what, "write the full path");
                }
                _ => {}
            }
        }
    }
}
