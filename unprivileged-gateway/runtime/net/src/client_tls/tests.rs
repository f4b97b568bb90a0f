use super::*;
use crate::certificate::testing::{Issued, KeyAlgorithm, Request};
use config::ServerTls;
use openssl::hash::MessageDigest;
use openssl::ssl::{NameType, SslContextBuilder, SslMethod, SslVersion};
use std::path::Path;
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

fn trusting(ca: &Issued) -> TlsSettings {
    TlsSettings { ca: ca.certificate_pem(), ..TlsSettings::default() }
}

fn insecure() -> TlsSettings {
    TlsSettings { insecure: true, ..TlsSettings::default() }
}

fn serving(own: &Issued) -> SslContextBuilder {
    let mut context = SslContext::builder(SslMethod::tls_server()).unwrap();
    context.set_cipher_list("ALL:!aNULL:@SECLEVEL=0").unwrap();
    context.set_certificate(&own.certificate).unwrap();
    context.set_private_key(&own.key).unwrap();
    context
}

/// The client's properties that the server saw in the handshake.
#[derive(Debug, PartialEq)]
struct Seen {
    name: Option<String>,
    has_certificate: bool,
}

/// Reads a greeting from a server that closes without `close_notify`.
async fn exchange(client: &TlsClient, host: &str, server: SslContextBuilder) -> (Result<(), String>, Seen) {
    let (near, far) = duplex(1 << 16);
    let serve = async {
        let mut stream = TlsStream::new(Ssl::new(&server.build()).unwrap(), far).unwrap();
        if Pin::new(&mut stream).accept().await.is_ok() {
            let _ = stream.write_all(b"hello").await;
        }
        let session = stream.ssl();
        let name = session.servername(NameType::HOST_NAME).map(str::to_owned);
        Seen { name, has_certificate: session.peer_certificate().is_some() }
    };
    let read = async {
        let mut stream = client.connect(near, host, Alpn::Http1).await.map_err(|error| error.text)?;
        let mut greeting = String::new();
        stream.read_to_string(&mut greeting).await.map_err(|error| explain(&error).unwrap_or(error.to_string()))?;
        assert_eq!(greeting, "hello");
        Ok(())
    };
    tokio::join!(read, serve)
}

async fn connect(settings: TlsSettings, server: SslContextBuilder) -> Result<(), String> {
    exchange(&TlsClient::new(settings).unwrap(), "backend.example", server).await.0
}

#[tokio::test]
async fn certificates_that_go_accepts_are_accepted() {
    let server = Request::server;
    let ca = Request::ca("ca").self_signed();
    let p521_ca = Request { key: KeyAlgorithm::P521, ..Request::ca("ca") }.self_signed();
    let namesake = Request::ca("backend").self_signed();
    let middle = Request { key: KeyAlgorithm::P521, ..Request::ca("middle") }.signed_by(&ca);
    let own = Request { is_ca: true, ..server() }.self_signed();
    let ordinary = server().signed_by(&ca);
    let cases = [
        ("usual", trusting(&ca), ordinary.clone()),
        ("self-signed", trusting(&own), own),
        ("pinned leaf", trusting(&ordinary), ordinary),
        ("intermediate CA alone", trusting(&middle), server().signed_by(&middle)),
        ("CA with the server's subject", trusting(&namesake), server().signed_by(&namesake)),
        ("P-521 server", trusting(&ca), Request { key: KeyAlgorithm::P521, ..server() }.signed_by(&ca)),
        ("P-521 CA", trusting(&p521_ca), server().signed_by(&p521_ca)),
        ("SHA-512", trusting(&ca), Request { hash: MessageDigest::sha512(), ..server() }.signed_by(&ca)),
        ("RSA 1024", trusting(&ca), Request { key: KeyAlgorithm::Rsa(1024), ..server() }.signed_by(&ca)),
        ("short wildcard", trusting(&ca), Request { names: &["*.example"], ..server() }.signed_by(&ca)),
        ("version 1", insecure(), Request { names: &[], ..server() }.signed_by(&ca)),
        ("expired", insecure(), Request { days: (-9, -1), ..server() }.self_signed()),
    ];
    for (case, settings, certificate) in cases {
        for version in [SslVersion::TLS1_2, SslVersion::TLS1_3] {
            let mut server = serving(&certificate);
            server.set_max_proto_version(Some(version)).unwrap();
            assert_eq!(connect(settings.clone(), server).await, Ok(()), "{case}, {version:?}");
        }
    }
}

