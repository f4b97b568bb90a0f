//! The probe's settings, from `probe.yaml` and from flags, which override it.
//!
//! Unknown keys are rejected with their line and column. The configuration cannot be reloaded; restarting the probe
//! loses no log data.

use crate::cli::{self, Flags, Named};
use crate::misread;
use crate::pod_log::{self, DOCKER, Exclusion, PODS, PODS_ROOT, SetOptions, StartAt};
pub use crate::profiler::Options as Cpu;
use crate::profiler::{HZ, WINDOW};
use ipc::no_break_space;
use ipc::peer::PeerPolicy;
use serde::Deserialize;
use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{Deserializer, MapAccess, SeqAccess, Visitor};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::time::Duration;
use thiserror::Error;

/// The default path of the probe socket.
pub const SOCKET: &str = "/run/bulkhead/probe.sock";
/// The default directory for read positions.
pub const STATE: &str = "/var/lib/bulkhead-probe";
const FILE_BYTES_MAX: u64 = 1024 * 1024;

/// The effective settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    pub socket: PathBuf,
    /// The directory that stores the read positions of log files.
    pub state: PathBuf,
    /// The groups that the probe has in addition to group 0 if it starts as root.
    pub groups: Vec<u32>,
    /// The user and group that may connect to the socket.
    pub peer: PeerPolicy,
    /// The profiler's settings, or `None` if profiling is disabled.
    pub cpu: Option<Cpu>,
    /// The log files to read, or `None` if reading is disabled.
    pub logs: Option<Logs>,
    /// Describes the input that is ignored, or probably does not do what was meant.
    pub warnings: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Logs {
    /// The directories that contain pod logs.
    pub roots: Vec<PathBuf>,
    /// Whether `roots` is the default, which is read only while the gateway asks for it.
    pub pods_on_request: bool,
    /// The name and glob of each set of plain log files.
    pub files: Vec<(String, String)>,
    /// What to skip of the sets in `files` and of `pods`, by name.
    pub sets: BTreeMap<String, SetOptions>,
    /// The directories into which links below `roots` may point.
    pub link_roots: Vec<PathBuf>,
    /// The directories that contain the containers of Docker or Podman.
    pub containers: Vec<PathBuf>,
}

impl Logs {
    /// Returns the settings of the log reader. `containers` are the opened directories of [`Logs::containers`].
    pub fn reader_options(&self, containers: Vec<pod_log::ContainerRoot>, state: &Path) -> pod_log::Options {
        pod_log::Options {
            roots: self.roots.clone(),
            pods_on_request: self.pods_on_request,
            files: self.files.clone(),
            sets: self.sets.clone(),
            link_roots: self.link_roots.clone(),
            containers,
            state: state.to_owned(),
        }
    }
}

impl Options {
    /// Returns the directories of containers that are read.
    pub fn containers(&self) -> &[PathBuf] {
        self.logs.as_ref().map_or(&[], |logs| &logs.containers)
    }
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
    groups: Vec<String>,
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
    link_roots: Vec<PathBuf>,
    containers: Vec<PathBuf>,
    pods: SetFile,
    docker: SetFile,
    files: BTreeMap<String, SetOrGlobs>,
}

impl Default for LogsFile {
    fn default() -> LogsFile {
        LogsFile {
            enabled: true,
            roots: None,
            link_roots: Vec::new(),
            containers: Vec::new(),
            pods: SetFile::default(),
            docker: SetFile::default(),
            files: BTreeMap::new(),
        }
    }
}

#[derive(Debug, Deserialize)]
#[serde(untagged, expecting = "expected a pattern or a list of patterns")]
enum Globs {
    One(String),
    Many(Vec<String>),
    /// The key is written without a value.
    #[serde(skip)]
    Missing,
}

impl Globs {
    fn or_missing<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Globs>, D::Error> {
        deserializer.deserialize_any(GlobsOrMissing).map(Some)
    }

    fn list(globs: Option<&Globs>) -> &[String] {
        match globs {
            None | Some(Globs::Missing) => &[],
            Some(Globs::One(glob)) => std::slice::from_ref(glob),
            Some(Globs::Many(globs)) => globs,
        }
    }
}

/// An unquoted `!keep.log` is a tag without a value, which neither `Option` nor an untagged enum reads as missing.
struct GlobsOrMissing;

