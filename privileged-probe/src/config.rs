//! The probe's settings, from `probe.yaml` and from flags, which override it.
//!
//! Unknown keys are rejected with their line and column. The configuration cannot be reloaded; restarting the probe
//! loses no log data.

use crate::cli::{self, Flags};
use crate::pod_log::PODS_ROOT;
pub use crate::profiler::Options as Cpu;
use crate::profiler::WINDOW;
use ipc::peer::PeerPolicy;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;
use thiserror::Error;

/// The default path of the probe socket.
pub const SOCKET: &str = "/run/bulkhead/probe.sock";
/// The default directory for read positions.
pub const STATE: &str = "/var/lib/bulkhead-probe";
/// The default number of samples per second on each CPU. It is prime, so sampling does not align with periodic timers.
pub const HZ: u32 = 97;
const FILE_BYTES_MAX: u64 = 1024 * 1024;

/// The effective settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    pub socket: PathBuf,
    /// The directory that stores the read positions of log files.
    pub state: PathBuf,
    /// The user and group that may connect to the socket.
    pub peer: PeerPolicy,
    /// The profiler's settings, or `None` if profiling is disabled.
    pub cpu: Option<Cpu>,
    /// The log files to read, or `None` if reading is disabled.
    pub logs: Option<Logs>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Logs {
    /// The directories that contain pod logs.
    pub roots: Vec<PathBuf>,
    /// The name and glob of each set of plain log files.
    pub files: Vec<(String, String)>,
}

