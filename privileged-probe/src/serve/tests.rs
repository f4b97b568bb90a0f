//! Hostile clients on a real socket: whatever they send, no position moves and the next client is served.

use super::*;
use ipc::{ACK_BYTES, Ack, Decoder, Frame, LogBytes, Message, Opened, Root, StreamId};
use nix::sys::socket::{ControlMessage, MsgFlags, sendmsg};
use std::io::{IoSlice, Read, Write};
use std::os::fd::AsRawFd;
use std::path::PathBuf;
use std::thread::JoinHandle;

/// Nothing in these tests takes this long unless it is broken.
const TIMEOUT: Duration = Duration::from_secs(20);

struct TestServer {
    outbox: Outbox,
    path: PathBuf,
    thread: Option<JoinHandle<std::io::Result<()>>>,
    _folder: tempfile::TempDir,
}

impl TestServer {
    fn new(limits: Limits, rule: PeerPolicy) -> TestServer {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("probe.sock");
        let probe_socket = ListeningSocket::open(&path, &rule).expect("a socket");
        let outbox = Outbox::new().expect("an outbox");
        let hello = Hello { version: 1, start: [3; 16], ..Hello::default() };
        let serve = SocketServer { listener: probe_socket.listener, rule, hello, limits };
        let theirs = outbox.clone();
        let thread = Some(std::thread::spawn(move || serve.run(&theirs)));
        TestServer { outbox, path, thread, _folder: folder }
    }

    fn connect(&self) -> TestClient {
        let stream = UnixStream::connect(&self.path).expect("the probe socket listens");
        stream.set_read_timeout(Some(TIMEOUT)).expect("set");
        stream.set_write_timeout(Some(TIMEOUT)).expect("set");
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
        let ended = self.thread.take().expect("once").join();
        if !std::thread::panicking() {
            ended.expect("no panic").expect("no error");
        }
    }
}

struct TestClient {
    stream: UnixStream,
    decoder: Decoder,
    bytes: Vec<u8>,
}

impl TestClient {
    /// The next frame; `None` when the socket closed.
    fn next(&mut self) -> Option<Frame> {
        loop {
            let mut rest = &self.bytes[..];
            let frame = self.decoder.feed(&mut rest).expect("the probe speaks well");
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
                Err(e) => panic!("neither a frame nor the end: {e}"),
                Ok(n) => self.bytes.extend_from_slice(&buffer[..n]),
            }
        }
    }

    /// The next frame that is no Status.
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

/// No delays, so that a test of ten thousand connections takes seconds; the delays are tested in `reconnect_delay`.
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
        text: Default::default(),
    }
}

fn bytes(frame: Option<Frame>) -> (u64, LogBytes, Vec<u8>) {
    match frame {
        Some(Frame { seq, message: Message::LogBytes(b), bulk }) => (seq, b, bulk),
        other => panic!("wanted log bytes, got {other:?}"),
    }
}

#[test]
fn hello_comes_first_and_the_first_acknowledgements_decide_what_follows() {
    let fixture = TestServer::new(quick(), own());
    fixture.outbox.opened(opened(1));
    fixture.outbox.log_bytes(1, 0, b"one\n".to_vec());
    fixture.outbox.log_bytes(1, 4, b"two\n".to_vec());
    let mut client = fixture.connect();
    let Some(Frame { message: Message::Hello(hello), seq: 0, .. }) = client.next() else { panic!("hello") };
    assert_eq!(hello.start, [3; 16]);
    assert!(client.reports(0, 0));
    let Some(Frame { message: Message::Status(status), .. }) = client.next() else { panic!("status") };
    assert_eq!(status.uid, nix::unistd::geteuid().as_raw());
    assert_eq!(status.log.waiting, 8);
    assert!(matches!(client.next_but_status(), Some(Frame { message: Message::Opened(o), .. }) if o.file == 1));
    assert_eq!(bytes(client.next_but_status()), (1, LogBytes { file: 1, offset: 0 }, b"one\n".to_vec()));
    assert_eq!(bytes(client.next_but_status()), (2, LogBytes { file: 1, offset: 4 }, b"two\n".to_vec()));
    assert!(client.sends(&Ack::new(StreamId::Logs, 1).to_bytes()));
    let mut fds = [PollFd::new(fixture.outbox.durable_fd(), PollFlags::POLLIN)];
    wait(&mut fds, TIMEOUT).expect("poll");
    assert_eq!(fixture.outbox.take_durable(), [(1, 4)]);
    drop(client);

    // A second connection of the same probe start: it holds frame 2 already.
    let mut client = fixture.connect();
    client.next().expect("hello");
    assert!(client.reports(2, 0));
    let Some(Frame { message: Message::Opened(o), .. }) = client.next_but_status() else { panic!("announced again") };
    assert_eq!(o.position, 8);
    assert_eq!(fixture.outbox.take_durable(), [(1, 8)]);
}

