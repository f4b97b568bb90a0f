//! Logs what is wrong with a sender, at a limited rate. Many devices show no errors, so nobody else can tell.

use parking_lot::Mutex;
use rustls::{Error, InvalidMessage, PeerIncompatible};
use std::collections::HashMap;
use std::io;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// Each problem of each sender is logged once in this time.
const INTERVAL: Duration = Duration::from_secs(600);
/// The maximum number of messages per [`INTERVAL`].
const NOTICES_MAX: usize = 100;

pub(crate) struct Notices {
    section: String,
    logged: Mutex<HashMap<(IpAddr, &'static str), Instant>>,
}

impl Notices {
    pub(crate) fn new(section: &str) -> Notices {
        Notices { section: section.to_owned(), logged: Mutex::default() }
    }

    /// `problem` says what has happened and what to do.
    pub(crate) fn warn(&self, sender: IpAddr, problem: &'static str) {
        if self.try_record(sender, problem) {
            tracing::warn!(listener = self.section, sender = %sender.to_canonical(), "{problem}");
        }
    }

    /// Logs and returns the cause of a failed handshake. A peer that closes the connection has none, because health
    /// checks do that.
    pub(super) fn handshake_failed(&self, sender: IpAddr, error: &io::Error) -> Option<&'static str> {
        let error = error.get_ref()?.downcast_ref::<Error>()?;
        let cause = cause(error);
        if self.try_record(sender, cause) {
            let sender = sender.to_canonical();
            tracing::warn!(listener = self.section, %sender, %error, "the TLS handshake has failed: {cause}");
        }
        Some(cause)
    }

    /// Returns whether a problem may be logged now, and if so records it as logged.
    fn try_record(&self, sender: IpAddr, problem: &'static str) -> bool {
        let mut logged = self.logged.lock();
        if logged.get(&(sender, problem)).is_some_and(|at| at.elapsed() < INTERVAL) {
            return false;
        }
        logged.retain(|_, at| at.elapsed() < INTERVAL);
        if logged.len() >= NOTICES_MAX {
            return false;
        }
        logged.insert((sender, problem), Instant::now());
        true
    }
}

fn cause(error: &Error) -> &'static str {
    match error {
        Error::InvalidMessage(InvalidMessage::InvalidContentType | InvalidMessage::UnknownProtocolVersion) => {
            "the sender writes plain text to a TLS port; turn on TLS there, or use a listener without `tls`"
        }
        Error::PeerIncompatible(
            PeerIncompatible::Tls12NotOffered
            | PeerIncompatible::Tls12NotOfferedOrEnabled
            | PeerIncompatible::SupportedVersionsExtensionRequired
            | PeerIncompatible::SignatureAlgorithmsExtensionRequired,
        ) => "there is no common version; turn on TLS 1.2 or 1.3 at the sender",
        Error::PeerIncompatible(_) => {
            "there is no common cipher; let the sender offer ECDHE with AES-GCM or ChaCha20, for the type of our key"
        }
        Error::NoCertificatesPresented => {
            "the sender has no client certificate; give it one that `client_ca_file` trusts"
        }
        Error::InvalidCertificate(_) => {
            "the sender's certificate is refused; it must be valid, for clients, and trusted by `client_ca_file`"
        }
        Error::AlertReceived(_) => "the sender has refused it; check its CA and the host name that it uses",
        _ => "check the sender's settings for TLS",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_problem_of_a_sender_is_logged_once_and_the_total_is_limited() {
        let notices = Notices::new("receive.syslog.a");
        let try_record = |sender: u8, problem| notices.try_record([192, 0, 2, sender].into(), problem);
        assert_eq!([try_record(1, "a"), try_record(1, "a"), try_record(1, "b")], [true, false, true]);
        assert_eq!((2..=255).filter(|sender| try_record(*sender, "a")).count(), NOTICES_MAX - 2);
    }
}
