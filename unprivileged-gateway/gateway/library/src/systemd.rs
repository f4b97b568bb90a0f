//! Notifies systemd (`Type=notify` or `notify-reload`) of readiness, reloads and shutdown, and feeds its watchdog.
//!
//! The watchdog is fed at half its interval, and only after the store has responded. A deadlock therefore causes a
//! restart, but a full disk or an unreachable backend does not.

use nix::time::{ClockId, clock_gettime};
use std::ffi::{OsStr, OsString};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::Arc;
use std::time::Duration;
use telemetry::StatusSource;
use tokio::time::{MissedTickBehavior, timeout};

/// A notification is dropped if systemd's socket does not accept it within this time.
const NOTIFY_TIMEOUT: Duration = Duration::from_secs(1);

/// The connection to systemd. It does nothing if systemd did not start the process, and is cheap to clone.
#[derive(Clone, Default)]
pub struct Systemd {
    socket: Option<Arc<UnixDatagram>>,
    watchdog: Option<Duration>,
}

impl Systemd {
    pub fn from_environment() -> Systemd {
        Systemd::of(|name| std::env::var_os(name), std::process::id())
    }

    /// Connects to `NOTIFY_SOCKET`. `variable` reads the environment, and `pid` is the ID of this process.
    fn of(variable: impl Fn(&str) -> Option<OsString>, pid: u32) -> Systemd {
        let Some(path) = variable("NOTIFY_SOCKET").filter(|path| !path.is_empty()) else { return Systemd::default() };
        let socket = connect(&path)
            .inspect_err(|e| {
                tracing::warn!("cannot connect to systemd's notification socket {}: {e}", path.to_string_lossy());
            })
            .ok();

        let number = |name: &str| variable(name)?.to_str()?.parse::<u64>().ok();
        // Child processes inherit the variables, so WATCHDOG_PID identifies the process that they apply to.
        let ours = number("WATCHDOG_PID").is_none_or(|watchdog_pid| watchdog_pid == u64::from(pid));
        let watchdog = number("WATCHDOG_USEC").filter(|us| ours && *us > 0).map(Duration::from_micros);
        Systemd { socket: socket.map(Arc::new), watchdog }
    }

    /// Reports that startup or a reload has finished. `systemctl status` shows `status`.
    pub fn ready(&self, status: &str) {
        self.notify(&format!("READY=1\nSTATUS={}", line(status)));
    }

    /// Reports that a reload has started. `systemctl reload` waits until [`Systemd::ready`] is called.
    pub fn reloading(&self) {
        if self.socket.is_none() {
            return;
        }
        match clock_gettime(ClockId::CLOCK_MONOTONIC) {
            // systemd compares this with the time of its reload request.
            Ok(now) => {
                let us = now.tv_sec() * 1_000_000 + now.tv_nsec() / 1_000;
                self.notify(&format!("RELOADING=1\nMONOTONIC_USEC={us}\nSTATUS=reloading the configuration"));
            }
            Err(e) => {
                tracing::warn!("cannot read the monotonic clock to notify systemd of the reload: {e}")
            }
        }
    }

    pub fn stopping(&self) {
        self.notify("STOPPING=1\nSTATUS=shutting down; finishing requests in flight");
    }

    /// Feeds the watchdog as long as `source` returns snapshots in time. Returns immediately if there is no watchdog.
    pub async fn run_watchdog(self, source: Arc<dyn StatusSource>) {
        let Some(interval) = self.watchdog else { return };
        if self.socket.is_none() {
            return;
        }

        let mut ticks = tokio::time::interval(interval / 2);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let status_source = source.clone();
            let mut snapshot_task = tokio::task::spawn_blocking(move || drop(status_source.snapshot()));
            if timeout(interval / 2, &mut snapshot_task).await.is_err() {
                tracing::error!("the store is not responding; suspending systemd watchdog notifications");
                // Do not start a second snapshot while one hangs.
                let _ = snapshot_task.await;
                tracing::warn!("the store is responding again");
            }
            self.notify("WATCHDOG=1");
        }
    }

    fn notify(&self, message: &str) {
        let Some(socket) = &self.socket else { return };
        if let Err(e) = socket.send(message.as_bytes()) {
            tracing::warn!("failed to send {:?} to systemd: {e}", message.lines().next().unwrap_or_default());
        }
    }
}

/// A leading `@` names a socket in the abstract namespace.
fn connect(path: &OsStr) -> std::io::Result<UnixDatagram> {
    let address = match path.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(path)?,
    };
    let socket = UnixDatagram::unbound()?;
    socket.connect_addr(&address)?;
    socket.set_write_timeout(Some(NOTIFY_TIMEOUT))?;
    Ok(socket)
}

