//! Tests misbehaving clients on a real socket. They must not advance a position or keep the next client from being
//! served.

use super::*;
use ipc::{ACK_BYTES, Ack, Decoder, Frame, LogBytes, Message, Opened, Root, StreamId};
use nix::sys::socket::{ControlMessage, MsgFlags, sendmsg};
use std::io::{IoSlice, Read, Write};
use std::os::fd::AsRawFd;
use std::path::PathBuf;
use std::thread::JoinHandle;

/// A timeout that is reached only if a test fails.
const TIMEOUT: Duration = Duration::from_secs(20);

struct TestServer {
    outbox: Outbox,
    path: PathBuf,
    thread: Option<JoinHandle<std::io::Result<()>>>,
    _dir: tempfile::TempDir,
}

impl TestServer {
    fn new(limits: Limits, rule: PeerPolicy) -> TestServer {
        TestServer::with_hello(limits, rule, Hello { version: 1, start: [3; 16], ..Hello::default() })
    }

    fn with_hello(limits: Limits, rule: PeerPolicy, hello: Hello) -> TestServer {
        let dir = tempfile::tempdir().expect("create a temporary directory");
        let path = dir.path().join("probe.sock");
        let probe_socket = ListeningSocket::open(&path, &rule).expect("open the probe socket");
        let outbox = Outbox::new().expect("create the outbox");
        let serve = SocketServer { listener: probe_socket.listener, rule, hello, limits };
        let theirs = outbox.clone();
        let thread = Some(std::thread::spawn(move || serve.run(&theirs)));
        TestServer { outbox, path, thread, _dir: dir }
    }

    fn connect(&self) -> TestClient {
        let stream = UnixStream::connect(&self.path).expect("connect to the listener");
        stream.set_read_timeout(Some(TIMEOUT)).expect("set the read timeout");
        stream.set_write_timeout(Some(TIMEOUT)).expect("set the write timeout");
        TestClient { stream, decoder: Decoder::new(), bytes: vec![] }
    }

    /// Whether a well-behaved client is served.
    fn serves(&self) -> bool {
        let mut client = self.connect();
        matches!(client.next(), Some(Frame { message: Message::Hello(_), .. }))
            && client.reports(0, 0)
            && matches!(client.next(), Some(Frame { message: Message::Status(_), .. }))
    }
}

impl Drop for TestServer {
    fn drop(&mut self) {
        self.outbox.stop();
        let ended = self.thread.take().expect("the thread should be joined only once").join();
        if !std::thread::panicking() {
            ended.expect("the server thread should not panic").expect("the server should not fail");
        }
    }
}

struct TestClient {
    stream: UnixStream,
    decoder: Decoder,
    bytes: Vec<u8>,
}

impl TestClient {
    /// Returns the next frame, or `None` if the socket was closed.
    fn next(&mut self) -> Option<Frame> {
        loop {
            let mut rest = &self.bytes[..];
            let frame = self.decoder.feed(&mut rest).expect("decode the frame");
            self.bytes = rest.to_vec();
            if frame.is_some() {
                return frame;
            }
            let mut buffer = vec![0; 65_536];
            match self.stream.read(&mut buffer) {
                Ok(0) => return None,
                Err(e) if matches!(e.kind(), std::io::ErrorKind::ConnectionReset | std::io::ErrorKind::BrokenPipe) => {
                    return None;
                }
                Err(e) => panic!("failed to read from the socket: {e}"),
                Ok(n) => self.bytes.extend_from_slice(&buffer[..n]),
            }
        }
    }

    /// Returns the next frame that is not a `Status`.
    fn next_but_status(&mut self) -> Option<Frame> {
        loop {
            match self.next() {
                Some(Frame { message: Message::Status(_), .. }) => {}
                other => return other,
            }
        }
    }

    fn reports(&mut self, logs: u64, profiles: u64) -> bool {
        self.sends(&Ack::new(StreamId::Logs, logs).to_bytes())
            && self.sends(&Ack::new(StreamId::Profiles, profiles).to_bytes())
    }

    fn sends(&mut self, bytes: &[u8]) -> bool {
        self.stream.write_all(bytes).is_ok()
    }

    /// Reads until the socket closes.
    fn expect_disconnect(mut self) -> bool {
        while self.next().is_some() {}
        true
    }
}

/// Returns limits without reconnect delays, so that ten thousand connections take seconds. `reconnect_delay` tests the
/// delays.
fn quick() -> Limits {
    Limits { delay_first: Duration::ZERO, ..Limits::default() }
}

fn own() -> PeerPolicy {
    PeerPolicy { uid: Some(nix::unistd::geteuid().as_raw()), group: None }
}

