//! `gateway log-level`: changes the log filter of a running gateway.

use crate::cli::Exit;
use crate::commands::client::{Client, ClientError};
use crate::commands::text::escape;
use config::Config;
use std::io::{self, Write};
use std::time::Duration;

/// How long a running gateway may take to answer.
const TIMEOUT: Duration = Duration::from_secs(10);

/// `gateway log-level`.
pub fn verb(config: &Config, level: &str, out: &mut dyn Write, err: &mut dyn Write) -> io::Result<Exit> {
    let path = format!("log?level={}", escape(level));
    match Client::new(config).and_then(|client| client.post_command(&path, TIMEOUT)) {
        Ok(answer) => {
            writeln!(out, "the log level is {} until the gateway ends", answer["level"].as_str().unwrap_or(level))?;
            Ok(Exit::Success)
        }
        Err(ClientError::Refused { status: 400, message, .. }) => {
            writeln!(err, "error: {message}")?;
            Ok(Exit::Usage)
        }
        Err(trouble) => {
            writeln!(err, "error: no running gateway could be reached: {trouble}")?;
            Ok(if matches!(trouble, ClientError::Impossible(_)) { Exit::Failed } else { Exit::Unavailable })
        }
    }
}
