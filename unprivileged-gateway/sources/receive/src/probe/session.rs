//! Handles one connection to the probe, from Hello to the disconnect.
//!
//! The connection carries two streams: the bytes of log files, and *windows*, which hold the stacks of one profiling
//! interval. Each frame is checked, put into the queue of its stream, appended to the WAL, and acknowledged after the
//! sync. A log record is *open* while a further line may be joined to it. Its bytes are not in the WAL yet, so the
//! probe is asked to *keep* them.

use super::containers::ContainerRules;
use super::files::{AnnouncedFiles, ChunkContext, Sources};
use super::inbox::{Disconnect, FrameReader, ReceivedFrame};
use super::problems::{note_file_fault, note_loss};
use super::queued_frame::{Gap, QueuedFrame};
use super::stacks::{self, WindowContext, WindowOrigin};
use super::status::ProbeState;
use super::stream_queue::{StreamQueue, Synced};
use super::window_check::WindowCheck;
use bytes::Bytes;
use ipc::{Ack, Hello, Intervals, LogBytes, Message, Opened, Root, Stacks, StreamId, VERSION};
use model::file_roots::PODS;
use model::signal::Signal;
use pprof::Limits;
use std::collections::BTreeSet;
use std::time::Duration;
use store::Intake;
use store::budget::Permit;
use store::containers::KnownContainers;
use store::enrich::lines::LogFileMetadata;
use telemetry::{FileFault, ProbeGap, Telemetry, now_ns};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use wal::Stream;

/// A probe sends Hello immediately.
const HELLO_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for writing an acknowledgement.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// The retry interval for a frame that the WAL refused.
const APPEND_RETRY: Duration = Duration::from_millis(500);
/// How often open records are checked for their timeout.
const TICK: Duration = Duration::from_millis(100);
/// If the probe reads files at a longer interval than this, the timeouts of open records grow in proportion.
const SLOW_READ_INTERVAL: Duration = Duration::from_millis(400);
/// If the probe's status is this late, and no other frame has come either, the probe has stalled and open records wait.
const STALLED_AFTER: Duration = Duration::from_millis(500);
/// The maximum number of distinct warnings that [`ProbeContext::warn_once`] logs.
const WARNINGS_MAX: usize = 64;

/// An event that wakes the loop of a session.
enum Event {
    Stop,
    Synced(StreamId, Synced),
    Received(Box<ReceivedFrame>),
    Retry,
    Tick,
}

/// The state that is kept across connections.
pub(super) struct ProbeContext {
    pub(super) intake: Intake,
    pub(super) known_containers: KnownContainers,
    pub(super) telemetry: Telemetry,
    pub(super) probe_state: ProbeState,
    /// The node's name, which is a label of profiles.
    pub(super) node: String,
    /// The configured file sources, including `pods`. Files of other sources are accepted with a warning.
    pub(super) sources: Sources,
    pub(super) containers: ContainerRules,
    /// The configured length of a profiling window.
    pub(super) window: Option<Duration>,
    pub(super) limits: Limits,
    /// The source of Kubernetes metadata for the records.
    pub(super) lines: LogFileMetadata,
    pub(super) warned: BTreeSet<String>,
}

/// A connection after a valid Hello.
pub(super) struct Session<'a, S> {
    context: &'a mut ProbeContext,
    reader: FrameReader<ReadHalf<S>>,
    writer: WriteHalf<S>,
    /// The random ID of this start of the probe.
    start: [u8; 16],
    host: String,
    files: AnnouncedFiles,
    logs: StreamQueue,
    profiles: StreamQueue,
    window_check: WindowCheck,
    stop: CancellationToken,
    /// The refusals that block `logs` and `profiles`, in this order.
    blocked_by: [Option<String>; 2],
    /// Changes when a pod is added or removed, so that frames that wait for metadata are retried.
    pods_changed: watch::Receiver<()>,
    /// The intervals that the probe follows, or `None` if it cannot be told the gateway's maximum delay.
    intervals: Option<Intervals>,
    /// Whether the probe waits to be told if pods are wanted.
    pods_on_request: bool,
    /// It is false while the queues are full.
    is_reading: bool,
    last_frame: Instant,
    last_tick: Instant,
}

