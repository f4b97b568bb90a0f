//! Exports the gateway's counters under the names that Alloy's dashboards and alerts use.
//!
//! If Alloy counts something that cannot happen here, such as a full queue, the series exists and stays at zero. Queue
//! size and capacity are both given in bytes of the WAL, so their ratio is correct.

use crate::destination::Destination;
use crate::exposition::{Family, Labels};
use crate::labels::{component, with};
use crate::memory::memory_bytes;
use crate::source::Source;
use crate::{Arc, DestinationStatus, LedgerSnapshot, StatusSnapshot, Telemetry, remote_storage_families};
use model::destination::ExportProtocol;
use model::drop_rule::DropRule;
use model::signal::Signal;

const RECEIVER_ID: &str = "otelcol.receiver.otlp.default";
const BATCH_ID: &str = "otelcol.processor.batch.default";

/// Alloy's reasons for a dropped entry. Each series is initialised to zero.
const LOKI_REASONS: [&str; 5] = ["ingester_error", "rate_limited", "stream_limited", "line_too_long", "queue_is_full"];

pub(super) fn parity(telemetry: &Telemetry, snapshot: &StatusSnapshot) -> Vec<Family> {
    let destinations: Vec<Arc<Destination>> = telemetry.0.destinations.lock().clone();
    let mut families = controller(telemetry, snapshot);
    families.extend(process(telemetry));
    families.extend(receivers(telemetry));
    families.extend(calls(telemetry));
    families.extend(exporters(snapshot));
    families.extend(processors(telemetry));
    families.extend(request_sizes(&destinations));
    families.extend(client_calls(&destinations));
    families.extend(loki_totals(snapshot));
    families.extend(pyroscope_totals(snapshot));
    families.extend(loki_requests(&destinations));
    families.extend(remote_storage_families::families(&destinations, snapshot, &telemetry.metrics_log()));
    families.extend(crate::kubernetes::families(snapshot));
    families.extend(crate::cluster::families(snapshot.cluster.as_ref(), telemetry.scrapes().shared()));
    families
}

fn controller(telemetry: &Telemetry, snapshot: &StatusSnapshot) -> Vec<Family> {
    let config = telemetry.0.config.lock().clone();
    let served: Vec<_> = snapshot.logs.iter().filter(|log| log.served).collect();
    let closed = served.iter().filter(|log| log.closed.is_some()).count();
    // The two OTLP receivers, each WAL and each destination count as components.
    let components = 2 + served.len() + snapshot.destinations.iter().filter(|d| d.configured).count();
    let mut running = Family::gauge(
        "alloy_component_controller_running_components",
        "Number of receivers, WALs and destinations, by health. Closed WALs and failed components are unhealthy.",
    );
    let unhealthy = closed + telemetry.components().all().iter().filter(|it| it.problem.is_some()).count();
    let counts =
        [("healthy", components.saturating_sub(unhealthy)), ("unhealthy", unhealthy), ("unknown", 0), ("exited", 0)];
    for (health, count) in counts {
        let labels = [("controller_id", ""), ("controller_path", "/"), ("health_type", health)];
        running.count(with(Vec::new(), &labels), count as u64);
    }
    // One of Alloy's alerts computes its rate, so the metric must exist.
    let mut slow = Family::gauge(
        "alloy_component_evaluation_slow_seconds",
        "Always 0, because the gateway does not evaluate components at run time.",
    );
    slow.count(component("bulkhead"), 0);
    let mut build =
        Family::gauge("alloy_build_info", "Build information of the running gateway. The value is always 1.");
    let labels = [
        ("branch", ""),
        ("goarch", std::env::consts::ARCH),
        ("goos", std::env::consts::OS),
        ("goversion", ""),
        ("revision", ""),
        ("tags", "bulkhead"),
        ("version", env!("CARGO_PKG_VERSION")),
    ];
    build.count(with(Vec::new(), &labels), 1);
    let cluster = snapshot.cluster.as_ref().map(|member| member.name.as_str()).unwrap_or_default();
    let mut hash = Family::gauge("alloy_config_hash", "Hash of the active configuration files. The value is always 1.");
    hash.count(with(Vec::new(), &[("cluster_name", cluster), ("sha256", &config.sha256)]), 1);
    let mut ok =
        Family::gauge("alloy_config_last_load_successful", "1 if the last configuration load succeeded, otherwise 0.");
    ok.count(Vec::new(), config.ok.into());
    let mut ok_at = Family::gauge(
        "alloy_config_last_load_success_timestamp_seconds",
        "Unix time of the last successful configuration load.",
    );
    ok_at.real(Vec::new(), config.ok_at_s);
    let mut failures = Family::counter("alloy_config_load_failures", "Configuration loads that failed.");
    failures.count(Vec::new(), config.failures);
    vec![running, slow, build, hash, ok, ok_at, failures]
}

