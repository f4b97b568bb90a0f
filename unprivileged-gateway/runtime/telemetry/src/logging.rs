//! Writes the process log to stderr, and keeps its latest lines in memory for `gateway support`.
//!
//! [`set_filter`] changes the level at run time.

use model::visible;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::io::{self, IsTerminal, Write};
use std::sync::OnceLock;
use tracing_subscriber::EnvFilter;

/// The Kubernetes watches log a failure once, whereas the `kube` crates would log every attempt.
const QUIET: &str = "kube_runtime=error,kube_client=error";
/// The target under which a change of the level is logged. Every filter lets it through.
const LEVEL_CHANGES: &str = "log_level";
/// The crates that the target `gateway` covers in a filter.
const CRATES: [&str; 12] = [
    "admin",
    "config",
    "deliver",
    "discovery",
    "net",
    "peers",
    "pods",
    "receive",
    "scrape",
    "store",
    "telemetry",
    "view",
];
/// Maps `gateway::PART` in a filter to a module path, for parts that are not a crate of the same name.
const PARTS: [(&str, &str); 21] = [
    ("budget", "store::budget"),
    ("cluster", "peers::cluster"),
    ("destination", "deliver"),
    ("destination", "deliver::kinds"),
    ("edge", "peers::edge"),
    ("enrich", "store::enrich"),
    ("host", "scrape::host"),
    ("journal", "receive::journal"),
    ("kubernetes", "discovery::kubernetes"),
    ("leave", "peers::leave"),
    ("logging", "telemetry::logging"),
    ("oauth2", "net::oauth2"),
    ("own", "scrape::self_monitoring"),
    ("probe", "receive::probe"),
    ("process", "store::process"),
    ("profiles", "scrape::profiles"),
    ("receiver", "receive::listener"),
    ("receiver", "receive::otlp"),
    ("receiver", "receive::remote_write"),
    ("replay", "deliver::replay"),
    ("tls", "net::tls"),
];
/// The other names that may follow `gateway::`: the program's own modules, and two further crates.
const MODULES: [&str; 13] = [
    "background",
    "banner",
    "certificates",
    "cli",
    "commands",
    "component",
    "dispatch",
    "events",
    "reload",
    "run",
    "status",
    "systemd",
    "wal",
];
/// The maximum total size of the lines that are kept in memory.
const KEPT_BYTES_MAX: usize = 128 << 10;

/// Why the log level was not set.
#[derive(Debug, thiserror::Error)]
pub enum FilterError {
    #[error(
        "invalid log level `{text}`: {problem}; use error, warn, info, debug, trace, or a filter such as \
         info,gateway::scrape=debug"
    )]
    Invalid { text: String, problem: FilterProblem },
    #[error("logging has not been started")]
    NotStarted,
    #[error(transparent)]
    Reload(#[from] tracing_subscriber::reload::Error),
}

