//! `gateway diff -c new.yaml`: sends the files to the running gateway and prints what they would change.

use crate::cli::{Exit, Format};
use crate::commands::client::Client;
use crate::commands::locate;
use crate::commands::query::{Failure, TIMEOUT, finish};
use crate::commands::text::{each, printable};
use config::{Loaded, Request, SystemEnvironment};
use serde_json::{Map, Value, json};
use std::io::{self, Write};

const FILE_BYTES_MAX: u64 = 1 << 20;

pub fn run(
    request: &Request,
    new: &Loaded,
    format: Format,
    out: &mut dyn Write,
    err: &mut dyn Write,
) -> io::Result<Exit> {
    if new.files.is_empty() {
        writeln!(err, "error: specify the new configuration with -c")?;
        return Ok(Exit::Usage);
    }
    // The new configuration may have a different address or storage directory than the running gateway.
    let flags = Request { files: Vec::new(), ..request.clone() };
    let find_running = || {
        locate::system_gateway(&flags)
            .or_else(|| config::load(&flags, &SystemEnvironment).ok().filter(locate::is_running))
    };
    let running = if locate::is_running(new) { None } else { find_running() };
    finish(show(running.as_ref().unwrap_or(new), new, format, out), err)
}

fn show(running: &Loaded, new: &Loaded, format: Format, out: &mut dyn Write) -> Result<(), Failure> {
    let read =
        |path: &std::path::PathBuf| Ok((path.display().to_string(), config::text_file::read(path, FILE_BYTES_MAX)?));
    let files: Vec<(String, String)> = new.files.iter().map(read).collect::<io::Result<_>>()?;
    let names = files
        .iter()
        .flat_map(|(_, text)| text.split("${").skip(1))
        .filter_map(|rest| rest.split(|c: char| !c.is_alphanumeric() && c != '_').next());
    let variables: Map<_, _> =
        names.filter_map(|name| Some((name.to_owned(), std::env::var(name).ok()?.into()))).collect();
    let body = json!({ "files": files, "variables": variables }).to_string();
    let response = Client::new(&running.config)?.fetch(http::Method::POST, "/api/v1/config/diff", body, TIMEOUT)?;
    let response: Value = serde_json::from_slice(&response).map_err(io::Error::from)?;
    Ok(match format {
        Format::Json => writeln!(out, "{response:#}"),
        Format::Text => text(&response, out),
    }?)
}

fn text(response: &Value, out: &mut dyn Write) -> io::Result<()> {
    let shown = |value: &Value| printable(value, 300);
    if response["is_same"] == true {
        return writeln!(out, "no changes");
    }
    if each(&response["changes"]).next().is_none() {
        writeln!(out, "only secrets, defaults or values that need a restart differ")?;
    }
    for change in each(&response["changes"]) {
        match (shown(&change["path"]), &change["old"], &change["new"]) {
            (path, Value::Null, new) => writeln!(out, "+ {path}: {}", shown(new)),
            (path, old, Value::Null) => writeln!(out, "- {path}: {}", shown(old)),
            (path, old, new) => writeln!(out, "~ {path}: {} -> {}", shown(old), shown(new)),
        }?;
    }
    for (key, label) in [
        ("needs_restart", "needs a restart"),
        ("targets_won", "new target"),
        ("targets_lost", "lost target"),
        ("notes", "note"),
    ] {
        each(&response[key]).try_for_each(|value| writeln!(out, "{label}: {}", shown(value)))?;
    }
    each(&response["drops"])
        .try_for_each(|drop| writeln!(out, "{}: would drop {} of {}", shown(&drop["by"]), drop["dropped"], drop["of"]))
}
