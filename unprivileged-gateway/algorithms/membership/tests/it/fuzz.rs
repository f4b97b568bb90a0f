//! Runs the fuzz bodies of `unprivileged-gateway/tests/fuzz` briefly.

#[path = "../../../../tests/fuzz/bodies/gossip.rs"]
mod gossip;
#[path = "../../../../tests/fuzz/bodies/smoke.rs"]
mod smoke;

/// Encodes a live member with its address, start, session and incarnation, as specified in `docs/wire.md`.
fn member(n: u8, session: u64) -> Vec<u8> {
    let mut bytes = vec![4, 10, 0, 0, n, 0x0a, 0x1f, 0xe8, 3, 0, 0, 0, 0];
    bytes.extend(session.to_le_bytes());
    bytes.extend([0, 0, 0]);
    bytes
}

fn entry(n: u8, session: u64) -> Vec<u8> {
    let info =
        [&[1][..], &[1, 0, 0, 0, 0, 0, 0, 0, 1, 4, 10, 0, 0, n, 0x39, 0x30, 0, 0], &[0; 8], &[2, b'n', b'0' + n]]
            .concat();
    [member(n, session), info].concat()
}

#[test]
#[ignore = "slow"]
fn arbitrary_packets() {
    let swim = |message: &[u8]| [&[0xe8, 3, 0, 0, 0, 0, 0xe8, 0, 0][..], message, &member(3, 33)].concat();
    let messages = [&[1, 1][..], &[2, 1], &[8], &[9], &[11]].map(|message| gossip::piece(1, &swim(message)));
    let news = gossip::piece(2, &[entry(3, 33), entry(4, 44)].concat());
    smoke::run_case(&[messages.concat(), news, gossip::piece(0, b"\xb1noise")], gossip::packets);
}

#[test]
#[ignore = "slow"]
fn arbitrary_streams() {
    let push = [vec![0; 16], entry(1, 0xfedc_ba98_7654_3210), entry(5, 55)].concat();
    let requests = [gossip::piece(16, &[]), gossip::piece(17, &[0; 8]), gossip::piece(18, &push)].concat();
    let state = [vec![0; 8], entry(3, 33), entry(6, 66)].concat();
    let responses = [gossip::piece(32, &[0; 8]), gossip::piece(33, &[0; 2]), gossip::piece(34, &state)].concat();
    smoke::run_case(&[requests, responses], gossip::streams);
}