/// What is wrong with the text of a filter.
#[derive(Debug, thiserror::Error)]
pub enum FilterProblem {
    #[error("it is empty")]
    Empty,
    #[error("`{word}` is unknown")]
    UnknownWord { word: String },
    #[error(transparent)]
    Syntax(#[from] tracing_subscriber::filter::ParseError),
}

type ReloadFilter = Box<dyn Fn(EnvFilter) -> Result<(), tracing_subscriber::reload::Error> + Send + Sync>;

static RELOAD_FILTER: OnceLock<ReloadFilter> = OnceLock::new();
static FILTER: Mutex<String> = Mutex::new(String::new());
static RECENT_LINES: Mutex<RecentLines> = Mutex::new(RecentLines { lines: VecDeque::new(), bytes: 0 });

/// Starts logging. Unless `json` is given, the format is text on a terminal and JSON lines otherwise. `filter` has the
/// syntax of [`set_filter`] and defaults to `RUST_LOG`, then to `info`. Fails if the filter is invalid.
pub fn start(json: Option<bool>, filter: Option<&str>) -> Result<(), FilterError> {
    let requested =
        filter.map(str::to_owned).or_else(|| std::env::var("RUST_LOG").ok().filter(|text| !text.is_empty()));
    let text = requested.unwrap_or_else(|| "info".to_owned());
    let json = json.unwrap_or_else(|| !io::stderr().is_terminal());
    // A failed write would be reported on stderr too, which panics if that is a closed pipe or a file on a full disk.
    let builder = tracing_subscriber::fmt().with_writer(|| TeeWriter).log_internal_errors(false);
    let filter = parse_filter(&text)?;
    let reload: ReloadFilter = if json {
        let builder = builder.json().with_env_filter(filter).with_filter_reloading();
        let handle = builder.reload_handle();
        builder.init();
        Box::new(move |filter| handle.reload(filter))
    } else {
        let builder = builder.with_target(false).with_env_filter(filter).with_filter_reloading();
        let handle = builder.reload_handle();
        builder.init();
        Box::new(move |filter| handle.reload(filter))
    };
    let _ = RELOAD_FILTER.set(reload);
    warn_about_directives(&text);
    *FILTER.lock() = text;
    Ok(())
}

/// Sets the log level to `error`, `warn`, `info`, `debug` or `trace`, optionally per module, as in
/// `info,gateway::scrape=debug`. An invalid filter returns an error and changes nothing.
pub fn set_filter(text: &str) -> Result<(), FilterError> {
    let filter = parse_filter(text)?;
    let reload = RELOAD_FILTER.get().ok_or(FilterError::NotStarted)?;
    reload(filter)?;
    let before = std::mem::replace(&mut *FILTER.lock(), text.to_owned());
    tracing::info!(target: LEVEL_CHANGES, before, now = text, "log level changed");
    warn_about_directives(text);
    Ok(())
}

/// Returns the filter that was set last.
pub fn filter() -> String {
    FILTER.lock().clone()
}

/// Returns the latest lines, oldest first.
pub fn last_lines() -> String {
    RECENT_LINES.lock().text()
}

/// Returns the error that [`start`] would return for this filter.
pub fn check_filter(text: &str) -> Result<(), FilterError> {
    parse_filter(text).map(drop)
}

fn parse_filter(text: &str) -> Result<EnvFilter, FilterError> {
    let invalid = |problem| FilterError::Invalid { text: text.to_owned(), problem };
    if text.trim().is_empty() {
        return Err(invalid(FilterProblem::Empty));
    }
    // A misspelt level would be parsed as a module name, which would silence all logging.
    let is_unknown_word =
        |part: &str| !part.contains(['=', ':', '[']) && part.parse::<tracing::Level>().is_err() && part != "off";
    if let Some(part) = text.split(',').map(str::trim).find(|part| is_unknown_word(part)) {
        return Err(invalid(FilterProblem::UnknownWord { word: part.to_owned() }));
    }
    let parts: Vec<String> = text.split(',').map(str::trim).flat_map(with_crates).collect();
    EnvFilter::try_new(format!("{QUIET},{LEVEL_CHANGES}=info,{}", parts.join(","))).map_err(|e| invalid(e.into()))
}

fn warn_about_directives(filter: &str) {
    for mistake in filter.split(',').map(str::trim).filter_map(mistake_in) {
        tracing::warn!(target: LEVEL_CHANGES, "{mistake}");
    }
}

/// Describes a valid directive that names no module.
fn mistake_in(directive: &str) -> Option<String> {
    let target = directive.split(['=', '[']).next()?;
    if target.replace("::", "").contains(':') {
        return Some(format!(
            "`{target}` in the log level is read as the name of a module, and enables no messages; write a filter \
             such as info,gateway::scrape=debug"
        ));
    }
    let part = target.strip_prefix("gateway::")?.split("::").next()?;
    if CRATES.contains(&part) || MODULES.contains(&part) || PARTS.iter().any(|(name, _)| *name == part) {
        return None;
    }
    let known = CRATES.join(", ");
    Some(format!("the log level names the unknown module `{part}`, so it may not apply; use a module such as {known}"))
}

/// Expands a directive for `gateway` to the crates that it covers.
fn with_crates(directive: &str) -> Vec<String> {
    let mut directives = vec![directive.to_owned()];
    let Some(rest) = directive.strip_prefix("gateway") else { return directives };
    match rest.strip_prefix("::") {
        None => directives.extend(CRATES.map(|name| format!("{name}{rest}"))),
        Some(path) => {
            let (part, rest) = path.split_at(path.find([':', '=', '[']).unwrap_or(path.len()));
            let mut targets: Vec<&str> = PARTS.iter().filter(|(name, _)| *name == part).map(|row| row.1).collect();
            if targets.is_empty() {
                targets.push(part);
            }
            directives.extend(targets.iter().map(|target| format!("{target}{rest}")));
        }
    }
    directives
}

struct RecentLines {
    lines: VecDeque<Box<[u8]>>,
    bytes: usize,
}

impl RecentLines {
    fn keep(&mut self, line: &[u8]) {
        self.bytes += line.len();
        self.lines.push_back(line.into());
        while self.bytes > KEPT_BYTES_MAX {
            self.bytes -= self.lines.pop_front().map_or(self.bytes, |line| line.len());
        }
    }

