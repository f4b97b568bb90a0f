//! Starts one thread per destination, signal and shard, so that a slow transform or a stuck backend never shares a
//! thread with intake.

use crate::encoding::{Encoding, line_assembler, retry_options};
use crate::remote_write::concurrency_limit::ConcurrencyLimit;
use crate::remote_write::series::SeriesEncoder;
use crate::run::{DestinationLoop, Setup};
use crate::sender::Sender;
use crate::series_as_otlp::SeriesAsOtlp;
use config::{Config, DestinationKind, DestinationRef};
use net::client_tls::quic_config;
use net::http::SetupError;
use std::sync::Arc;
use std::thread::JoinHandle;
use store::Store;
use store::reader::file_lines;
use tokio_util::sync::CancellationToken;
use wal::DestinationId;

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
            let (signal, log) = (shard.signal, shard.log.clone());
            let ledger = shard.ledger(&id).ok_or_else(|| failed("it is not registered in the WAL".into()))?;
            let (mut encoding, mut concurrency) = (Encoding::stateless(config, store, to, signal), None);
            if let DestinationRef::RemoteWrite(to) = to {
                let sums = config.storage.path.join("sums").join(name);
                let encoder =
                    SeriesEncoder::new(to, (config.translate_options(Some(to)), sums), log.clone(), ledger.clone());
                encoding =
                    Some(Encoding::Series(Box::new(encoder.map_err(|e| failed(format!("write_relabel: {e}")))?)));
                concurrency = Some(ConcurrencyLimit::new(to.limits.requests));
            }
            if let Some(Encoding::Otlp(Some(series))) = &mut encoding {
                **series = SeriesAsOtlp::open(config.storage.path.join("starts").join(name), log.clone(), id.clone());
            }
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