/// Runs one connection. Returns why it ended, and whether it began with a valid Hello.
pub(super) async fn run<S: AsyncRead + AsyncWrite>(
    context: &mut ProbeContext,
    make_reader: impl FnOnce(ReadHalf<S>) -> FrameReader<ReadHalf<S>>,
    socket: S,
    stop: CancellationToken,
) -> (Disconnect, bool) {
    let (read_half, writer) = tokio::io::split(socket);
    let mut reader = make_reader(read_half);

    let hello = match read_hello(&mut reader, &stop).await {
        Ok(hello) => hello,
        Err(disconnect) => return (disconnect, false),
    };
    context.record_hello(&hello);

    let pods_changed = context.lines.pods().changes();
    let files = AnnouncedFiles::new(context.sources.clone(), context.containers.on_host(&hello.host));
    let intervals = hello.takes_delay.then(|| Intervals::of(context.intake.store().schedule().max_delay()));
    let session = Session {
        context,
        reader,
        writer,
        start: hello.start,
        host: hello.host,
        files,
        logs: StreamQueue::new(Signal::Logs),
        profiles: StreamQueue::new(Signal::Profiles),
        window_check: WindowCheck::default(),
        stop,
        blocked_by: [None, None],
        pods_changed,
        intervals,
        pods_on_request: hello.pods_on_request,
        is_reading: true,
        last_frame: Instant::now(),
        last_tick: Instant::now(),
    };
    (session.serve().await, true)
}

async fn read_hello(
    reader: &mut FrameReader<impl AsyncRead + Unpin>,
    stop: &CancellationToken,
) -> Result<Hello, Disconnect> {
    let first = tokio::select! {
        biased;
        () = stop.cancelled() => return Err(Disconnect::Stopped),
        first = tokio::time::timeout(HELLO_TIMEOUT, reader.next()) => first,
    };
    let Ok(received) = first else {
        return Err(Disconnect::Broken(format!("the probe has not sent Hello within {} s", HELLO_TIMEOUT.as_secs())));
    };
    expect_hello(received?).map_err(Disconnect::Broken)
}

/// Fails unless the first frame of a connection is a Hello with the version of this gateway.
fn expect_hello(received: ReceivedFrame) -> Result<Hello, String> {
    match received.frame.message {
        Message::Hello(hello) if hello.version == VERSION && hello.can_keep => Ok(hello),
        Message::Hello(hello) if hello.version == VERSION => Err("the probe is too old; update both together".into()),
        Message::Hello(hello) => Err(format!(
            "the probe uses protocol version {}, but this gateway uses {VERSION}; update both together",
            hello.version
        )),
        other => Err(format!("the first message is of kind {}, not Hello", other.kind())),
    }
}

