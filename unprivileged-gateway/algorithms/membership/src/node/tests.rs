//! Tests invalid messages from a member that has the cluster key.

use std::collections::BTreeSet;

use foca::Identity;

use super::*;
use crate::entry::Entry;
use crate::swim::Swim;

const NOW: Duration = Duration::from_secs(100);

fn node(n: u8) -> Node {
    node_with_key(n, None)
}

fn node_with_key(n: u8, key: Option<crate::Secret>) -> Node {
    let addr = SocketAddr::from(([10, 0, 0, n], 7946));
    let info = MemberInfo {
        name: format!("node-{n}").into(),
        addr,
        http: addr,
        hand_over: 7947,
        state: MemberState::Participant,
        incarnation: 1000,
        config_hash: 0,
    };
    let mut rng = Prng(u64::from(n));
    let settings = Settings { members_max: 10, key, ..Settings::default() };
    Node::new(settings, info, move || rng.next_u64(), NOW)
}

/// Joins `a` to `b`, delivering exchanges until none is pending.
fn join(a: &mut Node, b: &mut Node) {
    a.join(NOW, &[b.me.addr]);
    while let Some(effect) = a.poll() {
        if let Effect::Exchange { to, request } = effect {
            let response = b.exchange(NOW, a.me.addr, &request).expect("the request must be accepted");
            a.exchanged(NOW, to, Some(&response));
        }
    }
    assert_eq!((a.members().len(), b.members().len()), (2, 2));
}

/// Returns bodies of every kind, as real members write them.
fn bodies(a: &Node, b: &Node) -> Vec<(MessageKind, Vec<u8>)> {
    let third = Id { addr: SocketAddr::from(([10, 0, 0, 77], 1)), start: 5, session: 6 };
    let n = 1;
    let probe_number = 1;
    let messages = [
        foca::Message::Ping(n),
        foca::Message::Ack(n),
        foca::Message::PingReq { target: third, probe_number },
        foca::Message::IndirectPing { origin: third, probe_number },
        foca::Message::IndirectAck { target: third, probe_number },
        foca::Message::ForwardedAck { origin: third, probe_number },
        foca::Message::Announce,
        foca::Message::Feed,
        foca::Message::Gossip,
        foca::Message::Broadcast,
        foca::Message::TurnUndead,
    ];
    let updates = vec![FocaMember::new(third, 0, foca::State::Alive), FocaMember::new(b.me, 0, foca::State::Suspect)];
    let swim = |message| {
        let header = foca::Header { src: a.me, src_incarnation: 0, dst: b.me, message };
        (MessageKind::Swim, Swim { header, updates: updates.clone() }.pack())
    };
    let mut all: Vec<_> = messages.into_iter().map(swim).collect();
    let mut state = Vec::new();
    a.my_entry().write(&mut state);
    Entry { member: updates[0].clone(), info: Some(a.info.clone()) }.write(&mut state);
    all.push((MessageKind::News, state.clone()));
    all.push((MessageKind::Push, [vec![0; 16], state].concat()));
    all.push((MessageKind::Compare, vec![0; 8]));
    all
}

#[test]
#[ignore = "slow"]
fn invalid_messages_from_a_member_break_nothing() {
    let mut a = node(1);
    let mut b = node(2);
    join(&mut a, &mut b);
    let real = bodies(&a, &b);
    let mut rng = Prng(9);
    let mut seen = BTreeSet::new();
    let mut now = NOW;
    for _ in 0..100_000 {
        let (kind, mut body) = real[rng.next_u64() as usize % real.len()].clone();
        for _ in 0..rng.next_u64() % 4 {
            let at = rng.next_u64() as usize % (body.len() + 1);
            match rng.next_u64() % 8 {
                0 => body.truncate(at),
                1 => body.extend_from_within(at..),
                _ => {
                    for byte in body.iter_mut().skip(at).take(1) {
                        *byte = rng.next_u64() as u8;
                    }
                }
            }
        }
        let bytes = a.seal_message(kind, Recipient { session: b.me.session, request: 0 }, &body);
        let outcome = match kind {
            MessageKind::Swim | MessageKind::News => b.packet(now, a.me.addr, &bytes).err(),
            _ => b.exchange(now, a.me.addr, &bytes).err(),
        };
        seen.insert(outcome.map(Refused::reason));
        while let Some(effect) = b.poll() {
            if let Effect::Exchange { to, .. } = effect {
                b.exchanged(now, to, None);
            }
        }
        now += Duration::from_millis(1);
        b.tick(now);
        assert!(
            b.members().len() <= 10 && b.tracked_count() < 400,
            "{} members, {} tracked entries",
            b.members().len(),
            b.tracked_count()
        );
    }
    assert!(seen.contains(&None) && seen.contains(&Some("malformed")), "{seen:?}");
    assert_eq!(b.counters.faults, 0);
}

#[test]
fn a_message_is_unchanged_by_encoding_and_decoding() {
    let a = node(1);
    let b = node(2);
    for (kind, body) in bodies(&a, &b).into_iter().filter(|(kind, _)| *kind == MessageKind::Swim) {
        let swim = Swim::unpack(&body, a.me, b.me).expect("the message must be valid");
        assert_eq!(swim.pack(), body, "{kind:?}");
        let decoded = Swim::of_foca(&swim.to_foca()).expect("the message must be valid");
        assert_eq!(decoded.header, swim.header);
    }
}

