//! Starts one thread per destination, signal and shard, so that a slow transform or a stuck backend never shares a
//! thread with intake.

use crate::encoding::{Encoding, line_assembler, retry_options};
use crate::remote_write::concurrency_limit::ConcurrencyLimit;
use crate::remote_write::series::SeriesEncoder;
use crate::run::{DestinationLoop, ProgressFile, Setup, TenantSetup};
use crate::sender::Sender;
use crate::series_as_otlp::SeriesAsOtlp;
use config::{Compression, Config, DestinationKind, DestinationRef};
use model::signal::Signal;
use net::client_tls::quic_config;
use net::http::SetupError;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::JoinHandle;
use store::reader::file_lines;
use store::reader::router::Router;
use store::release::Recipient;
use store::{Ledger, Store};
use tokio_util::sync::CancellationToken;
use wal::{DestinationId, Log};
use xxhash_rust::xxh3::xxh3_64;

/// Starts every configured destination except other gateways, which have their own loop.
///
/// Fails if a destination's certificates or headers are invalid, or a thread cannot be spawned. The caller must then
/// signal `stop` to end the threads that were already started.
pub fn start(config: &Config, store: &Store, stop: &CancellationToken) -> Result<Vec<JoinHandle<()>>, SetupError> {
    let mut threads = Vec::new();
    for (name, to) in config.send.all().filter(|(_, to)| to.kind() != DestinationKind::Edge) {
        let id = DestinationId::new(to.kind().name(), name);
        let failed = |why: String| SetupError::Other { destination: id.to_string(), why };
        for shard in store.logs().filter(|shard| to.signals().contains(&shard.signal)) {
            let signal = shard.signal;
            let log = shard.log.clone();
            let ledger = shard.ledger(&id).ok_or_else(|| failed("it is not registered in the WAL".into()))?;
            let directory = state_directory(config, name, to, signal);
            let stateful = stateful_encodings(config, to, log.clone(), ledger.clone());
            let encoding = match &directory {
                Some(directory) => Some(stateful(directory.clone()).map_err(&failed)?),
                None => Encoding::stateless(config, store, to, signal),
            };
            let tenants = to.tenant_choice().map(|choice| {
                let directory = directory.map(|directory| directory.join("tenants"));
                let entries = directory.iter().flat_map(std::fs::read_dir).flatten().flatten();
                let known = entries.filter_map(|entry| entry.file_name().into_string().ok()).collect();
                TenantSetup {
                    patience: choice.patience,
                    known,
                    encoding_of: Box::new(move |tenant| stateful(directory.as_ref()?.join(tenant)).ok()),
                    progress: progress_file(config, to, &id, &log),
                    store: store.clone(),
                }
            });
            let concurrency = if let DestinationRef::RemoteWrite(to) = to {
                Some(ConcurrencyLimit::new(to.limits.requests))
            } else {
                None
            };
            let setup = Setup {
                id: id.clone(),
                signal,
                node: config.node.name.clone(),
                log,
                rounds: shard.committer.rounds(),
                encoding: encoding.ok_or_else(|| failed("its protocol has no encoder".into()))?,
                sender: Arc::new(Sender::new(id.as_str(), to, signal)?),
                options: retry_options(config, to, signal),
                concurrency,
                recipient: Recipient::new(config, &id),
                router: Router::new(config, &id, to, signal).map_err(|error| failed(error.to_string()))?,
                tenants,
                ledger,
                quarantine: store.quarantine().clone(),
                on_quarantine_full: to.common().on_quarantine_full,
                stop: stop.clone(),
                files: file_lines::labels(config),
                assembler: line_assembler(config, to),
            };
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            let runtime = runtime.map_err(|e| failed(format!("failed to create the async runtime: {e}")))?;
            let thread = std::thread::Builder::new().name(format!("{name}/{}", shard.log.name()));
            let thread = thread.spawn(move || runtime.block_on(DestinationLoop::new(setup).run()));
            threads.push(thread.map_err(|e| failed(format!("failed to spawn the delivery thread: {e}")))?);
        }
    }
    Ok(threads)
}

/// Returns the directory for the checkpoints of a destination whose encoding depends on earlier frames.
fn state_directory(config: &Config, name: &str, to: DestinationRef<'_>, signal: Signal) -> Option<PathBuf> {
    let kind = match to {
        DestinationRef::RemoteWrite(_) => "sums",
        DestinationRef::Otlp(to) if to.series && signal == Signal::Metrics => "starts",
        _ => return None,
    };
    Some(config.storage.path.join(kind).join(name))
}

/// Returns a function that opens such an encoding with the checkpoints in a directory. Each tenant has its own.
fn stateful_encodings(
    config: &Config,
    to: DestinationRef<'_>,
    log: Log,
    ledger: Arc<Ledger>,
) -> impl Fn(PathBuf) -> Result<Encoding, String> + Send + use<> {
    let receiver = if let DestinationRef::RemoteWrite(to) = to { Some(to.clone()) } else { None };
    let compression = if let DestinationRef::Otlp(to) = to { to.compression } else { Compression::None };
    let translation = config.translate_options(receiver.as_ref());
    move |directory| {
        Ok(match &receiver {
            Some(to) => {
                let encoder = SeriesEncoder::new(to, translation.clone(), directory, log.clone(), ledger.clone());
                Encoding::Series(Box::new(encoder.map_err(|e| format!("write_relabel: {e}"))?))
            }
            None => Encoding::Otlp(
                Some(Box::new(SeriesAsOtlp::open(directory, log.clone(), ledger.id.clone()))),
                compression,
            ),
        })
    }
}

fn progress_file(config: &Config, to: DestinationRef<'_>, id: &DestinationId, log: &Log) -> ProgressFile {
    let registered_at =
        log.stats().destinations.into_iter().find(|known| known.id == *id).map(|known| known.registered_at);
    let owner =
        xxh3_64(format!("{registered_at:?} {:?} {:?}", to.route(), file_lines::labels(config).files).as_bytes());
    let name = format!("{}.{}.json", id.as_str().replace('/', "."), log.name());
    ProgressFile::open(config.storage.path.join("tenants").join(name), owner)
}

/// Checks the certificates and headers of every destination in `config`, without starting any.
pub fn validate(config: &Config) -> Result<(), SetupError> {
    for (name, to) in config.send.all() {
        let destination = format!("{}/{name}", to.kind());
        match to {
            DestinationRef::Edge(edge) => {
                quic_config(&(&edge.tls).into(), &[]).map_err(|source| SetupError::Tls { destination, source })?;
            }
            _ => to.signals().iter().try_for_each(|signal| Sender::new(&destination, to, *signal).map(drop))?,
        }
    }
    Ok(())
}
