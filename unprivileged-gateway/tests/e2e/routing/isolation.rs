//! Tests that one tenant, one destination or one file stops no other, and that delivery stays within the memory budget.

use super::backend::Backend;
use super::{PUSH, TENANT, TIMEOUT, attributes, delta, finished, logs, post, request, setup};
use e2e::gateway::Setup;
use e2e::{eventually, free_address, http, now_ms};
use serde_json::{Value, json};
use std::fs;
use std::hash::{BuildHasher, RandomState};
use tokio::task::block_in_place;

const MIB: u64 = 1 << 20;
const SMALL_BUDGET: &str = "memory: { budget: 8MiB }\n";

/// Returns a request with about 200 kB of lines that cannot be compressed.
fn large_request() -> Value {
    let word = |number: u32| format!("{:016x}", RandomState::new().hash_one(number));
    let lines: Vec<String> = (0..200).map(|_| (0..64).map(word).collect()).collect();
    logs(&lines.iter().map(|line| ("", line.as_str())).collect::<Vec<_>>())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_tenant_that_has_used_up_its_share_of_the_disk_is_refused_alone() {
    let backend = Backend::start();
    backend.respond("red", 429);
    let tenant = "tenant: { from: [ sender_tenant ], default: rest, patience: 2s }";
    let setup = Setup { storage_max: "16MiB".into(), ..setup(&backend, tenant) };
    block_in_place(|| {
        let _gateway = setup.start();
        let mut lines = 0;
        let refusal = eventually("the tenant is refused", 2 * TIMEOUT, || {
            let response = request(&setup, "/v1/logs", ("x-scope-orgid", "red"), &large_request());
            post(&setup, "/v1/logs", "blue", &logs(&[("", "<<line>>")]));
            lines += 1;
            eventually("the other tenant's line arrives", TIMEOUT, || backend.count() == lines);
            (response.status == 429).then(|| response.text())
        });
        assert!(refusal.contains("the tenant red has used up its share"), "{refusal}");
        backend.respond("red", 200);
        let is_accepted = || request(&setup, "/v1/logs", ("x-scope-orgid", "red"), &logs(&[("", "a")])).status == 200;
        eventually("the tenant is accepted again", TIMEOUT, is_accepted);
    });
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn the_tenants_of_one_request_do_not_multiply_its_labels() {
    let backend = Backend::start();
    let setup = Setup { extra: SMALL_BUDGET.into(), ..setup(&backend, "tenant: { from: [ team ], default: rest }") };
    let record = |team: String| json!({ "body": { "stringValue": "a" }, "attributes": attributes(&[("team", &team)]) });
    let resource = json!({ "attributes": attributes(&[("note", &"x".repeat(50_000))]) });
    block_in_place(|| {
        let gateway = setup.start();
        let (idle, _) = gateway.data_memory();
        for prefix in ["no tenant ", "tenant"] {
            let records: Vec<Value> = (0..1_500).map(|number| record(format!("{prefix}{number}"))).collect();
            let body = json!({ "resourceLogs": [{ "resource": resource, "scopeLogs": [{ "logRecords": records }] }] });
            post(&setup, "/v1/logs", "", &body);
        }
        assert_eq!(finished(&gateway, "loki", "logs", 3_000).sent, 1_500);
        let (_, peak) = gateway.data_memory();
        assert!(peak < idle + 32 * MIB, "a copy for each tenant takes 75 MB: {idle} bytes when idle, {peak} at most");
    });
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn destinations_that_are_down_hold_only_their_share_of_the_budget() {
    let nobody = Some(free_address());
    let mut setup = Setup { extra: SMALL_BUDGET.into(), ..setup(&Backend::start(), "") };
    setup = setup.loki("a", nobody, TENANT).loki("b", nobody, TENANT).loki("c", nobody, "");
    block_in_place(|| {
        let gateway = setup.start();
        let body = large_request();
        for number in 0..160 {
            post(&setup, "/v1/logs", &format!("tenant{}", number % 16), &body);
        }
        finished(&gateway, "loki", "logs", 32_000);
        let held = setup.metric("bulkhead_memory_bytes", "delivery").expect("the share should be shown");
        assert!(held > 0.0 && held < (8 * MIB) as f64, "{held}");
    });
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn many_tenants_with_metric_metadata_share_a_few_connections() {
    let backend = Backend::start();
    let send = format!("remote_write: {{ a: {{ url: 'http://{}/write', {TENANT} }} }}", backend.address);
    let setup = Setup { send, ..setup(&backend, "") };
    block_in_place(|| {
        let _gateway = setup.start();
        for number in 0..150 {
            post(&setup, "/v1/metrics", &format!("tenant{number}"), &delta("<<point>>", 1, now_ms(), 1));
        }
        let described = || setup.metric("prometheus_remote_storage_metadata_total", "").unwrap_or_default();
        eventually("every tenant has got its metadata", TIMEOUT, || described() >= 150.0);
        assert!(backend.connections() < 60, "{} connections", backend.connections());
    });
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn a_secret_file_that_hangs_blocks_neither_delivery_nor_a_reload_nor_a_stop() {
    let backend = Backend::start();
    let mut setup = setup(&backend, "");
    let [token, kept] = ["token", "kept"].map(|name| setup.scratch.path().join(name));
    fs::write(&token, "a-token").expect("write the file");
    setup.loki[0].2 = format!("bearer_file: {}", token.display());
    // Opening a FIFO without a writer hangs, like a read from a network share that is away.
    let hang = || {
        fs::rename(&token, &kept).expect("rename the file");
        nix::unistd::mkfifo(&token, nix::sys::stat::Mode::S_IRWXU).expect("make a FIFO");
    };
    block_in_place(|| {
        let gateway = setup.start();
        hang();
        post(&setup, "/v1/logs", "", &logs(&[("", "<<line>>")]));
        let has_error = || gateway.destination("loki", "logs").last_error.contains("token");
        eventually("the destination names the file", TIMEOUT, has_error);
        fs::rename(&kept, &token).expect("rename the file");
        eventually("the line arrives", TIMEOUT, || backend.received(PUSH) == ["- line"]);
        hang();
        post(&setup, "/v1/logs", "", &logs(&[("", "<<line>>")]));
        setup.loki[0].2 += ", timeout: 3s";
        setup.write();
        let response = http::request(setup.http, "POST", "/-/reload", &[], &[]).expect("the reload should end");
        assert!(response.text().contains("changed: send.loki.logs"), "{}", response.text());
        assert!(gateway.terminate().0.success());
    });
}