impl<S: AsyncRead + AsyncWrite> Session<'_, S> {
    async fn serve(mut self) -> Disconnect {
        if let Err(disconnect) = self.send_initial_acks().await {
            return disconnect;
        }
        loop {
            if let Err(disconnect) = self.step().await {
                return disconnect;
            }
        }
    }

    /// Sends the initial acknowledgements. The one for logs is 0, because the watermark of each file records its stored
    /// bytes.
    async fn send_initial_acks(&mut self) -> Result<(), Disconnect> {
        // A reload that changes the sources makes a new connection, so the probe is told again.
        if self.pods_on_request {
            self.send([Ack::pods(self.context.sources.contains_key(PODS))]).await?;
        }

        let watermark = self.context.intake.store().synced_watermark(Signal::Profiles, &Stream::Stack(self.start));
        // Windows are numbered from 1, so 0 acknowledges none. The end of a watermark is exclusive.
        let last_stored = watermark.and_then(|mark| mark.contiguous_end()).map_or(0, |end| end.saturating_sub(1));
        let delay = self.intervals.map(|_| Ack::delay(self.context.intake.store().schedule().max_delay()));
        self.send([Ack::new(StreamId::Logs, 0), Ack::new(StreamId::Profiles, last_stored)].into_iter().chain(delay))
            .await
    }

    /// Appends the queued frames, and then handles the next event.
    async fn step(&mut self) -> Result<(), Disconnect> {
        // No tick runs without open records, and that pause must not count towards the timeout of the next one.
        if !self.logs.has_open_records() {
            self.last_tick = Instant::now();
        }
        self.append_frames()?;

        let event = self.next_event().await?;
        match event {
            Event::Stop => Err(Disconnect::Stopped),
            Event::Synced(stream, Synced { keeps, seq }) => {
                // The probe must learn which bytes to keep for open records before their frames are acknowledged.
                let keeps = keeps.into_iter().map(|(file, offset)| Ack::keep(file, offset));
                self.send(keeps.chain(seq.map(|seq| Ack::new(stream, seq)))).await
            }
            Event::Received(received) => self.handle_frame(*received),
            Event::Retry => Ok(()),
            Event::Tick => {
                self.tick();
                Ok(())
            }
        }
    }

    /// Waits for a frame, a sync, a timer or the stop signal.
    async fn next_event(&mut self) -> Result<Event, Disconnect> {
        let context = &*self.context;
        let has_capacity = !self.logs.is_full() && !self.profiles.is_full();
        if std::mem::replace(&mut self.is_reading, has_capacity) != has_capacity {
            context.probe_state.set_reading(has_capacity);
        }
        let has_queued_frames = self.logs.has_queued_frames() || self.profiles.has_queued_frames();
        let has_open_records = self.logs.has_open_records();

        let event = tokio::select! {
            () = self.stop.cancelled() => Event::Stop,
            synced = self.logs.acknowledged(context.intake.store(), &context.telemetry) => {
                Event::Synced(StreamId::Logs, synced?)
            }
            synced = self.profiles.acknowledged(context.intake.store(), &context.telemetry) => {
                Event::Synced(StreamId::Profiles, synced?)
            }
            received = self.reader.next(), if has_capacity => Event::Received(Box::new(received?)),
            () = tokio::time::sleep(APPEND_RETRY), if has_queued_frames => Event::Retry,
            () = tokio::time::sleep_until(self.last_tick + TICK), if has_open_records => Event::Tick,
            _ = self.pods_changed.changed(), if has_queued_frames => Event::Retry,
        };
        Ok(event)
    }

    /// Advances the clock by which open records time out, unless the probe has stalled.
    fn tick(&mut self) {
        // A longer interval means that this process did not run. It read no lines then, so the interval is capped.
        let elapsed = std::mem::replace(&mut self.last_tick, Instant::now()).elapsed().min(2 * TICK);
        let intervals = self.intervals.unwrap_or_default();
        if self.last_frame.elapsed() < intervals.poll + STALLED_AFTER {
            // A probe that reads less often needs more time to continue a record. If it reads every 800 ms, the clock
            // runs at half speed.
            let speed = SLOW_READ_INTERVAL.div_duration_f64(intervals.read).min(1.0);
            self.logs.advance(&self.context.intake, elapsed.mul_f64(speed));
        }
    }

    /// Appends the queued frames of both streams. It warns about gaps, and when the WAL begins to refuse a stream.
    fn append_frames(&mut self) -> Result<(), Disconnect> {
        let Session { context, logs, profiles, blocked_by, .. } = self;
        let telemetry = &context.telemetry;
        let queues = [(logs, ProbeGap::LogBytes), (profiles, ProbeGap::Stacks)];

        for ((queue, gap), blocked_by) in queues.into_iter().zip(blocked_by) {
            let mut report_gap = |missing: Gap| {
                tracing::warn!(missing.what, "data from the probe is missing; recording the gap");
                telemetry.probe().gap(gap, missing.amount);
                match gap {
                    ProbeGap::LogBytes => note_loss(telemetry, &missing.what, "log files", missing.amount),
                    ProbeGap::Stacks => note_loss(telemetry, "CPU profiles", "profiles", 0),
                }
            };
            let refusal = queue.append(&context.intake, telemetry, &mut context.lines, &mut report_gap)?;

            let why = refusal.map(|refusal| refusal.message);
            if let Some(why) = &why
                && blocked_by.is_none()
            {
                tracing::warn!(why, "the WAL refuses data from the probe; the probe keeps it until it is accepted");
            }
            *blocked_by = why;
        }
        Ok(())
    }

    async fn send(&mut self, acks: impl IntoIterator<Item = Ack>) -> Result<(), Disconnect> {
        let bytes: Vec<u8> = acks.into_iter().flat_map(Ack::to_bytes).collect();
        match tokio::time::timeout(WRITE_TIMEOUT, self.writer.write_all(&bytes)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(e)) => Err(Disconnect::Gone(format!("writing to the probe failed: {e}"))),
            Err(_) => Err(Disconnect::Broken("the probe does not read acknowledgements".into())),
        }
    }

    fn handle_frame(&mut self, received: ReceivedFrame) -> Result<(), Disconnect> {
        let ReceivedFrame { frame, permit } = received;
        self.last_frame = Instant::now();

        let handled = match frame.message {
            Message::Hello(_) => Err("received a second Hello".to_owned()),
            Message::Opened(opened) => self.handle_opened(&opened),
            Message::LogBytes(head) => self.handle_log_bytes(frame.seq, head, frame.bulk, permit),
            Message::Closed(closed) => self.handle_closed(closed, permit),
            Message::Stacks(head) => self.handle_stacks(frame.seq, &head, &frame.bulk, permit),
            Message::Status(status) => {
                self.context.probe_state.status(&status);
                Ok(())
            }
        };
        handled.map_err(Disconnect::Broken)
    }

    fn handle_opened(&mut self, opened: &Opened) -> Result<(), String> {
        let file = self.files.open(opened)?;
        if let Some(container) = &opened.container {
            self.context.known_containers.add(&container.id, &container.details);
        }

        if !self.context.sources.contains_key(&file.root) {
            let section = if file.container.is_some() {
                "`logs.docker`".to_owned()
            } else {
                match &opened.root {
                    Root::Pods => "`logs.pods`".to_owned(),
                    Root::Files { name } => format!("`logs.files.{name}`"),
                }
            };
            let root = file.root.trim_end_matches('/');
            self.context.warn_once(
                &file.root,
                &format!("the probe reads {root}, but {section} is not configured; using default labels"),
            );
        }
        Ok(())
    }

    fn chunk_context(&self) -> ChunkContext {
        let flags_times_of_receipt = self.context.intake.store().unset_clock().is_enabled();
        ChunkContext { host: self.host.clone(), received_at: now_ns(), flags_times_of_receipt }
    }

    fn handle_log_bytes(&mut self, seq: u64, head: LogBytes, bulk: Vec<u8>, permit: Permit) -> Result<(), String> {
        self.logs.check_order(seq)?;
        let file = self.files.get(head.file)?;
        if head.offset.checked_add(bulk.len() as u64).is_none() {
            return Err("the file offset overflows".to_owned());
        }

        if self.is_served(Signal::Logs) {
            let bytes = Bytes::from(bulk);
            let chunk_context = self.chunk_context();
            let LogBytes { offset, has_more, .. } = head;
            self.logs.push(QueuedFrame::Bytes { seq, file, offset, bytes, has_more, chunk_context }, permit);
        }
        Ok(())
    }

    fn handle_closed(&mut self, closed: ipc::Closed, permit: Permit) -> Result<(), String> {
        let file = self.files.close(closed.file)?;
        match closed.reason.as_str() {
            ipc::DAMAGED => note_file_fault(&self.context.telemetry, &file.path, FileFault::Damaged),
            ipc::UNREADABLE => note_file_fault(&self.context.telemetry, &file.path, FileFault::Unreadable),
            _ => {}
        }

        if self.is_served(Signal::Logs) {
            let chunk_context = self.chunk_context();
            self.logs.push(QueuedFrame::Close { file, closed, chunk_context }, permit);
        }
        Ok(())
    }

    fn handle_stacks(&mut self, seq: u64, head: &Stacks, bulk: &[u8], permit: Permit) -> Result<(), String> {
        self.profiles.check_order(seq)?;
        self.check_window_length(head);
        if !self.is_served(Signal::Profiles) {
            return Ok(());
        }

        let window_context = WindowContext {
            start: self.start,
            seq,
            connections: self.context.probe_state.connections(),
            received_at: now_ns(),
        };
        // Resending cannot repair an unreadable window, so it must not block the next ones.
        let (pieces, unreadable) = match stacks::window(head, bulk, &window_context, self.context.limits) {
            Ok(window) => (window.pieces.into(), false),
            Err(why) => {
                tracing::error!(seq, why, "skipping an invalid window of stacks");
                (Default::default(), true)
            }
        };

        let origin = Box::new(WindowOrigin::new(head, &self.context.node));
        self.profiles.push(QueuedFrame::Window { seq, start: self.start, origin, pieces, unreadable }, permit);
        Ok(())
    }

    /// Warns once if the probe's window differs from `profiles.cpu.window`, which does not configure the probe.
    fn check_window_length(&mut self, head: &Stacks) {
        let Some(expected) = self.context.window else { return };
        if let Some(length) = self.window_check.unexpected_length(head.from_ns, head.to_ns, expected) {
            let length = length.as_secs();
            let expected = expected.as_secs();
            let text = format!(
                "the probe's windows last {length} s, but profiles.cpu.window is {expected}s; start the probe with \
                 --window {expected}s, or change profiles.cpu.window"
            );
            self.context.warn_once("profiles.cpu.window", &text);
        }
    }

    /// Returns false if the signal has no WAL. Its frames are then not acknowledged, so the probe keeps them and
    /// reports any that it drops.
    fn is_served(&mut self, signal: Signal) -> bool {
        let served = self.context.intake.store().log(signal).is_some();
        if !served {
            let text = format!(
                "the probe sends {signal}, but they have no destination; configure a destination or the local view"
            );
            self.context.warn_once(signal.name(), &text);
        }
        served
    }
}

impl ProbeContext {
    /// Stores what the probe says about itself, and reports the features that it lacks.
    fn record_hello(&mut self, hello: &Hello) {
        self.probe_state.hello(hello);

        // A rate of 0 means that the operator has turned sampling off.
        let is_sampling_wanted = self.window.is_some() && hello.hz > 0;
        if is_sampling_wanted
            && let Some(cpu) = hello.features.iter().find(|feature| feature.name == "cpu" && !feature.on)
        {
            self.telemetry.probe().cannot_sample(&cpu.reason);
        }
    }

    /// Logs a warning unless one with the same key has been logged.
    fn warn_once(&mut self, key: &str, text: &str) {
        if self.warned.len() < WARNINGS_MAX && self.warned.insert(key.to_owned()) {
            tracing::warn!("{text}");
        }
    }
}
