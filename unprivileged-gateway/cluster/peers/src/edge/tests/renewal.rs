//! Tests certificate renewal and the maximum connection age under load. A renewal must not disturb established
//! connections, and nothing may be lost or stored twice.

use super::*;
use crate::join::{Authority, Identity};
use config::EdgeJoin;
use std::path::Path;

/// Offers numbered frames until the guard is dropped. The task returns their number.
fn flow(edge: &Arc<Gateway>) -> (DropGuard, tokio::task::JoinHandle<u32>) {
    let is_enough = CancellationToken::new();
    let enough = is_enough.clone().drop_guard();
    let edge = edge.clone();
    let offering = tokio::spawn(async move {
        let mut n = 0;
        while !is_enough.is_cancelled() {
            n += 1;
            edge.offer(Signal::ALL[n as usize % 4], n, body(n, 3_000)).await;
            // This sleep only paces the sender.
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        n
    });
    (enough, offering)
}

/// Asserts that the core has every offered frame once and in order.
async fn assert_delivered_once(core: &Gateway, edge: &Gateway, appended: u32) {
    assert!(appended > 100, "only {appended} frames were offered");
    for (at, signal) in Signal::ALL.into_iter().enumerate() {
        eventually_async("the edge has marked everything as delivered", TIMEOUT, || {
            edge.ledger(signal).waiting.records == 0
        })
        .await;
        let items: Vec<u32> = core.frames(signal).iter().map(|frame| frame.items).collect();
        assert_eq!(items, (1..=appended).filter(|n| *n as usize % 4 == at).collect::<Vec<_>>(), "{signal}");
    }
}

fn der(path: &Path) -> Vec<u8> {
    use rustls::pki_types::{CertificateDer, pem::PemObject};
    CertificateDer::from_pem_file(path).expect("the certificate is readable").to_vec()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_renewed_certificate_applies_to_new_connections_only() {
    let scenario = TestSetup::new();
    let (core, address, _listening) = scenario.core(0);
    let edge = Arc::new(scenario.edge("edge", address));
    let threads = edge.send();
    let (enough, offering) = flow(&edge);
    eventually_async("the edge is connected", TIMEOUT, || core.telemetry.edges().peers().len() == 1).await;
    let before = core.telemetry.edges().peers();

    let old = der(&scenario.dir.path().join("tls/core.pem"));
    let new = der(&scenario.pair("core").cert);
    let visitor = scenario.pair("visitor");
    let begun = Instant::now();
    loop {
        let shown = scenario.certificate_of(&visitor, address).await;
        if shown == new {
            break;
        }
        assert!(
            shown == old && begun.elapsed() < TIMEOUT,
            "the core presents an unknown certificate, or the renewal timed out"
        );
        // This is a poll interval. Only a handshake shows which certificate the core has loaded.
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    // Records keep flowing on the connection opened under the old certificate.
    let sent = edge.ledger(Signal::Logs).sent;
    eventually_async("more records are sent", TIMEOUT, || edge.ledger(Signal::Logs).sent > sent).await;
    assert_eq!(core.telemetry.edges().peers(), before, "the connection is unchanged");

    drop(enough);
    let appended = offering.await.expect("the task finishes");
    assert_delivered_once(&core, &edge, appended).await;
    Arc::into_inner(edge).expect("the edge has no other owner").end(threads).await;
    core.end(Vec::new()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn connections_that_reach_their_age_are_renewed_without_a_gap() {
    let scenario = TestSetup::new();
    // On a busy machine, a shorter connection would end before it has carried a frame.
    let young = |edge: &mut EdgeReceiver| edge.max_connection_age = Duration::from_millis(1_500);
    let (core, address, _listening) = scenario.core_with(0, 32 << 20, young);
    let edge = Arc::new(scenario.edge("edge", address));
    let threads = edge.send();
    let (enough, offering) = flow(&edge);
    let peer = || core.telemetry.edges().peers().into_values().next();
    let mut ports = std::collections::BTreeSet::new();
    eventually_async("the edge has reconnected three times", TIMEOUT, || {
        ports.extend(peer().map(|peer| peer.address));
        ports.len() > 3
    })
    .await;
    // The edge reads its own certificate for each connection.
    scenario.authority.issue("edge", &["edge.example", "renewed.example"]).expect("the certificate is issued");
    eventually_async("the core sees the edge's new certificate", TIMEOUT, || {
        peer().is_some_and(|peer| peer.certificate == ["edge.example", "renewed.example"])
    })
    .await;

    drop(enough);
    let appended = offering.await.expect("the task finishes");
    assert_delivered_once(&core, &edge, appended).await;
    assert_eq!(edge.last_error(Signal::Logs), "", "reaching the maximum age is not an error");
    Arc::into_inner(edge).expect("the edge has no other owner").end(threads).await;
    core.end(Vec::new()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_edge_that_has_joined_renews_an_old_certificate_over_its_connection() {
    const MONTH_MS: u64 = 31 * 86_400_000;
    let scenario = TestSetup::new();
    let (core, address, _listening) = scenario.core_with(0, 32 << 20, |receiver| {
        receiver.join = Some(EdgeJoin::default());
        receiver.max_connection_age = Duration::from_millis(300);
    });
    let edge = scenario.open("edge", &format!("send: {{ edge: {{ core: {{ endpoint: '{address}' }} }} }}\n"));

    let authority = Authority::open(&EdgeJoin::default(), &core.config.storage.path).unwrap();
    let identity = Identity::new(&edge.config.storage.path, "core", None);
    let then_ms = telemetry::unix_ms() - MONTH_MS;
    let key = identity.new_key(Some(&authority.invite("north", then_ms, TIMEOUT).unwrap())).unwrap();
    let old = authority.issue("north", then_ms, &key.request.public_key, then_ms).unwrap();
    identity.save(key, &old).unwrap();
    let current = || {
        let file = std::fs::read(edge.config.storage.path.join("joined-core.json")).unwrap();
        let file: serde_json::Value = serde_json::from_slice(&file).unwrap();
        model::base64::decode(file["certificate"].as_str().unwrap()).unwrap()
    };

    let threads = edge.send();
    eventually_async("the certificate is renewed", TIMEOUT, || current() != old).await;
    let renewed = current();
    let joined = authority.joined(&renewed.clone().into(), telemetry::unix_ms()).unwrap();
    assert_eq!((&*joined.name, joined.invited_ms, joined.is_renewal_due), ("north", then_ms, false));

    let mut ports = std::collections::BTreeSet::new();
    eventually_async("the edge has reconnected twice", TIMEOUT, || {
        ports.extend(core.telemetry.edges().peers().into_values().map(|peer| peer.address));
        ports.len() > 2
    })
    .await;
    assert_eq!(current(), renewed);
    edge.end(threads).await;
}
