//! Scenario: unauthenticated peers send and replay messages.
//! Guarantee: a counter increases and the membership is unchanged.

use std::net::SocketAddr;
use std::time::Duration;

use super::network::{Prng, SECOND, SimNetwork};
use cluster::{Effect, MemberInfo, MemberState, Node, PACKET_BYTES_MAX, Refused, Secret, Settings};

const NOW: Duration = Duration::from_secs(100);

fn addr(n: u32) -> SocketAddr {
    SocketAddr::from(((0x0a00_0000 + n).to_be_bytes(), 7946))
}

fn info(n: u32) -> MemberInfo {
    MemberInfo {
        name: format!("node-{n}").into(),
        addr: addr(n),
        http: addr(n),
        hand_over: 7947,
        state: MemberState::Participant,
        incarnation: 1_700_000_000_000 + u64::from(n),
        config_hash: 0,
    }
}

fn settings(name: &str, key: Option<&[u8]>) -> Settings {
    Settings { name: name.into(), key: key.and_then(Secret::new), ..Settings::default() }
}

fn node(n: u32, settings: Settings) -> Node {
    let mut rng = Prng(u64::from(n));
    Node::new(settings, info(n), move || rng.roll(), NOW)
}

const KEY: Option<&[u8]> = Some(b"sixteen bytes and more");

/// Drains the requests and packets that a node has queued.
fn outgoing(node: &mut Node) -> Vec<(SocketAddr, bool, Vec<u8>)> {
    std::iter::from_fn(|| node.poll())
        .filter_map(|effect| match effect {
            Effect::Send { to, bytes } => Some((to, false, bytes)),
            Effect::Exchange { to, request } => Some((to, true, request)),
            Effect::Changed | Effect::Backlogs(_) => None,
        })
        .collect()
}

/// Delivers messages between the two until none is pending, and returns them.
fn introduce(a: &mut Node, b: &mut Node, now: Duration) -> Vec<(bool, Vec<u8>)> {
    let at_a = own(a);
    let at_b = own(b);
    a.join(now, &[at_b]);
    let mut carried = Vec::new();
    loop {
        let from_a = outgoing(a);
        let from_b = outgoing(b);
        if from_a.is_empty() && from_b.is_empty() {
            return carried;
        }
        for (mine, all) in [(true, from_a), (false, from_b)] {
            for (to, stream, bytes) in all {
                let (me, other, from) = if mine { (&mut *a, &mut *b, at_a) } else { (&mut *b, &mut *a, at_b) };
                assert_eq!(to, own(other));
                if stream {
                    let response = other.exchange(now, from, &bytes).map_err(|why| why.to_string());
                    me.exchanged(now, to, response.as_deref().ok());
                } else {
                    // The packet may be rejected if the node has changed its identity meanwhile.
                    let _ = other.packet(now, from, &bytes);
                }
                if mine {
                    carried.push((stream, bytes));
                }
            }
        }
    }
}

fn own(node: &Node) -> SocketAddr {
    node.members().into_iter().find(|member| member.is_self).expect("a node sees itself").info.addr
}

fn refused(node: &Node, why: Refused) -> u64 {
    node.counters().refused().find(|(reason, _)| *reason == why).expect("every reason is listed").1
}

#[test]
fn two_nodes_with_the_same_key_and_cluster_name_join() {
    for key in [KEY, None] {
        let mut a = node(1, settings("c", key));
        let mut b = node(2, settings("c", key));
        introduce(&mut a, &mut b, NOW);
        assert_eq!((a.members().len(), b.members().len()), (2, 2), "{key:?}");
    }
}

#[test]
fn another_key_another_name_and_no_key_are_refused_with_their_reason() {
    let others = [
        (settings("c", Some(b"another key, as long")), Refused::Seal),
        (settings("d", KEY), Refused::Cluster),
        (settings("c", None), Refused::Unsealed),
    ];
    for (theirs, why) in others {
        let mut a = node(1, theirs);
        let mut b = node(2, settings("c", KEY));
        introduce(&mut a, &mut b, NOW);
        assert_eq!((a.members().len(), b.members().len()), (1, 1), "{why:?}");
        assert!(refused(&b, why) > 0, "{why:?}: {:?}", b.counters());
    }
}

