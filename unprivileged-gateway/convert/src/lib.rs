//! Converts configuration files of other collectors to ours, with a report.
//!
//! [`convert_with`] turns [`Input`]s into a [`Converted`]. It does no I/O, and reads imported modules through its
//! caller. Supported settings become `gateway.yaml`. Every other setting becomes a line of the report, with its
//! position and a fix. Secrets are never copied, and the flags of the old command line are not considered.
#![forbid(unsafe_code)]

mod access;
mod agent;
mod alloy;
mod azure;
mod beside;
mod chart;
mod connectors;
mod conversion;
mod derived_sections;
mod exporters;
mod external_labels;
mod filelog;
mod input;
mod kubernetes;
mod listener;
mod log_files;
mod log_sources;
mod otelcol;
mod otlp;
mod process;
mod prometheus;
mod promtail;
mod relabel;
mod remote_write_receiver;
mod report;
mod routes;
mod scrape_job;
mod source;
mod tenants;
mod unit;
mod value;
mod wrapped;
mod yaml_input;
mod yaml_output;

use conversion::Conversion;
use source::{Files, SyntaxError};
pub use source::{Input, ReadFiles, Unreadable};
use std::path::Path;
use wrapped::Program;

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

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Converted {
    /// The content of `gateway.yaml`.
    pub yaml: String,
    /// The report on each component, in Markdown.
    pub report: String,
    /// The features that were not converted, one per line.
    pub losses: Vec<String>,
}

/// The maximum size of all input files together.
pub const INPUT_BYTES_MAX: usize = 4 << 20;

/// Converts the inputs. Fails with the lines of the syntax errors if they are not in the format `from`.
pub fn convert(from: SourceFormat, inputs: Vec<Input>) -> Result<Converted, Unreadable> {
    convert_in(Path::new(""), from, inputs)
}

/// Works like [`convert`], with paths relative to `dir`.
pub fn convert_in(dir: &Path, from: SourceFormat, inputs: Vec<Input>) -> Result<Converted, Unreadable> {
    convert_with(dir, from, inputs, &|_| None)
}

/// Works like [`convert_in`], and gets the files that Alloy's configuration imports from `read`.
pub fn convert_with(
    dir: &Path,
    from: SourceFormat,
    inputs: Vec<Input>,
    read: ReadFiles<'_>,
) -> Result<Converted, Unreadable> {
    if inputs.iter().map(|input| input.text.len()).sum::<usize>() > INPUT_BYTES_MAX {
        let mib = INPUT_BYTES_MAX >> 20;
        return Err(Unreadable(format!(
            "error: the files are larger than {mib} MiB in total; check that these are the right files\n"
        )));
    }
    let names = inputs.iter().map(|input| input.name.as_str()).collect::<Vec<_>>().join(", ");
    let mut files = Files::default();
    let result = convert_files(&mut files, from, inputs, dir, read);
    let conversion = result.map_err(|errors| Unreadable(errors.iter().map(|error| files.show(error)).collect()))?;
    let mut yaml = format!("# Converted from {}\n", names.replace(char::is_control, " "));
    conversion.out.write(0, &mut yaml);
    let title = format!("Conversion report for {names}");
    Ok(Converted { yaml, report: conversion.report.markdown(&files, &title), losses: conversion.report.losses(&files) })
}

fn convert_files(
    files: &mut Files,
    from: SourceFormat,
    inputs: Vec<Input>,
    dir: &Path,
    read: ReadFiles<'_>,
) -> Result<Conversion, Vec<SyntaxError>> {
    let chosen = input::choose(files, from, inputs).map_err(|error| vec![error])?;
    let mut conversion = if chosen.values.is_some() { chart::start() } else { Conversion::default() };
    for note in chosen.notes {
        conversion.report.add(note.status, note.at, &note.part, note.what, note.fix);
    }
    let convert = match chosen.program {
        Program::Agent => agent::convert,
        Program::Prometheus => prometheus::convert,
        Program::Promtail => promtail::convert,
        Program::Otelcol => otelcol::convert,
        Program::Alloy => {
            let given: Vec<_> = chosen.parts.into_iter().map(|part| (part.name, part.at.file)).collect();
            let flat = alloy::expand(files, &given, dir, read, &mut conversion.report);
            let flat =
                flat.map_err(|all| all.into_iter().map(|it| wrapped::with_hint(files, it)).collect::<Vec<_>>())?;
            let mut conversion = alloy::convert(flat, conversion);
            if let Some((at, values)) = chosen.values {
                chart::convert(&mut conversion, at, values);
            }
            return Ok(conversion);
        }
    };
    let documents = input::documents(&mut conversion, chosen.parts, dir);
    convert(&mut conversion, &documents);
    derived_sections::sections(&mut conversion);
    Ok(conversion)
}