fn opened(file: u32) -> Opened {
    Opened {
        file,
        root: Root::Pods,
        path: b"a".to_vec(),
        id: [1; 16],
        generation: 0,
        device: 1,
        inode: 1,
        length: 0,
        position: 0,
        rotated: false,
        container: None,
        text: Default::default(),
    }
}

fn bytes(frame: Option<Frame>) -> (u64, LogBytes, Vec<u8>) {
    match frame {
        Some(Frame { seq, message: Message::LogBytes(b), bulk }) => (seq, b, bulk),
        other => panic!("expected log bytes, got {other:?}"),
    }
}

#[test]
fn unacknowledged_bytes_of_pods_wait_for_a_gateway_that_wants_them() {
    let fixture = TestServer::with_hello(quick(), own(), Hello { pods_on_request: true, ..Hello::default() });
    let connect = |wants_pods| {
        let mut client = fixture.connect();
        assert!(matches!(client.next(), Some(Frame { message: Message::Hello(_), .. })));
        assert!(client.sends(&Ack::pods(wants_pods).to_bytes()) && client.reports(0, 0));
        client
    };
    let next_text = |client: &mut TestClient, file: u32, position: u64| {
        let Some(Frame { message: Message::Opened(opened), .. }) = client.next_but_status() else { panic!("no file") };
        assert_eq!((opened.file, opened.position), (file, position));
        let (seq, _, text) = bytes(client.next_but_status());
        (seq, String::from_utf8(text).expect("the text should be UTF-8"))
    };

    // The gateway stores the first line, and has the second kept as an open record.
    fixture.outbox.opened(opened(1));
    fixture.outbox.log_bytes(1, 0, b"one\ntwo\n".to_vec(), false);
    let mut client = connect(true);
    let (seq, _) = next_text(&mut client, 1, 0);
    assert!(client.sends(&Ack::keep(1, 4).to_bytes()) && client.sends(&Ack::new(StreamId::Logs, seq).to_bytes()));
    drop(client);

    // The reader may add bytes before it notices that pods are no longer wanted.
    let mut client = connect(false);
    assert!(matches!(client.next(), Some(Frame { message: Message::Status(status), .. }) if status.log.waiting == 0));
    fixture.outbox.log_bytes(1, 8, b"three\n".to_vec(), false);
    fixture.outbox.opened(Opened { root: Root::Files { name: "app".into() }, ..opened(2) });
    fixture.outbox.log_bytes(2, 0, b"plain\n".to_vec(), false);
    let (seq, text) = next_text(&mut client, 2, 0);
    assert_eq!(text, "plain\n");
    assert!(client.sends(&Ack::new(StreamId::Logs, seq).to_bytes()));
    drop(client);

    let mut client = connect(true);
    assert!(matches!(client.next_but_status(), Some(Frame { message: Message::Opened(o), .. }) if o.file == 2));
    assert_eq!(next_text(&mut client, 1, 4).1, "two\n");
    assert_eq!(bytes(client.next_but_status()).2, b"three\n");
    assert_eq!(fixture.outbox.take_durable(), [(1, 4), (2, 6)]);
}

#[test]
fn a_choice_of_pods_is_refused_for_a_named_root_and_after_the_handshake() {
    for pods_on_request in [false, true] {
        let fixture = TestServer::with_hello(quick(), own(), Hello { pods_on_request, ..Hello::default() });
        let mut client = fixture.connect();
        if pods_on_request {
            assert!(client.reports(0, 0));
        }
        assert!(client.sends(&Ack::pods(true).to_bytes()));
        assert!(client.expect_disconnect() && !fixture.outbox.wants_pods());
    }
}

