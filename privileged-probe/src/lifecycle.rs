//! Starts and stops the probe. At startup it changes user, loads the BPF programs, drops capabilities, verifies the
//! drop, opens the log directories and installs the seccomp filter.
//!
//! Steps that need a capability or a new thread must come before the filter, and steps that read untrusted bytes after
//! it. The main thread then watches signals, CPUs and the other threads. Without CAP_PERFMON the probe cannot sample a
//! CPU that comes online later, so it exits with code 75 to be restarted.

use crate::cli::LogFormat;
use crate::config::Options;
use crate::outbox::Outbox;
use crate::parser_sandbox::ParserSandbox;
use crate::privilege::{self, DropCheck, PrivilegeError};
use crate::profiler::Profiler;
use crate::serve::{Limits, ListenError, ListeningSocket, SocketServer};
use crate::systemd::Notifier;
use crate::{container_mounts, doctor, pod_log, process_status, seccomp};
use ipc::{Feature, Hello};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use std::io::{IsTerminal, Read};
use std::os::fd::AsFd;
use std::process::ExitCode;
use std::sync::{Arc, OnceLock, mpsc};
use std::time::Duration;
use thiserror::Error;

/// How long threads have to exit after SIGTERM. Saving the positions takes much less time.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(4);
/// The interval at which the threads and the list of online CPUs are checked.
const WATCH_INTERVAL_MS: u16 = 5_000;
const CPUS_ONLINE: &str = "/sys/devices/system/cpu/online";

/// The error that makes the probe exit.
#[derive(Debug, Error)]
pub enum ExitReason {
    #[error("{0}")]
    Failed(String),
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// The probe has to be restarted.
    #[error("{0}; restart the probe (systemd does this with Restart=always)")]
    Restart(String),
    #[error(transparent)]
    Privilege(#[from] PrivilegeError),
}

impl ExitReason {
    pub fn code(&self) -> u8 {
        match self {
            ExitReason::Failed(_) => 1,
            ExitReason::Listen(_) => 69,
            ExitReason::Restart(_) => 75,
            ExitReason::Privilege(_) => 77,
        }
    }
}

fn failed<E: std::fmt::Display>(what: &'static str) -> impl FnOnce(E) -> ExitReason {
    move |e| ExitReason::Failed(format!("{what}: {e}"))
}

/// Runs the probe until it fails or receives SIGTERM or SIGINT. After a signal it exits with code 0 within 5 s.
pub fn run(options: &Options, format: LogFormat) -> ExitCode {
    log(format);
    for warning in &options.warnings {
        tracing::warn!("{warning}");
    }
    // Abort on panic. Otherwise the probe would look alive while one of its threads is no longer sampling or reading.
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        print(info);
        std::process::abort();
    }));
    match start(options) {
        Ok(()) => ExitCode::SUCCESS,
        Err(end) => {
            tracing::error!(exit = end.code(), "{end}");
            ExitCode::from(end.code())
        }
    }
}

fn log(format: LogFormat) {
    let text = match format {
        LogFormat::Auto => std::io::stderr().is_terminal(),
        LogFormat::Text => true,
        LogFormat::Json => false,
    };
    // A failed write would be reported on stderr too, which panics if that is a closed pipe or a file on a full disk.
    let subscriber = tracing_subscriber::fmt().with_writer(std::io::stderr).log_internal_errors(false);
    let subscriber = subscriber.with_target(false);
    if text { subscriber.init() } else { subscriber.json().flatten_event(true).init() }
}

