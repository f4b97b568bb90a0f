//! The command line: `probe [run]`, `probe doctor` and `probe prepare`.
//!
//! The flags of `run` and `doctor` override the configuration file, and each has a `BULKHEAD_...` environment variable.

use crate::pod_log::{DOCKER_ROOT, Exclusion, StartAt, split_at_commas};
use clap::{Args, Parser, Subcommand};
use nix::unistd::{Uid, User};
use std::path::PathBuf;
use std::time::Duration;
use thiserror::Error;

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
    /// Set the owners of directories, lower kernel settings, and make directories of containers readable. Run it as
    /// root before the probe starts, for example in an init container.
    Prepare(Prepare),
    /// Write the manual pages to a directory.
    #[command(hide = true)]
    Man { dir: PathBuf },
    /// Print a shell completion script.
    #[command(hide = true)]
    Completions { shell: clap_complete::Shell },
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
    /// Directory that contains pod logs. Can be repeated [default: /var/log/pods, while the gateway has `logs.pods`].
    #[arg(long = "log-root", value_name = "DIR", env = "BULKHEAD_LOG_ROOT", value_delimiter = ',')]
    pub log_root: Vec<PathBuf>,
    /// Directory into which links below a log root may point, such as /var/lib/docker/containers. Can be repeated.
    #[arg(long = "link-root", value_name = "DIR", env = "BULKHEAD_LINK_ROOT", value_delimiter = ',')]
    pub link_root: Vec<PathBuf>,
    /// Read the logs of the containers in DIR, as the set `docker`. Without DIR, this is /var/lib/docker/containers.
    /// Podman's is /var/lib/containers/storage/overlay-containers. Can be repeated.
    #[arg(long, value_name = "DIR", env = "BULKHEAD_CONTAINERS", value_delimiter = ',')]
    #[arg(num_args = 0..=1, default_missing_value = DOCKER_ROOT)]
    pub containers: Vec<PathBuf>,
    /// Read the log files that match GLOB, under the name NAME. Can be repeated.
    #[arg(long, value_name = "NAME=GLOB", env = "BULKHEAD_FILES", value_parser = named_globs)]
    pub files: Vec<Named<String>>,
    /// Skip the files of NAME, or of `pods`, that match GLOB. Can be repeated.
    #[arg(long, value_name = "NAME=GLOB", env = "BULKHEAD_EXCLUDE", value_parser = named_exclusions)]
    pub exclude: Vec<Named<Exclusion>>,
    /// Where to start in the files that exist when NAME, or `pods`, is first seen: at the `beginning` (the default) or
    /// at the `end`. Can be repeated.
    #[arg(long, value_name = "NAME=WHERE", env = "BULKHEAD_START_AT", value_parser = named_starts)]
    pub start_at: Vec<Named<StartAt>>,
    /// Skip the content of new files of NAME, or of `pods`, that were not modified for AGE, such as 12h or 7d. Can be
    /// repeated.
    #[arg(long, value_name = "NAME=AGE", env = "BULKHEAD_MAX_AGE", value_parser = named_ages)]
    pub max_age: Vec<Named<Duration>>,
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
    /// Do not resolve Python, Java, JavaScript, PHP, Ruby and .NET function names. The probe then reads only stacks
    /// from process memory.
    #[arg(long, env = "BULKHEAD_NO_LANGUAGES")]
    pub no_languages: bool,
    /// Size of the unwind table in MiB [default: 32].
    #[arg(long, value_name = "N", env = "BULKHEAD_ROWS_MIB", value_parser = clap::value_parser!(u32).range(1..=1024))]
    pub rows_mib: Option<u32>,
    /// Also profile off-CPU time, counting sleeps of at least N milliseconds.
    #[arg(long, value_name = "N", env = "BULKHEAD_OFF_CPU_MS")]
    pub off_cpu_ms: Option<u32>,
    /// Name or ID of a group whose files a probe that starts as root may read, such as adm. Can be repeated.
    #[arg(long, value_name = "NAME", env = "BULKHEAD_GROUP", value_delimiter = ',')]
    pub group: Vec<String>,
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