#[test]
fn hello_comes_first_and_the_first_acknowledgements_decide_what_follows() {
    let fixture = TestServer::new(quick(), own());
    fixture.outbox.opened(opened(1));
    fixture.outbox.log_bytes(1, 0, b"one\n".to_vec(), false);
    fixture.outbox.log_bytes(1, 4, b"two\n".to_vec(), false);
    let mut client = fixture.connect();
    let Some(Frame { message: Message::Hello(hello), seq: 0, .. }) = client.next() else { panic!("expected Hello") };
    assert_eq!(hello.start, [3; 16]);
    assert!(client.reports(0, 0));
    let Some(Frame { message: Message::Status(status), .. }) = client.next() else { panic!("expected Status") };
    assert_eq!(status.uid, nix::unistd::geteuid().as_raw());
    assert_eq!(status.log.waiting, 8);
    assert!(matches!(client.next_but_status(), Some(Frame { message: Message::Opened(o), .. }) if o.file == 1));
    assert_eq!(
        bytes(client.next_but_status()),
        (1, LogBytes { file: 1, offset: 0, has_more: false }, b"one\n".to_vec())
    );
    assert_eq!(
        bytes(client.next_but_status()),
        (2, LogBytes { file: 1, offset: 4, has_more: false }, b"two\n".to_vec())
    );
    assert!(client.sends(&Ack::new(StreamId::Logs, 1).to_bytes()));
    let mut fds = [PollFd::new(fixture.outbox.durable_fd(), PollFlags::POLLIN)];
    wait(&mut fds, TIMEOUT).expect("poll the descriptor");
    assert_eq!(fixture.outbox.take_durable(), [(1, 4)]);
    drop(client);

    // The gateway reconnects to the same probe process, and already has frame 2.
    let mut client = fixture.connect();
    client.next().expect("the probe should send Hello");
    assert!(client.reports(2, 0));
    let Some(Frame { message: Message::Opened(o), .. }) = client.next_but_status() else {
        panic!("expected the file to be announced again")
    };
    assert_eq!(o.position, 8);
    assert_eq!(fixture.outbox.take_durable(), [(1, 8)]);
}

#[test]
fn random_bytes_move_no_position_and_the_next_client_is_served() {
    let fixture = TestServer::new(quick(), own());
    fixture.outbox.opened(opened(1));
    fixture.outbox.log_bytes(1, 0, b"one\n".to_vec(), false);
    let mut rng = fastrand::Rng::with_seed(99);
    for round in 0..500 {
        let mut client = fixture.connect();
        client.next().expect("the probe should send Hello");
        // Half of the clients complete the handshake. The last record is always invalid.
        if round % 2 == 0 {
            client.reports(0, 0);
        }
        let noise: Vec<u8> = (0..rng.u8(..)).map(|_| rng.u8(..)).collect();
        client.sends(&noise);
        client.sends(&[0xff; 2 * ACK_BYTES]);
        assert!(client.expect_disconnect());
    }
    assert!(fixture.outbox.take_durable().is_empty(), "nothing should become durable");
    assert_eq!(fixture.outbox.snapshot().log.waiting, 4);
    assert!(fixture.serves());
}

#[test]
fn acknowledging_an_unsent_frame_closes_the_connection_and_moves_no_position() {
    let fixture = TestServer::new(quick(), own());
    fixture.outbox.opened(opened(1));
    for first in [true, false] {
        let mut client = fixture.connect();
        client.next().expect("the probe should send Hello");
        if first {
            assert!(client.reports(1, 0));
        } else {
            assert!(client.reports(0, 0));
            client.sends(&Ack::new(StreamId::Logs, 1).to_bytes());
        }
        assert!(client.expect_disconnect());
    }
    assert!(fixture.outbox.take_durable().is_empty());
    assert!(fixture.serves());
}

#[test]
fn a_descriptor_that_is_passed_is_not_kept_and_ends_the_connection() {
    let fixture = TestServer::new(quick(), own());
    let (mut ours, theirs) = UnixStream::pair().expect("create a socket pair");
    ours.set_read_timeout(Some(TIMEOUT)).expect("set the read timeout");
    let mut client = fixture.connect();
    client.next().expect("the probe should send Hello");
    assert!(client.reports(0, 0));
    let zero = Ack::new(StreamId::Logs, 0).to_bytes();
    let many = [theirs.as_raw_fd(); 50];
    sendmsg::<()>(
        client.stream.as_raw_fd(),
        &[IoSlice::new(&zero)],
        &[ControlMessage::ScmRights(&many)],
        MsgFlags::empty(),
        None,
    )
    .expect("send the descriptors");
    assert!(client.expect_disconnect());
    drop(theirs);
    assert_eq!(
        ours.read(&mut [0]).expect("the peer should have closed the socket"),
        0,
        "the probe should keep no copy of the descriptor"
    );
    assert!(fixture.serves());
}

#[test]
fn the_socket_still_works_after_ten_thousand_connections() {
    let fixture = TestServer::new(quick(), own());
    for _ in 0..10_000 {
        drop(UnixStream::connect(&fixture.path).expect("connect to the listener"));
    }
    assert!(fixture.serves());
}

#[test]
fn the_wrong_user_receives_nothing() {
    let foreign = PeerPolicy { uid: Some(nix::unistd::geteuid().as_raw() + 1), group: None };
    let fixture = TestServer::new(quick(), foreign);
    assert!(fixture.connect().next().is_none());
    assert!(fixture.connect().next().is_none());
}

