//! What the gateway needs to know of the settings of every kind of destination.

use crate::destination::{push_url, url_of};
use crate::{Common, EdgeDestination, Loki, Offer, OtlpDestination, Pyroscope, RemoteWrite, Tenant};
use model::signal::Signal;

pub(super) trait KindSettings {
    fn common(&self) -> &Common;

    fn signals(&self) -> &[Signal];

    /// Returns the address with a scheme. It may contain credentials.
    fn url(&self) -> String;

    /// Returns the address as it is configured, and the common settings. Their secrets are masked wherever they appear.
    fn secret_parts(&mut self) -> (&mut String, &mut Common);

    fn tenant(&self) -> Option<&Tenant> {
        None
    }

    fn series_writer(&self) -> Option<&RemoteWrite> {
        None
    }
}

impl KindSettings for Loki {
    fn common(&self) -> &Common {
        &self.common
    }

    fn signals(&self) -> &[Signal] {
        &[Signal::Logs]
    }

    fn url(&self) -> String {
        self.url.clone()
    }

    fn secret_parts(&mut self) -> (&mut String, &mut Common) {
        (&mut self.url, &mut self.common)
    }

    fn tenant(&self) -> Option<&Tenant> {
        self.tenant.as_ref()
    }
}

impl KindSettings for OtlpDestination {
    fn common(&self) -> &Common {
        &self.common
    }

    fn signals(&self) -> &[Signal] {
        &self.signals
    }

    fn url(&self) -> String {
        url_of(self)
    }

    fn secret_parts(&mut self) -> (&mut String, &mut Common) {
        (&mut self.endpoint, &mut self.common)
    }

    fn tenant(&self) -> Option<&Tenant> {
        self.tenant.as_ref()
    }
}

impl KindSettings for Pyroscope {
    fn common(&self) -> &Common {
        &self.common
    }

    fn signals(&self) -> &[Signal] {
        &[Signal::Profiles]
    }

    fn url(&self) -> String {
        push_url(self)
    }

    fn secret_parts(&mut self) -> (&mut String, &mut Common) {
        (&mut self.url, &mut self.common)
    }

    fn tenant(&self) -> Option<&Tenant> {
        self.tenant.as_ref()
    }
}

impl KindSettings for RemoteWrite {
    fn common(&self) -> &Common {
        &self.common
    }

    fn signals(&self) -> &[Signal] {
        &[Signal::Metrics]
    }

    fn url(&self) -> String {
        self.url.clone()
    }

    fn secret_parts(&mut self) -> (&mut String, &mut Common) {
        (&mut self.url, &mut self.common)
    }

    fn tenant(&self) -> Option<&Tenant> {
        self.tenant.as_ref()
    }

    fn series_writer(&self) -> Option<&RemoteWrite> {
        Some(self)
    }
}

impl KindSettings for Offer {
    fn common(&self) -> &Common {
        &self.writer.common
    }

    fn signals(&self) -> &[Signal] {
        &[Signal::Metrics]
    }

    fn url(&self) -> String {
        self.writer.url.clone()
    }

    fn secret_parts(&mut self) -> (&mut String, &mut Common) {
        (&mut self.writer.url, &mut self.writer.common)
    }

    fn series_writer(&self) -> Option<&RemoteWrite> {
        Some(&self.writer)
    }
}

impl KindSettings for EdgeDestination {
    fn common(&self) -> &Common {
        &self.common
    }

    fn signals(&self) -> &[Signal] {
        &self.signals
    }

    fn url(&self) -> String {
        format!("quic://{}", self.endpoint)
    }

    fn secret_parts(&mut self) -> (&mut String, &mut Common) {
        (&mut self.endpoint, &mut self.common)
    }
}
