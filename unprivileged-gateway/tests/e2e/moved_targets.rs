//! Tests that the samples of a target stay in order when it moves between members during an outage of the backend.

use crate::leave::sees_both;
use e2e::gateway::{Gateway, Setup};
use e2e::load::sink;
use e2e::{eventually, free_address, stand_in};
use loadgen::sink::fault::Fault;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(90);
const SAMPLES_OF_SCRAPE: u64 = 6;

/// Returns the address of a target, and the number of its scrapes.
fn target() -> (String, Arc<AtomicU64>) {
    let scrapes = Arc::new(AtomicU64::new(0));
    let counted = scrapes.clone();
    let address = stand_in::start(move |_| {
        counted.fetch_add(1, SeqCst);
        (200, "orders 1\n")
    });
    (format!("'{address}'"), scrapes)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_restart_during_an_outage_sends_no_sample_out_of_order() {
    let sink = sink().await;
    let (addresses, scrapes): (Vec<_>, Vec<_>) = (0..16).map(|_| target()).unzip();
    let scrape_each_again = || {
        for (count, before) in scrapes.iter().map(|count| (count, count.load(SeqCst))).collect::<Vec<_>>() {
            eventually("the target is scraped", TIMEOUT, || count.load(SeqCst) >= before + 4);
        }
    };

    let gossip = [free_address(), free_address()];
    let [one, other] = [0, 1].map(|number| Setup {
        name: format!("member-{number}"),
        send: format!("remote_write: {{ r: {{ url: 'http://{}/api/v1/write' }} }}", sink.remote_write.unwrap()),
        extra: format!(
            "cluster: {{ listen: '{}', join: [ '{}', '{}' ], hand_over_port: 0 }}\n\
             scrape: {{ static: {{ shop: {{ targets: [ {} ], interval: 1s }} }} }}\n",
            gossip[number],
            gossip[0],
            gossip[1],
            addresses.join(", ")
        ),
        ..Setup::default()
    });
    let (first, second) = (one.start(), other.start());
    eventually("both members see each other", TIMEOUT, || sees_both(&one).and(sees_both(&other)));
    scrape_each_again();

    sink.fault(Fault { status: Some(503), ..Fault::default() });
    scrape_each_again();
    assert!(first.terminate().0.success());
    scrape_each_again();
    let first = one.start();
    eventually("both members see each other", TIMEOUT, || sees_both(&one).and(sees_both(&other)));
    scrape_each_again();

    sink.fault(Fault::default());
    let ledger = |gateway: &Gateway| gateway.destination("remote_write", "r");
    for (gateway, accepted) in [&first, &second].map(|gateway| (gateway, ledger(gateway).accepted)) {
        eventually("the backlog is finished", TIMEOUT, || {
            let ledger = ledger(gateway);
            ledger.accepted - ledger.waiting >= accepted
        });
        // At the moment of a move, both members may scrape a target. Out of order, hundreds would be rejected.
        let ledger = ledger(gateway);
        assert!(ledger.quarantined <= 3 * SAMPLES_OF_SCRAPE && ledger.dropped == 0, "{ledger:?}");
    }
}
