//! Notifies systemd (`Type=notify` or `notify-reload`) of readiness, reloads and shutdown, and feeds its watchdog.
//!
//! The watchdog is fed at half its interval, and only after the store has responded. A deadlock therefore causes a
//! restart, but a full disk or an unreachable backend does not.

use sd_notify::NotifyState;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::Arc;
use std::time::Duration;
use telemetry::StatusSource;
use tokio::time::{MissedTickBehavior, timeout};

/// Reports that startup or a reload has finished. `systemctl status` shows `status`.
pub(crate) fn ready(status: &str) {
    notify(&[NotifyState::Ready, NotifyState::Status(&line(status))]);
}

/// Reports that a reload has started. `systemctl reload` waits until [`ready`] is called.
pub(crate) fn reloading() {
    // systemd compares this with the time of its reload request.
    match NotifyState::monotonic_usec_now() {
        Ok(now) => notify(&[NotifyState::Reloading, now, NotifyState::Status("reloading the configuration")]),
        Err(e) => tracing::warn!("cannot read the monotonic clock to notify systemd of the reload: {e}"),
    }
}

pub(crate) fn stopping() {
    notify(&[NotifyState::Stopping, NotifyState::Status("shutting down; finishing requests in flight")]);
}

/// Feeds the watchdog as long as `source` returns snapshots in time. Returns immediately if there is no watchdog.
pub(crate) async fn run_watchdog(source: Arc<dyn StatusSource>) {
    if let Some(interval) = sd_notify::watchdog_enabled().filter(|interval| !interval.is_zero()) {
        while_responding(source, interval / 2, || notify(&[NotifyState::Watchdog])).await;
    }
}

async fn while_responding(source: Arc<dyn StatusSource>, interval: Duration, feed: impl Fn()) {
    let mut ticks = tokio::time::interval(interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let status_source = source.clone();
        let mut snapshot_task = tokio::task::spawn_blocking(move || drop(status_source.snapshot()));
        if timeout(interval, &mut snapshot_task).await.is_err() {
            tracing::error!("the store is not responding; suspending systemd watchdog notifications");
            // Do not start a second snapshot while one hangs.
            let _ = snapshot_task.await;
            tracing::warn!("the store is responding again");
        }
        feed();
    }
}

/// Does nothing if systemd did not start the process.
fn notify(states: &[NotifyState<'_>]) {
    let Ok(socket) = std::env::var("NOTIFY_SOCKET") else { return };
    if let Err(e) = send(&socket, states) {
        tracing::warn!("failed to send {} to systemd: {e}", states[0]);
    }
}

/// `sd_notify::notify` would take an abstract name for a path.
fn send(socket: &str, states: &[NotifyState<'_>]) -> io::Result<usize> {
    let address = match socket.strip_prefix('@') {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(socket)?,
    };
    let message = String::from_iter(states.iter().map(|state| format!("{state}\n")));
    UnixDatagram::unbound()?.send_to_addr(message.as_bytes(), &address)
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

    #[test]
    fn no_text_can_add_a_variable() {
        assert_eq!(line("serving\nMAINPID=1"), "serving; MAINPID=1");
    }

    #[test]
    fn the_socket_may_have_an_abstract_name() {
        let name = format!("bulkhead-test-notify-{}", std::process::id());
        let systemd = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name).unwrap()).unwrap();
        send(&format!("@{name}"), &[NotifyState::Ready, NotifyState::Status("serving")]).unwrap();

        let mut message = [0; 64];
        let length = systemd.recv(&mut message).unwrap();
        assert_eq!(&message[..length], b"READY=1\nSTATUS=serving\n");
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
        let (ping, pings) = std::sync::mpsc::channel();
        let count_pings = || pings.try_iter().count();
        let (requested, mut snapshots) = unbounded_channel();
        let store = Arc::new(Locked(AtomicBool::new(false), requested));
        let watchdog_task =
            tokio::spawn(while_responding(store.clone(), Duration::from_secs(1), move || ping.send(()).unwrap()));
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
