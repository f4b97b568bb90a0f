//! Sends arbitrary messages to a cluster member.
//!
//! The input is a sequence of messages: kind (1 byte), length (2 bytes), body. Kinds of `docs/wire.md` get a valid
//! envelope, so that the code after the seal check is reached; all others are sent unchanged. Whatever it receives, the
//! member does not panic, counts no fault, and stays within its limits.

use cluster::{Effect, MemberInfo, MemberState, Node, Settings};
use std::net::SocketAddr;
use std::time::Duration;
use xxhash_rust::{xxh3::xxh3_128, xxh64::xxh64};

const CLUSTER: &str = "fuzz";
const MEMBERS_MAX: usize = 10;
const NOW: Duration = Duration::from_secs(100);
/// The sessions of the member and of its peer.
const ME: u64 = 0x0123_4567_89ab_cdef;
const OTHER: u64 = 0xfedc_ba98_7654_3210;
/// This is well above all message numbers that the join uses.
const FIRST_NUMBER: u64 = 500;
/// The first response kind.
const CHALLENGE: u8 = 32;

pub(crate) fn packets(data: &[u8]) {
    exchange(data, |member, kind, body| {
        let bytes = member.envelope(kind, 0, body);
        let _ = member.node.packet(member.now, at(1), &bytes);
    });
}

pub(crate) fn streams(data: &[u8]) {
    exchange(data, |member, kind, body| {
        if kind < CHALLENGE {
            let bytes = member.envelope(kind, 0, body);
            let _ = member.node.exchange(member.now, at(1), &bytes);
        } else {
            // A response needs a pending request.
            member.node.join(member.now, &[at(3)]);
            member.receive();
            let Some((to, request)) = member.requested.pop() else { return };
            let bytes = member.envelope(kind, request, body);
            member.node.exchanged(member.now, to, Some(&bytes));
        }
    });
}

/// Encodes one message of the input, as `packets` and `streams` read it.
pub(crate) fn piece(kind: u8, body: &[u8]) -> Vec<u8> {
    [&[kind][..], &(body.len() as u16).to_le_bytes(), body].concat()
}

struct Member {
    node: Node,
    now: Duration,
    number: u64,
    /// The queried peer, and the number of the request.
    requested: Vec<(SocketAddr, u64)>,
}

fn at(n: u8) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, n], 7946))
}

fn node(n: u8, session: u64) -> Node {
    let name = format!("node-{n}").into();
    let addr = at(n);
    let http = at(n);
    let state = MemberState::Participant;
    let info = MemberInfo { name, addr, http, hand_over: 0, state, incarnation: 1000, config_hash: 0 };
    let settings = Settings { name: CLUSTER.into(), members_max: MEMBERS_MAX, ..Settings::default() };
    // The first number it draws is its session.
    let mut drawn = session;
    let random = move || std::mem::replace(&mut drawn, session.rotate_left(7));
    Node::new(settings, info, random, NOW)
}

fn exchange(mut data: &[u8], send_message: impl Fn(&mut Member, u8, &[u8])) {
    let mut other = node(1, OTHER);
    let node = node(2, ME);
    let mut member = Member { node, now: NOW, number: FIRST_NUMBER, requested: Vec::new() };
    other.join(NOW, &[at(2)]);
    while let Some(effect) = other.poll() {
        if let Effect::Exchange { to, request } = effect {
            let response = member.node.exchange(NOW, at(1), &request).map_err(|why| why.to_string());
            other.exchanged(NOW, to, response.as_deref().ok());
        }
    }
    assert_eq!(member.node.members().len(), 2, "the peer has joined");
    while let Some(([kind, low, high], rest)) = data.split_first_chunk() {
        let length = usize::from(u16::from_le_bytes([*low, *high])).min(rest.len());
        let (body, rest) = rest.split_at(length);
        data = rest;
        send_message(&mut member, *kind, body);
        member.receive();
        member.now += Duration::from_millis(100);
        member.node.tick(member.now);
        let members = member.node.members().len();
        let held = member.node.tracked_count();
        assert!((1..=MEMBERS_MAX).contains(&members) && held < 40 * MEMBERS_MAX, "{members} members, {held} held");
        assert_eq!(member.node.counters().faults, 0);
    }
}

impl Member {
    /// Drains the node's effects; the last two requests stay pending, older ones fail.
    fn receive(&mut self) {
        while let Some(effect) = self.node.poll() {
            let Effect::Exchange { to, request } = effect else { continue };
            let number = request.get(14..22).and_then(|n| n.try_into().ok()).map(u64::from_le_bytes);
            self.requested.push((to, number.expect("an envelope has a number")));
            if self.requested.len() > 2 {
                let (silent, _) = self.requested.remove(0);
                self.node.exchanged(self.now, silent, None);
            }
        }
    }

    /// Adds the envelope of `docs/wire.md`, without a cluster key, if the kind exists.
    fn envelope(&mut self, kind: u8, request: u64, body: &[u8]) -> Vec<u8> {
        if !matches!(kind, 1..=3 | 16..=18 | 32..=34) {
            return body.to_vec();
        }
        self.number += 1;
        let to = if kind == 16 { 0 } else { ME };
        let mark = xxh64(CLUSTER.as_bytes(), 0) as u16;
        let mut bytes = vec![0xb1, kind];
        bytes.extend(mark.to_le_bytes());
        bytes.extend((to as u16).to_le_bytes());
        bytes.extend(OTHER.to_le_bytes());
        bytes.extend(self.number.to_le_bytes());
        let covered = [&bytes, &to.to_le_bytes()[..], &request.to_le_bytes(), CLUSTER.as_bytes(), body].concat();
        bytes.extend(body);
        bytes.extend(xxh3_128(&covered).to_le_bytes());
        bytes
    }
}
