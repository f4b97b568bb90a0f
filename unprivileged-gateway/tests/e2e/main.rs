#![forbid(unsafe_code)]
//! End-to-end tests with the real gateway, with one file per feature.
//!
//! A scenario whose name begins with `timed_` measures time or memory, and `make test-all` also runs it alone.
//! `BULKHEAD_KILLS` sets the number of gateway kills, `BULKHEAD_CUTS` the interruptions between gateways, and
//! `BULKHEAD_CHANGES` the changes of cluster membership. `BULKHEAD_PYROSCOPE_BIN` names a real backend. A test that
//! cannot run prints `SKIP name: reason`.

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
mod disk_faults;
mod disk_full;
mod edge;
mod edge_joining;
mod edge_labels;
mod edge_links;
mod empty_profile;
mod first_lists;
mod fleet_key;
mod four_signals;
mod history;
mod http_discovery;
mod key_rotation;
mod kubernetes;
mod leave;
mod load_report;
mod log_files;
mod log_records;
mod loki_input;
mod membership_churn;
mod metric_curves;
mod moved_targets;
mod node_logs;
mod offered_metrics;
mod one_view;
mod operations;
mod orphans;
mod otlp_series;
mod pod_metadata;
mod probe;
mod problems;
mod process;
mod profiles;
mod prometheus;
mod pulled_profiles;
mod queries;
mod real_backends;
mod relabelled_containers;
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
mod why;
