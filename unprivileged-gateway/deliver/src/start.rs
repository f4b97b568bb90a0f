//! Starts one thread per destination, signal and shard, so that a slow transform or a stuck backend never shares a thread with intake.

use crate::exporter::Exporter;
use crate::loki::{LokiExporter, encoder};
use crate::otlp::OtlpExporter;
use crate::pyroscope::PyroscopeExporter;
use crate::remote_write::{self, SenderContext};
use crate::run::{DestinationLoop, Setup};
use config::Config;
use model::signal::Signal;
use net::client_tls::client_config;
use net::http::{HttpClient, SetupError};
use std::thread::JoinHandle;
use std::time::Duration;
use store::reader::file_lines;
use store::{Store, VIEW, destinations_of};
use tokio::sync::watch;
use wal::DestinationId;

/// Streams that are limited by name are tried this long where the configuration cannot specify otherwise.
const TIMEOUT: Duration = Duration::from_secs(600);

/// Starts every configured destination.
///
/// Errors: a destination that cannot be set up (certificates, headers), or a refused thread. Nothing runs then: `stop` ends the
/// threads that were already started.
pub fn start(config: &Config, store: &Store, stop: &watch::Receiver<bool>) -> Result<Vec<JoinHandle<()>>, SetupError> {
    let mut threads = Vec::new();
    // The view and other gateways have loops of their own.
    let elsewhere = [VIEW.0, store::destination_config::KIND];
    for served in store.logs() {
        let signal = served.signal;
        for destination in destinations_of(config, signal).into_iter().filter(|d| !elsewhere.contains(&d.kind.as_str()))
        {
            let id = DestinationId::new(&destination.kind, &destination.name);
            let failed = |why: String| SetupError::Other { destination: id.to_string(), why };
            let ledger = served.ledger(&id).ok_or_else(|| failed("it was not registered".into()))?;
            let name = &destination.name;
            let to = config.send.remote_write.get(name).filter(|_| destination.kind == "remote_write");
            if let Some(to) = to {
                let setup = remote_write::Setup::new(
                    name,
                    to,
                    SenderContext {
                        log: served.log.clone(),
                        rounds: served.committer.rounds(),
                        ledger: ledger.clone(),
                        quarantine: store.quarantine().clone(),
                        stop: stop.clone(),
                        sums: config.storage.path.join("sums").join(name),
                    },
                )?;
                threads.push(thread(&id, served.log.name(), move || remote_write::run(setup))?);
                continue;
            }
            let (out, patience, line_bytes) = protocol(config, store, &destination.kind, name, signal)?;
            let runner = DestinationLoop::new(Setup {
                id: id.clone(),
                signal,
                node: config.node.name.clone(),
                log: served.log.clone(),
                rounds: served.committer.rounds(),
                out,
                ledger: ledger.clone(),
                quarantine: store.quarantine().clone(),
                stream_patience: patience,
                stop: stop.clone(),
                files: file_lines::labels(config),
                joiner: file_lines::joiner(config, line_bytes),
            });
            threads.push(thread(&id, served.log.name(), move || runner.run())?);
        }
    }
    Ok(threads)
}

/// Whether every destination of `config` could be set up now: certificates, headers. Nothing is started.
pub fn validate(config: &Config, store: &Store) -> Result<(), SetupError> {
    for (name, to) in &config.send.loki {
        LokiExporter::new(name, to)?;
    }
    for (name, to) in &config.send.otlp {
        to.signals.iter().try_for_each(|signal| OtlpExporter::new(name, to, *signal).map(drop))?;
    }
    for (name, to) in &config.send.pyroscope {
        PyroscopeExporter::new(name, to, store.folder().node())?;
    }
    for (name, to) in &config.send.remote_write {
        HttpClient::new(&format!("remote_write/{name}"), &to.url, http::HeaderMap::new(), &to.common)?;
    }
    for (name, to) in &config.send.edge {
        client_config(&to.tls, &[]).map_err(|source| SetupError::Tls {
            destination: format!("{}/{name}", store::destination_config::KIND),
            source,
        })?;
    }
    Ok(())
}

/// A thread with an event loop of its own.
fn thread<F: Future<Output = ()>>(
    id: &DestinationId,
    log: &str,
    work: impl FnOnce() -> F + Send + 'static,
) -> Result<JoinHandle<()>, SetupError> {
    let failed = |why: String| SetupError::Other { destination: id.to_string(), why };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|e| failed(format!("no event loop: {e}")))?;
    let name = id.as_str().split_once('/').map_or(id.as_str(), |(_, name)| name);
    std::thread::Builder::new()
        .name(format!("{name}/{log}"))
        .spawn(move || runtime.block_on(work()))
        .map_err(|e| failed(format!("no thread: {e}")))
}

/// A destination's exporter, how long limited streams are retried, and its line limit (bytes).
pub(super) fn protocol(
    config: &Config,
    store: &Store,
    kind: &str,
    name: &str,
    signal: Signal,
) -> Result<(Exporter, Duration, usize), SetupError> {
    if let (true, Some(loki)) = (kind == "loki", config.send.loki.get(name)) {
        let encoder = encoder(loki, file_lines::labels(config));
        let out = Exporter::loki(LokiExporter::new(name, loki)?, encoder, store.shards(signal).len());
        return Ok((out, loki.limits.stream_patience, loki.limits.line as usize));
    }
    if let (true, Some(pyroscope)) = (kind == "pyroscope", config.send.pyroscope.get(name)) {
        let out = Exporter::pyroscope(PyroscopeExporter::new(name, pyroscope, store.folder().node())?);
        return Ok((out, TIMEOUT, file_lines::OTLP_LINE_BYTES));
    }
    match config.send.otlp.get(name).filter(|_| kind == "otlp") {
        Some(otlp) => {
            Ok((Exporter::otlp(OtlpExporter::new(name, otlp, signal)?), TIMEOUT, file_lines::OTLP_LINE_BYTES))
        }
        None => Err(SetupError::Other {
            destination: format!("{kind}/{name}"),
            why: "it is not in the configuration".into(),
        }),
    }
}
