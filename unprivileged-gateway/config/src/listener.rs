//! Lists every address that a configuration listens on, and the settings that the receivers of pushed data share.
//!
//! The port check, the authentication rule, the banner, `gateway check` and the mask of secrets all read these lists,
//! so a new listener is added here and nowhere else in this crate.

use crate::unit::{self, AddressText, DurationText, SizeText};
use crate::{Auth, Config, Otlp, ServerTls, Transport};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

/// The default port of `receive.remote_write`. It is not 9090, which a Prometheus on the same machine would hold.
pub const REMOTE_WRITE_PORT: u16 = 9201;

/// The listener for Prometheus remote write 1.0 and 2.0.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RemoteWriteReceiver {
    /// The address to listen on. Senders write to the path `/api/v1/write`.
    #[serde(with = "unit::address")]
    #[schemars(with = "AddressText")]
    pub listen: SocketAddr,
    /// The maximum size of a request after decompression. Larger requests are refused. It must not exceed half of
    /// `memory.budget`.
    #[serde(with = "unit::size")]
    #[schemars(with = "SizeText")]
    pub max_request: u64,
    /// How long a connection is used before it is closed gracefully, at least 1s. The sender then reconnects.
    #[serde(with = "unit::duration")]
    #[schemars(with = "DurationText")]
    pub max_connection_age: Duration,
    /// The maximum number of open connections. Further connections are closed after one request.
    pub max_connections: u32,
    /// Serve HTTPS with this certificate. If not set, plain HTTP is served.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls: Option<ServerTls>,
    /// Authentication of senders. It is required unless the listener is on loopback.
    #[serde(skip_serializing_if = "Auth::is_unset")]
    pub auth: Auth,
    /// Set this to `true` on a trusted network to suppress the warning about credentials without `tls`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub allow_cleartext: bool,
    /// How long the gateway keeps serving after SIGTERM while it reports that it is not ready, at most 1m. If
    /// `receive.otlp.shutdown_delay` is longer, that value applies.
    #[serde(with = "unit::duration")]
    #[schemars(with = "DurationText")]
    pub shutdown_delay: Duration,
}

impl Default for RemoteWriteReceiver {
    fn default() -> RemoteWriteReceiver {
        let Otlp { max_request, max_connection_age, max_connections, shutdown_delay, .. } = Otlp::default();
        RemoteWriteReceiver {
            listen: SocketAddr::from((Ipv4Addr::LOCALHOST, REMOTE_WRITE_PORT)),
            max_request,
            max_connection_age,
            max_connections,
            tls: None,
            auth: Auth::Unset,
            allow_cleartext: false,
            shutdown_delay,
        }
    }
}

/// The authentication and TLS settings of one section's listeners.
#[derive(Clone, Copy, Debug)]
pub struct Access<'a> {
    /// The section's path, such as `receive.otlp`.
    pub section: &'static str,
    pub auth: &'a Auth,
    pub tls: Option<&'a ServerTls>,
    pub allow_cleartext: bool,
}

/// A section whose listeners receive pushed data over TCP.
#[derive(Clone, Debug)]
pub struct Receiver<'a> {
    pub access: Access<'a>,
    /// The path and the address of each listener that is not off.
    pub addresses: Vec<(&'static str, SocketAddr)>,
    pub max_request: u64,
    pub max_connection_age: Duration,
    pub max_connections: u32,
    pub shutdown_delay: Duration,
}

/// One address that the gateway listens on.
#[derive(Clone, Copy, Debug)]
pub struct Listener<'a> {
    /// The address's path, such as `receive.otlp.grpc`.
    pub key: &'static str,
    pub address: SocketAddr,
    pub is_tcp: bool,
    pub is_udp: bool,
    /// The access settings, or `None` if the protocol has its own authentication.
    pub access: Option<Access<'a>>,
}

impl Listener<'_> {
    /// Whether other machines can reach it.
    pub fn is_reachable(&self) -> bool {
        !self.address.ip().to_canonical().is_loopback()
    }
}

impl Otlp {
    pub const GRPC_KEY: &str = "receive.otlp.grpc";
    pub const HTTP_KEY: &str = "receive.otlp.http";

    pub fn receiver(&self) -> Receiver<'_> {
        let Otlp { max_request, max_connection_age, max_connections, allow_cleartext, shutdown_delay, .. } = *self;
        let access = Access { section: "receive.otlp", auth: &self.auth, tls: self.tls.as_ref(), allow_cleartext };
        let addresses = [(Otlp::GRPC_KEY, self.grpc), (Otlp::HTTP_KEY, self.http)];
        let addresses = addresses.into_iter().filter_map(|(key, address)| Some((key, address?))).collect();
        Receiver { access, addresses, max_request, max_connection_age, max_connections, shutdown_delay }
    }
}