fn start(options: &Options) -> Result<(), ExitReason> {
    let containers = container_mounts::open(options.containers());
    let holds_socket = options.socket.starts_with(&options.state);
    privilege::create_own_directory(&options.state, if holds_socket { 0o755 } else { 0o700 });
    if let Some(directory) = options.socket.parent() {
        privilege::create_own_directory(directory, 0o755);
    }
    privilege::become_probe_user(&options.groups)?;
    // The package's unit grants the capabilities whatever the configuration says.
    if options.cpu.is_none() {
        privilege::drop_all_capabilities()?;
    }
    // Start the sandbox first, so that it inherits no thread, socket or BPF program.
    let sandbox = Arc::new(ParserSandbox::start().map_err(failed("failed to start the parser sandbox"))?);
    let signals = signals().map_err(failed("failed to set up signal handling"))?;
    let cpus = online_cpus();
    let mut features = Vec::new();
    let probe_socket = ListeningSocket::open(&options.socket, &options.peer)?;
    let profiler = load_profiler(options, sandbox.clone(), &mut features);

    privilege::drop_startup_capabilities()?;
    let mut proofs = privilege::prove_drop();
    privilege::require_refused(&proofs)?;

    let logs = open_logs(options, containers, sandbox.clone(), &mut features);
    let outbox = Outbox::new().map_err(failed("failed to create the outbox"))?;
    let hello = hello(options, features).map_err(failed("failed to generate the probe's start ID"))?;
    for f in hello.features.iter().filter(|f| !f.on) {
        tracing::warn!("{} is disabled: {}", f.name, f.reason);
    }
    let serve = SocketServer { listener: probe_socket.listener, rule: options.peer, hello, limits: Limits::default() };
    let mut supervisor = Threads::new(&outbox);
    supervisor.spawn("socket", move |outbox| serve.run(outbox).map_err(|e| e.to_string()))?;

    if let Some(logs) = logs {
        supervisor.spawn("logs", move |outbox| {
            logs.run(outbox);
            Ok(())
        })?;
    }

    for (name, job) in profiler.map(Profiler::jobs).unwrap_or_default() {
        supervisor.spawn(name, move |outbox| {
            job(outbox);
            Ok(())
        })?;
    }

    let systemd = Notifier::connect();
    seccomp::apply()
        .map_err(|e| PrivilegeError::Step { step: "failed to install the seccomp filter", why: e.to_string() })?;
    proofs.extend(privilege::prove_filter());
    privilege::require_refused(&proofs)?;
    publish(&outbox, &proofs);
    supervisor.begin();
    systemd.ready();
    tracing::info!(socket = %options.socket.display(), proofs = proofs.len(), "ready: privileges dropped and verified");

    let outcome = supervise(&signals, cpus.as_deref(), &supervisor, &sandbox);
    outbox.stop();
    supervisor.end();
    if let Some(path) = probe_socket.made {
        // The directory may no longer be writable. A stale socket is replaced at the next start.
        let _ = std::fs::remove_file(path);
    }
    outcome
}

fn signals() -> nix::Result<SignalFd> {
    let mut set = SigSet::empty();
    for signal in [Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP] {
        set.add(signal);
    }
    set.thread_block()?;
    SignalFd::with_flags(&set, SfdFlags::SFD_NONBLOCK | SfdFlags::SFD_CLOEXEC)
}

fn online_cpus() -> Option<String> {
    std::fs::read_to_string(CPUS_ONLINE).ok()
}

/// Loads and attaches the profiler, which needs the startup capabilities. A failure is recorded in `features`.
fn load_profiler(options: &Options, sandbox: Arc<ParserSandbox>, features: &mut Vec<Feature>) -> Option<Profiler> {
    let loaded = match &options.cpu {
        Some(cpu) => {
            // The checks of `probe doctor` explain the failure better than the kernel's error code.
            Profiler::load(cpu, sandbox).map_err(|off| match doctor::cpu_profiling_blockers() {
                why if why.is_empty() => off.to_string(),
                why => why,
            })
        }
        None => Err("turned off in the configuration".into()),
    };
    match loaded {
        Ok(profiler) => {
            features.extend(profiler.features());
            Some(profiler)
        }
        Err(reason) => {
            features.push(Feature { name: "cpu".into(), on: false, reason });
            None
        }
    }
}

/// Opens the log directories, and starts the threads that read shares. A failure is recorded in `features`.
fn open_logs(
    options: &Options,
    containers: Vec<pod_log::ContainerRoot>,
    sandbox: Arc<ParserSandbox>,
    features: &mut Vec<Feature>,
) -> Option<pod_log::LogTailer> {
    let opened = match &options.logs {
        None => Err("turned off in the configuration".into()),
        Some(logs) => {
            let wanted = logs.reader_options(containers, &options.state);
            pod_log::LogTailer::open(&wanted, sandbox).map_err(|e| e.to_string())
        }
    };
    let reason = opened.as_ref().err().cloned().unwrap_or_default();
    features.push(Feature { name: "logs".into(), on: opened.is_ok(), reason });
    opened.ok()
}

fn hello(options: &Options, features: Vec<Feature>) -> std::io::Result<Hello> {
    let line = |path: &str| std::fs::read_to_string(path).map(|t| t.trim().to_owned());
    let mut start = [0; 16];
    std::fs::File::open("/dev/urandom")?.read_exact(&mut start)?;
    Ok(Hello {
        version: ipc::VERSION,
        start,
        boot: line("/proc/sys/kernel/random/boot_id").unwrap_or_default(),
        host: line("/proc/sys/kernel/hostname").unwrap_or_default(),
        kernel: line("/proc/sys/kernel/osrelease").unwrap_or_default(),
        cpus: std::thread::available_parallelism().map_or(1, |n| u32::try_from(n.get()).unwrap_or(u32::MAX)),
        hz: options.cpu.as_ref().map_or(0, |c| c.hz),
        features,
        can_keep: true,
        takes_delay: true,
        pods_on_request: options.logs.as_ref().is_some_and(|logs| logs.pods_on_request),
    })
}