#[tokio::test]
async fn a_rejected_certificate_is_named_with_the_reason_and_the_remedy() {
    let server = Request::server;
    let ca = Request::ca("Our CA").self_signed();
    let other = Request::ca("Other\x1b CA").self_signed();
    let impostor = Request::ca("Our CA").self_signed();
    let namesake = Request::ca("backend").self_signed();
    let expired = Request { days: (-9, -1), is_ca: true, ..server() }.self_signed();
    let elsewhere = Request { names: &["a.example", "10.0.0.1"], is_ca: true, ..server() }.self_signed();
    let named = |names| Request { names, ..server() };
    let cases = [
        (&ca, server().signed_by(&other), "is signed by the CA \"Other  CA\", which is not in the configured CAs"),
        (&ca, server().signed_by(&impostor), "was not signed by the CA \"Our CA\""),
        (&ca, server().self_signed(), "is self-signed and is not in"),
        (&ca, Request { days: (1, 2), ..server() }.signed_by(&ca), "is not valid before"),
        (&ca, Request { hash: MessageDigest::sha1(), ..server() }.signed_by(&ca), "is signed with SHA-1"),
        (&ca, Request { is_for_clients_only: true, ..server() }.signed_by(&ca), "is not meant for this use"),
        (&ca, named(&[]).signed_by(&ca), "has no subject alternative name"),
        (&ca, named(&["*.backend.example"]).signed_by(&ca), "is valid for *.backend.example, and not"),
        (&namesake, named(&["a.example"]).signed_by(&namesake), "is valid for a.example, and not"),
        (&expired, expired.clone(), "expired on"),
        (&elsewhere, elsewhere.clone(), "is valid for a.example, 10.0.0.1, and not for backend.example; set `tls."),
    ];
    for (trusted, certificate, reason) in cases {
        let why = connect(trusting(trusted), serving(&certificate)).await.expect_err(reason);
        assert!(why.starts_with(&format!("the server's certificate \"backend\" {reason}")), "{why}");
    }
}

#[tokio::test]
async fn a_leaf_cannot_act_as_a_ca() {
    let ca = Request::ca("ca").self_signed();
    let leaf = Request { subject: "leaf", ..Request::server() }.signed_by(&ca);
    let mut server = serving(&Request::server().signed_by(&leaf));
    server.add_extra_chain_cert(leaf.certificate).unwrap();
    let why = connect(trusting(&ca), server).await.unwrap_err();
    assert!(why.contains("has a CA \"leaf\" that is not a CA"), "{why}");
}

#[tokio::test]
async fn the_server_name_is_sent_and_expected_and_an_address_is_not_sent() {
    let own = Request::server().self_signed();
    for (server_name, host, sent) in [
        (Some("backend.example"), "10.0.0.1", Some("backend.example")),
        (None, "backend.example.", Some("backend.example")),
        (None, "127.0.0.1", None),
    ] {
        let client = TlsClient::new(TlsSettings { server_name: server_name.map(Into::into), ..trusting(&own) });
        let (result, seen) = exchange(&client.unwrap(), host, serving(&own)).await;
        assert_eq!((result, seen.name.as_deref()), (Ok(()), sent), "{host}");
    }
}