/// An error in the configuration. The probe exits with code 78.
#[derive(Debug, Error)]
pub enum ConfigError {
    #[error("cannot read {path}: {why}")]
    Read { path: PathBuf, why: std::io::Error },
    #[error("{0}: the file is larger than 1 MiB; check that it is the probe's configuration file")]
    Size(PathBuf),
    /// The file is not valid YAML, or has an unknown key or a value of the wrong type.
    #[error("{path}: {why}")]
    Yaml {
        path: PathBuf,
        /// The parser's message, with line, column and excerpt.
        why: String,
    },
    #[error("{0}")]
    Value(String),
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct File {
    socket: Option<PathBuf>,
    state: Option<PathBuf>,
    peer: PeerFile,
    cpu: CpuFile,
    logs: LogsFile,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct PeerFile {
    uid: Option<u32>,
    group: Option<String>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct CpuFile {
    enabled: bool,
    hz: u32,
    tables: bool,
    languages: bool,
    rows_mib: u32,
    off_cpu_ms: Option<u32>,
    window: Option<String>,
}

impl Default for CpuFile {
    fn default() -> CpuFile {
        CpuFile {
            enabled: true,
            hz: HZ,
            tables: true,
            languages: true,
            rows_mib: crate::profiler::ROWS_MIB,
            off_cpu_ms: None,
            window: None,
        }
    }
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct LogsFile {
    enabled: bool,
    roots: Option<Vec<PathBuf>>,
    files: BTreeMap<String, Globs>,
}

impl Default for LogsFile {
    fn default() -> LogsFile {
        LogsFile { enabled: true, roots: None, files: BTreeMap::new() }
    }
}

#[derive(Debug, Deserialize)]
#[serde(untagged)]
enum Globs {
    One(String),
    Many(Vec<String>),
}

/// Reads the configuration file, if there is one, and overrides its values with the flags.
pub fn load(flags: &Flags) -> Result<Options, ConfigError> {
    let file = match &flags.config {
        None => File::default(),
        Some(path) => read(path)?,
    };
    merge(file, flags)
}

fn read(path: &Path) -> Result<File, ConfigError> {
    let read_error = |why| ConfigError::Read { path: path.to_owned(), why };
    if std::fs::metadata(path).map_err(read_error)?.len() > FILE_BYTES_MAX {
        return Err(ConfigError::Size(path.to_owned()));
    }
    let bytes = std::fs::read(path).map_err(read_error)?;
    // `decode` switches to UTF-16 if the file begins with that byte order mark.
    let (text, _, has_errors) = encoding_rs::UTF_8.decode(&bytes);
    if has_errors || text.contains('\0') {
        return Err(read_error(std::io::Error::other("the file is not UTF-8 text; save it as UTF-8")));
    }
    if text.lines().all(|l| l.trim().is_empty() || l.trim_start().starts_with('#')) {
        return Ok(File::default());
    }
    serde_saphyr::from_str(&text).map_err(|e| ConfigError::Yaml { path: path.to_owned(), why: e.to_string() })
}

fn merge(file: File, flags: &Flags) -> Result<Options, ConfigError> {
    let group = flags.peer_group.as_ref().or(file.peer.group.as_ref()).map(|g| group_id(g)).transpose()?;
    let uid = flags.peer_uid.or(file.peer.uid);
    // If neither a user nor a group is configured, only the probe's own user may connect.
    let own_uid = (uid.is_none() && group.is_none()).then(|| nix::unistd::geteuid().as_raw());
    let rows_mib = flags.rows_mib.unwrap_or(file.cpu.rows_mib);
    if !(1..=1024).contains(&rows_mib) {
        return Err(ConfigError::Value(format!("cpu.rows_mib is {rows_mib}; expected 1 to 1024")));
    }
    let hz = flags.hz.unwrap_or(file.cpu.hz);
    if !(1..=1000).contains(&hz) {
        return Err(ConfigError::Value(format!("cpu.hz is {hz}; expected 1 to 1000 samples per second on each CPU")));
    }
    let file_window = file.cpu.window.as_deref().map(cli::window).transpose();
    let file_window = file_window.map_err(|why| ConfigError::Value(format!("cpu.window: {why}")))?;
    let window = flags.window.or(file_window).unwrap_or(WINDOW);
    let mut files: Vec<(String, String)> = flags.files.clone();
    if files.is_empty() {
        for (name, globs) in file.logs.files {
            let globs = match globs {
                Globs::One(glob) => vec![glob],
                Globs::Many(globs) => globs,
            };
            files.extend(globs.into_iter().map(|g| (name.clone(), g)));
        }
    }
    if let Some((name, glob)) = files.iter().find(|(_, g)| !g.starts_with('/')) {
        return Err(ConfigError::Value(format!("logs.files.{name} is {glob:?}; expected an absolute path")));
    }
    let roots = match &flags.log_root[..] {
        [] => file.logs.roots.unwrap_or_else(|| vec![PODS_ROOT.into()]),
        roots => roots.to_vec(),
    };
    Ok(Options {
        socket: flags.socket.clone().or(file.socket).unwrap_or_else(|| SOCKET.into()),
        state: flags.state.clone().or(file.state).unwrap_or_else(default_state),
        peer: PeerPolicy { uid: uid.or(own_uid), group },
        cpu: (file.cpu.enabled && !flags.no_cpu).then_some(Cpu {
            hz,
            tables: file.cpu.tables && !flags.no_tables,
            languages: file.cpu.languages && !flags.no_languages,
            rows_mib,
            off_cpu: flags.off_cpu_ms.or(file.cpu.off_cpu_ms).map(|ms| Duration::from_millis(ms.into())),
            window,
        }),
        logs: (file.logs.enabled && !flags.no_logs).then_some(Logs { roots, files }),
    })
}

fn default_state() -> PathBuf {
    // systemd separates several directories with colons. The probe's unit declares only one.
    match std::env::var("STATE_DIRECTORY") {
        Ok(dirs) if !dirs.is_empty() => dirs.split(':').next().unwrap_or(STATE).into(),
        _ => STATE.into(),
    }
}

fn group_id(name: &str) -> Result<u32, ConfigError> {
    if let Ok(number) = name.parse() {
        return Ok(number);
    }
    match nix::unistd::Group::from_name(name) {
        Ok(Some(group)) => Ok(group.gid.as_raw()),
        _ => Err(ConfigError::Value(format!(
            "group {name:?} does not exist; create it with `groupadd --system {name}`, or specify another group"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    fn with(yaml: &str, flags: Flags) -> Result<Options, ConfigError> {
        let mut file = tempfile::NamedTempFile::new().expect("create a temporary file");
        file.write_all(yaml.as_bytes()).expect("write the data");
        load(&Flags { config: Some(file.path().to_owned()), ..flags })
    }

    #[test]
    fn flags_win_over_the_file_and_the_file_over_defaults() {
        let yaml = "socket: /a\nstate: /s\npeer: { uid: 5, group: '0' }\ncpu: { hz: 19, tables: false, window: 5s }\n\
                    logs:\n  roots: [ /r ]\n  files: { syslog: [ /var/log/syslog, /var/log/syslog.1 ], x: /x }\n";
        let got = with(yaml, Flags { socket: Some("/b".into()), hz: Some(49), ..Flags::default() })
            .expect("load the configuration");
        assert_eq!(got.socket, Path::new("/b"));
        assert_eq!(got.state, Path::new("/s"));
        assert_eq!(got.peer, PeerPolicy { uid: Some(5), group: Some(0) });
        assert_eq!(got.cpu, Some(Cpu { hz: 49, tables: false, window: Duration::from_secs(5), ..Cpu::default() }));
        let logs = got.logs.expect("logs should be enabled");
        assert_eq!(logs.roots, [Path::new("/r")]);
        let pair = |n: &str, g: &str| (n.to_owned(), g.to_owned());
        assert_eq!(
            logs.files,
            [pair("syslog", "/var/log/syslog"), pair("syslog", "/var/log/syslog.1"), pair("x", "/x")]
        );
    }

    #[test]
    fn an_empty_file_is_the_same_as_none() {
        let none = load(&Flags::default()).expect("load the configuration");
        assert_eq!(with("# nothing\n\n", Flags::default()).expect("load the configuration"), none);
        assert_eq!(none.socket, Path::new(SOCKET));
        assert_eq!(none.peer.uid, Some(nix::unistd::geteuid().as_raw()));
        assert_eq!(
            none.cpu,
            Some(Cpu { hz: 97, tables: true, window: WINDOW, languages: true, rows_mib: 32, off_cpu: None })
        );
        assert_eq!(none.logs.expect("logs should be enabled").roots, [Path::new(PODS_ROOT)]);
    }

    #[test]
    fn errors_name_their_position() {
        let why = |yaml: &str| with(yaml, Flags::default()).expect_err("the input should be rejected").to_string();
        assert!(why("sokcet: /a\n").contains("sokcet"), "{}", why("sokcet: /a\n"));
        assert!(why("cpu: { hertz: 4 }\n").contains("hertz"));
        assert!(why("cpu: { window: 15 }\n").contains("expected 1s to 60s"));
        assert!(why("cpu: { hz: 5000 }\n").contains("1 to 1000"));
        assert!(why("logs: { files: { a: b/c } }\n").contains("logs.files.a"));
        assert!(why("peer: { group: no-such-group-here }\n").contains("groupadd"));
        assert!(load(&Flags { config: Some("/nowhere/x".into()), ..Flags::default() }).is_err());
    }

    #[test]
    fn features_can_be_turned_off() {
        let got = with("cpu: { enabled: false }\n", Flags { no_logs: true, ..Flags::default() })
            .expect("load the configuration");
        assert_eq!((got.cpu, got.logs), (None, None));
    }
}
