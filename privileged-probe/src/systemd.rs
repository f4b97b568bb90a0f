//! Tells systemd that a unit of `Type=notify` has started. Without systemd it does nothing.
//!
//! `sd-notify` cannot do this. It opens a socket when it sends, and the probe is ready only once it cannot open any.

use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

pub(crate) struct Notifier(Option<UnixDatagram>);

impl Notifier {
    /// Call this before the seccomp filter is installed, because it forbids new sockets.
    pub(crate) fn connect() -> Notifier {
        let Ok(path) = std::env::var("NOTIFY_SOCKET") else { return Notifier(None) };
        let address = match path.strip_prefix('@') {
            Some(name) => SocketAddr::from_abstract_name(name),
            None => SocketAddr::from_pathname(&path),
        };

        let connected = address.and_then(|address| {
            let socket = UnixDatagram::unbound()?;
            socket.connect_addr(&address)?;
            Ok(socket)
        });
        Notifier(connected.inspect_err(|e| tracing::warn!("cannot connect to systemd's notification socket: {e}")).ok())
    }

    pub(crate) fn ready(self) {
        if let Some(socket) = self.0 {
            // If the notification is lost, systemd reports a startup timeout.
            let _ = socket.send(b"READY=1");
        }
    }
}
