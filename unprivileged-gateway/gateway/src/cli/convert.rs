//! The arguments of `gateway convert`.

use crate::commands::convert::ConvertRequest;
use clap::{Args, ValueEnum};
use std::path::PathBuf;

#[derive(Args)]
pub(super) struct ConvertArgs {
    /// Whose files these are.
    #[arg(long, value_name = "WHOSE", env = "BULKHEAD_FROM", hide_env_values = true, default_value = "alloy")]
    from: SourceFormat,
    /// Files, or a folder with *.alloy.
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// File to write the configuration to; default: standard output.
    #[arg(short, long, value_name = "FILE", env = "BULKHEAD_OUTPUT", hide_env_values = true)]
    output: Option<PathBuf>,
    /// File to write the report to (Markdown): what was kept, changed or lost, with lines, and which secrets to put where.
    #[arg(long, value_name = "FILE", env = "BULKHEAD_REPORT", hide_env_values = true)]
    report: Option<PathBuf>,
    /// What Prometheus answers at /api/v1/targets, or Alloy for its parts, saved as JSON: the report then lists which targets would be lost or
    /// change.
    #[arg(long, value_name = "FILE", env = "BULKHEAD_TARGETS", hide_env_values = true)]
    targets: Vec<PathBuf>,
}

/// Whose files are converted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum SourceFormat {
    /// Grafana Alloy.
    Alloy,
    /// Values of its Helm chart; they become values of ours.
    AlloyChart,
    /// prometheus.yml.
    Prometheus,
    Promtail,
    /// OpenTelemetry's collector.
    Otelcol,
}

impl From<ConvertArgs> for ConvertRequest {
    fn from(args: ConvertArgs) -> ConvertRequest {
        let from = match args.from {
            SourceFormat::Alloy => ::convert::SourceFormat::Alloy,
            SourceFormat::AlloyChart => ::convert::SourceFormat::AlloyChart,
            SourceFormat::Prometheus => ::convert::SourceFormat::Prometheus,
            SourceFormat::Promtail => ::convert::SourceFormat::Promtail,
            SourceFormat::Otelcol => ::convert::SourceFormat::Otelcol,
        };
        ConvertRequest { from, files: args.files, output: args.output, report: args.report, targets: args.targets }
    }
}
