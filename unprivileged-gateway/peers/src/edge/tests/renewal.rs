//! Scenario: certificates are renewed and connections reach their maximum age while records flow.
//! Guarantee: a renewal disturbs no established connection, and nothing is lost or stored twice.

use super::*;
use std::path::Path;

/// Offers numbered records until the flag turns true; gives how many.
fn flow(edge: &Arc<Gateway>) -> (watch::Sender<bool>, tokio::task::JoinHandle<u32>) {
    let (enough, is_enough) = watch::channel(false);
    let edge = edge.clone();
    let offering = tokio::spawn(async move {
        let mut n = 0;
        while !*is_enough.borrow() {
            n += 1;
            edge.offer(Signal::ALL[n as usize % 4], n, body(n, 3_000)).await;
            // The pace of a sender; nothing waits for it.
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        n
    });
    (enough, offering)
}

/// All that was offered is at the core once and in order.
async fn all_is_there_once(core: &Gateway, edge: &Gateway, offered: u32) {
    assert!(offered > 100, "{offered} are no flow");
    for (at, signal) in Signal::ALL.into_iter().enumerate() {
        until("the edge has marked everything as delivered", || edge.ledger(signal).waiting.records == 0).await;
        let items: Vec<u32> = core.frames(signal).iter().map(|frame| frame.items).collect();
        assert_eq!(items, (1..=offered).filter(|n| *n as usize % 4 == at).collect::<Vec<_>>(), "{signal}");
    }
}

fn der(path: &Path) -> Vec<u8> {
    use rustls::pki_types::{CertificateDer, pem::PemObject};
    CertificateDer::from_pem_file(path).expect("a certificate").to_vec()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_renewed_certificate_applies_to_new_connections_only() {
    let scenario = TestSetup::new();
    let (core, address, _listening) = scenario.core(0);
    let edge = Arc::new(scenario.edge("edge", address));
    let threads = edge.send();
    let (enough, offering) = flow(&edge);
    until("the edge is connected", || core.telemetry.edges().peers().len() == 1).await;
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
        assert!(shown == old && begun.elapsed() < TIMEOUT, "neither the old nor the new one, or too late");
        // Between two checks.
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    // Records keep flowing on the connection opened under the old certificate.
    let sent = edge.ledger(Signal::Logs).sent;
    until("more is sent", || edge.ledger(Signal::Logs).sent > sent).await;
    assert_eq!(core.telemetry.edges().peers(), before, "the same connection, from the same port");

    let _ = enough.send(true);
    let offered = offering.await.expect("it ends well");
    all_is_there_once(&core, &edge, offered).await;
    Arc::into_inner(edge).expect("no sender offers any more").end(threads).await;
    core.end(Vec::new()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_that_reach_their_age_are_renewed_without_a_gap() {
    let scenario = TestSetup::new();
    let young = |edge: &mut EdgeReceiver| edge.max_connection_age = Duration::from_millis(300);
    let (core, address, _listening) = scenario.core_with(0, 32 << 20, young);
    let edge = Arc::new(scenario.edge("edge", address));
    let threads = edge.send();
    let (enough, offering) = flow(&edge);
    let peer = || core.telemetry.edges().peers().into_values().next();
    let mut ports = std::collections::BTreeSet::new();
    until("five connections have come and gone", || {
        ports.extend(peer().map(|peer| peer.address));
        ports.len() > 5
    })
    .await;
    // The edge reads its own certificate for each connection.
    scenario.authority.issue("edge", &["edge.example", "renewed.example"]).expect("a certificate");
    until("the core sees the edge's new certificate", || {
        peer().is_some_and(|peer| peer.certificate == ["edge.example", "renewed.example"])
    })
    .await;

    let _ = enough.send(true);
    let offered = offering.await.expect("it ends well");
    all_is_there_once(&core, &edge, offered).await;
    assert_eq!(edge.last_error(Signal::Logs), "", "growing old is no error");
    Arc::into_inner(edge).expect("no sender offers any more").end(threads).await;
    core.end(Vec::new()).await;
}
