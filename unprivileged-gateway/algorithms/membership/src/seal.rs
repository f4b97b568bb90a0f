//! Authenticates and encrypts gossip, and rejects replays.
//!
//! Each process generates a random session number at its start and numbers its messages. The key is derived from the
//! cluster key, the cluster's name and the sender's session; the receiver's session is authenticated with the message.
//! So a message is valid for one process, once.
//!
//! The seal is ChaCha20-Poly1305 with a key derived by HMAC-SHA256 for each sending session; the message's number is
//! the nonce. Without a cluster key (on loopback only) a checksum replaces the authentication tag, and the format is
//! the same.
//!
//! After a rotation, the previous key is accepted for [`PREVIOUS_KEY_ACCEPTED`]. For a shorter time it also seals the
//! messages to members that have not used the new one yet, because they may not have it.
//!
//! Limitation: the holder of the key can act as any member (`docs/internals/threat-model.md`). Two processes restored
//! from one memory image share a session, and so reuse nonces.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, Nonce, UnboundKey};
use ring::hmac;
use xxhash_rust::{xxh3::xxh3_128, xxh64::xxh64};

use crate::bytes::{Put, Reader};
use crate::counters::Refused;
use crate::settings::{Secret, Settings};

/// How long the previous cluster key stays valid. Kubelets update a Secret's volumes within a few minutes.
pub const PREVIOUS_KEY_ACCEPTED: Duration = Duration::from_secs(15 * 60);
/// This is shorter, so that members which have rotated at different times all change before the first stops accepting.
const PREVIOUS_KEY_SENT: Duration = Duration::from_secs(10 * 60);
/// The first byte of every message. It identifies version 1 of this format.
const VERSION: u8 = 0xB1;
/// This bit of the second byte is set if there is a cluster key.
const SEALED: u8 = 0x80;
/// The size of the plaintext header. The layout is in `docs/wire.md`.
const HEADER_BYTES: usize = 22;
const TAG_BYTES: usize = 16;
/// The number of bytes that sealing adds to a body.
pub(crate) const OVERHEAD: usize = HEADER_BYTES + TAG_BYTES;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MessageKind {
    /// A packet for failure detection, with piggybacked updates.
    Swim = 1,
    /// A packet with member records that have changed.
    News = 2,
    /// A packet with reports of backlogs. Versions that do not know it reject it, and nothing else depends on it.
    Backlogs = 3,
    /// A request from a node that does not know the receiver's session.
    Hello = 16,
    /// A request with a digest of the sender's state.
    Compare = 17,
    /// A request with the sender's full state.
    Push = 18,
    /// A request with halves of calls. Versions that do not know it reject it, and are then sent none.
    Calls = 19,
    /// A response with a cookie, which must be sent back as proof of freshness.
    Challenge = 32,
    /// A response that confirms that the states are equal.
    Same = 33,
    /// A response with the responder's full state.
    State = 34,
    /// A response that says whether the halves were accepted.
    Receipt = 35,
}

impl MessageKind {
    fn of(byte: u8) -> Option<MessageKind> {
        use MessageKind::{Backlogs, Calls, Challenge, Compare, Hello, News, Push, Receipt, Same, State, Swim};
        [Swim, News, Backlogs, Hello, Compare, Push, Calls, Challenge, Same, State, Receipt]
            .into_iter()
            .find(|k| *k as u8 == byte)
    }
}

/// The plaintext part of a message; it is trusted only once the rest has been authenticated.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MessageHeader {
    pub(crate) kind: MessageKind,
    /// The sender's session.
    pub(crate) from: u64,
    pub(crate) number: u64,
}

/// The recipient of a message: its session (0 if unknown) and, in a response, the number of the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Recipient {
    pub(crate) session: u64,
    pub(crate) request: u64,
}

/// Seals and opens the messages of one sending session.
pub(crate) struct SessionKey(Option<LessSafeKey>);

/// The cluster's name and key.
pub(crate) struct Seal {
    key: Option<hmac::Key>,
    cluster: String,
    /// A hash of the name, which distinguishes clusters before any cryptography runs.
    name_hash: u16,
    previous: Option<PreviousKey>,
}

