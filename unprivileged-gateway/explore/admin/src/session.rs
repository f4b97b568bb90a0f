//! The sessions of browsers that have signed in with a token (ADR 10).
//!
//! A session is a cookie with its end, a random ID and a signature by the token. So it is valid on every member and
//! after a restart, ends when the token is replaced, and does not reveal the token.
//!
//! Limitation: only this process knows that a session has been signed out. A copy of its cookie stays valid on other
//! members, and after a restart, until it expires.

use crate::connection::Connection;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use config::Secret;
use http::{HeaderMap, HeaderValue, header};
use parking_lot::Mutex;
use ring::hmac;
use ring::rand::{SystemRandom, generate};
use std::collections::BTreeSet;

pub(super) const LIFETIME_S: u64 = 12 * 3600;
/// Beyond this number of signed-out sessions, all that end no later than the oldest of them count as signed out.
const SIGNED_OUT_MAX: usize = 4096;
/// This prefix keeps a signature from being valid for any other use of the token.
const PURPOSE: &[u8] = b"bulkhead session 1";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Session {
    ends_s: u64,
    id: [u8; 16],
}

impl Session {
    pub(super) fn begin(now_s: u64) -> Session {
        let id = generate(&SystemRandom::new()).expect("the system has random numbers").expose();
        Session { ends_s: now_s + LIFETIME_S, id }
    }

    /// Returns the session in a request's cookie, if `token` has signed it and it has not expired.
    pub(super) fn of(headers: &HeaderMap, connection: Connection, token: &Secret, now_s: u64) -> Option<Session> {
        let name = cookie_name(connection);
        let lines = headers.get_all(header::COOKIE).iter().filter_map(|line| line.to_str().ok());
        let pairs = lines.flat_map(|line| line.split(';')).filter_map(|pair| pair.trim().split_once('='));
        let mut values = pairs.filter(|(key, _)| *key == name);
        values.find_map(|(_, value)| Session::verify(value, token).filter(|session| now_s < session.ends_s))
    }

    fn verify(value: &str, token: &Secret) -> Option<Session> {
        let bytes = URL_SAFE_NO_PAD.decode(value).ok()?;
        let (ends_s, rest) = bytes.split_first_chunk()?;
        let (id, signature) = rest.split_first_chunk()?;
        let session = Session { ends_s: u64::from_be_bytes(*ends_s), id: *id };
        hmac::verify(&key(token), &[PURPOSE, &session.bytes()].concat(), signature).ok()?;
        Some(session)
    }

    fn bytes(self) -> Vec<u8> {
        [&self.ends_s.to_be_bytes()[..], &self.id].concat()
    }

    /// Returns the header `Set-Cookie` that gives this session to a browser.
    pub(super) fn cookie(self, token: &Secret, connection: Connection, is_https: bool) -> HeaderValue {
        let signature = hmac::sign(&key(token), &[PURPOSE, &self.bytes()].concat());
        let value = URL_SAFE_NO_PAD.encode([&self.bytes(), signature.as_ref()].concat());
        set_cookie(connection, &value, LIFETIME_S, is_https)
    }
}

/// Returns the header `Set-Cookie` that removes the session from a browser.
pub(super) fn removed_cookie(connection: Connection, is_https: bool) -> HeaderValue {
    set_cookie(connection, "", 0, is_https)
}

fn set_cookie(connection: Connection, value: &str, seconds: u64, is_https: bool) -> HeaderValue {
    let (name, secure) = (cookie_name(connection), if is_https { "; Secure" } else { "" });
    let cookie = format!("{name}={value}; Path=/; HttpOnly; SameSite=Strict; Max-Age={seconds}{secure}");
    cookie.try_into().expect("all parts are printable ASCII")
}

/// The name includes the port because browsers share cookies between ports, and one machine may run two gateways.
fn cookie_name(connection: Connection) -> String {
    format!("bulkhead_{}", connection.local.port())
}

fn key(token: &Secret) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, token.expose().as_bytes())
}

/// The sessions that were signed out.
#[derive(Default)]
pub(super) struct SignedOut(Mutex<BTreeSet<Session>>);

impl SignedOut {
    pub(super) fn add(&self, session: Session) {
        let mut sessions = self.0.lock();
        sessions.insert(session);
        if sessions.len() > SIGNED_OUT_MAX {
            sessions.pop_first();
        }
    }

    pub(super) fn contains(&self, session: Session) -> bool {
        let sessions = self.0.lock();
        let may_be_evicted = sessions.len() == SIGNED_OUT_MAX && sessions.first().is_some_and(|first| session < *first);
        may_be_evicted || sessions.contains(&session)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn connection() -> Connection {
        let address = ([127, 0, 0, 1], 12345).into();
        Connection { local: address, peer: address, tls: false, certified: false }
    }

    fn read(cookie: &str, token: &str, now_s: u64) -> Option<Session> {
        let headers = HeaderMap::from_iter([(header::COOKIE, cookie.parse().unwrap())]);
        Session::of(&headers, connection(), &Secret::new(token), now_s)
    }

    #[test]
    fn a_cookie_is_valid_only_unchanged_with_its_token_and_until_its_end() {
        let session = Session::begin(1_000);
        let header = session.cookie(&Secret::new("first"), connection(), false);
        let cookie = header.to_str().unwrap().split(';').next().unwrap();

        assert_eq!(read(cookie, "first", 999 + LIFETIME_S), Some(session));
        assert_eq!(read(&format!("bulkhead_12345=old; {cookie}"), "first", 1_000), Some(session));
        assert_eq!(read(cookie, "first", 1_000 + LIFETIME_S), None);
        assert_eq!(read(cookie, "second", 1_000), None);
        for at in 0..cookie.len() {
            let mut changed = cookie.to_owned();
            changed.replace_range(at..=at, if &cookie[at..=at] == "A" { "B" } else { "A" });
            assert_eq!(read(&changed, "first", 1_000), None, "{changed}");
            assert_eq!(read(&cookie[..at], "first", 1_000), None);
        }
    }

    #[test]
    fn a_session_stays_signed_out_however_many_follow() {
        let signed_out = SignedOut::default();
        let sessions: Vec<Session> = (0..2 * SIGNED_OUT_MAX as u64).map(Session::begin).collect();
        for session in &sessions {
            assert!(!signed_out.contains(*session));
            signed_out.add(*session);
        }
        assert!(sessions.iter().all(|session| signed_out.contains(*session)));
        assert_eq!(signed_out.0.lock().len(), SIGNED_OUT_MAX);
    }
}
