//! Tests that cluster members which gossip over the admin port with HTTPS see each other join and leave.

use super::*;
use config::{FakeEnvironment, Request, load};
use loadgen::certificates::{CertificateAuthority, Pair};
use testkit::eventually_async;
use tokio_util::sync::CancellationToken;

const TIMEOUT: Duration = Duration::from_secs(20);

/// Waits until `cluster` has this many members, including itself.
async fn wait_for_members(cluster: &Cluster, members: usize) {
    // `TargetOwnership::changes` does not report that a terminating member has gone, because it owned no targets.
    eventually_async(&format!("{members} members"), TIMEOUT, || {
        let peers = cluster.peers();
        if peers.len() == members { Ok(()) } else { Err((peers, cluster.notice())) }
    })
    .await;
}

#[tokio::test]
async fn members_join_over_https_with_client_certificates() {
    let dir = tempfile::tempdir().unwrap();
    let ca = CertificateAuthority::new(&dir.path().join("tls")).unwrap();
    let key = dir.path().join("key");
    std::fs::write(&key, "a key that all of them know").unwrap();
    let mut first = None;
    let mut members = Vec::new();
    for name in ["n1", "n2"] {
        // This name is never resolved, because members connect by IP address.
        let pair: Pair = ca.issue(name, &[&format!("{name}.example")]).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let join = *first.get_or_insert(address);
        let text = format!(
            "node: {{ name: {name} }}\nstorage: {{ path: /nowhere }}\nreceive: {{ otlp: {{}} }}\nlocal_view: {{}}\n\
             http: {{ listen: '{address}', tls: {{ cert_file: '{}', key_file: '{}', client_ca_file: '{}' }} }}\n\
             cluster: {{ transport: http, join: [ '{join}' ], key_file: '{}' }}\n",
            pair.cert.display(),
            pair.key.display(),
            ca.ca().display(),
            key.display(),
        );
        let file = dir.path().join(format!("{name}.yaml"));
        std::fs::write(&file, text).unwrap();
        let request = Request { files: vec![file], ..Request::default() };
        let config = load(&request, &FakeEnvironment::default()).unwrap_or_else(|e| panic!("{e}")).config;
        let (cluster, engine) = Cluster::open(&config, address, None).unwrap();
        let tls = tls::Server::load(config.http.tls.as_ref().unwrap(), &[tls::ALPN_HTTP1]).unwrap();
        let fixture = fixture_of(cluster.clone(), listener, config.http, Arc::new(NoWalAdmin), Some(tls));
        let stopped = CancellationToken::new();
        let stop = stopped.clone().drop_guard();
        let engine = tokio::spawn(engine.unwrap().run(stopped));
        cluster.activate();
        members.push((cluster, fixture, stop, engine));
    }
    for (cluster, ..) in &members {
        wait_for_members(cluster, 2).await;
    }
    // Leave messages are packets, so this also tests the packet endpoint.
    let (_, _fixture, stop, engine) = members.pop().unwrap();
    stop.token().cancel();
    engine.await.unwrap();
    wait_for_members(&members[0].0, 1).await;
}
