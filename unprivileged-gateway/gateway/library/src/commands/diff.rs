//! `gateway diff -c new.yaml`: sends the files to the running gateway and prints what they would change.

use crate::cli::{Exit, Format};
use crate::commands::client::Client;
use crate::commands::locate;
use crate::commands::query::effect::print_effect;
use crate::commands::query::{Failure, TIMEOUT, finish};
use crate::commands::text::{print, printable};
use api::{DiffRequest, DiffResponse};
use config::{Loaded, Request, SystemEnvironment};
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
    let variables = names.filter_map(|name| Some((name.to_owned(), std::env::var(name).ok()?))).collect();
    let body = serde_json::to_string(&DiffRequest { files, variables }).map_err(io::Error::from)?;
    let client = Client::new(&running.config)?;
    let response = client.parse(&client.fetch(http::Method::POST, "/api/v1/config/diff", body, TIMEOUT)?)?;
    Ok(print(&response, format, text, out)?)
}

fn text(response: &DiffResponse, out: &mut dyn Write) -> io::Result<()> {
    let shown = |text: &str| printable(text, 300);
    if response.is_same {
        return writeln!(out, "no changes");
    }
    if response.changes.is_empty() {
        writeln!(out, "only secrets, defaults or values that need a restart differ")?;
    }
    for change in &response.changes {
        match (shown(&change.path), change.old.as_deref().map(shown), change.new.as_deref().map(shown)) {
            (path, None, new) => writeln!(out, "+ {path}: {}", new.unwrap_or_default()),
            (path, Some(old), None) => writeln!(out, "- {path}: {old}"),
            (path, Some(old), Some(new)) => writeln!(out, "~ {path}: {old} -> {new}"),
        }?;
    }
    for (values, label) in [
        (&response.needs_restart, "needs a restart"),
        (&response.targets_won, "new target"),
        (&response.targets_lost, "lost target"),
        (&response.notes, "note"),
    ] {
        values.iter().try_for_each(|value| writeln!(out, "{label}: {}", shown(value)))?;
    }
    for drop in &response.drops {
        writeln!(out, "{}: would drop {} of {}", shown(&drop.by), drop.dropped, drop.of)?;
    }
    response.effect.iter().try_for_each(|effect| print_effect(effect, out))
}