#[test]
fn a_message_for_an_earlier_incarnation_does_not_end_this_one() {
    let mut a = node(1);
    let mut b = node(2);
    join(&mut a, &mut b);
    let before = b.me;
    a.send_message(before, foca::Message::TurnUndead, Vec::new());
    a.send_message(before, foca::Message::TurnUndead, Vec::new());
    while let Some(effect) = a.poll() {
        if let Effect::Send { bytes, .. } = effect {
            let _ = b.packet(NOW, a.me.addr, &bytes);
        }
    }
    assert_eq!(Some(b.me), before.renew(), "the identity must be renewed only once");
}

#[test]
fn a_clock_that_went_backwards_does_not_keep_a_node_out() {
    let mut a = node(1);
    let mut b = node(2);
    join(&mut a, &mut b);
    let mut rng = Prng(44);
    let info = MemberInfo { incarnation: 3, ..b.info.info(b.me) };
    let mut again = Node::new(b.settings.clone(), info, move || rng.next_u64(), NOW);
    join(&mut again, &mut a);
    assert!(again.me.start > b.me.start);
}

/// Runs the timers of `a` until `end`. Its datagrams are lost, and its requests reach `b`.
fn run_on_streams(a: &mut Node, b: &mut Node, end: Duration) {
    while a.next_deadline() <= end {
        let now = a.next_deadline();
        a.tick(now);
        while let Some(effect) = a.poll() {
            if let Effect::Exchange { to, request } = effect {
                let response = b.exchange(now, a.me.addr, &request).expect("the request must be accepted");
                a.exchanged(now, to, Some(&response));
            }
        }
    }
}

#[test]
fn a_stream_replaces_a_lost_datagram_before_a_member_is_suspected() {
    let mut a = node(1);
    let mut b = node(2);
    join(&mut a, &mut b);
    for second in 1..20 {
        run_on_streams(&mut a, &mut b, NOW + Duration::from_secs(second));
        assert!(a.foca.iter_members().all(|member| member.state() == foca::State::Alive), "after {second} s");
    }
}

#[test]
fn a_gossiped_death_is_checked_by_a_probe() {
    let mut a = node(1);
    let mut b = node(2);
    let mut c = node(3);
    join(&mut a, &mut b);
    c.join(NOW, &[a.me.addr]);
    while let Some(effect) = c.poll() {
        if let Effect::Exchange { to, request } = effect {
            let response = if to == a.me.addr { a.exchange(NOW, c.me.addr, &request).ok() } else { None };
            c.exchanged(NOW, to, response.as_deref());
        }
    }
    assert_eq!(a.members().len(), 3);
    while a.poll().is_some() {}

    let mut rumour = [0; 16].to_vec();
    c.my_entry().write(&mut rumour);
    Entry { member: FocaMember::down(b.me), info: None }.write(&mut rumour);
    let rumour = c.seal_message(MessageKind::Push, Recipient { session: a.me.session, request: 0 }, &rumour);
    a.exchange(NOW, c.me.addr, &rumour).expect("the request must be accepted");
    assert_eq!(a.members().len(), 3, "b is a member until it was probed");
    let requested = std::iter::from_fn(|| a.poll())
        .find(|effect| matches!(effect, Effect::Exchange { to, .. } if *to == b.me.addr));
    assert!(requested.is_some());
    // Neither the sealed request nor the Hello that follows gets a response, so `b` is dead.
    a.exchanged(NOW, b.me.addr, None);
    a.exchanged(NOW, b.me.addr, None);
    assert_eq!(a.members().len(), 2);
}

#[test]
fn members_with_the_previous_and_the_new_key_understand_one_that_has_rotated() {
    let [old, new] = [[1; 32], [2; 32]].map(crate::Secret::new);
    let mut rotated = node_with_key(1, old.clone());
    let mut late = node_with_key(2, old);
    let mut added = node_with_key(3, new.clone());
    join(&mut late, &mut rotated);
    rotated.rotate_key(NOW, new.as_ref().unwrap());

    let is_understood = |from: &mut Node, to: &Node| {
        let recipient = Recipient { session: to.me.session, request: 0 };
        let bytes = from.seal_message(MessageKind::News, recipient, b"x");
        let head = to.seal.head(&bytes, to.me.session).unwrap();
        to.seal.open(&to.seal.session(head.from), head, recipient, &bytes).is_ok()
    };
    assert!(is_understood(&mut late, &rotated) && is_understood(&mut rotated, &late));
    assert!(is_understood(&mut added, &rotated) && is_understood(&mut rotated, &added));
    assert!(!is_understood(&mut added, &late));

    rotated.seal.expire(NOW + Duration::from_secs(11 * 60));
    assert!(is_understood(&mut late, &rotated) && !is_understood(&mut rotated, &late));
    rotated.seal.expire(NOW + crate::PREVIOUS_KEY_ACCEPTED);
    assert!(!is_understood(&mut late, &rotated));
}
