//! Why a listener cannot be opened.

use crate::cluster_auth::CertificateError;
use crate::join::AuthorityError;
use net::tls::TlsError;
use quinn::crypto::rustls::NoInitialCipherSuite;
use std::io;
use std::net::{IpAddr, SocketAddr};

/// Why the listener for other gateways cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    #[error(
        "cannot listen on UDP {address} (receive.edge.listen): {source}; if another process uses the port, stop it or \
         change the address"
    )]
    Bind { address: SocketAddr, source: io::Error },
    #[error("receive.edge.tls: {0}")]
    Tls(#[from] TlsError),
    #[error("receive.edge.tls: {0}")]
    Unusable(String),
    #[error(transparent)]
    Tcp(#[from] net::bind::BindError),
    #[error(transparent)]
    Join(#[from] AuthorityError),
}

/// Why the listener for hand-overs cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum HandOverListenError {
    #[error(transparent)]
    Certificate(#[from] CertificateError),
    #[error(transparent)]
    CipherSuite(#[from] NoInitialCipherSuite),
    #[error("cannot bind a UDP port on {ip}: {error}")]
    Bind { ip: IpAddr, error: io::Error },
    #[error(transparent)]
    Endpoint(io::Error),
}
