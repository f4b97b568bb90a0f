//! Converts configuration files of other collectors to ours, with a report.
//!
//! [`convert_with`] turns [`Input`]s into a [`Converted`]. It does no I/O, and reads imported modules through its
//! caller. A reader for each program builds one `graph`, which `lower` writes as `gateway.yaml` and loads as the
//! gateway would. Every setting that no reader has used is named in the report, with its position. Secrets are never
//! copied, and the flags of the old command line are not considered.
//!
//! # Layers
//!
//! A module uses only those in its own row and in the rows below it, and they form no cycle.
//!
//! | modules | purpose |
//! |---|---|
//! | this file | The entry points, which call a reader and then `lower`. |
//! | `read`, `lower` | A reader for each program, and the writer of the result. Neither uses the other. |
//! | `features`, `connections` | What several programs configure alike. They write to the `Conversion`. |
//! | `conversion` | The state of one conversion, with the methods that read a setting and report it. |
//! | `graph`, `pod_sources`, `report` | The parts of that state. |
//! | `value`, `tree`, `yaml_input`, `yaml_output` | The old settings and the new ones, and their forms in YAML. |
//! | `source`, `names`, `unit` | Files and positions, names, durations and sizes. |
#![forbid(unsafe_code)]

mod connections;
mod conversion;
mod features;
mod graph;
mod lower;
mod names;
mod pod_sources;
mod read;
mod report;
mod source;
mod tree;
mod unit;
mod value;
mod yaml_input;
mod yaml_output;

use conversion::{Conversion, SecretFiles, SourceSection};
use lower::chart;
pub use read::input::SourceFormat;
use read::input::{self, Document};
use read::wrapped::{self, Program};
use read::{agent, alloy, otelcol, prometheus, promtail};
use report::{ItemStatus, Report};
use source::{Files, Position, SyntaxError};
pub use source::{Input, ReadFiles, Unreadable};
use std::path::Path;
use yaml_output::Map;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Converted {
    /// The content of `gateway.yaml`.
    pub yaml: String,
    /// A second file for the time in which the old program runs too, whose settings take precedence.
    pub trial: String,
    /// The report on each component, in Markdown.
    pub report: String,
    /// The features that were not converted, one per line.
    pub losses: Vec<String>,
    /// The connections that no differential test covers, one per line.
    pub unverified: Vec<String>,
}

/// What the caller adds to the input.
#[derive(Clone, Copy)]
pub struct Surroundings<'a> {
    /// The directory at which relative paths start.
    pub dir: &'a Path,
    /// Reads the files that Alloy's configuration imports.
    pub read: ReadFiles<'a>,
    /// The URL of the Prometheus that keeps storing the samples, or of the Loki that Promtail had as a flag.
    pub send_to: Option<&'a str>,
}

/// The name of the result in the report.
const RESULT: &str = "gateway.yaml";

/// The maximum size of all input files together.
pub const INPUT_BYTES_MAX: usize = 4 << 20;

/// Converts the inputs. Fails with the lines of the syntax errors if they are not in the format `from`.
pub fn convert(from: SourceFormat, inputs: Vec<Input>) -> Result<Converted, Unreadable> {
    convert_in(Path::new(""), from, inputs)
}

/// Works like [`convert`], with paths relative to `dir`.
pub fn convert_in(dir: &Path, from: SourceFormat, inputs: Vec<Input>) -> Result<Converted, Unreadable> {
    convert_with(Surroundings { dir, read: &|_| None, send_to: None }, from, inputs)
}

/// Works like [`convert`], in the given surroundings.
pub fn convert_with(
    surroundings: Surroundings<'_>,
    from: SourceFormat,
    inputs: Vec<Input>,
) -> Result<Converted, Unreadable> {
    if inputs.iter().map(|input| input.text.len()).sum::<usize>() > INPUT_BYTES_MAX {
        let mib = INPUT_BYTES_MAX >> 20;
        return Err(Unreadable(format!(
            "error: the files are larger than {mib} MiB in total; check that these are the right files\n"
        )));
    }
    let names = inputs.iter().map(|input| input.name.as_str()).collect::<Vec<_>>().join(", ");
    let mut files = Files::default();
    let result = convert_files(&mut files, from, inputs, surroundings);
    let (document, report) =
        result.map_err(|errors| Unreadable(errors.iter().map(|error| files.show(error)).collect()))?;
    let mut yaml = format!("# Converted from {}\n", names.replace(char::is_control, " "));
    document.write(0, &mut yaml);
    let title = format!("Conversion report for {names}");
    Ok(Converted {
        yaml,
        trial: lower::trial::write(&document),
        report: report.markdown(&files, &title),
        losses: report.lines(ItemStatus::Lost, &files),
        unverified: report.lines(ItemStatus::Unverified, &files),
    })
}