impl RemoteWriteReceiver {
    pub fn receiver(&self) -> Receiver<'_> {
        let Self { max_request, max_connection_age, max_connections, allow_cleartext, shutdown_delay, .. } = *self;
        let (auth, tls) = (&self.auth, self.tls.as_ref());
        let access = Access { section: "receive.remote_write", auth, tls, allow_cleartext };
        let addresses = vec![("receive.remote_write.listen", self.listen)];
        Receiver { access, addresses, max_request, max_connection_age, max_connections, shutdown_delay }
    }
}

impl Config {
    pub fn receivers(&self) -> Vec<Receiver<'_>> {
        // The pattern names every field, so that a new section does not compile until it is listed.
        let crate::Receive { otlp, remote_write, edge: _ } = &self.receive;
        otlp.iter().map(Otlp::receiver).chain(remote_write.iter().map(RemoteWriteReceiver::receiver)).collect()
    }

    /// The section and the `max_request` of each receiver.
    pub(super) fn request_limits(&mut self) -> Vec<(&'static str, &mut u64)> {
        let crate::Receive { otlp, remote_write, edge: _ } = &mut self.receive;
        let otlp = otlp.iter_mut().map(|it| (it.receiver().access.section, &mut it.max_request));
        otlp.chain(remote_write.iter_mut().map(|it| (it.receiver().access.section, &mut it.max_request))).collect()
    }

    pub fn listeners(&self) -> Vec<Listener<'_>> {
        let tcp = |key, address, access| Listener { key, address, is_tcp: true, is_udp: false, access };
        let mut all = Vec::new();
        if let Some(cluster) = self.cluster.as_ref().filter(|it| it.enabled && it.transport == Transport::UdpTcp) {
            all.push(Listener { is_udp: true, ..tcp("cluster.listen", cluster.listen, None) });
        }
        let crate::Http { listen, auth, tls, allow_cleartext, .. } = &self.http;
        let access = Access { section: "http", auth, tls: tls.as_ref(), allow_cleartext: *allow_cleartext };
        all.push(tcp("http.listen", *listen, Some(access)));
        for Receiver { access, addresses, .. } in self.receivers() {
            all.extend(addresses.into_iter().map(|(key, address)| tcp(key, address, Some(access))));
        }
        if let Some(edge) = &self.receive.edge {
            let access =
                Access { section: "receive.edge", auth: &Auth::Mtls, tls: Some(&edge.tls), allow_cleartext: false };
            all.push(Listener { is_tcp: false, is_udp: true, ..tcp("receive.edge.listen", edge.listen, Some(access)) });
        }
        all
    }

    /// The access settings of each section that has listeners.
    pub fn listener_accesses(&self) -> Vec<Access<'_>> {
        let mut all: Vec<Access<'_>> = self.listeners().iter().filter_map(|listener| listener.access).collect();
        all.dedup_by_key(|access| access.section);
        all
    }

    /// The longest `shutdown_delay` with its section, unless all are zero.
    pub fn shutdown_delay(&self) -> Option<(Duration, &'static str)> {
        let delays = self.receivers().into_iter().map(|it| (it.shutdown_delay, it.access.section));
        delays.filter(|(delay, _)| !delay.is_zero()).max()
    }
}

#[cfg(test)]
mod tests {
    use crate::{FakeEnvironment, Layer, Override, OverrideValue, Request, load};

    /// Returns the errors or warnings about a configuration of these settings.
    fn findings(settings: &[&str]) -> String {
        let set = |text: &&str| Override {
            layer: Layer::Flag,
            name: "--set".into(),
            value: OverrideValue::Set((*text).to_owned()),
        };
        let overrides = ["storage.path=/data"].iter().chain(settings).map(set).collect();
        match load(&Request { overrides, ..Request::default() }, &FakeEnvironment::default()) {
            Ok(loaded) => loaded.findings.render(),
            Err(findings) => findings.to_string(),
        }
    }

    #[test]
    fn remote_write_follows_the_rules_of_the_other_listeners() {
        let table: [(&[&str], &str); 6] = [
            (&["receive.remote_write.listen=0.0.0.0:9201"], "`receive.remote_write` has no `auth`"),
            (&["receive.remote_write.auth=mtls"], "`receive.remote_write.tls` has no `client_ca_file`"),
            (&["receive.remote_write.listen=127.0.0.1:4318"], "and `receive.otlp.http` are both on port 4318"),
            (&["receive.remote_write.max_request=1GiB"], "`receive.remote_write.max_request` is 1GiB, more than half"),
            (&["receive.remote_write.shutdown_delay=2m"], "`receive.remote_write.shutdown_delay` is 2m"),
            (
                &["receive.remote_write.listen=127.0.0.1:9201", "send.remote_write.a.url=http://localhost:9201/"],
                "`send.remote_write.a` sends to 127.0.0.1:9201, which is this gateway's own listener",
            ),
        ];
        for (settings, expected) in table {
            let found = findings(settings);
            assert!(found.contains(expected), "{settings:?}: {found}");
        }
        assert_eq!(findings(&["receive.remote_write.listen=127.0.0.1:9201"]), "");
    }
}
