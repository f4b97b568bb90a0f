//! Tests that memory stays bounded in a large cluster, and that intake does not wait for an unreachable Kubernetes API.

use e2e::gateway::{READY_MAX, Setup};
use e2e::{eventually, free_address};
use loadgen::kube::{Api, Options, generate};
use std::time::Duration;

/// The number of pods in the large cluster.
const PODS: usize = 10_000;
/// The maximum additional resident memory for all pods, in the steady state and at the peak of the first list. The
/// unoptimised build needs about 64 MiB right after the list.
const RESIDENT_MAX: u64 = 80 << 20;
const PEAK_MAX: u64 = 96 << 20;

fn setup(api: &str) -> Setup {
    Setup { extra: format!("local_view: {{}}\nkubernetes: {{ api: \"{api}\" }}\n"), ..Setup::default() }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn timed_ten_thousand_pods_need_less_than_100_mib() {
    let api = Api::start(Options::default()).await.expect("start the test server");
    for at in 0..PODS {
        api.apply(generate::pod(at)).expect("apply the Kubernetes object");
    }
    let without = setup("off");
    let with = setup(&api.url());
    let (floor, _) = without.start().data_memory();
    let gateway = with.start();
    let objects = || gateway.status()["kubernetes"]["kinds"]["pods"]["objects"].as_u64();
    tokio::task::block_in_place(|| {
        eventually("all pods are listed", Duration::from_secs(60), || objects().filter(|n| *n == PODS as u64));
    });
    let (resident, peak) = gateway.data_memory();
    let mib = |bytes: u64| bytes >> 20;
    println!("{PODS} pods: {} MiB resident, {} at the peak; {} without them", mib(resident), mib(peak), mib(floor));
    assert!(resident < floor + RESIDENT_MAX, "{} MiB over {}", mib(resident - floor), mib(floor));
    assert!(peak < floor + PEAK_MAX, "{} MiB over {} at the peak", mib(peak - floor), mib(floor));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow"]
async fn an_unreachable_api_only_delays_readiness_by_ten_seconds() {
    let listen = free_address();
    let setup = setup(&format!("http://{listen}"));
    let mut gateway = setup.spawn(&setup.command());
    tokio::task::block_in_place(|| {
        let took = gateway.wait_ready(READY_MAX + Duration::from_secs(10));
        assert!(took >= Duration::from_secs(9), "ready after {took:?}, without waiting for the pods");
    });
    assert_eq!(gateway.status()["kubernetes"]["state"], "unreachable");
    let api = Api::start(Options { listen, ..Options::default() }).await.expect("start the test server");
    api.apply(generate::pod(0)).expect("apply the Kubernetes object");
    tokio::task::block_in_place(|| {
        eventually("the gateway connects to the API", Duration::from_secs(60), || {
            gateway.status()["kubernetes"]["kinds"]["pods"]["objects"] == 1
        });
    });
    let log = std::fs::read_to_string(setup.stderr_path()).expect("read the process log");
    assert_eq!(log.matches("cannot reach").count(), 1, "the error should be logged once:\n{log}");
    assert_eq!(log.matches("is reachable again").count(), 1, "{log}");
}
