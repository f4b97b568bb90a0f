//! Tests the listeners with TLS, including client certificates and renewal.

use super::grpc::export_logs;
use super::*;
use net::tls::{ReloadOutcome, Server, TlsError};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::path::Path;
use std::time::Duration;
use tonic::client::Grpc;
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint, Identity};

type Ca = CertifiedIssuer<'static, KeyPair>;

fn new_ca() -> Ca {
    let mut params = CertificateParams::new(Vec::<String>::new()).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

/// Returns a certificate and its key in PEM form.
fn leaf(ca: &Ca, names: &[&str]) -> (String, String) {
    let key = KeyPair::generate().unwrap();
    let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
    let certificate = CertificateParams::new(names).unwrap().signed_by(&key, ca).unwrap();
    (certificate.pem(), key.serialize_pem())
}

fn write_pair(directory: &Path, pair: &(String, String)) -> config::ServerTls {
    let files = config::ServerTls {
        cert_file: directory.join("tls.crt"),
        key_file: directory.join("tls.key"),
        client_ca_file: None,
    };
    std::fs::write(&files.cert_file, &pair.0).unwrap();
    std::fs::write(&files.key_file, &pair.1).unwrap();
    files
}

fn client(ca: &Ca, identity: Option<&(String, String)>) -> ClientTlsConfig {
    let config = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(ca.pem())).domain_name("localhost");
    match identity {
        Some((certificate, key)) => config.identity(Identity::from_pem(certificate, key)),
        None => config,
    }
}

async fn export(to: SocketAddr, tls: ClientTlsConfig) -> Outcome {
    let channel = Endpoint::from_shared(format!("https://{to}"))?.tls_config(tls)?.connect().await?;
    export_logs(&mut Grpc::new(channel), logs(1, 1)).await?;
    Ok(())
}

#[tokio::test]
async fn both_listeners_serve_tls() -> Outcome {
    let directory = tempfile::tempdir()?;
    let ca = new_ca();
    let tls = Some(write_pair(directory.path(), &leaf(&ca, &["localhost"])));
    let listeners = open_with(config::Otlp { tls, ..config() }, &[], 64 << 20, FakeIntake::new());
    export(listeners.grpc, client(&ca, None)).await?;
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(ca.pem().as_bytes())?)?;
    let provider = net::certificate::provider();
    let builder = rustls::ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let config = builder.with_root_certificates(roots).with_no_client_auth();
    let socket = dial(listeners.http).await?;
    let stream = tokio_rustls::TlsConnector::from(Arc::new(config)).connect("localhost".try_into()?, socket).await?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    let response = sender.send_request(post("/v1/logs", &[], logs(1, 1).encode_to_vec())).await?;
    assert_eq!(read(response).await?.0, StatusCode::OK);
    assert_eq!(listeners.intake.got().len(), 2);
    Ok(())
}

#[tokio::test]
async fn without_the_right_client_certificate_a_client_is_refused() -> Outcome {
    let directory = tempfile::tempdir()?;
    let ca = new_ca();
    let foreign = new_ca();
    let mut files = write_pair(directory.path(), &leaf(&ca, &["localhost"]));
    let ca_file = directory.path().join("clients.pem");
    std::fs::write(&ca_file, ca.pem())?;
    files.client_ca_file = Some(ca_file);
    let config = config::Otlp { tls: Some(files), auth: Auth::Mtls, ..config() };
    let listeners = open_with(config, &[], 64 << 20, FakeIntake::new());
    assert!(export(listeners.grpc, client(&ca, None)).await.is_err());
    assert!(export(listeners.grpc, client(&ca, Some(&leaf(&foreign, &["sender"])))).await.is_err());
    assert!(listeners.intake.got().is_empty());
    export(listeners.grpc, client(&ca, Some(&leaf(&ca, &["sender"])))).await?;
    assert_eq!(listeners.intake.got().len(), 1);
    Ok(())
}

#[tokio::test]
async fn an_open_connection_is_closed_when_its_client_is_no_longer_accepted() -> Outcome {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let directory = tempfile::tempdir()?;
    let [staying, leaving] = [new_ca(), new_ca()];
    let mut files = write_pair(directory.path(), &leaf(&staying, &["localhost"]));
    let ca_file = files.client_ca_file.insert(directory.path().join("clients.pem")).clone();
    std::fs::write(&ca_file, staying.pem() + &leaving.pem())?;
    let server = Server::load(&files, &[])?;

    let mut connections = Vec::new();
    for ca in [&staying, &leaving] {
        let (certificate, key) = leaf(ca, &["sender"]);
        let mut roots = rustls::RootCertStore::empty();
        roots.add(staying.der().clone())?;
        let builder = rustls::ClientConfig::builder_with_provider(net::certificate::provider());
        let config =
            builder.with_safe_default_protocol_versions()?.with_root_certificates(roots).with_client_auth_cert(
                vec![CertificateDer::from_pem_slice(certificate.as_bytes())?],
                PrivateKeyDer::from_pem_slice(key.as_bytes())?,
            )?;
        let (near, far) = tokio::io::duplex(64 << 10);
        let connecting = tokio_rustls::TlsConnector::from(Arc::new(config)).connect("localhost".try_into()?, near);
        let (client, mut served) = tokio::try_join!(connecting, server.accept(far))?;
        connections.push((client, tokio::spawn(async move { served.read_u8().await.ok() })));
    }

    // A renewal that lacks its key must not delay this.
    std::fs::write(&files.cert_file, leaf(&staying, &["localhost"]).0)?;
    std::fs::write(&ca_file, staying.pem())?;
    assert!(matches!(server.check(), ReloadOutcome::Kept(_)));
    let mut read = Vec::new();
    for (mut client, served) in connections {
        let _ = client.write_u8(7).await;
        read.push(served.await?);
    }
    assert_eq!(read, [Some(7), None]);
    Ok(())
}