fn convert_files(
    files: &mut Files,
    from: SourceFormat,
    inputs: Vec<Input>,
    surroundings: Surroundings<'_>,
) -> Result<(Map, Report), Vec<SyntaxError>> {
    let mut chosen = input::choose(files, from, inputs).map_err(|error| vec![error])?;
    let releases = std::mem::take(&mut chosen.releases);
    let is_for_chart = chosen.values.is_some();
    // The releases share one Secret, in which each of their secrets needs its own name.
    let mut secrets = SecretFiles::new();
    let (mut document, mut report) = convert_chosen(files, chosen, surroundings, &mut secrets)?;

    for release in releases {
        let at = release.values.as_ref().map(|(at, _)| *at).unwrap_or_default();
        let (values, own_report) = convert_chosen(files, release, surroundings, &mut secrets)?;
        report.join(own_report);
        chart::releases::join(&mut document, values, at, &mut report);
    }
    if is_for_chart {
        chart::shared::move_destinations(&mut document);
    }
    Ok((document, report))
}

fn convert_chosen(
    files: &mut Files,
    chosen: input::Chosen,
    Surroundings { dir, read, send_to }: Surroundings<'_>,
    secrets: &mut SecretFiles,
) -> Result<(Map, Report), Vec<SyntaxError>> {
    let mut conversion = if chosen.values.is_some() { chart::start() } else { Conversion::default() };
    conversion.files = std::mem::take(secrets);
    for note in chosen.notes {
        conversion.report.add(note.status, note.at, &note.part, note.what, note.fix);
    }
    if send_to.is_some() && !matches!(chosen.program, Program::Prometheus | Program::Promtail) {
        let what = format!("`--send-to` does not apply to a configuration of {}", chosen.program.name());
        return Err(vec![SyntaxError::new(Position::default(), what, "omit it; this file names its destinations")]);
    }
    conversion.send_to = send_to.map(str::to_owned);
    conversion.is_from_kubernetes = chosen.parts.iter().any(|part| part.wrapper.is_some());
    let has_chart = matches!(chosen.program, Program::Alloy | Program::Promtail | Program::Otelcol);
    if has_chart && conversion.is_from_kubernetes && chosen.values.is_none() {
        let about = "The result is a `gateway.yaml`. For values of Bulkhead's chart, pass the values of the old \
            release, or the ConfigMap together with the workload that mounts it and its Service:";
        conversion.report.command(about, ["kubectl get configmap/NAME daemonset/NAME service/NAME -o yaml > old.yaml"]);
    }
    let read_documents: fn(&mut Conversion, &[Document]) = match chosen.program {
        Program::Agent => agent::convert,
        Program::Prometheus => prometheus::convert,
        Program::Promtail => promtail::convert,
        Program::Otelcol => otelcol::convert,
        Program::Alloy => {
            let given: Vec<_> = chosen.parts.into_iter().map(|part| (part.name, part.at.file)).collect();
            let flat = alloy::expand(files, &given, dir, read, &mut conversion.report);
            let mut flat =
                flat.map_err(|all| all.into_iter().map(|it| wrapped::with_hint(files, it)).collect::<Vec<_>>())?;
            conversion.host_variable = chosen.values.as_ref().map(|(_, values)| chart::host_variable(values));
            flat.name_host(conversion.host_variable());
            return Ok(lowered(alloy::convert(flat, conversion), chosen.values, secrets));
        }
    };
    let documents = input::documents(&mut conversion, chosen.parts, dir);
    read_documents(&mut conversion, &documents);
    for (at, body) in &documents {
        conversion.finish(SourceSection { id: chosen.program.name(), at: *at, body }, &[]);
    }
    Ok(lowered(conversion, chosen.values, secrets))
}

/// Returns the result for the graph of a conversion. With the `values` of Alloy's chart, it is the values of ours.
fn lowered(mut conversion: Conversion, values: Option<Document>, secrets: &mut SecretFiles) -> (Map, Report) {
    lower::complete(&mut conversion);
    let document = match values {
        Some((at, values)) => chart::convert(&mut conversion, at, values),
        None => lower::verified(&conversion.graph, RESULT, &mut conversion.report),
    };
    *secrets = conversion.files;
    (document, conversion.report)
}