fn process(telemetry: &Telemetry) -> Vec<Family> {
    let mut start =
        Family::gauge("alloy_resources_process_start_time_seconds", "Start time of the process in Unix seconds.");
    start.real(Vec::new(), telemetry.started_ms() as f64 / 1000.0);
    let mut cpu = Family::counter("alloy_resources_process_cpu_seconds", "User and system CPU time of the process.");
    cpu.real(Vec::new(), cpu_seconds());
    let (resident_bytes, virtual_bytes) = memory_bytes();
    let mut resident =
        Family::gauge("alloy_resources_process_resident_memory_bytes", "Resident memory of the process.");
    resident.count(Vec::new(), resident_bytes);
    let mut all = Family::gauge("alloy_resources_process_virtual_memory_bytes", "Virtual memory of the process.");
    all.count(Vec::new(), virtual_bytes);
    vec![start, cpu, resident, all]
}

fn cpu_seconds() -> f64 {
    let Ok(usage) = nix::sys::resource::getrusage(nix::sys::resource::UsageWho::RUSAGE_SELF) else { return 0.0 };
    let seconds = |time: nix::sys::time::TimeVal| time.tv_sec() as f64 + time.tv_usec() as f64 / 1e6;
    seconds(usage.user_time()) + seconds(usage.system_time())
}

/// The OpenTelemetry Collector's metric names for one signal. It has none for profiles.
struct SignalNames {
    signal: Signal,
    data_type: &'static str,
    accepted: &'static str,
    refused: &'static str,
    failed: &'static str,
    sent: &'static str,
    send_failed: &'static str,
    enqueue_failed: &'static str,
}

const SIGNAL_NAMES: [SignalNames; 3] = [
    SignalNames {
        signal: Signal::Logs,
        data_type: "logs",
        accepted: "otelcol_receiver_accepted_log_records",
        refused: "otelcol_receiver_refused_log_records",
        failed: "otelcol_receiver_failed_log_records",
        sent: "otelcol_exporter_sent_log_records",
        send_failed: "otelcol_exporter_send_failed_log_records",
        enqueue_failed: "otelcol_exporter_enqueue_failed_log_records",
    },
    SignalNames {
        signal: Signal::Traces,
        data_type: "traces",
        accepted: "otelcol_receiver_accepted_spans",
        refused: "otelcol_receiver_refused_spans",
        failed: "otelcol_receiver_failed_spans",
        sent: "otelcol_exporter_sent_spans",
        send_failed: "otelcol_exporter_send_failed_spans",
        enqueue_failed: "otelcol_exporter_enqueue_failed_spans",
    },
    SignalNames {
        signal: Signal::Metrics,
        data_type: "metrics",
        accepted: "otelcol_receiver_accepted_metric_points",
        refused: "otelcol_receiver_refused_metric_points",
        failed: "otelcol_receiver_failed_metric_points",
        sent: "otelcol_exporter_sent_metric_points",
        send_failed: "otelcol_exporter_send_failed_metric_points",
        enqueue_failed: "otelcol_exporter_enqueue_failed_metric_points",
    },
];

/// Returns Alloy's `transport` label, or `None` for a source that is not an OTLP receiver.
fn transport(source: Source) -> Option<&'static str> {
    match source {
        Source::OtlpGrpc => Some("grpc"),
        Source::OtlpHttp => Some("http"),
        _ => None,
    }
}

