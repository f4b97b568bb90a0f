//! The flags and variables that select and override the configuration, which most commands share.

use clap::parser::ValueSource;
use clap::{ArgMatches, Args};
use config::{Finding, Layer, Override, OverrideValue, Request};
use model::sort::CompactSort;
use std::ffi::OsString;
use std::path::PathBuf;

/// The flags that select the configuration.
// Global, so that the file can follow a subcommand such as `gateway wal export`.
#[derive(Args)]
pub(super) struct ConfigArgs {
    /// Configuration file, or a directory whose *.yaml files are read in name order. Can be repeated; later files
    /// override earlier ones. Without it, the built-in configuration runs the local view.
    #[arg(
        global = true,
        short = 'c',
        long = "config",
        value_name = "FILE_OR_DIR",
        env = "BULKHEAD_CONFIG",
        hide_env_values = true
    )]
    config: Vec<PathBuf>,
    /// Directory in which accepted records are stored until they are delivered.
    #[arg(global = true, long, value_name = "DIR", env = "BULKHEAD_STORAGE", hide_env_values = true)]
    storage: Option<String>,
    /// Listen address of the web UI, API, health checks and metrics.
    #[arg(global = true, long, value_name = "ADDR", env = "BULKHEAD_HTTP", hide_env_values = true)]
    http: Option<String>,
    /// Listen address for OTLP over gRPC.
    #[arg(global = true, long, value_name = "ADDR", env = "BULKHEAD_OTLP_GRPC", hide_env_values = true)]
    otlp_grpc: Option<String>,
    /// Listen address for OTLP over HTTP.
    #[arg(global = true, long, value_name = "ADDR", env = "BULKHEAD_OTLP_HTTP", hide_env_values = true)]
    otlp_http: Option<String>,
    /// Override a configuration value, such as storage.max=16GiB. Can be repeated; the environment variable holds one
    /// value per line.
    #[arg(global = true, long, value_name = "PATH=VALUE", env = "BULKHEAD_SET", hide_env_values = true)]
    set: Vec<String>,
}

/// The help heading that separates [`ConfigArgs`] from a command's own flags.
pub(super) const CONFIGURATION: &str = "Configuration";

/// Orders environment variables before flags, so that flags win. Each override keeps the name that the user typed.
pub(super) fn request(args: ConfigArgs, matches: &ArgMatches, variables: impl Iterator<Item = OsString>) -> Request {
    let from_variable = |id: &str| matches.value_source(id) == Some(ValueSource::EnvVariable);
    let given = |id: &str, flag: &str, value: OverrideValue| {
        let variable = format!("BULKHEAD_{}", id.to_ascii_uppercase());
        let (layer, name) = if from_variable(id) { (Layer::Env, variable) } else { (Layer::Flag, flag.to_owned()) };
        Override { layer, name, value }
    };
    let fixed = [
        ("storage", "--storage", "storage.path", args.storage),
        ("http", "--http", "http.listen", args.http),
        ("otlp_grpc", "--otlp-grpc", "receive.otlp.grpc", args.otlp_grpc),
        ("otlp_http", "--otlp-http", "receive.otlp.http", args.otlp_http),
    ];
    let mut overrides: Vec<Override> = fixed
        .into_iter()
        .filter_map(|(id, flag, path, text)| Some(given(id, flag, OverrideValue::At(path, text?))))
        .collect();
    let lines = |text: &String| text.lines().map(str::to_owned).collect::<Vec<_>>();
    let sets = if from_variable("set") { args.set.iter().flat_map(lines).collect() } else { args.set };
    let sets = sets.into_iter().filter(|text| !text.trim().is_empty());
    overrides.extend(sets.map(|text| given("set", "--set", OverrideValue::Set(text))));
    overrides.compact_sort_by_key(|given| given.layer);
    Request { files: args.config, overrides, notices: suggest_variable(variables) }
}

/// The candidates for correcting a misspelt `BULKHEAD_` variable. A name that resembles none of them is ignored.
const VARIABLES: [&str; 7] = ["CONFIG", "STORAGE", "HTTP", "OTLP_GRPC", "OTLP_HTTP", "SET", "LOG_FORMAT"];

pub(super) fn suggest_variable(variables: impl Iterator<Item = OsString>) -> Vec<Finding> {
    let without_prefix = |name: OsString| Some(name.to_str()?.strip_prefix("BULKHEAD_")?.to_owned());
    let notice = |name: String| {
        let known = VARIABLES.map(str::to_ascii_lowercase);
        let near = config::nearest(&name, known.iter().map(String::as_str))?.to_ascii_uppercase();
        let help = format!("did you mean BULKHEAD_{near}?");
        (near != name)
            .then(|| Finding::warning("", None, format!("unknown environment variable BULKHEAD_{name}")).help(help))
    };
    variables.filter_map(without_prefix).filter_map(notice).collect()
}
