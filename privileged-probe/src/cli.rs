//! The command line: `probe [run]`, `probe doctor` and `probe prepare`.
//!
//! The flags of `run` and `doctor` override the configuration file, and each has a `BULKHEAD_...` environment variable.

use crate::prepare::Prepare;
use clap::{Args, Parser, Subcommand};
use std::path::PathBuf;
use std::time::Duration;

/// The command line of `probe`.
#[derive(Debug, Parser)]
#[command(
    name = "probe",
    version,
    about = "Samples CPU stacks and reads log files on this machine, and sends both to a Bulkhead gateway"
)]
#[command(args_conflicts_with_subcommands = true, max_term_width = 120)]
pub struct Cli {
    /// The subcommand. The default is `run`.
    #[command(subcommand)]
    pub command: Option<Command>,
    #[command(flatten)]
    pub flags: Flags,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run the probe in the foreground (the default command).
    Run(Flags),
    /// Check that this machine and user meet the probe's requirements, and print a fix for each failed check. Exits
    /// with 1 if a check fails.
    Doctor {
        /// Print the results as a JSON array instead of a table.
        #[arg(long)]
        json: bool,
        #[command(flatten)]
        flags: Flags,
    },
    /// Set the owners of directories and lower kernel settings. Run it as root before the probe starts, for example in
    /// an init container.
    Prepare(Prepare),
}

/// The flags of `run` and `doctor`. Each overrides its key in the configuration file.
#[derive(Args, Clone, Debug, Default)]
pub struct Flags {
    /// Path of the YAML configuration file.
    #[arg(short = 'c', long = "config", value_name = "FILE", env = "BULKHEAD_PROBE_CONFIG")]
    pub config: Option<PathBuf>,
    /// Path of the Unix socket that the gateway connects to [default: /run/bulkhead/probe.sock].
    #[arg(long, value_name = "PATH", env = "BULKHEAD_PROBE_SOCKET")]
    pub socket: Option<PathBuf>,
    /// Directory that stores the read positions of log files [default: $STATE_DIRECTORY, else /var/lib/bulkhead-probe].
    #[arg(long, value_name = "DIR", env = "BULKHEAD_PROBE_STATE")]
    pub state: Option<PathBuf>,
    /// Directory that contains pod logs. Can be repeated [default: /var/log/pods].
    #[arg(long = "log-root", value_name = "DIR", env = "BULKHEAD_LOG_ROOT", value_delimiter = ',')]
    pub log_root: Vec<PathBuf>,
    /// Read the log files that match GLOB, under the name NAME. Can be repeated.
    #[arg(long, value_name = "NAME=GLOB", env = "BULKHEAD_FILES", value_delimiter = ',', value_parser = named_glob)]
    pub files: Vec<(String, String)>,
    /// Samples per second on each CPU [default: 97].
    #[arg(long, value_name = "N", env = "BULKHEAD_HZ", value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub hz: Option<u32>,
    /// Length of one profile, from 1s to 60s [default: 15s].
    #[arg(long, value_name = "SECONDS", env = "BULKHEAD_WINDOW", value_parser = window)]
    pub window: Option<Duration>,
    /// Disable CPU profiling.
    #[arg(long, env = "BULKHEAD_NO_CPU")]
    pub no_cpu: bool,
    /// Do not read log files.
    #[arg(long, env = "BULKHEAD_NO_LOGS")]
    pub no_logs: bool,
    /// Unwind stacks with frame pointers only, without .eh_frame tables.
    #[arg(long, env = "BULKHEAD_NO_TABLES")]
    pub no_tables: bool,
    /// Do not resolve Python, Java, JavaScript, PHP and Ruby function names. The probe then reads only stacks from
    /// process memory.
    #[arg(long, env = "BULKHEAD_NO_LANGUAGES")]
    pub no_languages: bool,
    /// Size of the unwind table in MiB [default: 32].
    #[arg(long, value_name = "N", env = "BULKHEAD_ROWS_MIB", value_parser = clap::value_parser!(u32).range(1..=1024))]
    pub rows_mib: Option<u32>,
    /// Also profile off-CPU time, counting sleeps of at least N milliseconds.
    #[arg(long, value_name = "N", env = "BULKHEAD_OFF_CPU_MS")]
    pub off_cpu_ms: Option<u32>,
    /// ID of the user that may connect to the socket.
    #[arg(long, value_name = "N", env = "BULKHEAD_PEER_UID")]
    pub peer_uid: Option<u32>,
    /// Name or ID of the group whose members may connect to the socket.
    #[arg(long, value_name = "NAME", env = "BULKHEAD_PEER_GROUP")]
    pub peer_group: Option<String>,
    /// Format of the process log on standard error.
    #[arg(long, value_name = "auto|text|json", env = "BULKHEAD_LOG_FORMAT", default_value = "auto")]
    pub log_format: LogFormat,
}

/// The format of the process log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum LogFormat {
    /// Text if standard error is a terminal, otherwise JSON.
    #[default]
    Auto,
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

/// Parses whole seconds from `1s` to `60s`. Each window produces a profile, and a longer window would hold too many
/// stacks for the outbox.
pub(crate) fn window(text: &str) -> Result<Duration, String> {
    let seconds = text.strip_suffix('s').and_then(|n| n.parse::<u64>().ok()).filter(|n| (1..=60).contains(n));
    seconds
        .map(Duration::from_secs)
        .ok_or_else(|| format!("invalid duration {text:?}; expected 1s to 60s, for example 15s"))
}

fn named_glob(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, glob)) if !name.is_empty() && glob.starts_with('/') => Ok((name.to_owned(), glob.to_owned())),
        _ => Err("expected NAME=GLOB with an absolute path, for example syslog=/var/log/syslog*".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn run_is_the_default_command() {
        let bare =
            Cli::try_parse_from(["probe", "--hz", "19", "--files", "s=/var/log/s*"]).expect("parse the arguments");
        assert!(bare.command.is_none());
        assert_eq!((bare.flags.hz, bare.flags.files), (Some(19), vec![("s".into(), "/var/log/s*".into())]));
        let explicit = Cli::try_parse_from(["probe", "run", "--no-cpu", "--log-root", "/a", "--log-root", "/b"])
            .expect("parse the arguments");
        let Some(Command::Run(flags)) = explicit.command else { panic!("expected the run command") };
        assert!(flags.no_cpu);
        assert_eq!(flags.log_root.len(), 2);
        assert!(matches!(
            Cli::try_parse_from(["probe", "doctor", "--json"]).expect("parse the arguments").command,
            Some(Command::Doctor { json: true, .. })
        ));
    }

    #[test]
    fn invalid_flag_values_are_rejected() {
        for args in [
            ["probe", "--files", "x"],
            ["probe", "--files", "x=relative"],
            ["probe", "--hz", "0"],
            ["probe", "--window", "15"],
        ] {
            assert!(Cli::try_parse_from(args).is_err(), "{args:?}");
        }
    }
}