struct PreviousKey {
    key: hmac::Key,
    replaced_at: Duration,
    is_sent: bool,
    /// The sessions that have sent a message with the new key.
    rotated: RefCell<BTreeSet<u64>>,
}

impl Seal {
    pub(crate) fn new(settings: &Settings) -> Seal {
        Seal {
            key: settings.key.as_ref().map(|key| hmac::Key::new(hmac::HMAC_SHA256, key.bytes())),
            cluster: settings.name.clone(),
            name_hash: xxh64(settings.name.as_bytes(), 0) as u16,
            previous: None,
        }
    }

    /// Replaces the cluster key. All session keys must then be derived again.
    pub(crate) fn rotate(&mut self, now: Duration, key: &Secret) {
        let previous = self.key.replace(hmac::Key::new(hmac::HMAC_SHA256, key.bytes()));
        self.previous =
            previous.map(|key| PreviousKey { key, replaced_at: now, is_sent: true, rotated: RefCell::default() });
    }

    /// Ends the uses of the previous key whose time is over.
    pub(crate) fn expire(&mut self, now: Duration) {
        self.previous.take_if(|previous| now >= previous.replaced_at + PREVIOUS_KEY_ACCEPTED);
        if let Some(previous) = &mut self.previous {
            previous.is_sent = now < previous.replaced_at + PREVIOUS_KEY_SENT;
        }
    }

    /// Derives the key for all messages that `session` sends.
    pub(crate) fn session(&self, session: u64) -> SessionKey {
        self.derive(self.key.as_ref(), session)
    }

    fn derive(&self, key: Option<&hmac::Key>, session: u64) -> SessionKey {
        SessionKey(key.map(|key| {
            let mut context = hmac::Context::with_key(key);
            context.update(b"bulkhead cluster 1\0");
            context.update(&session.to_le_bytes());
            context.update(self.cluster.as_bytes());
            let derived = UnboundKey::new(&CHACHA20_POLY1305, context.sign().as_ref());
            LessSafeKey::new(derived.expect("HMAC-SHA256 returns the 32 bytes that ChaCha20 requires"))
        }))
    }

    /// Seals a message. `key` must be that of `head.from`, and each number may be used only once per session.
    pub(crate) fn seal_message(&self, key: &SessionKey, head: MessageHeader, to: Recipient, body: &[u8]) -> Vec<u8> {
        // An unknown recipient has most likely started after the rotation.
        let may_lack_key =
            |it: &&PreviousKey| it.is_sent && to.session != 0 && !it.rotated.borrow().contains(&to.session);
        let previous = self.previous.as_ref().filter(may_lack_key).map(|it| self.derive(Some(&it.key), head.from));
        let key = previous.as_ref().unwrap_or(key);

        let mut out = Vec::with_capacity(OVERHEAD + body.len());
        out.bytes(&[VERSION, head.kind as u8 | if self.key.is_some() { SEALED } else { 0 }]);
        out.bytes(&self.name_hash.to_le_bytes());
        out.bytes(&(to.session as u16).to_le_bytes());
        out.bytes(&head.from.to_le_bytes());
        out.bytes(&head.number.to_le_bytes());
        let aad = self.associated_data(&out, to);
        out.bytes(body);
        let tag: [u8; TAG_BYTES] = match &key.0 {
            None => checksum(&aad, body),
            Some(key) => {
                let tag = key.seal_in_place_separate_tag(nonce(head.number), Aad::from(&aad), &mut out[HEADER_BYTES..]);
                let tag = tag.expect("a body is far below ChaCha20's limit of 256 GiB");
                tag.as_ref().try_into().expect("Poly1305 tags have 16 bytes")
            }
        };
        out.bytes(&tag);
        out
    }