fn receivers(telemetry: &Telemetry) -> Vec<Family> {
    let totals = telemetry.sources();
    let mut families = Vec::new();
    for names in &SIGNAL_NAMES {
        let mut accepted = Family::counter(names.accepted, "Records accepted by the OTLP receiver.");
        let mut refused = Family::counter(names.refused, "Records refused by the OTLP receiver.");
        let mut failed = Family::counter(names.failed, "Always 0, because internal failures are counted as refused.");
        for row in totals.iter().filter(|row| row.signal == names.signal) {
            let Some(transport) = transport(row.source) else { continue };
            let receiver = format!("otlp/{RECEIVER_ID}");
            let labels = || with(component(RECEIVER_ID), &[("receiver", &receiver), ("transport", transport)]);
            accepted.count(labels(), row.accepted);
            refused.count(labels(), row.refused);
            failed.count(labels(), 0);
        }
        families.extend([accepted, refused, failed]);
    }
    families
}

fn calls(telemetry: &Telemetry) -> Vec<Family> {
    let mut rpc = Family::histogram("rpc_server_duration_milliseconds", "Duration of incoming OTLP/gRPC requests.");
    let mut http = Family::histogram("http_server_duration_milliseconds", "Duration of incoming OTLP/HTTP requests.");
    for ((source, signal, status), histogram) in telemetry.0.calls.lock().iter() {
        let (family, labels) = match source {
            Source::OtlpGrpc => (&mut rpc, grpc_labels(*signal, &status.to_string())),
            Source::OtlpHttp => (&mut http, http_labels(*signal, &status.to_string())),
            _ => continue,
        };
        family.observe([component(RECEIVER_ID), labels].concat(), histogram.clone());
    }
    vec![rpc, http]
}

fn client_calls(destinations: &[Arc<Destination>]) -> Vec<Family> {
    let mut rpc = Family::histogram("rpc_client_duration_milliseconds", "Duration of outgoing OTLP/gRPC requests.");
    let mut http = Family::histogram("http_client_duration_milliseconds", "Duration of outgoing OTLP/HTTP requests.");
    for destination in destinations {
        let Some(id) = destination.info().component_id() else { continue };
        for ((signal, status), histogram) in destination.durations.lock().iter() {
            let (family, labels) = match destination.info().wire {
                ExportProtocol::OtlpGrpc => (&mut rpc, grpc_labels(*signal, &status.to_string())),
                ExportProtocol::OtlpHttp => (&mut http, http_labels(*signal, &status.to_string())),
                ExportProtocol::LokiPush
                | ExportProtocol::PyroscopePush
                | ExportProtocol::RemoteWrite
                | ExportProtocol::None => continue,
            };
            family.observe([component(&id), labels].concat(), histogram.clone());
        }
    }
    vec![rpc, http]
}

fn grpc_labels(signal: Signal, status: &str) -> Labels {
    let service = match signal {
        Signal::Logs => "opentelemetry.proto.collector.logs.v1.LogsService",
        Signal::Traces => "opentelemetry.proto.collector.trace.v1.TraceService",
        Signal::Metrics => "opentelemetry.proto.collector.metrics.v1.MetricsService",
        Signal::Profiles => "opentelemetry.proto.collector.profiles.v1development.ProfilesService",
    };
    let labels =
        [("rpc_grpc_status_code", status), ("rpc_method", "Export"), ("rpc_service", service), ("rpc_system", "grpc")];
    with(Vec::new(), &labels)
}

fn http_labels(signal: Signal, status: &str) -> Labels {
    let route = if signal == Signal::Profiles { "/ingest".to_owned() } else { format!("/v1/{signal}") };
    with(Vec::new(), &[("http_method", "POST"), ("http_route", &route), ("http_status_code", status)])
}

/// Returns the component ID and the `exporter` label of a Loki or OTLP destination.
fn exporter(info: &crate::DestinationInfo) -> Option<(String, String)> {
    let id = info.component_id()?;
    let kind = match info.wire {
        ExportProtocol::LokiPush => "loki",
        ExportProtocol::OtlpGrpc => "otlp",
        ExportProtocol::OtlpHttp => "otlphttp",
        ExportProtocol::PyroscopePush | ExportProtocol::RemoteWrite | ExportProtocol::None => {
            return None;
        }
    };
    let label = format!("{kind}/{id}");
    Some((id, label))
}

