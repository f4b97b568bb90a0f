//! Tests the partial success of OTLP, with and without a count, as the versions of Mimir send it.

use super::*;
use crate::problems::wait_for_problem;
use e2e::stand_in;

const SERIES_LIMIT: &str = "per-user series limit of 150000 exceeded (err-mimir-max-series-per-user)";

/// Starts a gateway whose backend responds to every request with this partial success.
fn before_backend(rejected: u64, text: &str) -> (Setup, Gateway) {
    let body = serde_json::json!({ "partialSuccess": { "rejectedLogRecords": rejected, "errorMessage": text } });
    let body: &str = body.to_string().leak();
    let backend = stand_in::start(move |_| (200, body));
    let setup = Setup { storage_max: "32MiB".into(), ..Setup::default() };
    let setup = setup.otlp("o", Some(backend), "protocol: http, compression: none, signals: [ logs ]");
    let gateway = setup.start();
    (setup, gateway)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_known_error_without_a_count_is_not_counted_as_sent() {
    let (setup, gateway) = before_backend(0, SERIES_LIMIT);
    accepted(&setup, "logs", &request("shop", &lines(STEADY, 10, 0)));
    let problem = wait_for_problem(&setup, "records_quarantined", "otlp/o");
    assert!(problem.to_string().contains("max_global_series_per_user"), "{problem:#}");
    idle(&gateway, "otlp", "o");
    let ledger = gateway.destination("otlp", "o");
    assert_eq!((ledger.sent, ledger.quarantined), (0, 10));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unknown_text_without_a_count_is_a_warning() {
    let (setup, gateway) = before_backend(0, "this endpoint is deprecated");
    accepted(&setup, "logs", &request("shop", &lines(STEADY, 10, 0)));
    let problem = wait_for_problem(&setup, "destination_warns", "otlp/o");
    assert!(problem.to_string().contains("this endpoint is deprecated"), "{problem:#}");
    idle(&gateway, "otlp", "o");
    assert_eq!(gateway.destination("otlp", "o").sent, 10);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copies_of_what_the_backend_has_take_a_hundredth_of_the_storage() {
    let (setup, gateway) = before_backend(1, SERIES_LIMIT);
    for round in 1..=10 {
        accepted(&setup, "logs", &request("shop", &lines(STEADY, 500, 400)));
        eventually("the request is finished", PROMPT, || gateway.destination("otlp", "o").sent == round * 499);
    }
    idle(&gateway, "otlp", "o");
    let ledger = gateway.destination("otlp", "o");
    assert!(ledger.quarantined + ledger.dropped == 10 && (1..=3).contains(&ledger.quarantined), "{ledger:?}");
    wait_for_problem(&setup, "records_dropped", "otlp/o");
}