#[tokio::test]
async fn a_client_certificate_is_shown_only_to_a_trusted_server_and_a_missing_one_is_explained() {
    let own = Request::server().self_signed();
    let stranger = Request::server().self_signed();
    let version_1 = Request { names: &[], ..Request::server() }.self_signed();
    let demanding = |own| {
        let mut server = serving(own);
        server.set_verify_callback(SslVerifyMode::PEER | SslVerifyMode::FAIL_IF_NO_PEER_CERT, |_, _| true);
        server
    };
    let settings = TlsSettings { cert: version_1.certificate_pem(), key: version_1.key_pem(), ..trusting(&own) };
    let client = TlsClient::new(settings).unwrap();
    for (server, is_trusted) in [(&own, true), (&stranger, false)] {
        let (result, seen) = exchange(&client, "backend.example", demanding(server)).await;
        assert_eq!((result.is_ok(), seen.has_certificate), (is_trusted, is_trusted));
    }
    let why = connect(trusting(&own), demanding(&own)).await.unwrap_err();
    assert!(why.starts_with("the server requires a client certificate"), "{why}");
}

#[tokio::test]
async fn cbc_suites_work_and_older_servers_need_min_version() {
    let own = Request { key: KeyAlgorithm::Rsa(2048), ..Request::server() }.self_signed();
    for (version, suite, is_default) in [
        (SslVersion::TLS1_2, "ECDHE-RSA-AES128-SHA", true),
        (SslVersion::TLS1_2, "AES128-GCM-SHA256", false),
        (SslVersion::TLS1, "ECDHE-RSA-AES128-SHA", false),
    ] {
        let server = || {
            let mut server = serving(&own);
            server.set_min_proto_version(Some(version)).unwrap();
            server.set_max_proto_version(Some(version)).unwrap();
            server.set_cipher_list(&format!("{suite}:@SECLEVEL=0")).unwrap();
            server
        };
        match connect(trusting(&own), server()).await {
            Ok(()) => assert!(is_default, "{suite}"),
            Err(why) => assert!(!is_default && why.contains("`tls.min_version: TLS10`"), "{suite}: {why}"),
        }
        let legacy = TlsSettings { min_version: Some("TLS10".into()), ..trusting(&own) };
        assert_eq!(connect(legacy, server()).await, Ok(()), "{suite}");
    }
}

#[tokio::test]
async fn a_port_without_tls_is_explained() {
    for (response, reason) in
        [("HTTP/1.1 400 Bad Request\r\n\r\n", "does not speak TLS"), ("", "closed the connection")]
    {
        let (near, mut far) = duplex(1 << 16);
        far.write_all(response.as_bytes()).await.unwrap();
        far.shutdown().await.unwrap();
        let error = TlsClient::new(insecure()).unwrap().connect(near, "a", Alpn::Http1).await.unwrap_err();
        assert!(error.text.contains(reason) && error.kind != HandshakeFailure::Certificate, "{error}");
    }
}

fn write(dir: &Path, name: &str, text: &str) -> std::path::PathBuf {
    // A new file has a new inode, which shows the change on file systems with coarse times.
    std::fs::write(dir.join("new"), text).unwrap();
    std::fs::rename(dir.join("new"), dir.join(name)).unwrap();
    dir.join(name)
}

#[tokio::test(start_paused = true)]
async fn changed_files_are_used_if_they_are_valid() {
    let dir = tempfile::tempdir().unwrap();
    let old = Request::server().self_signed();
    let new = Request::server().self_signed();
    let ca = Some(Pem::File(write(dir.path(), "ca", &old.certificate_text())));
    let client = TlsClient::new(TlsSettings { ca, ..TlsSettings::default() }).unwrap();
    for (text, generation, trusted, untrusted) in
        [("half".into(), 0, &old, &new), (new.certificate_text(), 1, &new, &old)]
    {
        write(dir.path(), "ca", &text);
        tokio::time::advance(CHECK_EVERY).await;
        assert_eq!(client.generation(), generation);
        assert!(exchange(&client, "127.0.0.1", serving(trusted)).await.0.is_ok());
        assert!(exchange(&client, "127.0.0.1", serving(untrusted)).await.0.is_err());
    }
}

