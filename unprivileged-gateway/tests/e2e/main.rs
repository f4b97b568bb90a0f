#![forbid(unsafe_code)]
//! End-to-end tests with the real gateway, with one file per feature.
//!
//! Tests that measure time or memory run alone, and the others concurrently. `BULKHEAD_KILLS` sets the number of
//! gateway kills, `BULKHEAD_CUTS` the interruptions between gateways, and `BULKHEAD_CHANGES` the changes of cluster
//! membership. `BULKHEAD_PYROSCOPE_BIN` names a real backend. A test that cannot run prints `SKIP name: reason`.

mod alloy_migration;
mod azure;
mod backend_faults;
mod backend_responses;
mod cluster;
mod compare;
mod crash;
mod delivery;
mod delta_metrics;
mod derived_metrics;
mod destination;
mod disk_full;
mod edge;
mod empty_profile;
mod history;
mod http_discovery;
mod kubernetes;
mod leave;
mod load_report;
mod log_files;
mod log_records;
mod loki_input;
mod membership_churn;
mod metric_curves;
mod node_logs;
mod offered_metrics;
mod one_view;
mod operations;
mod orphans;
mod otlp_series;
mod pod_metadata;
mod probe;
mod process;
mod profiles;
mod prometheus;
mod pulled_profiles;
mod queries;
mod real_backends;
mod reload;
mod remote_write_input;
mod replicas;
mod request_memory;
mod required_pods;
mod routing;
mod scrape;
mod sdk;
mod secrets;
mod self_monitoring;
mod shards;
mod shutdown_delay;
mod span_metrics;
mod startup_errors;
mod sync_before_ack;
mod syslog;
mod target_access;

use tokio::sync::{Mutex, MutexGuard, Semaphore, SemaphorePermit};

/// The number of tests that run at once. Most of them wait for events, so it is higher than the number of cores.
const CONCURRENT_TESTS: u32 = 4;

static PLACES: Semaphore = Semaphore::const_new(CONCURRENT_TESTS as usize);
/// Only one test at a time waits for all places. If each test has a thread, as in `make test`, the others that run
/// alone therefore come last, and do not interrupt the concurrent ones.
static NEXT_ALONE: Mutex<()> = Mutex::const_new(());

/// Lets a test run concurrently with other shared tests.
async fn shared() -> SemaphorePermit<'static> {
    PLACES.acquire().await.expect("the semaphore is never closed")
}

/// Lets a test that measures time or memory run alone.
async fn alone() -> (SemaphorePermit<'static>, MutexGuard<'static, ()>) {
    let turn = NEXT_ALONE.lock().await;
    (PLACES.acquire_many(CONCURRENT_TESTS).await.expect("the semaphore is never closed"), turn)
}
