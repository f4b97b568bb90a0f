//! Lists every address that a configuration listens on.
//!
//! The port check, the authentication rule, the banner, `gateway check` and the mask of secrets all read these lists.
//! A new listener is added to [`crate::Receive`], and not here.

use crate::receiver::{Access, Listener, Receiver};
use crate::{Auth, Config, Transport};
use std::borrow::Cow;
use std::time::Duration;

impl Config {
    pub fn receivers(&self) -> Vec<Receiver<'_>> {
        self.receive.receivers()
    }

    pub fn listeners(&self) -> Vec<Listener<'_>> {
        let tcp = |key: &'static str, address, access| Listener {
            key: key.into(),
            address,
            is_tcp: true,
            is_udp: false,
            access,
        };
        let mut all = Vec::new();
        if let Some(cluster) = self.cluster.as_ref().filter(|it| it.enabled && it.transport == Transport::UdpTcp) {
            all.push(Listener { is_udp: true, ..tcp("cluster.listen", cluster.listen, None) });
        }
        let crate::Http { listen, auth, tls, allow_cleartext, .. } = &self.http;
        all.push(tcp("http.listen", *listen, Some(Access::of_http("http", auth, tls.as_ref(), *allow_cleartext))));
        for Receiver { access, addresses, .. } in self.receivers() {
            all.extend(addresses.into_iter().map(|(key, address)| tcp(key, address, Some(access.clone()))));
        }
        all.extend(self.receive.other_listeners());
        for (name, offer) in self.send.offers() {
            let access = offer.settings.receiver(name).access;
            let key = format!("{}.listen", access.section).into();
            all.push(Listener { key, ..tcp("", offer.settings.listen, Some(access)) });
        }
        if let Some(edge) = &self.receive.edge {
            let section = "receive.edge".into();
            let tls = edge.tls.as_ref();
            let access = Access { section, auth: &Auth::Mtls, tls, allow_cleartext: false, has_headers: false };
            all.push(Listener { is_tcp: false, is_udp: true, ..tcp("receive.edge.listen", edge.listen, Some(access)) });
            all.extend(edge.listen_tcp.map(|address| tcp("receive.edge.listen_tcp", address, None)));
        }
        all
    }

    /// The access settings of each section that has listeners.
    pub fn listener_accesses(&self) -> Vec<Access<'_>> {
        let mut all: Vec<Access<'_>> = self.listeners().into_iter().filter_map(|listener| listener.access).collect();
        all.dedup_by(|one, other| one.section == other.section);
        all
    }

    /// The longest `shutdown_delay` with its section, unless all are zero.
    pub fn shutdown_delay(&self) -> Option<(Duration, Cow<'static, str>)> {
        let delays = self.receivers().into_iter().map(|it| (it.shutdown_delay, it.access.section));
        let of_syslog = self.receive.syslog.iter().map(|(name, it)| (it.shutdown_delay, it.access(name).section));
        delays.chain(of_syslog).filter(|(delay, _)| !delay.is_zero()).max()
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

    #[test]
    fn the_listeners_for_logs_are_checked() {
        let udp = "receive.syslog.a.udp=127.0.0.1:1514";
        let table: [(&[&str], &str); 16] = [
            (&["receive.loki.listen=0.0.0.0:3500"], "`receive.loki` has no `auth`"),
            (&["receive.loki.labels.1st=a"], "`1st` is not a valid label name"),
            (&["receive.loki.max_request=1GiB"], "`receive.loki.max_request` is 1GiB, more than half"),
            (
                &["receive.loki.time=receipt", "send.loki.a.url=http://localhost:3500/loki/api/v1/push"],
                "`send.loki.a` sends to 127.0.0.1:3500, which is this gateway's own listener",
            ),
            (&["send.pyroscope.a.url=http://localhost:4318"], "`send.pyroscope.a` sends to 127.0.0.1:4318, which is"),
            (&["receive.syslog.a.time=receipt"], "`receive.syslog.a` has no address"),
            (&["receive.syslog.a.udp=0.0.0.0:1514"], "but the listener has no `auth`"),
            (&["receive.syslog.a.tcp=0.0.0.0:1514"], "add `auth: mtls` below `receive.syslog.a`"),
            (&["receive.syslog.a.udp=0.0.0.0:1514", "receive.syslog.a.auth=mtls"], "UDP cannot use mtls"),
            (&["receive.syslog.a.tcp=0.0.0.0:1514", "receive.syslog.a.auth=mtls"], "has no `client_ca_file`"),
            (&[udp, "receive.syslog.a.tls={ cert_file: /a, key_file: /b }"], "TLS applies only to `tcp`"),
            (&[udp, "receive.syslog.b.udp=127.0.0.1:1514"], "and `receive.syslog.a.udp` are both on port 1514"),
            (&[udp, "receive.syslog.a.field_labels.host=host_name"], "did you mean `hostname`?"),
            (&[udp, "receive.syslog.a.time_zone=Europe/Atlantis"], "is an unknown time zone"),
            (&[udp, "receive.syslog.a.max_message=2MiB"], "the maximum is 1MiB"),
            (&[udp, "receive.syslog.a.max_streams=0"], "`receive.syslog.a.max_streams` is 0"),
        ];
        for (settings, expected) in table {
            let found = findings(settings);
            assert!(found.contains(expected), "{settings:?}: {found}");
        }
        assert_eq!(findings(&[udp, "receive.syslog.a.tcp=127.0.0.1:1514", "receive.loki.time=sender"]), "");
    }
}
