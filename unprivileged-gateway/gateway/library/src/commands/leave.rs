//! `gateway leave`: makes the running gateway hand over its backlog and exit, and waits for that.

use crate::cli::Exit;
use crate::commands::client::{Client, ClientError};
use api::LeaveResponse;
use config::Config;
use peers::leave::GRACE;
use std::io::{self, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

/// The timeout of the request, and the time that the gateway gets to exit after [`GRACE`].
const TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Exits with 0 when the gateway has stopped, with 1 if it refuses or keeps running, and with 69 if it is unreachable.
pub fn run(config: &Config, out: &mut dyn Write, err: &mut dyn Write) -> io::Result<Exit> {
    let requested =
        Client::new(config).and_then(|client| client.post::<LeaveResponse>("leave", TIMEOUT).map(|_| client.address()));
    let address = match requested {
        Ok(address) => address,
        Err(error) => {
            writeln!(err, "error: the request to leave failed: {error}")?;
            return Ok(if matches!(error, ClientError::Unreachable { .. }) { Exit::Unavailable } else { Exit::Failed });
        }
    };
    writeln!(out, "the gateway at {address} is handing over its backlog and will then exit")?;
    out.flush()?;
    let limit = config.shutdown_delay().map(|(delay, _)| delay).unwrap_or_default() + GRACE + TIMEOUT;
    let deadline = Instant::now() + limit;
    // The gateway closes this port before it closes the WAL, so the process may outlive this command briefly.
    while TcpStream::connect_timeout(&address, POLL_INTERVAL).is_ok() {
        if Instant::now() >= deadline {
            writeln!(err, "error: the gateway is still running after {} s; check its process log", limit.as_secs())?;
            return Ok(Exit::Failed);
        }
        // There is no event for a closed port, so poll.
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(Exit::Success)
}
