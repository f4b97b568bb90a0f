//! `gateway log-level`: changes the log filter of a running gateway.

use crate::cli::Exit;
use crate::commands::client::{Client, ClientError, encode};
use crate::commands::text::printable;
use api::LogLevelResponse;
use config::Config;
use std::io::{self, Write};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(10);

pub fn run(config: &Config, level: &str, out: &mut dyn Write, err: &mut dyn Write) -> io::Result<Exit> {
    let path = format!("log?level={}", encode(level));
    match Client::new(config).and_then(|client| client.post::<LogLevelResponse>(&path, TIMEOUT)) {
        Ok(response) => {
            writeln!(out, "the log level is {} until the gateway exits", printable(&response.level, usize::MAX))?;
            Ok(Exit::Success)
        }
        Err(ClientError::Refused { status: 400, message, .. }) => {
            writeln!(err, "error: {message}")?;
            Ok(Exit::Usage)
        }
        Err(error) => error.report(err),
    }
}
