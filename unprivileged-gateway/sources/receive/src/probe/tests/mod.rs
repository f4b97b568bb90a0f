//! Tests the client against a scripted probe, for which the test chooses every frame, sequence number and protocol
//! error.

mod delivery;
mod exactly_once;
mod hostile;
mod names;
mod pods_on_request;
mod records;

use super::{ProbeState, Setup};
use config::{FakeEnvironment, Request, load};
use ipc::stacks::{Location, LocationKind, Stack, StringTable, Table, UnwindEnd};
use ipc::{
    ACK_BYTES, Ack, AckValidator, Closed, Hello, LogBytes, Message, Opened, Process, Root, Stacks, StreamId, VERSION,
};
use model::envelope::{self, IntakeMetadata};
use model::signal::Signal;
use pods::PodIndex;
use std::io::{Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use store::Storage;
use store::budget::Budget;
use store::enrich::lines::LogFileMetadata;
use telemetry::Telemetry;
use testkit::eventually;
use tokio_util::sync::{CancellationToken, DropGuard};

/// No passing test takes this long.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The directory of a gateway without receivers, web UI and destinations.
pub(super) struct TestStorage {
    pub(super) dir: tempfile::TempDir,
    pub(super) storage: PathBuf,
}

/// A store and the client that feeds it.
pub(super) struct Gateway {
    pub(super) storage: Storage,
    pub(super) telemetry: Telemetry,
    pub(super) probe_state: ProbeState,
    pub(super) pods: PodIndex,
    stop: DropGuard,
    thread: JoinHandle<()>,
}

impl TestStorage {
    pub(super) fn new() -> TestStorage {
        let dir = tempfile::tempdir().expect("the directory is created");
        let storage = dir.path().join("storage");
        TestStorage { dir, storage }
    }

    pub(super) fn socket(&self) -> PathBuf {
        self.dir.path().join("probe.sock")
    }

    pub(super) fn store(&self, storage: &Path) -> (Storage, Telemetry) {
        let file = self.dir.path().join("gateway.yaml");
        let text = format!(
            "storage: {{ path: '{}', max: 64MiB }}\nsend:\n  loki: {{ logs: {{ url: 'http://127.0.0.1:9' }} }}\n\
             local_view: {{ max: 16MiB }}\n",
            storage.display()
        );
        std::fs::write(&file, text).expect("the configuration is written");
        let request = Request { files: vec![file], ..Request::default() };
        let loaded = load(&request, &FakeEnvironment::default()).unwrap_or_else(|e| panic!("{e}"));
        let telemetry = Telemetry::new();
        (Storage::open(&loaded.config, telemetry.clone()).expect("the store opens"), telemetry)
    }

    pub(super) fn gateway(&self, storage: &Path) -> Gateway {
        self.gateway_with_source(storage, "pods")
    }

    fn gateway_with_source(&self, storage: &Path, source: &str) -> Gateway {
        let (storage, telemetry) = self.store(storage);
        let stopped = CancellationToken::new();
        let stop = stopped.clone().drop_guard();
        let pods = PodIndex::default();
        let setup = Setup {
            socket: self.socket(),
            node: "n1".into(),
            sources: [(source.to_owned(), None)].into(),
            containers: super::ContainerRules::new(&Default::default()).expect("the default rules are valid"),
            window: None,
            intake: storage.intake.clone(),
            known_containers: storage.containers.clone(),
            budget: Budget::new(64 << 20),
            telemetry: telemetry.clone(),
            lines: LogFileMetadata::new(pods.clone(), TIMEOUT),
            stop: stopped,
        };
        let probe_state = super::ProbeState::new(&setup.socket, telemetry.clone());
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let running = setup.run(probe_state.clone());
        let thread = std::thread::spawn(move || runtime.block_on(running));
        Gateway { storage, telemetry, probe_state, pods, stop, thread }
    }
}

/// Creates a directory, a probe that listens in it, and a gateway that connects to the probe.
pub(super) fn setup() -> (TestStorage, FakeProbe, Gateway) {
    let fixture = TestStorage::new();
    let probe = FakeProbe::listen(&fixture);
    let gateway = fixture.gateway(&fixture.storage);
    (fixture, probe, gateway)
}

impl Gateway {
    pub(super) fn end(self) {
        self.stop.token().cancel();
        self.thread.join().expect("the client does not panic");
        self.storage.close();
    }

    /// Returns the intake metadata and raw bytes of every frame in a signal's WAL.
    pub(super) fn held(&self, signal: Signal) -> Vec<(IntakeMetadata, Vec<u8>)> {
        held(&self.storage, signal)
    }

    /// Returns the text of all stored chunks, in WAL order.
    pub(super) fn text(&self) -> String {
        let held = self.held(Signal::Logs);
        String::from_utf8(held.into_iter().flat_map(|(_, raw)| raw).collect()).expect("the text is UTF-8")
    }
}

pub(super) fn held(storage: &Storage, signal: Signal) -> Vec<(IntakeMetadata, Vec<u8>)> {
    let mut reader = storage.store.log(signal).expect("the signal has a WAL").log.reader(0);
    let mut out = Vec::new();
    loop {
        let batch = reader.read(1 << 20).expect("the WAL is readable");
        if batch.frames.is_empty() {
            return out;
        }
        for frame in batch.frames {
            let (_, intake_meta, raw) = envelope::decode(&frame.payload).expect("the envelope is valid");
            out.push((intake_meta, raw.to_vec()));
        }
    }
}

/// The scripted probe.
pub(super) struct FakeProbe {
    listener: UnixListener,
    pub(super) validator: AckValidator,
}

pub(super) struct FakeConnection<'a> {
    stream: UnixStream,
    validator: &'a mut AckValidator,
    /// The gateway's initial acknowledgement for each stream.
    pub(super) holds: [u64; 2],
}

