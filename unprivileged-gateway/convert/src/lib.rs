//! Converts configuration files of other collectors to ours, with a report.
//!
//! [`convert`] turns [`Input`]s into a [`Converted`] without any I/O. Supported settings become `gateway.yaml`. Every
//! other setting becomes a line of the report, with its position and a fix. Secrets are never copied, and the flags of
//! the old command line are not considered.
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
mod external_labels;
mod filelog;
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

pub use scrape_job::{SCRAPE_INTERVAL_MAX, SCRAPE_INTERVAL_MIN};
use source::Files;
pub use source::{Input, Unreadable};
use std::path::Path;
pub use yaml_input::{NO_BREAK_SPACE, no_break_space};

/// The program that the files are for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SourceFormat {
    /// Grafana Alloy. Several files form one configuration. Values of its chart and the other formats are detected.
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
pub fn convert_in(dir: &Path, from: SourceFormat, mut inputs: Vec<Input>) -> Result<Converted, Unreadable> {
    if inputs.iter().map(|input| input.text.len()).sum::<usize>() > INPUT_BYTES_MAX {
        let mib = INPUT_BYTES_MAX >> 20;
        return Err(Unreadable(format!(
            "error: the files are larger than {mib} MiB in total; check that these are the right files\n"
        )));
    }
    let names = inputs.iter().map(|input| input.name.as_str()).collect::<Vec<_>>().join(", ");
    for input in inputs.iter_mut().filter(|input| !input.text.contains('\n')) {
        // With carriage returns alone, a comment in the first line would hide the whole file.
        input.text = input.text.replace('\r', "\n");
    }
    let first = match first_as_yaml(&inputs, from) {
        Ok(first) => first,
        Err(error) => return Err(Unreadable(Files::new(inputs).show(&error))),
    };
    let from = if from == SourceFormat::Alloy { kind_of(&inputs, &first) } else { from };
    if from == SourceFormat::AlloyChart {
        chart::extract_config(&mut inputs);
    }
    let files = Files::new(inputs);
    let result = match from {
        _ if agent::is_static(&first) => agent::convert(&files),
        SourceFormat::Alloy => alloy::convert(&files, 0, conversion::Conversion::default()),
        SourceFormat::AlloyChart => chart::convert(&files),
        SourceFormat::Prometheus => prometheus::convert(&files, dir),
        SourceFormat::Promtail => promtail::convert(&files),
        SourceFormat::Otelcol => otelcol::convert(&files),
    };
    let conversion = result.map_err(|errors| Unreadable(errors.iter().map(|error| files.show(error)).collect()))?;
    let mut yaml = format!("# Converted from {}\n", names.replace(char::is_control, " "));
    conversion.out.write(0, &mut yaml);
    let title = format!("Conversion report for {names}");
    Ok(Converted { yaml, report: conversion.report.markdown(&files, &title), losses: conversion.report.losses(&files) })
}

/// Parses the first file as YAML, or returns an empty body if it is not YAML. Fails if the file only wraps a
/// configuration, or if it is invalid YAML that would otherwise be parsed as Alloy's syntax.
fn first_as_yaml(inputs: &[Input], from: SourceFormat) -> Result<value::Body, source::SyntaxError> {
    let Some(Input { name, text }) = inputs.first() else { return Ok(Default::default()) };
    let seems_yaml =
        (name.ends_with(".yaml") || name.ends_with(".yml")) && text.lines().any(|line| line.ends_with(':'));
    match yaml_input::parse(text, 0, yaml_input::bare) {
        Ok(body) => wrapped::detect(&body).map_or(Ok(body), Err),
        Err(error) if from == SourceFormat::Alloy && seems_yaml => Err(error),
        Err(_) => Ok(Default::default()),
    }
}

/// Detects the format from the keys of the first file, when none was named.
fn kind_of(inputs: &[Input], first: &value::Body) -> SourceFormat {
    let has = |keys: &[&str]| keys.iter().any(|key| first.peek(key).is_some());
    match () {
        () if chart::is_values(inputs) => SourceFormat::AlloyChart,
        () if has(&["receivers", "exporters"]) => SourceFormat::Otelcol,
        () if has(&["clients", "client", "positions"]) => SourceFormat::Promtail,
        () if has(&["scrape_configs", "remote_write"]) => SourceFormat::Prometheus,
        () => SourceFormat::Alloy,
    }
}
