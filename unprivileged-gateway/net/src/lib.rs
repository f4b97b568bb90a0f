//! TODO

pub mod bind;
pub mod client_tls;
pub mod dns;
pub mod http;
pub mod oauth2;
pub mod proxy;
pub mod tls;
