//! Tests that frames are packed on a slow, lossy path and arrive unchanged.

use super::super::message_reader::MessageReader;
use super::exactly_once::comparable;
use super::hostile::{responses, start, welcome};
use super::*;
use crate::wire::{Ack, Frame as FrameMessage, Message, Pack, Ready, Reason, Refused};
use tokio::net::UdpSocket;
use tokio::sync::{mpsc, watch};
use tokio::time::sleep_until;
use wal::Codec;

/// The one-way delay.
const DELAY: Duration = Duration::from_millis(5);
/// One in this many large datagrams is lost in each direction, which keeps the congestion window small.
const LOSS_PERIOD: usize = 25;

/// Forwards datagrams between any client and `to`, in order, with delay and loss. Returns the address to connect to.
async fn lossy_path(to: SocketAddr) -> SocketAddr {
    let near = Arc::new(UdpSocket::bind("127.0.0.1:0").await.expect("the socket is bound"));
    let far = Arc::new(UdpSocket::bind("127.0.0.1:0").await.expect("the socket is bound"));
    let address = near.local_addr().expect("the socket has an address");
    let forth = watch::Sender::new(to);
    let back = watch::Sender::new(to);
    // Responses go to the most recent client.
    forward(near.clone(), far.clone(), forth.subscribe(), Some(back.clone()));
    forward(far, near, back.subscribe(), None);
    // This task keeps the channel open for the whole test.
    tokio::spawn(async move { forth.closed().await });
    address
}

fn forward(
    from: Arc<UdpSocket>,
    onto: Arc<UdpSocket>,
    target: watch::Receiver<SocketAddr>,
    last_sender: Option<watch::Sender<SocketAddr>>,
) {
    let (delayed, mut due) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        let mut buffer = [0; 2_048];
        let mut large = 0;
        while let Ok((length, sender)) = from.recv_from(&mut buffer).await {
            if let Some(last_sender) = &last_sender {
                last_sender.send_replace(sender);
            }
            large += usize::from(length > 1_000);
            if length <= 1_000 || large % LOSS_PERIOD != 0 {
                let _ = delayed.send((Instant::now() + DELAY, buffer[..length].to_vec()));
            }
        }
    });
    tokio::spawn(async move {
        while let Some((at, datagram)) = due.recv().await {
            // This sleep is the simulated delay of the path.
            sleep_until(at.into()).await;
            let target = *target.borrow();
            let _ = onto.send_to(&datagram, target).await;
        }
    });
}