#[test]
fn settings_that_cannot_be_used_are_named() {
    let dir = tempfile::tempdir().unwrap();
    let own = Request::server().self_signed();
    let other = Request::server().self_signed();
    let file = |name, text| Some(Pem::File(write(dir.path(), name, text)));
    let good = TlsSettings { cert: own.certificate_pem(), key: own.key_pem(), ..trusting(&own) };
    let encrypted = "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n";
    let missing = Some(Pem::File(dir.path().join("missing.pem")));
    for (settings, start, part) in [
        (TlsSettings { ca: missing, ..good.clone() }, "tls.ca_file: cannot read", "missing.pem"),
        (TlsSettings { cert: file("empty", ""), ..good.clone() }, "tls.cert_file: ", "empty contains no certificate"),
        (TlsSettings { key: file("key", encrypted), ..good.clone() }, "tls.key_file: ", "the key is encrypted"),
        (TlsSettings { key: other.key_pem(), ..good.clone() }, "tls: the client certificate", "does not match"),
        (TlsSettings { min_version: Some("1.2".into()), ..good.clone() }, "tls: ", "not a TLS version"),
        (TlsSettings { max_version: Some("TLS11".into()), ..good }, "tls: ", "is above max_version"),
    ] {
        let why = TlsClient::new(settings).err().expect(start).to_string();
        assert!(why.starts_with(start) && why.contains(part), "{why}");
    }
}

/// Returns whether a listener with these certificates accepts the client of QUIC connections, and that of TCP ones.
async fn listener_accepts(own: &Issued, client: &Issued, client_ca: &Issued) -> [bool; 2] {
    let dir = tempfile::tempdir().unwrap();
    let files = ServerTls {
        cert_file: write(dir.path(), "cert", &own.certificate_text()),
        key_file: write(dir.path(), "key", &own.key_text()),
        client_ca_file: Some(write(dir.path(), "ca", &client_ca.certificate_text())),
    };
    let listener = crate::tls::Server::load(&files, &[b"h2"]).unwrap();
    let settings = TlsSettings { cert: client.certificate_pem(), key: client.key_pem(), ..trusting(own) };
    let rustls = tokio_rustls::TlsConnector::from(Arc::new(quic_config(&settings, b"h2").unwrap()));
    let (near, far) = duplex(1 << 16);
    let first = tokio::join!(rustls.connect("backend.example".try_into().unwrap(), near), listener.accept(far));
    let openssl = TlsClient::new(TlsSettings { max_version: Some("TLS12".into()), ..settings }).unwrap();
    let (near, far) = duplex(1 << 16);
    let second = tokio::join!(openssl.connect(near, "backend.example", Alpn::Http2), listener.accept(far));
    [first.0.is_ok() && first.1.is_ok(), second.0.is_ok() && second.1.is_ok()]
}

#[tokio::test]
async fn listeners_and_quic_follow_the_same_rules() {
    let server = Request::server;
    let ca = Request::ca("ca").self_signed();
    let own = Request { is_ca: true, ..server() }.self_signed();
    let p521 = Request { key: KeyAlgorithm::P521, ..server() }.signed_by(&ca);
    let version_1 = Request { names: &[], key: KeyAlgorithm::Rsa(2048), ..server() }.signed_by(&ca);
    let expired = Request { names: &[], days: (-9, -1), ..server() }.signed_by(&ca);
    assert_eq!(listener_accepts(&own, &own, &own).await, [true; 2], "self-signed");
    assert_eq!(listener_accepts(&p521, &p521, &ca).await, [true; 2], "P-521");
    assert_eq!(listener_accepts(&own, &version_1, &ca).await, [true; 2], "version 1");
    assert_eq!(listener_accepts(&own, &expired, &ca).await, [false; 2], "expired");
    assert_eq!(listener_accepts(&own, &own, &ca).await, [false; 2], "another CA");
    let elsewhere = Request { names: &["a.example"], ..server() }.self_signed();
    assert_eq!(listener_accepts(&elsewhere, &own, &own).await, [false; 2], "another name");
}