impl FakeProbe {
    pub(super) fn listen(fixture: &TestStorage) -> FakeProbe {
        let _ = std::fs::remove_file(fixture.socket());
        FakeProbe {
            listener: UnixListener::bind(fixture.socket()).expect("the socket is bound"),
            validator: AckValidator::default(),
        }
    }

    /// Accepts the next connection without a handshake.
    pub(super) fn accept(&mut self) -> FakeConnection<'_> {
        let (stream, _) = self.listener.accept().expect("the gateway connects");
        stream.set_read_timeout(Some(TIMEOUT)).expect("the timeout is set");
        self.validator.connected();
        FakeConnection { stream, validator: &mut self.validator, holds: [0; 2] }
    }

    /// Accepts the next connection, sends Hello, and reads the gateway's two initial acknowledgements.
    pub(super) fn greet(&mut self, start: u8) -> FakeConnection<'_> {
        let mut connection = self.accept();
        connection.emit(0, &Message::Hello(hello(start)), b"");
        for _ in StreamId::ALL {
            let (index, seq) = connection.durable();
            connection.holds[index as usize] = seq;
        }
        connection
    }
}

impl FakeConnection<'_> {
    pub(super) fn emit(&mut self, seq: u64, message: &Message, bulk: &[u8]) {
        ipc::write_frame(&mut self.stream, seq, message, bulk).expect("the gateway reads");
        if let Some(index) = message.stream() {
            self.validator.sent(index, seq);
        }
    }

    pub(super) fn raw(&mut self, bytes: &[u8]) {
        // Some tests expect the gateway to have disconnected.
        let _ = self.stream.write_all(bytes);
    }

    /// Reads and validates the next acknowledgement.
    pub(super) fn durable(&mut self) -> (StreamId, u64) {
        let mut record = [0; ACK_BYTES];
        self.stream.read_exact(&mut record).expect("an acknowledgement arrives");
        self.validator.validate(Ack::from_bytes(record)).expect("the acknowledgement is valid")
    }

    /// Reads acknowledgements until `index` has reached `seq`.
    pub(super) fn until(&mut self, index: StreamId, seq: u64) {
        while self.durable() != (index, seq) {}
    }

    pub(super) fn open(&mut self, file: u32, id: u8, position: u64) {
        self.emit(0, &Message::Opened(opened(file, id, position)), b"");
    }

    pub(super) fn bytes(&mut self, seq: u64, file: u32, offset: u64, text: &str) {
        self.emit(seq, &Message::LogBytes(LogBytes { file, offset, has_more: false }), text.as_bytes());
    }

    pub(super) fn close(&mut self, file: u32, end: u64) {
        self.emit(0, &Message::Closed(Closed { file, end, reason: "deleted".into() }), b"");
    }

    pub(super) fn stacks(&mut self, seq: u64, count: u32) {
        let (head, table) = window(seq, count);
        self.emit(seq, &Message::Stacks(head), &table.encode());
    }

    pub(super) fn hung_up(mut self) {
        let mut rest = Vec::new();
        let _ = self.stream.read_to_end(&mut rest);
    }
}

pub(super) fn hello(start: u8) -> Hello {
    let host = "machine".into();
    Hello { version: VERSION, start: [start; 16], host, cpus: 2, hz: 97, can_keep: true, ..Hello::default() }
}

pub(super) fn opened(file: u32, id: u8, position: u64) -> Opened {
    Opened {
        file,
        root: Root::Pods,
        path: b"ns_pod_uid/app/0.log".to_vec(),
        id: [id; 16],
        generation: 0,
        device: 1,
        inode: 2,
        length: 0,
        position,
        rotated: false,
        container: None,
        text: Default::default(),
    }
}

/// Builds a window that begins at second `seq` and has one stack with `count` samples.
pub(super) fn window(seq: u64, count: u32) -> (Stacks, Table) {
    let mut strings = StringTable::default();
    let function = strings.number("main");
    let location = Location { address: 4096, mapping: 0, function, file: 0, line: 0, kind: LocationKind::User };
    let table = Table {
        strings: strings.into_list(),
        mappings: vec![],
        locations: vec![location],
        stacks: vec![Stack { process: 0, count, end: UnwindEnd::Gap, locations: vec![0] }],
    };
    let second = 1_000_000_000;
    let head = Stacks {
        from_ns: seq * second,
        to_ns: (seq + 1) * second,
        hz: 97,
        comm: "app".into(),
        processes: vec![Process { tgid: 7, comm: "app".into(), resident_kib: None }],
        samples: count.into(),
        ..Stacks::default()
    };
    (head, table)
}

/// The metadata source of a gateway without Kubernetes.
pub(super) fn empty_metadata() -> LogFileMetadata {
    LogFileMetadata::new(PodIndex::default(), TIMEOUT)
}