#[tokio::test]
async fn a_renewed_pair_is_served_and_a_broken_one_is_not() -> Outcome {
    let directory = tempfile::tempdir()?;
    let old = new_ca();
    let new = new_ca();
    let files = write_pair(directory.path(), &leaf(&old, &["localhost"]));
    let server = Server::load(&files, &[net::tls::ALPN_HTTP2])?;
    let first = server.current();
    assert!(matches!(server.check(), ReloadOutcome::Unchanged));
    // In the middle of a renewal, the certificate is new and the key is still old.
    let pair = leaf(&new, &["localhost"]);
    std::fs::write(&files.cert_file, &pair.0)?;
    let kept = server.check();
    let ReloadOutcome::Kept(error @ TlsError::Pair { .. }) = kept else { return Err(format!("{kept:?}").into()) };
    assert!(error.to_string().contains("tls.key"), "{error}");
    assert!(Arc::ptr_eq(&first, &server.current()));
    std::fs::write(&files.cert_file, "no certificate")?;
    assert!(matches!(server.check(), ReloadOutcome::Kept(TlsError::Pem { .. })));
    std::fs::remove_file(&files.cert_file)?;
    assert!(matches!(server.check(), ReloadOutcome::Kept(TlsError::Read { .. })));
    assert!(Arc::ptr_eq(&first, &server.current()));
    write_pair(directory.path(), &pair);
    assert!(matches!(server.check(), ReloadOutcome::Renewed));
    assert!(!Arc::ptr_eq(&first, &server.current()));
    PrivateKeyDer::from_pem_slice(pair.1.as_bytes())?;
    Ok(())
}

#[tokio::test]
async fn a_renewed_pair_reaches_new_connections_of_a_running_listener() -> Outcome {
    let directory = tempfile::tempdir()?;
    let old = new_ca();
    let new = new_ca();
    let tls = Some(write_pair(directory.path(), &leaf(&old, &["localhost"])));
    let listeners = open_with(config::Otlp { tls, ..config() }, &[], 64 << 20, FakeIntake::new());
    export(listeners.grpc, client(&old, None)).await?;
    assert!(export(listeners.grpc, client(&new, None)).await.is_err());
    write_pair(directory.path(), &leaf(&new, &["localhost"]));
    tokio::time::pause();
    tokio::time::advance(net::tls::CHECK_EVERY + Duration::from_millis(1)).await;
    tokio::time::resume();
    tokio::task::yield_now().await;
    export(listeners.grpc, client(&new, None)).await?;
    assert!(export(listeners.grpc, client(&old, None)).await.is_err());
    Ok(())
}

#[tokio::test]
async fn a_missing_handshake_times_out() -> Outcome {
    use tokio::io::AsyncReadExt;
    let directory = tempfile::tempdir()?;
    let tls = Some(write_pair(directory.path(), &leaf(&new_ca(), &["localhost"])));
    let listeners = open_with(config::Otlp { tls, ..config() }, &[], 64 << 20, FakeIntake::new());
    let mut socket = dial(listeners.grpc).await?;
    listeners.tally.open.subscribe().wait_for(|open| *open == 1).await?;
    tokio::time::pause();
    tokio::time::advance(crate::listener::connection::HANDSHAKE + Duration::from_millis(1)).await;
    tokio::time::resume();
    assert_eq!(socket.read(&mut [0; 10]).await?, 0);
    assert_eq!(*listeners.tally.rejected_connections.lock().unwrap(), ["handshake"]);
    Ok(())
}

#[tokio::test]
async fn unsafe_configurations_do_not_bind() {
    let shared = ListenerContext::new(Budget::new(1 << 20), Arc::new(Tally::default()));
    let bind = |config: config::Otlp| bind_to(&config, &[], PodIndex::default(), FakeIntake::new(), &shared).err();
    let everywhere = Some(SocketAddr::from(([0, 0, 0, 0], 0)));
    let open = bind(config::Otlp { grpc: everywhere, ..config() });
    assert!(matches!(open, Some(BindError::Unprotected { key, .. }) if key == "receive.otlp.grpc"));
    assert!(matches!(bind(config::Otlp { auth: Auth::Mtls, ..config() }), Some(BindError::NoClientCa { .. })));
    let missing = config::ServerTls {
        cert_file: "/nonexistent/tls.crt".into(),
        key_file: "/nonexistent/tls.key".into(),
        client_ca_file: None,
    };
    let missing = bind(config::Otlp { tls: Some(missing), ..config() });
    assert!(missing.is_some_and(|error| error.to_string().contains("/nonexistent/tls.crt")));
}
