//! The verbs that only read the configuration: `gateway check` and `gateway config`.

use super::{Exit, Format};
use crate::commands::preflight::{CheckKind, PreflightResult, preflight};
use config::{Environment, Findings, Loaded, Request, SystemEnvironment};
use std::io::{self, Write};

/// `gateway check`. Findings go to `err`, what was found in order to `out`; with `Format::Json` one object to `out`.
pub fn check(
    request: &Request,
    offline: bool,
    format: Format,
    out: &mut dyn Write,
    err: &mut dyn Write,
) -> io::Result<Exit> {
    let loaded = config::load(request, &SystemEnvironment);
    let answers = match &loaded {
        Ok(loaded) if !offline => preflight(&loaded.config),
        _ => Vec::new(),
    };
    let exit = if loaded.is_err() { Exit::Config } else { worst(&answers) };
    let findings = match &loaded {
        Ok(loaded) => &loaded.findings,
        Err(findings) => findings,
    };
    if format == Format::Json {
        let mut json = findings.json();
        json["ok"] = (exit == Exit::Success).into();
        json["reached"] = serde_json::to_value(&answers).unwrap_or_default();
        writeln!(out, "{json:#}")?;
        return Ok(exit);
    }
    match &loaded {
        Err(findings) => writeln!(err, "{findings}")?,
        Ok(loaded) => report(loaded, &answers, out, err)?,
    }
    Ok(exit)
}

fn report(loaded: &Loaded, answers: &[PreflightResult], out: &mut dyn Write, err: &mut dyn Write) -> io::Result<()> {
    write!(err, "{}", loaded.findings.render())?;
    for answer in answers {
        match answer.ok {
            true => writeln!(out, "ok     {}: {}", answer.path, answer.text)?,
            false => writeln!(err, "failed {}: {}", answer.path, answer.text)?,
        }
    }
    let failed = answers.iter().filter(|answer| !answer.ok).count();
    let subject = match loaded.files.as_slice() {
        [] => "the built-in local view".to_owned(),
        files => files.iter().map(|file| file.display().to_string()).collect::<Vec<_>>().join(", "),
    };
    match (failed, loaded.findings.warnings()) {
        (0, 0) => writeln!(out, "{subject}: fine"),
        (0, _) => writeln!(out, "{subject}: fine, {}", loaded.findings.count()),
        (failed, _) => {
            writeln!(err, "{subject}: the configuration is sound, but {failed} of {} checks have failed", answers.len())
        }
    }
}

/// A missing file is a mistake in the configuration; a folder or a backend may be repaired without touching it.
fn worst(answers: &[PreflightResult]) -> Exit {
    let failed = |subject| answers.iter().any(|answer| !answer.ok && answer.subject == subject);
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

/// `gateway config schema`.
pub fn config_schema(out: &mut dyn Write) -> io::Result<Exit> {
    writeln!(out, "{:#}", config::schema())?;
    Ok(Exit::Success)
}

/// `gateway config print`.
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

/// What a start with a bad configuration prints.
pub fn refuse(findings: &Findings, err: &mut dyn Write) -> io::Result<Exit> {
    writeln!(err, "{findings}")?;
    Ok(Exit::Config)
}