/// Returns the same random bytes for every request, so that they compress only within a pack.
fn noise() -> Vec<u8> {
    (0..1_000u32).flat_map(|i| xxhash_rust::xxh3::xxh3_64(&i.to_le_bytes()).to_le_bytes()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn frames_are_packed_on_a_narrow_path_and_arrive_unchanged() {
    let scenario = TestSetup::new();
    let (core, address, listening) = scenario.core(0);
    let edge = scenario.edge("edge", lossy_path(address).await);
    let noise = noise();
    for n in 1..=200 {
        let rest = if n % 3 == 0 { Vec::new() } else { vec![n as u8; 2_000] };
        edge.offer(Signal::Logs, n, [noise.clone(), rest].concat()).await;
    }
    let threads = edge.send();
    eventually_async("the edge has marked everything as delivered", TIMEOUT, || {
        edge.ledger(Signal::Logs).waiting.records == 0
    })
    .await;
    let there = core.frames(Signal::Logs);
    let here = edge.frames(Signal::Logs);
    assert_eq!(comparable(&there), comparable(&here));
    assert!([Codec::Raw, Codec::Lz4].iter().all(|codec| there.iter().any(|f| f.codec == *codec)));
    let ledger = edge.ledger(Signal::Logs);
    let packed = edge.telemetry.edges().bundled_by("edge/core", Signal::Logs);
    assert!(ledger.sent == 20_100 && packed > 0, "{packed} of {} records were packed", ledger.sent);
    edge.end(threads).await;
    core.end(Vec::new()).await;
    listening.await.expect("the listener stops cleanly");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_arbitrary_pack_is_accepted_up_to_its_first_error() {
    let scenario = TestSetup::new();
    let (core, address, _listening) = scenario.core(0);
    let foreign = scenario.connect_raw(&scenario.pair("mine"), address, start(1)).await;
    let frame = |seq: u64| {
        let payload = format!("letter {seq}").into_bytes();
        // The frame is marked as LZ4, but is too small for the core to compress.
        let frame_header =
            FrameMessage { seq, items: 1, raw_len: payload.len() as u32, codec: Codec::Lz4, hops: 0, done: 0 };
        [Message::Frame(frame_header).bytes(payload.len()), payload].concat()
    };
    let pack = |content: &[u8], reports: usize| {
        let compressed = zstd::bulk::compress(content, 1).expect("compression succeeds");
        [Message::Pack(Pack { content: reports as u32 }).bytes(compressed.len()), compressed].concat()
    };
    let good = [frame(7), frame(8)].concat();
    let jump = [frame(9), frame(11)].concat();
    let cut = frame(10);
    let cases = [
        (7, pack(&good, good.len()), 9, None),
        (9, pack(&jump, jump.len()), 10, Some(Reason::Order)),
        (10, pack(&cut, cut.len() - 1), 10, Some(Reason::Malformed)),
        (10, pack(&cut[..cut.len() - 1], cut.len() - 1), 10, Some(Reason::Malformed)),
    ];
    for (next, bytes, held, wrong) in cases {
        let (mut out, inbox): (_, MessageReader<_>) = foreign.stream_of_packs(start(1), next).await;
        out.write_all(&bytes).await.expect("the write succeeds");
        out.finish().expect("the stream is open");
        let reported = responses(inbox).await;
        let refused = reported
            .iter()
            .find_map(|m| if let Message::Refused(Refused { reason, .. }) = m { Some(*reason) } else { None });
        let durable = reported
            .iter()
            .filter_map(|m| if let Message::Durable(Ack { upto }) = m { Some(*upto) } else { None })
            .max();
        assert_eq!((durable.unwrap_or(next), refused), (held, wrong), "{reported:?}");
    }
    let there: Vec<(Codec, Vec<u8>)> =
        core.frames(Signal::Logs).iter().map(|f| (f.codec, f.payload.to_vec())).collect();
    assert_eq!(there, [7, 8, 9].map(|seq| (Codec::Raw, format!("letter {seq}").into_bytes())));
    core.end(Vec::new()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_core_that_cannot_read_a_pack_gets_frames_one_by_one() {
    let scenario = TestSetup::new();
    let fake = scenario.fake("faulty");
    let edge = scenario.edge("edge", lossy_path(fake.local_addr().expect("the socket has an address")).await);
    // These frames are enough for many more packs after the first one.
    for _ in 0..400 {
        edge.offer(Signal::Logs, 1, noise()).await;
    }
    let core = tokio::spawn(async move {
        let connection = fake.accept().await.expect("the endpoint is open").await.expect("the edge connects");
        let _control = welcome(&connection, 1 << 20).await;
        let mut packs = 0;
        while let Ok((mut out, from)) = connection.accept_bi().await {
            let mut inbox = MessageReader::new(from, Some(Budget::new(4 << 20)));
            let _ = out.write_all(&Message::Ready(Ready::default()).bytes(0)).await;
            while let Ok(Some(arrived)) = inbox.next().await {
                let Message::Frame(frame_header) = arrived.message else {
                    if !matches!(arrived.message, Message::Pack(_)) {
                        continue;
                    }
                    packs += 1;
                    let no = Refused { reason: Reason::Malformed, after_ms: 0, at: 0, why: "what is this?".into() };
                    let _ = out.write_all(&Message::Refused(no).bytes(0)).await;
                    break;
                };
                let _ = out.write_all(&Message::Durable(Ack { upto: frame_header.seq + 1 }).bytes(0)).await;
            }
        }
        packs
    });
    let threads = edge.send();
    eventually_async("the edge has marked everything as delivered", TIMEOUT, || {
        edge.ledger(Signal::Logs).waiting.records == 0
    })
    .await;
    assert_eq!(edge.ledger(Signal::Logs).sent, 400);
    edge.end(threads).await;
    assert_eq!(core.await.expect("the fake core stops"), 1, "only one pack is sent");
}
