//! Turns the settings of a connection into librdkafka's properties.

use super::errors::setup;
use crate::Error;
use config::{ClientTls, Credential, IpFamily, KafkaAccess, PasswordMechanism};
use rdkafka::ClientConfig;
use rdkafka::config::RDKafkaLogLevel;

/// Returns what producers and consumers share. It reads the file of a password.
pub(super) fn connection(access: &KafkaAccess) -> Result<ClientConfig, Error> {
    let mut properties = ClientConfig::new();
    properties
        .set_log_level(RDKafkaLogLevel::Warning)
        .set("bootstrap.servers", access.address())
        .set("client.id", "bulkhead")
        // The brokers could otherwise ask for metrics, which the client would then upload.
        .set("enable.metrics.push", "false")
        // New topics and partitions are noticed in this time.
        .set("topic.metadata.refresh.interval.ms", "30000")
        .set("reconnect.backoff.max.ms", "5000")
        // Azure silently drops a connection that is idle for 240 s.
        .set("connections.max.idle.ms", "180000")
        .set("socket.keepalive.enable", "true")
        .set("log.connection.close", "false");
    if let Some(family) = access.common.route.ip_family {
        properties.set("broker.address.family", if family == IpFamily::Ipv4 { "v4" } else { "v6" });
    }

    let protocol = match (access.tls(), &access.common.credential) {
        (None, Credential::None) => "plaintext",
        (None, _) => "sasl_plaintext",
        (Some(_), Credential::None) => "ssl",
        (Some(_), _) => "sasl_ssl",
    };
    properties.set("security.protocol", protocol);
    if let Some(tls) = access.tls() {
        set_tls(&mut properties, tls)?;
    }
    set_credential(&mut properties, access)?;
    Ok(properties)
}

fn set_tls(properties: &mut ClientConfig, tls: &ClientTls) -> Result<(), Error> {
    for (property, file) in [
        ("ssl.ca.location", &tls.ca_file),
        ("ssl.certificate.location", &tls.cert_file),
        ("ssl.key.location", &tls.key_file),
    ] {
        if let Some(file) = file {
            properties.set(property, file.to_string_lossy());
        }
    }

    if tls.insecure {
        properties.set("enable.ssl.certificate.verification", "false");
    } else if tls.ca_file.is_none() {
        // OpenSSL's own default is fixed when it is built, so a static program would find no CA.
        let roots = net::certificate::system_roots_as_pem();
        properties.set("ssl.ca.pem", roots.ok_or_else(|| setup(net::client_tls::ClientTlsError::NoRoots))?);
    }
    Ok(())
}

fn set_credential(properties: &mut ClientConfig, access: &KafkaAccess) -> Result<(), Error> {
    match &access.common.credential {
        Credential::None => {}
        Credential::Basic(basic) => {
            let mechanism = match access.mechanism {
                PasswordMechanism::Plain => "PLAIN",
                PasswordMechanism::ScramSha256 => "SCRAM-SHA-256",
                PasswordMechanism::ScramSha512 => "SCRAM-SHA-512",
            };
            let password = basic.password.read().map_err(setup)?;
            properties.set("sasl.mechanism", mechanism);
            properties.set("sasl.username", &basic.user).set("sasl.password", password.expose());
        }
        Credential::Bearer(_) | Credential::OAuth2(_) | Credential::AzureAd(_) => {
            properties.set("sasl.mechanism", "OAUTHBEARER");
        }
    }
    Ok(())
}
