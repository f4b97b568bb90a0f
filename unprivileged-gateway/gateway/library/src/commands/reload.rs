//! `gateway reload`: makes the running gateway read its configuration again, and prints the result.
//!
//! The command never restarts the gateway, which needs privileges. In a unit it leaves a file that asks for that.

use crate::cli::Exit;
use crate::commands::client::{Client, ClientError};
use crate::reload::service::{Reply, SOCKET};
use config::Config;
use model::visible::Escaping;
use std::io::{self, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

/// A reload waits for the destinations that it replaces to finish their requests.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The unit restarts the gateway if this file is in its runtime directory.
const RESTART_FILE: &str = "restart";

pub fn run(config: &Config, out: &mut dyn Write, err: &mut dyn Write) -> io::Result<Exit> {
    match Client::new(config).and_then(|client| client.fetch(http::Method::POST, "/-/reload", String::new(), TIMEOUT)) {
        Ok(report) => applied(&String::from_utf8_lossy(&report), out),
        Err(ClientError::Refused { status: 400, message, .. }) => rejected(&message, err),
        Err(error) => error.report(err),
    }
}

pub fn run_in_unit(directory: &Path, out: &mut dyn Write, err: &mut dyn Write) -> io::Result<Exit> {
    let socket = directory.join(SOCKET);
    match ask(&socket) {
        Ok(Reply::Applied { report, needs_restart }) => {
            if needs_restart {
                std::fs::write(directory.join(RESTART_FILE), "")?;
            }
            applied(&report, out)
        }
        Ok(Reply::Rejected(why)) => rejected(&why, err),
        Err(error) => {
            writeln!(err, "error: cannot reach the gateway at {}: {error}; restart it", socket.display())?;
            Ok(Exit::Unavailable)
        }
    }
}

fn ask(socket: &Path) -> io::Result<Reply> {
    let stream = UnixStream::connect(socket)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    Ok(serde_json::from_reader(io::BufReader::new(stream))?)
}

fn applied(report: &str, out: &mut dyn Write) -> io::Result<Exit> {
    writeln!(Escaping(out), "{}", report.trim_end())?;
    Ok(Exit::Success)
}

fn rejected(why: &str, err: &mut dyn Write) -> io::Result<Exit> {
    writeln!(Escaping(err), "{}\nthe previous configuration is still active", why.trim_end())?;
    Ok(Exit::Config)
}
