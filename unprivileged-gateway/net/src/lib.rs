//! Networking shared by the gateway's listeners and clients.
//!
//! [`tls`] and [`bind`] serve listeners; [`http`] and [`oauth2`] serve clients, whose connections [`connect`] opens
//! with [`dns`], [`proxy`] and [`client_tls`].

pub mod bind;
pub mod certificate;
pub mod client_tls;
pub mod connect;
pub mod dns;
pub mod http;
pub mod oauth2;
pub mod proxy;
pub mod tls;