#[test]
fn a_slow_client_is_disconnected_after_the_send_timeout() {
    let fixture = TestServer::new(Limits { send: Duration::from_millis(300), ..quick() }, own());
    fixture.outbox.opened(opened(1));
    fixture.outbox.log_bytes(1, 0, vec![b'x'; 2 * 1024 * 1024], false);
    let mut client = fixture.connect();
    client.next().expect("the probe should send Hello");
    assert!(client.reports(0, 0));
    // The socket's buffer is far smaller than 2 MiB, and reading single bytes does not drain it in time.
    let began = Instant::now();
    let mut byte = [0];
    while matches!(client.stream.write(&[]), Ok(0)) && began.elapsed() < Duration::from_millis(900) {
        client.stream.read_exact(&mut byte).expect("read from the socket");
        client.decoder.feed(&mut &byte[..]).expect("decode the frame");
        // This sleep simulates the slow client. The result does not depend on its duration.
        std::thread::sleep(Duration::from_millis(30));
    }
    let mut got = 0;
    while let Some(frame) = client.next() {
        got += frame.bulk.len();
    }
    assert!(got < 2 * 1024 * 1024, "the connection should close before all bytes are read");
    assert_eq!(fixture.outbox.snapshot().log.waiting, 2 * 1024 * 1024, "unacknowledged bytes should be kept");
    assert!(fixture.serves());
}

#[test]
fn a_silent_client_is_closed() {
    let fixture = TestServer::new(Limits { first: Duration::from_millis(100), ..quick() }, own());
    let client = fixture.connect();
    assert!(client.expect_disconnect());
    let mut half = fixture.connect();
    half.next().expect("the probe should send Hello");
    assert!(half.sends(&Ack::new(StreamId::Logs, 0).to_bytes()));
    assert!(half.expect_disconnect(), "the handshake should require both acknowledgements");
    assert!(fixture.serves());
}

#[test]
fn a_flood_of_valid_acknowledgements_ends_the_connection() {
    let fixture = TestServer::new(Limits { records_per_second: 100, ..quick() }, own());
    let mut client = fixture.connect();
    client.next().expect("the probe should send Hello");
    for _ in 0..200 {
        client.sends(&Ack::new(StreamId::Logs, 0).to_bytes());
        client.sends(&Ack::new(StreamId::Profiles, 0).to_bytes());
    }
    assert!(client.expect_disconnect());
    assert!(fixture.serves());
}

#[test]
fn keeps_do_not_count_as_acknowledgements_and_an_invalid_one_ends_the_connection() {
    let fixture = TestServer::new(Limits { records_per_second: 3, ..quick() }, own());
    fixture.outbox.opened(opened(1));
    fixture.outbox.log_bytes(1, 0, b"one\ntwo\n".to_vec(), false);
    for (seq, offset, text) in [(1, 0, "one\ntwo\n"), (2, 4, "two\n")] {
        let mut client = fixture.connect();
        client.next().expect("the probe should send Hello");
        assert!(client.reports(0, 0));
        client.next_but_status().expect("the probe should announce the file");
        assert_eq!(bytes(client.next_but_status()), (seq, LogBytes { file: 1, offset, has_more: false }, text.into()));
        for ack in [Ack::keep(1, 4), Ack::keep(1, 4), Ack::new(StreamId::Logs, seq), Ack::keep(2, 0)] {
            assert!(client.sends(&ack.to_bytes()));
        }
        assert!(client.expect_disconnect());
    }
    assert_eq!(fixture.outbox.take_durable(), [(1, 4)]);
}

#[test]
fn a_second_client_waits_until_the_first_has_left() {
    let fixture = TestServer::new(quick(), own());
    let mut first = fixture.connect();
    first.next().expect("the probe should send Hello");
    assert!(first.reports(0, 0));
    assert!(first.next().is_some());
    let mut second = fixture.connect();
    second.stream.set_nonblocking(true).expect("set the blocking mode");
    assert!(second.stream.read(&mut [0]).is_err(), "no Hello should arrive while the first client is connected");
    second.stream.set_nonblocking(false).expect("set the blocking mode");
    drop(first);
    assert!(second.next().is_some());
}

#[test]
fn a_stale_socket_is_replaced_but_not_an_active_one_or_a_file() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let path = dir.path().join("deep/probe.sock");
    let probe_socket = ListeningSocket::open(&path, &own()).expect("create the socket and its directory");
    assert!(matches!(ListeningSocket::open(&path, &own()), Err(ListenError::Taken(_))));
    drop(probe_socket);
    ListeningSocket::open(&path, &own()).expect("the stale socket should be replaced");
    let file = dir.path().join("file");
    std::fs::write(&file, "x").expect("write the file");
    assert!(matches!(ListeningSocket::open(&file, &own()), Err(ListenError::Foreign(_))));
    assert_eq!(std::fs::read(&file).expect("read the file"), b"x");
}