/// The flags of `probe prepare`.
#[derive(Args, Clone, Debug, Default, PartialEq, Eq)]
pub struct Prepare {
    /// Make user UID the owner of directory DIR, and create DIR if it is missing. Can be repeated.
    #[arg(long = "folder", value_name = "DIR=UID", value_parser = pair::<u32>)]
    pub folders: Vec<(PathBuf, u32)>,
    /// Lower the kernel setting in FILE to N if it is higher, for example /proc/sys/kernel/perf_event_paranoid=2. Can
    /// be repeated.
    #[arg(long = "at-most", value_name = "FILE=N", value_parser = pair::<i32>)]
    pub settings: Vec<(PathBuf, i32)>,
    /// Name or ID of the probe's user. The directories of --containers or --config are mounted read-only for this user
    /// below /run/bulkhead-containers, and earlier mounts there are removed.
    #[arg(long, value_name = "USER", value_parser = user)]
    pub user: Option<(u32, u32)>,
    /// Directory of Docker's or Podman's containers [default without DIR: /var/lib/docker/containers]. Can be repeated.
    #[arg(long, value_name = "DIR", requires = "user", num_args = 0..=1, default_missing_value = DOCKER_ROOT)]
    pub containers: Vec<PathBuf>,
    /// The probe's configuration file, whose `logs.containers` applies without --containers.
    #[arg(short = 'c', long, value_name = "FILE", requires = "user")]
    pub config: Option<PathBuf>,
    /// Keep running until each directory of containers exists and is mounted. The probe can start in the meantime.
    #[arg(long, requires = "user")]
    pub wait: bool,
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

/// The reason why the duration in a flag or in the configuration file is rejected.
#[derive(Debug, Error, PartialEq, Eq)]
pub(crate) enum DurationError {
    #[error("invalid duration {text:?}; expected 1s to 60s, for example 15s")]
    Window { text: String },
    #[error("invalid age {text:?}; expected a positive number with a unit such as s, m, h, d or w, for example 7d")]
    Age { text: String },
}

/// Parses whole seconds from `1s` to `60s`. Each window produces a profile, and a longer window would hold too many
/// stacks for the outbox.
pub(crate) fn window(text: &str) -> Result<Duration, DurationError> {
    let is_allowed = |window: &Duration| window.subsec_nanos() == 0 && (1..=60).contains(&window.as_secs());
    ipc::duration::parse(text).ok().filter(is_allowed).ok_or_else(|| DurationError::Window { text: text.to_owned() })
}

/// Parses a positive duration such as `90s`, `7d` or `1h30m`.
pub(crate) fn age(text: &str) -> Result<Duration, DurationError> {
    ipc::duration::parse(text)
        .ok()
        .filter(|age| !age.is_zero())
        .ok_or_else(|| DurationError::Age { text: text.to_owned() })
}

/// The `NAME=VALUE` pairs in one occurrence of a flag. Commas separate them, except within braces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Named<T>(pub Vec<(String, T)>);

impl<T> Named<T> {
    /// Returns the pairs of all occurrences of a flag.
    pub(crate) fn all(flag: &[Named<T>]) -> impl Iterator<Item = &(String, T)> {
        flag.iter().flat_map(|named| &named.0)
    }
}

fn named<T, E: ToString>(text: &str, expected: &str, value: impl Fn(&str) -> Result<T, E>) -> Result<Named<T>, String> {
    let pair = |pair: &str| match pair.split_once('=') {
        Some((name, text)) if !name.is_empty() => Ok((name.to_owned(), value(text).map_err(|e| e.to_string())?)),
        _ => Err(expected.to_owned()),
    };
    split_at_commas(text).into_iter().map(pair).collect::<Result<_, _>>().map(Named)
}

fn named_globs(text: &str) -> Result<Named<String>, String> {
    const EXPECTED: &str = "expected NAME=GLOB with an absolute path, for example syslog=/var/log/syslog*";
    named(text, EXPECTED, |glob| if glob.starts_with('/') { Ok(glob.to_owned()) } else { Err(EXPECTED) })
}

fn named_exclusions(text: &str) -> Result<Named<Exclusion>, String> {
    named(text, "expected NAME=GLOB, for example app=/var/log/app/debug*.log", Exclusion::parse)
}

fn named_starts(text: &str) -> Result<Named<StartAt>, String> {
    const EXPECTED: &str = "expected NAME=beginning or NAME=end";
    named(text, EXPECTED, |start| match start {
        "beginning" => Ok(StartAt::Beginning),
        "end" => Ok(StartAt::End),
        _ => Err(EXPECTED),
    })
}

fn named_ages(text: &str) -> Result<Named<Duration>, String> {
    named(text, "expected NAME=AGE, for example app=7d", age)
}

/// Returns the IDs of a user and its group. A user without an account has group 0, like a probe that starts as root.
fn user(text: &str) -> Result<(u32, u32), String> {
    let number = text.parse::<u32>().ok();
    let account = number.map_or_else(|| User::from_name(text), |uid| User::from_uid(Uid::from_raw(uid)));
    let ids = account.ok().flatten().map(|user| (user.uid.as_raw(), user.gid.as_raw()));
    ids.or(number.map(|uid| (uid, 0))).ok_or_else(|| "this user does not exist".into())
}

fn pair<N: std::str::FromStr>(text: &str) -> Result<(PathBuf, N), String> {
    let parts = text.rsplit_once('=').and_then(|(path, number)| Some((PathBuf::from(path), number.parse().ok()?)));
    parts.filter(|(path, _)| path.is_absolute()).ok_or_else(|| "expected PATH=NUMBER with an absolute path".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn run_is_the_default_command() {
        let bare =
            Cli::try_parse_from(["probe", "--hz", "19", "--files", "s=/{a,b}*,t=/t"]).expect("parse the arguments");
        assert!(bare.command.is_none());
        let files = Named(vec![("s".into(), "/{a,b}*".into()), ("t".into(), "/t".into())]);
        assert_eq!((bare.flags.hz, bare.flags.files), (Some(19), vec![files]));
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
            ["probe", "--exclude", "x=a/b"],
            ["probe", "--start-at", "end"],
            ["probe", "--start-at", "x=middle"],
            ["probe", "--max-age", "x=7"],
            ["probe", "--max-age", "x=0s"],
            ["probe", "--max-age", "x=5min"],
            ["probe", "--max-age", "x=99999999999999999w"],
            ["probe", "--hz", "0"],
            ["probe", "--window", "15"],
        ] {
            assert!(Cli::try_parse_from(args).is_err(), "{args:?}");
        }
    }

    #[test]
    fn an_argument_that_is_not_a_pair_is_rejected() {
        assert_eq!(pair::<u32>("/a=b=7"), Ok(("/a=b".into(), 7)));
        assert!(["/a", "/a=", "a=1", "/a=-1"].iter().all(|text| pair::<u32>(text).is_err()));
    }
}