/// T-GOS-2: every message of a cluster is replayed to all members, and then to a node that has restarted.
#[test]
fn replayed_packets_are_rejected() {
    let mut world = SimNetwork::new(11, 3);
    world.recording = Some(Vec::new());
    for at in 0..3 {
        world.start(at);
    }
    assert!(world.run_until(10 * SECOND, SimNetwork::agrees).is_some());
    world.run_for(20 * SECOND);
    let recording = world.recording.take().expect("recording was enabled");
    assert!(recording.len() > 100, "{}", recording.len());

    let again = |world: &mut SimNetwork, at: usize| {
        let before = world.with(at, |node, _| node.members());
        for (_, from, bytes) in recording.iter().filter(|(to, ..)| *to == at) {
            let outcome = world.with(at, |node, now| node.packet(now, *from, bytes));
            assert!(matches!(outcome, Err(Refused::Replay | Refused::Stale | Refused::Seal)), "{outcome:?}");
        }
        assert_eq!(before, world.with(at, |node, _| node.members()));
    };
    for at in 0..3 {
        again(&mut world, at);
    }
    world.crash(1);
    world.start(1);
    again(&mut world, 1);
}

#[test]
fn a_replayed_join_is_rejected() {
    let mut a = node(1, settings("c", KEY));
    let mut b = node(2, settings("c", KEY));
    let reported = introduce(&mut a, &mut b, NOW);
    let requests: Vec<_> = reported.into_iter().filter(|(stream, _)| *stream).map(|(_, bytes)| bytes).collect();
    assert!(requests.len() >= 2, "expected a Hello and a Push");
    // On the same node, the Hello gets a challenge, which is useless without the key, and the Push is a replay.
    let before = b.members();
    let outcomes: Vec<_> = requests.iter().map(|request| b.exchange(NOW, addr(9), request).map(|_| ())).collect();
    assert_eq!(outcomes[..2], [Ok(()), Err(Refused::Replay)]);
    assert_eq!(b.members(), before);
    // The requests are also useless after the node has restarted at the same address.
    let mut rng = Prng(77);
    let mut b = Node::new(settings("c", KEY), info(2), move || rng.roll(), NOW);
    for request in &requests {
        let _ = b.exchange(NOW, addr(9), request);
    }
    assert_eq!(b.members().len(), 1);
}

#[test]
fn a_delayed_join_is_refused() {
    let mut a = node(1, settings("c", KEY));
    let mut b = node(2, settings("c", KEY));
    a.join(NOW, &[addr(2)]);
    let hello = outgoing(&mut a).remove(0).2;
    let challenge = b.exchange(NOW, addr(1), &hello).expect("a Hello gets a challenge");
    a.exchanged(NOW, addr(2), Some(&challenge));
    let push = outgoing(&mut a).remove(0).2;
    let late = b.exchange(NOW + 60 * SECOND, addr(1), &push).expect("a late Push gets another challenge");
    assert_eq!((late.len(), b.members().len()), (challenge.len(), 1));
}

/// T-GOS-4: without the key, ten thousand join attempts change only a counter.
#[test]
fn ten_thousand_fake_joins_change_nothing() {
    let mut a = node(1, settings("c", KEY));
    let mut b = node(2, settings("c", KEY));
    introduce(&mut a, &mut b, NOW);
    let held = b.tracked_count();
    let members = b.members();
    for n in 0..10_000 {
        let mut fake = node(1000 + n, settings("c", Some(b"a key that was guessed")));
        fake.join(NOW, &[addr(2)]);
        for (_, _, request) in outgoing(&mut fake) {
            assert_eq!(b.exchange(NOW, addr(1000 + n), &request), Err(Refused::Seal));
            assert_eq!(b.packet(NOW, addr(1000 + n), &request), Err(Refused::Seal));
        }
    }
    assert_eq!((b.tracked_count(), b.members()), (held, members));
    assert_eq!(refused(&b, Refused::Seal), 20_000);
}

