//! The kinds of destination, with one directory for each. CONTRIBUTING.md describes how to add one.

mod kafka;
pub(crate) mod loki;
pub(crate) mod otlp;
mod prometheus;
pub(crate) mod pyroscope;
pub mod remote_write;
#[cfg(test)]
mod tests;

use crate::destination::Destination;
use config::DestinationRef;
use net::http::SetupError;

/// Returns the implementation of the destination `id`. Other gateways and archives have their own loops.
pub(crate) fn of<'a>(id: &str, to: DestinationRef<'a>) -> Result<&'a dyn Destination, SetupError> {
    match to {
        DestinationRef::Kafka(to) => Ok(to),
        DestinationRef::Loki(to) => Ok(to),
        DestinationRef::Otlp(to) => Ok(to),
        DestinationRef::Pyroscope(to) => Ok(to),
        DestinationRef::RemoteWrite(to) => Ok(to),
        DestinationRef::Prometheus(to) => Ok(to),
        DestinationRef::Edge(_) | DestinationRef::Archive(_) => Err(SetupError::Other {
            destination: id.to_owned(),
            why: "a destination of this kind takes no single requests".into(),
        }),
    }
}