fn exporters(snapshot: &StatusSnapshot) -> Vec<Family> {
    let mut families = Vec::new();
    let mut size =
        Family::gauge("otelcol_exporter_queue_size", "Size of this exporter's backlog in the WAL, in bytes.");
    let mut capacity =
        Family::gauge("otelcol_exporter_queue_capacity", "Maximum size of this exporter's WAL, in bytes.");
    for names in &SIGNAL_NAMES {
        let mut sent = Family::counter(names.sent, "Records acknowledged by the destination.");
        let mut failed = Family::counter(names.send_failed, "Records that were quarantined, dropped or damaged.");
        let mut enqueue = Family::counter(
            names.enqueue_failed,
            "Always 0, because the receiver refuses records when the WAL is full.",
        );
        for (destination, ledger) in ledgers(snapshot, names.signal) {
            let Some((id, exporter)) = exporter(&destination.info) else { continue };
            let labels = || with(component(&id), &[("exporter", &exporter)]);
            sent.count(labels(), ledger.sent);
            // Scraped series are skipped because they are not OTLP, which is not a failure of the exporter.
            let dropped = ledger.dropped_records()
                - ledger.dropped.get(DropRule::SeriesNotOtlp.name()).copied().unwrap_or_default();
            failed.count(labels(), ledger.quarantined_records() + dropped + ledger.damaged);
            enqueue.count(labels(), 0);
            let labels = || with(component(&id), &[("data_type", names.data_type), ("exporter", &exporter)]);
            size.count(labels(), ledger.waiting.bytes);
            capacity.count(labels(), queue_capacity(snapshot, names.signal));
        }
        families.extend([sent, failed, enqueue]);
    }
    families.extend([size, capacity]);
    families
}

fn ledgers(snapshot: &StatusSnapshot, signal: Signal) -> impl Iterator<Item = (&DestinationStatus, &LedgerSnapshot)> {
    let all = snapshot.destinations.iter().flat_map(|d| d.ledgers.iter().map(move |ledger| (d, ledger)));
    all.filter(move |(_, ledger)| ledger.signal == signal)
}

/// Returns at least 1, because dashboards divide by the capacity.
fn queue_capacity(snapshot: &StatusSnapshot, signal: Signal) -> u64 {
    let log = snapshot.logs.iter().find(|log| log.name == signal.name());
    log.map_or(0, |log| log.capacity_bytes).max(1)
}

fn processors(telemetry: &Telemetry) -> Vec<Family> {
    let mut incoming = Family::counter("otelcol_processor_incoming_items", "Records that entered processing.");
    let mut outgoing = Family::counter(
        "otelcol_processor_outgoing_items",
        "Records that no rule dropped and that were written to the WAL.",
    );
    let processor = format!("batch/{BATCH_ID}");
    for names in &SIGNAL_NAMES {
        let labels = || with(component(BATCH_ID), &[("otel_signal", names.data_type), ("processor", &processor)]);
        let accepted = telemetry.accepted_items(names.signal);
        let before: u64 = telemetry
            .0
            .dropped
            .lock()
            .iter()
            .filter(|((signal, _), _)| *signal == names.signal)
            .map(|(_, count)| *count)
            .sum();
        let processed = telemetry.processed_so_far().remove(&names.signal).unwrap_or_default();
        incoming.count(labels(), accepted + before);
        // The subtraction saturates because drops are counted before the request is counted as accepted.
        outgoing.count(labels(), accepted.saturating_sub(processed.values().sum()));
    }
    vec![incoming, outgoing]
}

fn request_sizes(destinations: &[Arc<Destination>]) -> Vec<Family> {
    let mut queue =
        Family::histogram("otelcol_exporter_queue_batch_send_size", "Records per request to a destination.");
    let mut items =
        Family::histogram("otelcol_processor_batch_batch_send_size", "Records per request to a destination.");
    let mut bytes =
        Family::histogram("otelcol_processor_batch_batch_send_size_bytes", "Size of each request as sent, in bytes.");
    for destination in destinations {
        let Some((id, exporter)) = exporter(destination.info()) else { continue };
        let sizes = &destination.sizes;
        queue.observe(with(component(&id), &[("exporter", &exporter)]), sizes.items.clone());
        // Alloy has a batch processor in front of each exporter, whereas here each destination builds its own batches.
        let batch = format!("otelcol.processor.batch.{}", destination.info().name);
        let labels = || with(component(&batch), &[("exporter", &exporter), ("processor", &format!("batch/{batch}"))]);
        items.observe(labels(), sizes.items.clone());
        bytes.observe(labels(), sizes.bytes.clone());
    }
    vec![queue, items, bytes]
}

