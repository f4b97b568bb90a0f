//! Lets a systemd unit reload the gateway through a socket in its runtime directory, and learn the result.
//!
//! The HTTP API would not do: a reload may change its address and credentials, and systemd gives the commands of a
//! reload no credentials. Each connection is one request. The permissions of the directory decide who may connect.

use admin::reloads::ReloadHandle;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::Path;
use tokio::io::AsyncWriteExt;
use tokio::net::UnixListener;

/// The name of the socket in the runtime directory.
pub const SOCKET: &str = "reload.sock";

/// The gateway writes this as JSON, and closes the connection.
#[derive(Serialize, Deserialize)]
pub enum Reply {
    Applied { report: String, needs_restart: bool },
    Rejected(String),
}

/// Does nothing unless systemd has given the process a runtime directory.
pub fn start(reloads: ReloadHandle) {
    let Some(directories) = std::env::var_os("RUNTIME_DIRECTORY") else { return };
    let Some(directory) = std::env::split_paths(&directories).next() else { return };
    match listen(&directory.join(SOCKET)) {
        Ok(listener) => drop(tokio::spawn(serve(listener, reloads))),
        Err(error) => tracing::warn!(%error, ?directory, "cannot create {SOCKET}, so `systemctl reload` will fail"),
    }
}

fn listen(path: &Path) -> io::Result<UnixListener> {
    // systemd keeps the directory if the unit asks for that. If the file cannot be removed, binding says so.
    let _ = std::fs::remove_file(path);
    UnixListener::bind(path)
}

async fn serve(listener: UnixListener, reloads: ReloadHandle) {
    loop {
        let Ok((mut client, _)) = listener.accept().await else {
            // The process may have run out of file descriptors.
            tokio::time::sleep(component::CHECK_EVERY).await;
            continue;
        };
        let reply = match reloads.reload().await {
            Ok(report) => Reply::Applied { report, needs_restart: !reloads.status().needs_restart.is_empty() },
            Err(error) => Reply::Rejected(error.to_string()),
        };
        // The client may have disconnected.
        let _ = client.write_all(&serde_json::to_vec(&reply).expect("a reply has only texts and flags")).await;
    }
}
