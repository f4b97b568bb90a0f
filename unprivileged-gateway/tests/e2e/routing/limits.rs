//! Tests that the limits of a backlog and of the disk count only the spans that a destination has to get.

use super::backend::Backend;
use super::release::{OTLP, SPANS, resource, trace};
use super::{TIMEOUT, request};
use crate::disk_full::SmallDisk;
use e2e::gateway::Setup;
use e2e::{eventually, now_ms, skip};
use serde_json::json;
use std::collections::BTreeSet;
use tokio::task::block_in_place;

/// Each request has this many spans of 10 kB, of which the first has failed.
const SPANS_PER_REQUEST: u32 = 50;

fn sampling(backend: &Backend, wait: &str, more: &str) -> Setup {
    let policies = "policies: [ { name: errors, status_code: { status_codes: [ ERROR ] } } ]";
    let keys = format!("{OTLP}, tail_sampling: {{ decision_wait: {wait}, {policies} }}{more}");
    Setup::default().otlp("tempo", Some(backend.address), &keys)
}

/// Returns whether the request with this number was accepted.
fn send(to: &Setup, number: u32) -> bool {
    let time = (now_ms() * 1_000_000).to_string();
    let span = |nth: u32| {
        json!({
            "traceId": trace(1 + number * SPANS_PER_REQUEST + nth), "spanId": "00000000000000aa",
            "name": format!("<<{number} {nth}>>{}", "x".repeat(10_000)),
            "status": { "code": if nth == 0 { 2 } else { 0 } }, "startTimeUnixNano": time, "endTimeUnixNano": time,
        })
    };
    let scopes = json!([{ "spans": (0..SPANS_PER_REQUEST).map(span).collect::<Vec<_>>() }]);
    let body = json!({ "resourceSpans": [{ "resource": resource("shop/web"), "scopeSpans": scopes }] });
    request(to, SPANS, ("x-scope-orgid", ""), &body).status == 200
}

#[track_caller]
fn receives_failed_spans(backend: &Backend, requests: u32) {
    let expected: BTreeSet<String> = (0..requests).map(|number| format!("{number} 0")).collect();
    let received = || backend.markers().into_iter().map(|marker| marker.text).collect::<BTreeSet<_>>();
    eventually("the failed spans arrive", 2 * TIMEOUT, || received().is_superset(&expected));
    assert_eq!(received(), expected);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn spans_that_are_sampled_out_use_up_neither_at_most_nor_the_storage() {
    for (storage_max, more) in [("256MiB", ", at_most: 4MiB"), ("32MiB", "")] {
        let backend = Backend::start();
        let setup = Setup { storage_max: storage_max.into(), ..sampling(&backend, "1s", more) };
        backend.respond("-", 503);

        block_in_place(|| {
            let gateway = setup.start();
            // That is 50 MB, and the backend is down until all of it has been accepted.
            for number in 0..100 {
                eventually("there is space for the request", TIMEOUT, || send(&setup, number));
            }
            backend.respond("-", 200);
            receives_failed_spans(&backend, 100);
            assert_eq!(gateway.destination("otlp", "tempo").dropped, 0);
        });
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_disk_that_undecided_spans_have_filled_recovers() {
    let backend = Backend::start();
    let mut setup = sampling(&backend, "10s", "");
    let disk = match SmallDisk::make(setup.scratch.path(), 64) {
        Ok(disk) => disk,
        Err(why) => return skip("a_disk_that_undecided_spans_have_filled_recovers", &why),
    };
    setup.storage = disk.at.join("wal");
    setup.storage_max = "256MiB".into();

    block_in_place(|| {
        let gateway = setup.start();
        let accepted = (0..400).take_while(|number| send(&setup, *number)).count() as u32;
        // On a slow machine, the sampler frees the space as fast as it is taken.
        receives_failed_spans(&backend, accepted);
        eventually("the gateway is ready again", TIMEOUT, || gateway.ready());
    });
}