    /// Reads and checks the plaintext header. `me` is this node's session, which every message but Hello must name.
    pub(crate) fn head(&self, bytes: &[u8], me: u64) -> Result<MessageHeader, Refused> {
        if bytes.len() < OVERHEAD {
            return Err(Refused::Length);
        }
        let mut r = Reader(bytes);
        let mut read = || Some((r.u8()?, r.u8()?, r.u16()?, r.u16()?, r.u64()?, r.u64()?));
        let (version, kind, name_hash, to, from, number) = read().ok_or(Refused::Length)?;
        let known = MessageKind::of(kind & !SEALED).filter(|_| version == VERSION).ok_or(Refused::Format)?;
        if name_hash != self.name_hash {
            return Err(Refused::Cluster);
        }
        if (kind & SEALED != 0) != self.key.is_some() {
            return Err(Refused::Unsealed);
        }
        let me = if known == MessageKind::Hello { 0 } else { me };
        if to != me as u16 {
            return Err(Refused::Stale);
        }
        Ok(MessageHeader { kind: known, from, number })
    }

    /// Returns the body if it is authentic. `bytes` must have passed [`Seal::head`].
    pub(crate) fn open(
        &self,
        key: &SessionKey,
        head: MessageHeader,
        to: Recipient,
        bytes: &[u8],
    ) -> Result<Vec<u8>, Refused> {
        let opened = self.open_with(key, head, to, bytes);
        let Some(previous) = &self.previous else { return opened };
        if opened.is_ok() {
            previous.rotated.borrow_mut().insert(head.from);
        }
        opened.or_else(|_| self.open_with(&self.derive(Some(&previous.key), head.from), head, to, bytes))
    }

    fn open_with(
        &self,
        key: &SessionKey,
        head: MessageHeader,
        to: Recipient,
        bytes: &[u8],
    ) -> Result<Vec<u8>, Refused> {
        let (front, body) = bytes.split_at_checked(HEADER_BYTES).ok_or(Refused::Length)?;
        let aad = self.associated_data(front, to);
        match &key.0 {
            None => {
                let (body, tag) = body.split_last_chunk::<TAG_BYTES>().ok_or(Refused::Length)?;
                if checksum(&aad, body) == *tag { Ok(body.to_vec()) } else { Err(Refused::Seal) }
            }
            Some(key) => {
                let mut body = body.to_vec();
                let opened = key.open_in_place(nonce(head.number), Aad::from(&aad), &mut body);
                let length = opened.map_err(|_| Refused::Seal)?.len();
                body.truncate(length);
                Ok(body)
            }
        }
    }

    /// The associated data that is authenticated with the body.
    fn associated_data(&self, head: &[u8], to: Recipient) -> Vec<u8> {
        [head, &to.session.to_le_bytes(), &to.request.to_le_bytes(), self.cluster.as_bytes()].concat()
    }
}

fn nonce(number: u64) -> Nonce {
    let mut bytes = [0; 12];
    bytes[4..].copy_from_slice(&number.to_le_bytes());
    Nonce::assume_unique_for_key(bytes)
}

fn checksum(aad: &[u8], body: &[u8]) -> [u8; TAG_BYTES] {
    xxh3_128(&[aad, body].concat()).to_le_bytes()
}

/// Stateless proof that a join is not a replay. The joining node must return a cookie issued moments ago.
pub(crate) struct JoinCookies(hmac::Key);

/// A cookie is valid for one to two periods of this length.
const COOKIE_SECONDS: u64 = 10;

impl JoinCookies {
    pub(crate) fn new(secret: [u64; 4]) -> JoinCookies {
        JoinCookies(hmac::Key::new(hmac::HMAC_SHA256, &secret.map(u64::to_le_bytes).concat()))
    }

    pub(crate) fn issue(&self, session: u64, now: std::time::Duration) -> u64 {
        self.at(session, now.as_secs() / COOKIE_SECONDS)
    }

    pub(crate) fn verify(&self, cookie: u64, session: u64, now: std::time::Duration) -> bool {
        let time = now.as_secs() / COOKIE_SECONDS;
        cookie == self.at(session, time) || (time > 0 && cookie == self.at(session, time - 1))
    }

    fn at(&self, session: u64, time: u64) -> u64 {
        let tag = hmac::sign(&self.0, &[session, time].map(u64::to_le_bytes).concat());
        u64::from_le_bytes(tag.as_ref()[..8].try_into().expect("HMAC-SHA256 has 32 bytes"))
    }
}

/// The message numbers seen from one sender: the newest, and a bitmap of the 1,023 before it.
///
/// The window is this large because a sender uses one counter for its messages to all members.
#[derive(Clone, Debug)]
pub(crate) struct ReplayWindow {
    newest: u64,
    seen: [u64; WORDS],
}

