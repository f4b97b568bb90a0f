//! The commands that only read the configuration: `gateway check` and `gateway config`.

use crate::cli::{Exit, Format};
use crate::commands::preflight::{CheckKind, PreflightResult, preflight, unsupported};
use crate::commands::text::printable;
use config::check::{Reading, readings};
use config::{Environment, Finding, Findings, Loaded, Request, SystemEnvironment};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

const READING_CHARACTERS_MAX: usize = 1000;

/// Runs `gateway check`. Passed checks are written to `out` and problems to `err`; `Format::Json` writes one object to
/// `out`.
pub fn check(
    request: &Request,
    offline: bool,
    format: Format,
    out: &mut dyn Write,
    err: &mut dyn Write,
) -> io::Result<Exit> {
    let mut request = request.clone();
    if let Some(file) = unread_file(&request.files) {
        let finding = Finding::warning("", None, format!("{file} was not read, because no file was named"));
        request.notices.push(finding.help(format!("run `gateway check {file}`")));
    }

    let loaded = config::load(&request, &SystemEnvironment);
    let results = match &loaded {
        Ok(loaded) if offline => unsupported(&loaded.config),
        Ok(loaded) => preflight(&loaded.config),
        Err(_) => Vec::new(),
    };
    let exit = if loaded.is_err() { Exit::Config } else { exit_for(&results) };
    let findings = match &loaded {
        Ok(loaded) => &loaded.findings,
        Err(findings) => findings,
    };
    if format == Format::Json {
        let mut json = findings.json();
        json["ok"] = (exit == Exit::Success).into();
        json["reached"] = serde_json::to_value(&results).unwrap_or_default();
        let readings = loaded.as_ref().map(|loaded| readings(&loaded.config)).unwrap_or_default();
        json["conditions"] = serde_json::to_value(readings).unwrap_or_default();
        if let Ok(loaded) = &loaded {
            json["memory"] =
                serde_json::Map::from_iter(memory_limits(&loaded.config).map(|(name, bytes)| (name, bytes.into())))
                    .into();
        }
        writeln!(out, "{json:#}")?;
        return Ok(exit);
    }
    match &loaded {
        Err(findings) => writeln!(err, "{findings}")?,
        Ok(loaded) => report(loaded, &results, out, err)?,
    }
    Ok(exit)
}

/// Returns a file that a user who has named none may expect to be checked.
fn unread_file(named: &[PathBuf]) -> Option<&'static str> {
    if !named.is_empty() {
        return None;
    }
    let mut usual_files = ["./gateway.yaml", "./gateway.yml"].into_iter().chain(super::locate::CONFIGURATIONS);
    usual_files.find(|file| Path::new(file).exists())
}

fn memory_limits(config: &config::Config) -> impl Iterator<Item = (String, u64)> {
    [("memory.budget".to_owned(), config.memory.budget)].into_iter().chain(config.state_memory())
}

fn report(loaded: &Loaded, results: &[PreflightResult], out: &mut dyn Write, err: &mut dyn Write) -> io::Result<()> {
    write!(err, "{}", loaded.findings.render())?;
    for Reading { path, text } in readings(&loaded.config) {
        writeln!(out, "read   {}", printable(&format!("{path}: {text}"), READING_CHARACTERS_MAX))?;
    }
    let limits: Vec<(String, u64)> = memory_limits(&loaded.config).collect();
    if limits.len() > 1 {
        let size = |bytes: u64| format!("{} MiB", bytes.div_ceil(1 << 20));
        let parts: Vec<String> = limits.iter().map(|(name, bytes)| format!("{} for {name}", size(*bytes))).collect();
        let total = size(limits.iter().map(|(_, bytes)| bytes).sum());
        writeln!(out, "memory at most {total}: {}", printable(&parts.join(", "), usize::MAX))?;
    }

    for result in results {
        if result.ok {
            writeln!(out, "ok     {}: {}", result.path, result.text)?;
        } else {
            writeln!(err, "failed {}: {}", result.path, result.text)?;
        }
    }
    let failed = results.iter().filter(|result| !result.ok).count();
    let subject = match loaded.files.as_slice() {
        [] => "the built-in configuration".to_owned(),
        files => files.iter().map(|file| file.display().to_string()).collect::<Vec<_>>().join(", "),
    };
    match (failed, loaded.findings.warnings()) {
        (0, _) if unread_file(&loaded.files).is_some() => writeln!(out, "only {subject} was checked"),
        (0, 0) => writeln!(out, "{subject}: valid"),
        (0, _) => writeln!(out, "{subject}: valid, {}", loaded.findings.count()),
        (failed, _) => {
            writeln!(err, "{subject}: the configuration is valid, but {failed} of {} checks failed", results.len())
        }
    }
}

/// A missing file counts as a configuration error. Storage and backends can be repaired without changing the
/// configuration, so they have their own exit codes.
fn exit_for(results: &[PreflightResult]) -> Exit {
    let failed = |subject| results.iter().any(|result| !result.ok && result.subject == subject);
    if failed(CheckKind::File) {
        Exit::Config
    } else if failed(CheckKind::Storage) {
        Exit::Storage
    } else if failed(CheckKind::Backend) {
        Exit::Unavailable
    } else {
        Exit::Success
    }
}

pub fn config_schema(out: &mut dyn Write) -> io::Result<Exit> {
    writeln!(out, "{:#}", config::schema())?;
    Ok(Exit::Success)
}

pub fn config_print(
    request: &Request,
    explain: bool,
    environment: &dyn Environment,
    out: &mut dyn Write,
    err: &mut dyn Write,
) -> io::Result<Exit> {
    let loaded = match config::load(request, environment) {
        Ok(loaded) => loaded,
        Err(findings) => return refuse(&findings, err),
    };
    write!(err, "{}", loaded.findings.render())?;
    let text = if explain { loaded.explained_text() } else { loaded.yaml() };
    write!(out, "{text}{}", if text.ends_with('\n') { "" } else { "\n" })?;
    Ok(Exit::Success)
}

/// Prints the findings of an invalid configuration.
pub fn refuse(findings: &Findings, err: &mut dyn Write) -> io::Result<Exit> {
    writeln!(err, "{findings}")?;
    Ok(Exit::Config)
}
