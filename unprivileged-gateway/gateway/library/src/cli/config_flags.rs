//! The flags and variables that select and override the configuration, which most commands share.

use super::verbs::Cli;
use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, CommandFactory};
use config::load::UNKNOWN_VARIABLE;
use config::{Finding, Layer, Override, OverrideValue, Request};
use std::cell::LazyCell;
use std::ffi::{OsStr, OsString};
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
    let mut notices = suggest_variable(variables);
    if !from_variable("set") && !args.set.is_empty() {
        notices.extend(ignored_settings(&std::env::var("BULKHEAD_SET").unwrap_or_default(), &args.set));
    }
    let lines = |text: &String| text.lines().map(str::to_owned).collect::<Vec<_>>();
    let sets = if from_variable("set") { args.set.iter().flat_map(lines).collect() } else { args.set };
    let sets = sets.into_iter().filter(|text| !text.trim().is_empty());
    overrides.extend(sets.map(|text| given("set", "--set", OverrideValue::Set(text))));
    overrides.sort_by_key(|given| given.layer);
    Request { files: args.config, overrides, notices }
}

/// Warns about the lines of `BULKHEAD_SET` that are lost, because any `--set` replaces the whole variable.
fn ignored_settings(variable: &str, flags: &[String]) -> Option<Finding> {
    let repeated: Vec<&str> = flags.iter().map(String::as_str).filter_map(assigned_path).collect();
    let lost: Vec<&str> = variable.lines().filter_map(assigned_path).filter(|path| !repeated.contains(path)).collect();
    if lost.is_empty() {
        return None;
    }
    let message = format!("--set replaces all of BULKHEAD_SET, which therefore does not set `{}`", lost.join("`, `"));
    Some(Finding::warning("", None, message).help("give all settings with --set, or all in the variable"))
}

fn assigned_path(assignment: &str) -> Option<&str> {
    let (path, _) = assignment.split_once('=')?;
    path.chars().all(|c| c.is_alphanumeric() || "_-./".contains(c)).then_some(path)
}

/// The variables of the probe and of the test suites that resemble one of the gateway's.
const OTHER_VARIABLES: [&str; 4] = ["IN_NAMESPACES", "LEAVES", "OFF_CPU_MS", "SHORT"];

/// Warns about misspelt `BULKHEAD_` variables. A name that resembles no known one is ignored.
pub(super) fn suggest_variable(variables: impl Iterator<Item = OsString>) -> Vec<Finding> {
    let known = LazyCell::new(|| variables_of(&Cli::command()));
    let of_configuration = LazyCell::new(|| variables_of(&ConfigArgs::augment_args(Command::new("gateway"))));
    let mut notices = Vec::new();

    for variable in variables {
        let Some(name) = without_prefix(&variable) else { continue };
        // Kubernetes sets these for each Service whose name begins with `bulkhead`.
        let is_of_service = name.contains("PORT") || name.contains("SERVICE_");
        if is_of_service || OTHER_VARIABLES.contains(&name) {
            continue;
        }
        let lower = name.to_ascii_lowercase();
        let stem = of_configuration.iter().map(String::as_str).find(|stem| lower.starts_with(&format!("{stem}_")));
        let Some(near) = config::nearest(name, known.iter().map(String::as_str)).or(stem) else { continue };
        let near = near.to_ascii_uppercase();
        if near != name {
            let notice = Finding::warning("", None, format!("{UNKNOWN_VARIABLE}BULKHEAD_{name}"));
            notices.push(notice.help(format!("did you mean BULKHEAD_{near}?")));
        }
    }
    notices
}

/// Returns the variables of a command and its subcommands, in lower case and without their prefix.
fn variables_of(command: &Command) -> Vec<String> {
    let own = command.get_arguments().filter_map(clap::Arg::get_env).filter_map(without_prefix);
    own.map(str::to_ascii_lowercase).chain(command.get_subcommands().flat_map(variables_of)).collect()
}

fn without_prefix(variable: &OsStr) -> Option<&str> {
    variable.to_str()?.strip_prefix("BULKHEAD_")
}