const WORDS: usize = 16;
const SPAN: u64 = WORDS as u64 * 64;

impl ReplayWindow {
    /// Creates a window for a member that was learned from others. Messages just before `number` may still be in
    /// transit.
    pub(crate) fn around(number: u64) -> ReplayWindow {
        ReplayWindow { newest: number.saturating_sub(1), seen: [0; WORDS] }
    }

    /// Creates a window for a joining node. Everything up to `number` counts as seen.
    pub(crate) fn after(number: u64) -> ReplayWindow {
        ReplayWindow { newest: number, seen: [u64::MAX; WORDS] }
    }

    /// Marks a number as seen. Returns false if it was seen before, or is too old to decide.
    pub(crate) fn accept(&mut self, number: u64) -> bool {
        if number > self.newest {
            if number - self.newest >= SPAN {
                self.seen = [0; WORDS];
            } else {
                for skipped in self.newest + 1..number {
                    *self.word(skipped) &= !bit(skipped);
                }
            }
            self.newest = number;
        } else if self.newest - number >= SPAN || *self.word(number) & bit(number) != 0 {
            return false;
        }
        *self.word(number) |= bit(number);
        true
    }

    fn word(&mut self, number: u64) -> &mut u64 {
        &mut self.seen[(number / 64) as usize % WORDS]
    }
}

fn bit(number: u64) -> u64 {
    1 << (number % 64)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::time::Duration;

    use super::*;

    fn bytes(hex: &str) -> Vec<u8> {
        let digits = hex.trim_matches('-').as_bytes().chunks(2);
        digits.map(|d| u8::from_str_radix(std::str::from_utf8(d).expect("ASCII"), 16).expect("hexadecimal")).collect()
    }

    /// The vectors come from `tests/vectors/seal.py`, which implements `docs/wire.md` with another library.
    #[test]
    fn messages_are_sealed_as_documented() {
        let lines = include_str!("../tests/vectors/seal.txt").lines();
        assert_eq!(lines.clone().count(), 6);
        for line in lines {
            let words: Vec<&str> = line.split(' ').collect();
            let number =
                |at: usize| u64::from_str_radix(words[at], 16).expect("the field must be a hexadecimal number");
            let key = crate::settings::Secret::new(bytes(words[0]));
            let seal = Seal::new(&Settings { name: words[1].into(), key, ..Settings::default() });
            let kind = MessageKind::of(number(2) as u8).expect("the message kind must be known");
            let head = MessageHeader { kind, from: number(3), number: number(5) };
            let to = Recipient { session: number(4), request: number(6) };
            let key = seal.session(head.from);
            let body = bytes(words[7]);
            let sealed = bytes(words[8]);
            assert_eq!(seal.seal_message(&key, head, to, &body), sealed, "{line}");
            assert!(seal.head(&sealed, to.session).is_ok());
            assert_eq!(seal.open(&key, head, to, &sealed), Ok(body), "{line}");
        }
    }

    /// Compares the window with an unbounded set.
    #[test]
    fn a_number_passes_once_whatever_the_order() {
        let mut rng = crate::id::Prng(3);
        let mut window = ReplayWindow::around(1);
        let mut seen = BTreeSet::new();
        let mut top = 1;
        for _ in 0..200_000 {
            let number = match rng.next_u64() % 100 {
                0 => top + rng.next_u64() % 3000,
                _ => (top + 3).saturating_sub(rng.next_u64() % 1100).max(1),
            };
            top = top.max(number);
            let expected = top - number < SPAN && seen.insert(number);
            assert_eq!(window.accept(number), expected, "{number}, newest {top}");
        }
    }

    #[test]
    fn a_cookie_is_good_for_ten_to_twenty_seconds_and_one_session() {
        let cookies = JoinCookies::new([1, 2, 3, 4]);
        let at = Duration::from_secs;
        let cookie = cookies.issue(7, at(105));
        assert!(cookies.verify(cookie, 7, at(105)) && cookies.verify(cookie, 7, at(115)));
        assert!(!cookies.verify(cookie, 7, at(120)) && !cookies.verify(cookie, 8, at(105)));
    }
}