/// Joins the lines of `text`, because systemd would read each line as a separate variable.
fn line(text: &str) -> String {
    text.split(['\n', '\r']).map(str::trim).filter(|part| !part.is_empty()).collect::<Vec<_>>().join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicBool, Ordering};
    use telemetry::StatusSnapshot;
    use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

    /// Returns both ends of a notification socket.
    fn listen(more: &'static [(&'static str, &'static str)]) -> (UnixDatagram, Systemd) {
        let name = format!("bulkhead-test-{}-{}", std::process::id(), fastrand::u64(..));
        let systemd_socket = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name).unwrap()).unwrap();
        let ours = Systemd::of(
            |variable| match variable {
                "NOTIFY_SOCKET" => Some(format!("@{name}").into()),
                _ => more.iter().find(|(name, _)| *name == variable).map(|(_, value)| value.into()),
            },
            7,
        );
        (systemd_socket, ours)
    }

    fn received(socket: &UnixDatagram) -> String {
        let mut bytes = [0; 512];
        let read = socket.recv(&mut bytes).unwrap();
        String::from_utf8(bytes[..read].to_vec()).unwrap()
    }

    #[test]
    fn each_notification_is_one_datagram_and_no_text_can_add_a_variable() {
        let (systemd_socket, ours) = listen(&[]);
        ours.ready("serving\nMAINPID=1");
        assert_eq!(received(&systemd_socket), "READY=1\nSTATUS=serving; MAINPID=1");
        ours.reloading();
        let reported = received(&systemd_socket);
        let us = reported.lines().find_map(|l| l.strip_prefix("MONOTONIC_USEC=")).expect(&reported);
        assert!(reported.starts_with("RELOADING=1\n") && us.parse::<u64>().unwrap() > 0, "{reported}");
        ours.stopping();
        assert!(received(&systemd_socket).starts_with("STOPPING=1\n"));
    }

    #[test]
    fn a_watchdog_for_another_process_is_ignored() {
        let of = |more| listen(more).1.watchdog;
        assert_eq!(of(&[("WATCHDOG_USEC", "3000000")]), Some(Duration::from_secs(3)));
        assert_eq!(of(&[("WATCHDOG_USEC", "3000000"), ("WATCHDOG_PID", "7")]), Some(Duration::from_secs(3)));
        assert_eq!(of(&[("WATCHDOG_USEC", "3000000"), ("WATCHDOG_PID", "8")]), None);
        assert_eq!(of(&[("WATCHDOG_USEC", "0")]), None);
    }

    /// A store that blocks while the flag is set. Each snapshot reports on the channel whether it blocked.
    struct Locked(AtomicBool, UnboundedSender<bool>);

    impl StatusSource for Locked {
        fn snapshot(&self) -> StatusSnapshot {
            let is_locked = self.0.load(Ordering::SeqCst);
            let _ = self.1.send(is_locked);
            while is_locked && self.0.load(Ordering::SeqCst) {
                std::thread::yield_now();
            }
            StatusSnapshot::default()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_watchdog_is_not_fed_while_the_store_does_not_respond() {
        let (systemd_socket, ours) = listen(&[("WATCHDOG_USEC", "2000000")]);
        systemd_socket.set_nonblocking(true).unwrap();
        let count_pings = || {
            let mut bytes = [0; 64];
            std::iter::from_fn(|| systemd_socket.recv(&mut bytes).ok()).count()
        };
        let (requested, mut snapshots) = unbounded_channel();
        let store = Arc::new(Locked(AtomicBool::new(false), requested));
        let watchdog_task = tokio::spawn(ours.run_watchdog(store.clone()));
        for _ in 0..3 {
            snapshots.recv().await.unwrap();
        }
        assert!(count_pings() >= 2, "the watchdog is fed after each snapshot");
        store.0.store(true, Ordering::SeqCst);
        while !snapshots.recv().await.unwrap() {}
        count_pings();
        for _ in 0..10 {
            tokio::time::advance(Duration::from_secs(1)).await;
            tokio::task::yield_now().await;
        }
        assert_eq!(count_pings(), 0, "the watchdog is not fed while the store blocks");
        store.0.store(false, Ordering::SeqCst);
        snapshots.recv().await.unwrap();
        assert!(count_pings() > 0, "the watchdog is fed again");
        watchdog_task.abort();
    }
}
