//! The arguments of `gateway convert`.

use clap::{Args, ValueEnum};
use std::path::PathBuf;

#[derive(Args)]
pub(super) struct ConvertArgs {
    /// Format of the input files. By default it is recognised by their content.
    #[arg(long, value_name = "FORMAT", env = "BULKHEAD_FROM", hide_env_values = true, default_value = "alloy")]
    from: SourceFormat,
    /// Configurations, Helm values or Kubernetes manifests, or a directory that contains *.alloy files.
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// Write the configuration to this file [default: standard output].
    #[arg(short, long, value_name = "FILE", env = "BULKHEAD_OUTPUT", hide_env_values = true)]
    output: Option<PathBuf>,
    /// Write a Markdown report to this file. It lists what was kept, changed or lost, and the secrets to create.
    #[arg(long, value_name = "FILE", env = "BULKHEAD_REPORT", hide_env_values = true)]
    report: Option<PathBuf>,
    /// Write a second file with the settings for the time in which the old collector runs too. Pass it after the
    /// converted one, and leave it out when you switch.
    #[arg(long, value_name = "FILE", env = "BULKHEAD_TRIAL", hide_env_values = true)]
    trial: Option<PathBuf>,
    /// JSON saved from Prometheus' /api/v1/targets or Alloy's component API. The report then lists the targets that
    /// would be lost or changed.
    #[arg(long, value_name = "FILE", env = "BULKHEAD_TARGETS", hide_env_values = true)]
    targets: Vec<PathBuf>,
    /// URL of the Prometheus that keeps storing the samples, or of the Loki that Promtail got as a flag.
    #[arg(long, value_name = "URL", env = "BULKHEAD_SEND_TO", hide_env_values = true)]
    send_to: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum SourceFormat {
    /// Grafana Alloy configuration, or any other format that the content shows.
    Alloy,
    /// Values of Alloy's Helm chart, which are converted to values of Bulkhead's chart.
    AlloyChart,
    /// Prometheus configuration (prometheus.yml).
    Prometheus,
    /// Promtail configuration.
    Promtail,
    /// OpenTelemetry Collector configuration.
    Otelcol,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConvertRequest {
    pub from: ::convert::SourceFormat,
    /// Files, or directories whose `*.alloy` files are read in name order.
    pub files: Vec<PathBuf>,
    /// The configuration goes to standard output if this is `None`.
    pub output: Option<PathBuf>,
    pub report: Option<PathBuf>,
    pub trial: Option<PathBuf>,
    /// Target lists that were saved from Prometheus or Alloy.
    pub targets: Vec<PathBuf>,
    pub send_to: Option<String>,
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
        let ConvertArgs { files, output, report, trial, targets, send_to, .. } = args;
        ConvertRequest { from, files, output, report, trial, targets, send_to }
    }
}