#[test]
fn no_bytes_move_a_position_and_the_next_client_is_served() {
    let fixture = TestServer::new(quick(), own());
    fixture.outbox.opened(opened(1));
    fixture.outbox.log_bytes(1, 0, b"one\n".to_vec());
    let mut state = 99u64;
    let mut random = move || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) as u8
    };
    for round in 0..500 {
        let mut client = fixture.connect();
        client.next().expect("hello");
        // Half of them begin well. The last record is always invalid.
        if round % 2 == 0 {
            client.reports(0, 0);
        }
        let noise: Vec<u8> = (0..usize::from(random())).map(|_| random()).collect();
        client.sends(&noise);
        client.sends(&[0xff; 2 * ACK_BYTES]);
        assert!(client.expect_disconnect());
    }
    assert!(fixture.outbox.take_durable().is_empty(), "nothing became durable");
    assert_eq!(fixture.outbox.snapshot().log.waiting, 4);
    assert!(fixture.serves());
}

#[test]
fn a_number_ahead_of_what_was_sent_ends_the_connection_and_moves_nothing() {
    let fixture = TestServer::new(quick(), own());
    fixture.outbox.opened(opened(1));
    for first in [true, false] {
        let mut client = fixture.connect();
        client.next().expect("hello");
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
    let (mut ours, theirs) = UnixStream::pair().expect("a pair");
    ours.set_read_timeout(Some(TIMEOUT)).expect("set");
    let mut client = fixture.connect();
    client.next().expect("hello");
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
    .expect("sent");
    assert!(client.expect_disconnect());
    drop(theirs);
    assert_eq!(ours.read(&mut [0]).expect("closed on the other side"), 0, "no copy of the descriptor lives");
    assert!(fixture.serves());
}

#[test]
fn ten_thousand_connections_leave_the_socket_as_it_was() {
    let fixture = TestServer::new(quick(), own());
    for _ in 0..10_000 {
        drop(UnixStream::connect(&fixture.path).expect("the probe socket listens"));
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
fn a_client_that_takes_a_byte_now_and_then_is_closed_after_the_send_deadline() {
    let fixture = TestServer::new(Limits { send: Duration::from_millis(300), ..quick() }, own());
    fixture.outbox.opened(opened(1));
    fixture.outbox.log_bytes(1, 0, vec![b'x'; 2 * 1024 * 1024]);
    let mut client = fixture.connect();
    client.next().expect("hello");
    assert!(client.reports(0, 0));
    // A stream that is not read fills the socket's buffer, far below 2 MiB; single bytes do not empty it in time.
    let began = Instant::now();
    let mut byte = [0];
    while matches!(client.stream.write(&[]), Ok(0)) && began.elapsed() < Duration::from_millis(900) {
        client.stream.read_exact(&mut byte).expect("still bytes in the buffer");
        client.decoder.feed(&mut &byte[..]).expect("well formed");
        // The client's slowness is what is tested; the result does not depend on this duration.
        std::thread::sleep(Duration::from_millis(30));
    }
    let mut got = 0;
    while let Some(frame) = client.next() {
        got += frame.bulk.len();
    }
    assert!(got < 2 * 1024 * 1024, "it was closed before all was taken");
    assert_eq!(fixture.outbox.snapshot().log.waiting, 2 * 1024 * 1024, "what was not acknowledged is kept");
    assert!(fixture.serves());
}

#[test]
fn a_silent_client_is_closed() {
    let fixture = TestServer::new(Limits { first: Duration::from_millis(100), ..quick() }, own());
    let client = fixture.connect();
    assert!(client.expect_disconnect());
    let mut half = fixture.connect();
    half.next().expect("hello");
    assert!(half.sends(&Ack::new(StreamId::Logs, 0).to_bytes()));
    assert!(half.expect_disconnect(), "one of two records is not enough");
    assert!(fixture.serves());
}

#[test]
fn a_flood_of_valid_acknowledgements_ends_the_connection() {
    let fixture = TestServer::new(Limits { records_per_second: 100, ..quick() }, own());
    let mut client = fixture.connect();
    client.next().expect("hello");
    for _ in 0..200 {
        client.sends(&Ack::new(StreamId::Logs, 0).to_bytes());
        client.sends(&Ack::new(StreamId::Profiles, 0).to_bytes());
    }
    assert!(client.expect_disconnect());
    assert!(fixture.serves());
}

#[test]
fn a_second_client_waits_until_the_first_has_left() {
    let fixture = TestServer::new(quick(), own());
    let mut first = fixture.connect();
    first.next().expect("hello");
    assert!(first.reports(0, 0));
    assert!(first.next().is_some());
    let mut second = fixture.connect();
    second.stream.set_nonblocking(true).expect("set");
    assert!(second.stream.read(&mut [0]).is_err(), "no hello while the first is there");
    second.stream.set_nonblocking(false).expect("set");
    drop(first);
    assert!(second.next().is_some());
}

#[test]
fn a_stale_socket_is_replaced_but_not_an_active_one_or_a_file() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("deep/probe.sock");
    let probe_socket = ListeningSocket::open(&path, &own()).expect("makes the folder");
    assert!(matches!(ListeningSocket::open(&path, &own()), Err(ListenError::Taken(_))));
    drop(probe_socket);
    ListeningSocket::open(&path, &own()).expect("the dead one is replaced");
    let file = folder.path().join("file");
    std::fs::write(&file, "x").expect("written");
    assert!(matches!(ListeningSocket::open(&file, &own()), Err(ListenError::Foreign(_))));
    assert_eq!(std::fs::read(&file).expect("still there"), b"x");
}