fn publish(outbox: &Outbox, proofs: &[DropCheck]) {
    outbox.status(|s| {
        s.dropped_proof = proofs.iter().map(|p| (p.what.clone(), p.refused)).collect();
        process_status::update(s);
    });
}

/// The worker threads. The channel closes when the last of them has exited.
struct Threads {
    outbox: Outbox,
    /// The threads must exist before the seccomp filter, but wait for this before they read anything.
    has_begun: Arc<OnceLock<()>>,
    send: Option<mpsc::Sender<(&'static str, Result<(), String>)>>,
    ended: mpsc::Receiver<(&'static str, Result<(), String>)>,
}

impl Threads {
    fn new(outbox: &Outbox) -> Threads {
        let (send, ended) = mpsc::channel();
        Threads { outbox: outbox.clone(), has_begun: Arc::default(), send: Some(send), ended }
    }

    fn spawn<F>(&mut self, name: &'static str, work: F) -> Result<(), ExitReason>
    where
        F: FnOnce(&Outbox) -> Result<(), String> + Send + 'static,
    {
        let outbox = self.outbox.clone();
        let send = self.send.clone();
        let has_begun = self.has_begun.clone();
        let run = move || {
            has_begun.wait();
            let result = work(&outbox);
            if let Some(send) = send {
                // The receiver is dropped only when the process exits.
                let _ = send.send((name, result));
            }
        };
        std::thread::Builder::new().name(name.into()).spawn(run).map(drop).map_err(failed("failed to start a thread"))
    }

    /// Lets the threads do their work.
    fn begin(&self) {
        let _ = self.has_begun.set(());
    }

    /// Waits until every thread has exited, for at most [`SHUTDOWN_TIMEOUT`].
    fn end(mut self) {
        self.send = None;
        let deadline = std::time::Instant::now() + SHUTDOWN_TIMEOUT;
        loop {
            match self.ended.recv_timeout(deadline.saturating_duration_since(std::time::Instant::now())) {
                Ok((name, Err(e))) => tracing::error!("the {name} thread failed: {e}"),
                Ok((_, Ok(()))) => {}
                Err(mpsc::RecvTimeoutError::Disconnected) => return,
                Err(mpsc::RecvTimeoutError::Timeout) => {
                    tracing::warn!("some threads did not stop within {SHUTDOWN_TIMEOUT:?}; exiting anyway");
                    return;
                }
            }
        }
    }
}

/// Runs the main thread's loop after startup. Returns `Ok` when a termination signal is received.
fn supervise(
    signals: &SignalFd,
    cpus: Option<&str>,
    supervisor: &Threads,
    sandbox: &ParserSandbox,
) -> Result<(), ExitReason> {
    loop {
        let mut fds = vec![PollFd::new(signals.as_fd(), PollFlags::POLLIN)];
        // The sandbox writes nothing to this socket; `poll` always reports a hang-up.
        fds.push(PollFd::new(sandbox.exit_fd(), PollFlags::empty()));
        match poll(&mut fds, PollTimeout::from(WATCH_INTERVAL_MS)) {
            Ok(_) | Err(nix::errno::Errno::EINTR) => {}
            Err(e) => return Err(failed("failed to poll for signals")(e)),
        }
        while let Ok(Some(signal)) = signals.read_signal() {
            // SIGHUP is ignored: the probe does not reload its configuration.
            if signal.ssi_signo != Signal::SIGHUP as u32 {
                tracing::info!("received termination signal, shutting down");
                return Ok(());
            }
        }
        if let Ok((name, result)) = supervisor.ended.try_recv() {
            return Err(ExitReason::Failed(format!(
                "the {name} thread exited unexpectedly: {}",
                result.err().unwrap_or_else(|| "no error was reported".into())
            )));
        }
        if cpus.is_some() && online_cpus().as_deref() != cpus {
            return Err(ExitReason::Restart("the set of online CPUs changed".into()));
        }
        if !sandbox.alive() {
            return Err(ExitReason::Restart("the parser sandbox has exited".into()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_thread_works_before_the_filter_is_installed() {
        let mut threads = Threads::new(&Outbox::new().expect("the outbox is created"));
        assert!(threads.spawn("reader", |_| Ok(())).is_ok());
        assert!(threads.ended.recv_timeout(Duration::from_millis(200)).is_err());
        threads.begin();
        assert_eq!(threads.ended.recv(), Ok(("reader", Ok(()))));
    }
}