/// With the key, a flood of joins is stopped by the limits.
#[test]
fn newcomers_are_limited_in_rate_and_in_number() {
    let small = || Settings { members_max: 40, ..settings("c", KEY) };
    let mut b = node(2, small());
    let mut now = NOW;
    for n in 0..40 {
        introduce(&mut node(1000 + n, small()), &mut b, now);
    }
    assert_eq!(b.members().len(), 33, "the burst admits 32 nodes besides this one");
    assert!(refused(&b, Refused::Rate) > 0);
    for n in 100..120 {
        now += SECOND;
        introduce(&mut node(1000 + n, small()), &mut b, now);
    }
    assert_eq!(b.members().len(), 40);
    assert!(refused(&b, Refused::Full) > 0);
}

/// A name can resolve to the node's own address, or to a second one of a member.
#[test]
fn a_node_ignores_a_join_to_itself() {
    let mut a = node(1, settings("c", KEY));
    a.join(NOW, &[addr(99)]);
    for _ in 0..10 {
        for (to, _, request) in outgoing(&mut a) {
            let response = a.exchange(NOW, addr(1), &request).map_err(|why| why.to_string());
            a.exchanged(NOW, to, response.as_deref().ok());
        }
    }
    assert_eq!((a.members().len(), a.conflict(), a.counters().conflicts), (1, None, 0));
    a.tick(NOW + 5 * SECOND);
    assert_eq!(outgoing(&mut a), [], "the node must not contact its own address again");
}

#[test]
fn the_older_of_two_members_with_one_name_keeps_it() {
    let named = |n: u32| MemberInfo { name: "same".into(), ..info(n) };
    let new = |n: u32| {
        let mut rng = Prng(u64::from(n));
        Node::new(settings("c", KEY), named(n), move || rng.roll(), NOW)
    };
    let mut older = new(1);
    let mut newer = new(2);
    introduce(&mut newer, &mut older, NOW);
    assert_eq!((older.conflict(), newer.conflict()), (None, Some(addr(1))));
    assert_eq!((older.counters().conflicts, newer.counters().conflicts), (1, 1));
    older.leave(NOW);
    for (_, _, bytes) in outgoing(&mut older) {
        let _ = newer.packet(NOW, addr(1), &bytes);
    }
    assert_eq!(newer.conflict(), None, "the name is free again");
}

/// Sends random bytes, and real messages with a few bytes changed, removed or added. Authentic but invalid messages are
/// tested inside the crate (`node/tests.rs`).
#[test]
fn arbitrary_bytes_do_not_crash_a_node() {
    let mut rng = Prng(5);
    for key in [KEY, None] {
        let mut a = node(1, settings("c", key));
        let mut b = node(2, settings("c", key));
        let mut real = introduce(&mut a, &mut b, NOW);
        let mut now = NOW;
        for _ in 0..40 {
            now = a.next_deadline().min(b.next_deadline()).max(now);
            a.tick(now);
            b.tick(now);
            real.extend(introduce(&mut a, &mut b, now));
        }
        let members = b.members().len();
        for round in 0..60_000 {
            let mut bytes = match round % 4 {
                0 => (0..rng.below(200)).map(|_| rng.roll() as u8).collect(),
                _ => real[rng.below(real.len() as u64) as usize].1.clone(),
            };
            for _ in 0..rng.below(4) {
                let at = rng.below(bytes.len().max(1) as u64) as usize;
                match rng.below(3) {
                    0 => bytes.truncate(at),
                    1 => bytes.extend_from_within(at.min(bytes.len())..),
                    _ => {
                        for byte in bytes.iter_mut().skip(at).take(1) {
                            *byte = rng.roll() as u8;
                        }
                    }
                }
            }
            let _ = b.packet(now, addr(1), &bytes);
            let _ = b.exchange(now, addr(1), &bytes);
            outgoing(&mut b);
        }
        assert_eq!(b.members().len(), members, "{key:?}");
        assert_eq!(b.counters().faults, 0);
        assert!(b.tracked_count() < 100, "{}", b.tracked_count());
    }
}

#[test]
fn an_oversized_message_is_refused_before_decryption() {
    let mut a = node(1, settings("c", KEY));
    assert_eq!(a.packet(NOW, addr(2), &vec![0; PACKET_BYTES_MAX + 1]), Err(Refused::Length));
    assert_eq!(a.exchange(NOW, addr(2), &vec![0; cluster::EXCHANGE_BYTES_MAX + 1]), Err(Refused::Length));
}
