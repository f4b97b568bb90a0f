//! `gateway reload`: makes the running gateway read its configuration again, and prints the result.

use crate::cli::Exit;
use crate::commands::client::{Client, ClientError};
use config::Config;
use model::visible::Escaping;
use std::io::{self, Write};
use std::time::Duration;

/// A reload waits for the destinations that it replaces to finish their requests.
const TIMEOUT: Duration = Duration::from_secs(120);

pub fn run(config: &Config, out: &mut dyn Write, err: &mut dyn Write) -> io::Result<Exit> {
    match Client::new(config).and_then(|client| client.fetch(http::Method::POST, "/-/reload", String::new(), TIMEOUT)) {
        Ok(report) => {
            writeln!(Escaping(out), "{}", String::from_utf8_lossy(&report).trim_end())?;
            Ok(Exit::Success)
        }
        Err(ClientError::Refused { status: 400, message, .. }) => {
            writeln!(Escaping(err), "{}\nthe previous configuration is still active", message.trim_end())?;
            Ok(Exit::Config)
        }
        Err(error) => error.report(err),
    }
}