    fn text(&self) -> String {
        self.lines.iter().map(|line| String::from_utf8_lossy(line)).collect()
    }
}

/// Escapes the control characters of a line, except in the colours and styles that the text format itself uses.
fn escape_except_styles(line: &[u8]) -> Vec<u8> {
    let is_style = |rest: &[u8]| matches!(rest, [b'[', b'0'..=b'3', b'm', ..] | [b'[', b'3', b'1'..=b'5', b'm', ..]);
    let mut parts = line.split(|byte| *byte == 0x1b);
    let mut escaped = visible::escape(parts.next().unwrap_or_default()).into_owned();
    for part in parts {
        escaped.extend_from_slice(if is_style(part) { b"\x1b" } else { b"\\u001b" });
        escaped.extend_from_slice(&visible::escape(part));
    }
    escaped
}

/// Writes to stderr and to [`RECENT_LINES`]. Each event arrives as a single write.
struct TeeWriter;

impl Write for TeeWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let escaped = escape_except_styles(line);
        RECENT_LINES.lock().keep(&escaped);
        io::stderr().write_all(&escaped).map(|()| line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_filters_parse_and_misspelt_levels_are_rejected() {
        for good in ["debug", "WARN", "off", "info,gateway::scrape=debug", "gateway=trace, info"] {
            assert!(parse_filter(good).is_ok(), "{good}");
        }
        for bad in ["", "debg", "info,verbose", "gateway=loud"] {
            assert!(
                parse_filter(bad).is_err_and(|why| why.to_string().contains("info,gateway::scrape=debug")),
                "{bad}"
            );
        }
    }

    #[test]
    fn a_filter_for_the_gateway_reaches_its_crates() {
        for (filter, directive) in [
            ("gateway=debug", "store=debug"),
            ("gateway::scrape=debug", "scrape=debug"),
            ("gateway::destination::loki=trace", "deliver::kinds::loki=trace"),
            ("gateway::cluster=warn", "peers::cluster=warn"),
            ("gateway::reload=debug", "gateway::reload=debug"),
        ] {
            assert!(parse_filter(filter).unwrap().to_string().split(',').any(|found| found == directive), "{filter}");
        }
    }

    #[test]
    fn only_the_newest_lines_are_kept() {
        let mut recent = RecentLines { lines: VecDeque::new(), bytes: 0 };
        for number in 0..3_000 {
            recent.keep(format!("{number} {}\n", "x".repeat(90)).as_bytes());
        }
        let lines = recent.text();
        assert!(lines.len() <= KEPT_BYTES_MAX && lines.len() > KEPT_BYTES_MAX - 200);
        assert!(lines.ends_with(&format!("2999 {}\n", "x".repeat(90))));
    }

    #[test]
    fn a_logged_text_cannot_control_the_terminal() {
        let escaped = escape_except_styles("\x1b[33mWARN\x1b[0m a\x1b[2Jb\r\u{9b}\u{202e}\n".as_bytes());
        assert_eq!(escaped, b"\x1b[33mWARN\x1b[0m a\\u001b[2Jb\\u000d\\u009b\\u202e\n");
    }
}