fn loki_labels(info: &crate::DestinationInfo) -> Option<Labels> {
    (info.wire == ExportProtocol::LokiPush).then(|| {
        let id = format!("loki.write.{}", info.name);
        with(component(&id), &[("host", &info.host), ("tenant", &info.tenant)])
    })
}

fn loki_reason(reason: &str) -> &'static str {
    LOKI_REASONS.into_iter().find(|known| *known == reason).unwrap_or("ingester_error")
}

fn loki_totals(snapshot: &StatusSnapshot) -> Vec<Family> {
    let mut sent_bytes = Family::counter("loki_write_sent_bytes", "Compressed bytes of pushes that Loki accepted.");
    let mut sent = Family::counter("loki_write_sent_entries", "Log lines that Loki accepted.");
    let mut lost_bytes = Family::counter("loki_write_dropped_bytes", "Bytes of log lines that were quarantined.");
    let mut lost = Family::counter("loki_write_dropped_entries", "Log lines that were quarantined or dropped.");
    let mut retries = Family::counter("loki_write_batch_retries", "Pushes that were retried.");
    for (destination, ledger) in ledgers(snapshot, Signal::Logs) {
        let Some(labels) = loki_labels(&destination.info) else { continue };
        sent_bytes.count(labels.clone(), ledger.sent_bytes);
        sent.count(labels.clone(), ledger.sent);
        retries.count(labels.clone(), ledger.retries);
        for reason in LOKI_REASONS {
            lost_bytes.count(with(labels.clone(), &[("reason", reason)]), 0);
            lost.count(with(labels.clone(), &[("reason", reason)]), 0);
        }
        for (reason, loss) in &ledger.quarantined {
            lost_bytes.count(with(labels.clone(), &[("reason", loki_reason(reason))]), loss.bytes);
            lost.count(with(labels.clone(), &[("reason", loki_reason(reason))]), loss.records);
        }
        for (rule, count) in &ledger.dropped {
            lost.count(with(labels.clone(), &[("reason", loki_reason(rule))]), *count);
        }
    }
    vec![sent_bytes, sent, lost_bytes, lost, retries]
}

fn pyroscope_totals(snapshot: &StatusSnapshot) -> Vec<Family> {
    let mut sent_bytes = Family::counter("pyroscope_write_sent_bytes", "Bytes of pushes that Pyroscope accepted.");
    let mut sent = Family::counter("pyroscope_write_sent_profiles", "Profiles that Pyroscope accepted.");
    let mut lost_bytes = Family::counter("pyroscope_write_dropped_bytes", "Bytes of profiles that were quarantined.");
    let mut lost = Family::counter("pyroscope_write_dropped_profiles", "Profiles that were quarantined or dropped.");
    let mut retries = Family::counter("pyroscope_write_retries", "Pushes that were retried.");
    for (destination, ledger) in ledgers(snapshot, Signal::Profiles) {
        let info = &destination.info;
        if info.wire != ExportProtocol::PyroscopePush {
            continue;
        }
        let Some(id) = info.component_id() else { continue };

        let labels = || with(component(&id), &[("endpoint", &info.url)]);
        sent_bytes.count(labels(), ledger.sent_bytes);
        sent.count(labels(), ledger.sent);
        lost_bytes.count(labels(), ledger.quarantined.values().map(|loss| loss.bytes).sum());
        lost.count(labels(), ledger.quarantined_records() + ledger.dropped_records());
        retries.count(labels(), ledger.retries);
    }
    vec![sent_bytes, sent, lost_bytes, lost, retries]
}

fn loki_requests(destinations: &[Arc<Destination>]) -> Vec<Family> {
    let mut duration =
        Family::histogram("loki_write_request_duration_seconds", "Duration of pushes to Loki, by status code.");
    let mut size = Family::histogram("loki_write_request_size_bytes", "Compressed size of each push.");
    let mut age = Family::histogram(
        "loki_write_entry_propagation_latency_seconds",
        "Age of the oldest log line in each push when it was sent.",
    );
    for destination in destinations {
        let Some(labels) = loki_labels(destination.info()) else { continue };
        for ((_, status), histogram) in destination.durations.lock().iter() {
            duration.observe(with(labels.clone(), &[("status_code", &status.to_string())]), histogram.clone());
        }
        size.observe(labels.clone(), destination.sizes.bytes.clone());
        age.observe(labels, destination.sizes.age_s.clone());
    }
    vec![duration, size, age]
}
