//! `gateway log-level`: changes the log filter of a running gateway.

use crate::cli::Exit;
use crate::commands::client::{Client, ClientError};
use crate::commands::text::escape;
use config::Config;
use std::io::{self, Write};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(10);

pub fn run(config: &Config, level: &str, out: &mut dyn Write, err: &mut dyn Write) -> io::Result<Exit> {
    let path = format!("log?level={}", escape(level));
    match Client::new(config).and_then(|client| client.post_command(&path, TIMEOUT)) {
        Ok(response) => {
            writeln!(out, "the log level is {} until the gateway exits", response["level"].as_str().unwrap_or(level))?;
            Ok(Exit::Success)
        }
        Err(ClientError::Refused { status: 400, message, .. }) => {
            writeln!(err, "error: {message}")?;
            Ok(Exit::Usage)
        }
        Err(error) => {
            writeln!(err, "error: {error}")?;
            Ok(if matches!(error, ClientError::Impossible(_)) { Exit::Failed } else { Exit::Unavailable })
        }
    }
}