impl<'de> Visitor<'de> for GlobsOrMissing {
    type Value = Globs;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a pattern or a list of patterns")
    }

    fn visit_unit<E>(self) -> Result<Globs, E> {
        Ok(Globs::Missing)
    }

    fn visit_str<E>(self, glob: &str) -> Result<Globs, E> {
        Ok(Globs::One(glob.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, globs: A) -> Result<Globs, A::Error> {
        Globs::deserialize(SeqAccessDeserializer::new(globs))
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct SetFile {
    paths: Option<Globs>,
    #[serde(deserialize_with = "Globs::or_missing")]
    exclude: Option<Globs>,
    start_at: StartAt,
    max_age: Option<String>,
}

impl SetFile {
    /// Validates the settings. `key` is their place in the file.
    fn options(&self, key: &str) -> Result<SetOptions, ConfigError> {
        let invalid = |field: &str, why: &dyn Display| ConfigError::Value(format!("{key}.{field}: {why}"));
        let exclude = Globs::list(self.exclude.as_ref()).iter().map(|glob| Exclusion::parse(glob));
        Ok(SetOptions {
            exclude: exclude.collect::<Result<_, _>>().map_err(|why| invalid("exclude", &why))?,
            start_at: self.start_at,
            max_age: self.max_age.as_deref().map(cli::age).transpose().map_err(|why| invalid("max_age", &why))?,
        })
    }
}

/// A set, or only its `paths`. An untagged enum would hide the name of a misspelled key.
#[derive(Debug, Default)]
struct SetOrGlobs(SetFile);

impl<'de> Deserialize<'de> for SetOrGlobs {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<SetOrGlobs, D::Error> {
        deserializer.deserialize_any(SetOrGlobs::default())
    }
}

impl<'de> Visitor<'de> for SetOrGlobs {
    type Value = SetOrGlobs;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a pattern, a list of patterns, or a map with `paths`")
    }

    fn visit_str<E: serde::de::Error>(self, glob: &str) -> Result<SetOrGlobs, E> {
        Ok(SetOrGlobs(SetFile { paths: Some(Globs::One(glob.to_owned())), ..self.0 }))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, globs: A) -> Result<SetOrGlobs, A::Error> {
        let globs = Vec::deserialize(SeqAccessDeserializer::new(globs))?;
        Ok(SetOrGlobs(SetFile { paths: Some(Globs::Many(globs)), ..self.0 }))
    }

    fn visit_map<A: MapAccess<'de>>(self, set: A) -> Result<SetOrGlobs, A::Error> {
        SetFile::deserialize(MapAccessDeserializer::new(set)).map(SetOrGlobs)
    }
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
    // Templates often quote every value, as in `hz: "19"`.
    let options = serde_saphyr::options! { coerce_quoted_scalars: true };
    serde_saphyr::from_str_with_options(&text, options)
        .map_err(|e| ConfigError::Yaml { path: path.to_owned(), why: explain(&text, &e) })
}

/// Returns the parser's message, after its probable cause if that is invisible.
fn explain(text: &str, error: &dyn Display) -> String {
    let Some(at) = no_break_space::find(text) else { return error.to_string() };
    let line = text[..at].matches('\n').count() + 1;
    format!("line {line}: {}; {}\n{error}", no_break_space::MESSAGE, no_break_space::HELP)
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
    let groups = if flags.group.is_empty() { &file.groups } else { &flags.group };
    let groups = groups.iter().map(|name| group_id(name)).collect::<Result<_, _>>()?;
    let is_reading = file.logs.enabled && !flags.no_logs;
    let mut warnings = ignored_keys(&file.logs, flags);
    let logs = merge_logs(file.logs, flags)?;
    warnings.extend(misread_patterns(&logs, flags));
    warnings.extend(misread::variables());
    Ok(Options {
        socket: flags.socket.clone().or(file.socket).unwrap_or_else(|| SOCKET.into()),
        state: flags.state.clone().or(file.state).unwrap_or_else(default_state),
        groups,
        peer: PeerPolicy { uid: uid.or(own_uid), group },
        cpu: (file.cpu.enabled && !flags.no_cpu).then_some(Cpu {
            hz,
            tables: file.cpu.tables && !flags.no_tables,
            languages: file.cpu.languages && !flags.no_languages,
            rows_mib,
            off_cpu: flags.off_cpu_ms.or(file.cpu.off_cpu_ms).map(|ms| Duration::from_millis(ms.into())),
            window,
        }),
        logs: is_reading.then_some(logs),
        warnings,
    })
}

fn merge_logs(file: LogsFile, flags: &Flags) -> Result<Logs, ConfigError> {
    if file.pods.paths.is_some() {
        return Err(ConfigError::Value("logs.pods has no `paths`; list the directories in logs.roots".into()));
    }
    if file.docker.paths.is_some() {
        return Err(ConfigError::Value("logs.docker has no `paths`; list the directories in logs.containers".into()));
    }
    let mut files: Vec<(String, String)> = Named::all(&flags.files).cloned().collect();
    let mut sets: BTreeMap<_, _> = files.iter().map(|(name, _)| (name.clone(), SetOptions::default())).collect();
    for (name, SetOrGlobs(set)) in file.files.iter().filter(|_| flags.files.is_empty()) {
        let key = format!("logs.files.{name}");
        let paths = set.paths.as_ref().ok_or_else(|| ConfigError::Value(format!("{key} needs `paths`")))?;
        files.extend(Globs::list(Some(paths)).iter().map(|glob| (name.clone(), glob.clone())));
        sets.insert(name.clone(), set.options(&key)?);
    }
    if let Some((name, glob)) = files.iter().find(|(_, g)| !g.starts_with('/')) {
        return Err(ConfigError::Value(format!("logs.files.{name} is {glob:?}; expected an absolute path")));
    }
    sets.insert(PODS.into(), file.pods.options("logs.pods")?);
    let containers = if flags.containers.is_empty() { file.containers } else { flags.containers.clone() };
    if !containers.is_empty() && sets.insert(DOCKER.into(), file.docker.options("logs.docker")?).is_some() {
        let why = format!("the set `{DOCKER}` stands for the containers; give the set of files another name");
        return Err(ConfigError::Value(why));
    }
    override_sets(&mut sets, "--exclude", &flags.exclude, |set, _| set.exclude.clear())?;
    override_sets(&mut sets, "--exclude", &flags.exclude, |set, exclusion| set.exclude.push(exclusion.clone()))?;
    override_sets(&mut sets, "--start-at", &flags.start_at, |set, start| set.start_at = *start)?;
    override_sets(&mut sets, "--max-age", &flags.max_age, |set, age| set.max_age = Some(*age))?;
    let named_roots = if flags.log_root.is_empty() { file.roots.unwrap_or_default() } else { flags.log_root.clone() };
    let pods_on_request = named_roots.is_empty();
    let roots = if pods_on_request { vec![PODS_ROOT.into()] } else { named_roots };
    let link_roots = if flags.link_root.is_empty() { file.link_roots } else { flags.link_root.clone() };
    Ok(Logs { roots, pods_on_request, files, sets, link_roots, containers })
}

fn ignored_keys(file: &LogsFile, flags: &Flags) -> Vec<String> {
    let mut warnings = Vec::new();
    if !flags.files.is_empty() && !file.files.is_empty() {
        let names = file.files.keys().map(String::as_str).collect::<Vec<_>>().join("`, `");
        warnings.push(format!(
            "--files or BULKHEAD_FILES replaces all of logs.files, so the file's settings for `{names}` are ignored; \
             list all sets in one place"
        ));
    }
    let of_files = file.files.iter().map(|(name, SetOrGlobs(set))| (name.as_str(), set));
    for (name, set) in of_files.chain([(PODS, &file.pods), (DOCKER, &file.docker)]) {
        if matches!(set.exclude, Some(Globs::Missing)) {
            warnings.push(format!(
                "`exclude` of the set `{name}` has no value, so it skips no file; write a pattern in quotes, or \
                 remove the key"
            ));
        }
    }
    warnings
}

fn misread_patterns(logs: &Logs, flags: &Flags) -> Vec<String> {
    // The value of a flag may be that of a variable, which messages do not quote.
    let may_quote = flags.files.is_empty() && flags.exclude.is_empty();
    let mut warnings = Vec::new();
    for (name, set) in &logs.sets {
        let paths = logs.files.iter().filter(|(of, _)| of == name).map(|(_, pattern)| pattern);
        for pattern in paths.chain(set.exclude.iter().map(|exclusion| &exclusion.pattern)) {
            let Some(why) = misread::in_pattern(pattern) else { continue };
            let shown = if may_quote { format!("the pattern `{pattern}`") } else { "a pattern".to_owned() };
            warnings.push(format!("{shown} of the set `{name}` {why}"));
        }
    }
    warnings
}

/// Applies each value of a flag to the set that it names.
fn override_sets<T>(
    sets: &mut BTreeMap<String, SetOptions>,
    flag: &str,
    values: &[Named<T>],
    apply: impl Fn(&mut SetOptions, &T),
) -> Result<(), ConfigError> {
    for (name, value) in Named::all(values) {
        let unknown = || format!("{flag} names {name:?}, which has no files; use a NAME of --files, or `{PODS}`");
        apply(sets.get_mut(name).ok_or_else(|| ConfigError::Value(unknown()))?, value);
    }
    Ok(())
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
        assert!(!logs.pods_on_request);
        let pair = |n: &str, g: &str| (n.to_owned(), g.to_owned());
        assert_eq!(
            logs.files,
            [pair("syslog", "/var/log/syslog"), pair("syslog", "/var/log/syslog.1"), pair("x", "/x")]
        );
    }

    #[test]
    fn numbers_and_booleans_may_be_quoted() {
        let got = with("peer: { uid: '5' }\ncpu: { hz: \"19\", tables: 'false' }\n", Flags::default())
            .expect("load the configuration");
        assert_eq!(got.peer.uid, Some(5));
        assert_eq!(got.cpu, Some(Cpu { hz: 19, tables: false, ..Cpu::default() }));
    }

    #[test]
    fn a_set_has_its_own_settings_which_flags_override() {
        let yaml = "logs:\n  link_roots: [ /docker ]\n  pods: { start_at: end }\n  \
                    files: { app: { paths: /a/*, exclude: [ '*.gz' ], start_at: end, max_age: 1h30m } }\n";
        let logs = |args: &[&str]| {
            let cli = <cli::Cli as clap::Parser>::parse_from(["probe"].iter().chain(args));
            with(yaml, cli.flags).map(|options| options.logs.expect("logs should be enabled"))
        };
        let set = |glob: &str, start_at, seconds| SetOptions {
            exclude: vec![Exclusion::parse(glob).expect("parse the pattern")],
            start_at,
            max_age: Some(Duration::from_secs(seconds)),
        };
        let plain = logs(&[]).expect("load the configuration");
        assert_eq!((plain.files, plain.link_roots), (vec![("app".into(), "/a/*".into())], vec!["/docker".into()]));
        assert_eq!((&plain.sets["app"], plain.sets[PODS].start_at), (&set("*.gz", StartAt::End, 5_400), StartAt::End));
        let flags = ["--exclude", "app={a,b}", "--start-at", "app=beginning", "--max-age", "app=7d"];
        let overridden = logs(&flags).expect("load the configuration");
        assert_eq!(overridden.sets["app"], set("{a,b}", StartAt::Beginning, 604_800));
        assert!(logs(&["--max-age", "ap=7d"]).is_err_and(|e| e.to_string().contains("--max-age names \"ap\"")));
    }

    #[test]
    fn containers_have_a_default_directory_and_are_the_set_docker() {
        let load = |args: &[&str]| {
            let cli = <cli::Cli as clap::Parser>::parse_from(["probe"].iter().chain(args));
            with("logs: { containers: [ /c ], docker: { start_at: end } }", cli.flags)
        };
        let logs = load(&[]).expect("load the configuration").logs.expect("logs should be enabled");
        assert_eq!((logs.containers, logs.sets[DOCKER].start_at), (vec!["/c".into()], StartAt::End));
        let both = load(&["--containers", "--containers", "/p", "--max-age", "docker=1d"]).expect("load the flags");
        assert_eq!(both.containers(), [Path::new("/var/lib/docker/containers"), Path::new("/p")]);
        assert!(load(&["--files", "docker=/d"]).is_err_and(|e| e.to_string().contains("another name")));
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
        let logs = none.logs.expect("logs should be enabled");
        assert_eq!(logs.roots, [Path::new(PODS_ROOT)]);
        assert!(logs.pods_on_request);
    }

    #[test]
    fn errors_name_their_position() {
        let why = |yaml: &str| with(yaml, Flags::default()).expect_err("the input should be rejected").to_string();
        assert!(why("sokcet: /a\n").contains("sokcet"), "{}", why("sokcet: /a\n"));
        assert!(why("cpu: { hertz: 4 }\n").contains("hertz"));
        assert!(why("cpu: { window: 15 }\n").contains("expected 1s to 60s"));
        assert!(why("cpu: { hz: 5000 }\n").contains("1 to 1000"));
        assert!(why("logs: { files: { a: b/c } }\n").contains("logs.files.a"));
        assert!(why("logs: { files: { a: { paths: /a, max_aeg: 1d } } }\n").contains("unknown field `max_aeg`"));
        assert!(why("logs: { files: { a: { paths: /a, max_age: soon } } }\n").contains("logs.files.a.max_age"));
        assert!(why("logs: { files: { a: { start_at: end } } }\n").contains("needs `paths`"));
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
