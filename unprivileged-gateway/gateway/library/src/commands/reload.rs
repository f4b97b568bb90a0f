//! `gateway reload`: makes the running gateway read its configuration again, and prints the result.
//!
//! The command never restarts the gateway, which needs privileges. `--restart-marker` asks a service manager to.

use crate::cli::Exit;
use crate::commands::client::{Client, ClientError};
use config::Config;
use model::visible::Escaping;
use serde::Deserialize;
use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

/// A reload waits for the destinations that it replaces to finish their requests.
const TIMEOUT: Duration = Duration::from_secs(120);

/// The part of `api::ConfigResponse` that this command reads.
#[derive(Deserialize)]
struct Pending {
    needs_restart: Vec<String>,
}

pub fn run(config: &Config, marker: Option<&Path>, out: &mut dyn Write, err: &mut dyn Write) -> io::Result<Exit> {
    let report =
        Client::new(config).and_then(|client| client.fetch(http::Method::POST, "/-/reload", String::new(), TIMEOUT));
    match (report, marker) {
        (Ok(report), _) => writeln!(Escaping(out), "{}", String::from_utf8_lossy(&report).trim_end())?,
        (Err(ClientError::Refused { status: 400, message, .. }), _) => {
            writeln!(Escaping(err), "{}\nthe previous configuration is still active", message.trim_end())?;
            return Ok(Exit::Config);
        }
        (Err(error), None) => return error.report(err),
        // The gateway still has its previous address or credentials, or it requires a client certificate.
        (Err(error), Some(marker)) => return request_restart(marker, &error.to_string(), err),
    }

    let Some(marker) = marker else { return Ok(Exit::Success) };
    match Client::new(config).and_then(|client| client.get::<Pending>("config", TIMEOUT)) {
        Ok(Pending { needs_restart }) if needs_restart.is_empty() => Ok(Exit::Success),
        Ok(Pending { needs_restart }) => {
            request_restart(marker, &format!("changed: {}", needs_restart.join(", ")), err)
        }
        Err(error) => request_restart(marker, &error.to_string(), err),
    }
}

fn request_restart(marker: &Path, why: &str, err: &mut dyn Write) -> io::Result<Exit> {
    if let Err(error) = std::fs::write(marker, "") {
        writeln!(err, "error: the gateway needs a restart, but {} cannot be created: {error}", marker.display())?;
        return Ok(Exit::Failed);
    }
    writeln!(Escaping(err), "requesting a restart ({why})")?;
    Ok(Exit::Success)
}
