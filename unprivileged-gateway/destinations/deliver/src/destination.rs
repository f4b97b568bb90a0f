//! What a kind of destination provides to the delivery loop.
//!
//! The loop owns cursors, tenants, retries, the quarantine and the ledger. A kind only states its policy, turns frames
//! into requests ([`Encoder`]), and sends them by any protocol ([`Connection`]).

use crate::checkpoints::StatePlace;
use crate::connection::Connection;
use crate::encoder::Encoder;
use crate::settings::DeliverySettings;
use crate::transport::Transport;
use config::DestinationRef;
use logs::chunk::join::LineAssembler;
use model::envelope::FrameKind;
use model::signal::Signal;
use net::http::SetupError;
use retry::Order;
use std::sync::Arc;
use std::time::Duration;
use store::offers::Offers;
use store::quarantine::ItemFormat;
use store::reader::file_lines;
use store::{Ledger, Store};

/// The `patience` of destinations that cannot configure it.
const PATIENCE: Duration = Duration::from_secs(180);

/// With `max_rate`, a request has the bytes of one second, or this many. Smaller ones compress badly.
const LIMITED_REQUEST_BYTES_MIN: usize = 64 << 10;

/// It is implemented by the settings of each kind.
pub(crate) trait Destination {
    /// Returns the format in which the quarantine stores this kind's requests.
    fn request_format(&self) -> ItemFormat;

    /// Changes what differs from the defaults.
    fn adjust_policy(&self, _policy: &mut DeliveryPolicy, _signal: Signal) {}

    fn encoders(&self, context: EncoderContext<'_>) -> Result<Encoders, SetupError>;

    /// It must not wait for the backend or change anything, because it also validates a configuration.
    fn connect(&self, context: ConnectContext<'_>) -> Result<Arc<dyn Connection>, SetupError>;

    /// Returns what sends quarantined and retained records again. A kind with [`Encoders::PerTenant`] needs its own.
    fn replay(&self, context: EncoderContext<'_>) -> Result<Replay, SetupError> {
        match self.encoders(context)? {
            Encoders::Shared(encoder) => Ok(Replay { encoder, connection: self.connect(context.for_connection())? }),
            Encoders::PerTenant { .. } => Err(context.error("its records cannot be sent again; purge them")),
        }
    }
}

/// How the loop sends one signal to a destination.
pub(crate) struct DeliveryPolicy {
    /// The order, the concurrency and the sizes of requests.
    pub(crate) retry: retry::Options,
    /// Longer lines of files are truncated.
    pub(crate) line_bytes: usize,
    /// If it is set, the number of concurrent requests follows the backend's response times, within these limits.
    pub(crate) adaptive: Option<config::RemoteWriteLimits>,
}

impl DeliveryPolicy {
    pub(crate) fn new(destination: &dyn Destination, settings: &DeliverySettings, signal: Signal) -> DeliveryPolicy {
        let retry = retry::Options {
            order: Order::Any,
            is_idempotent: false,
            // Each profile needs its own request, so more of them run in parallel.
            concurrency: if signal == Signal::Profiles { 8 } else { 4 },
            request_bytes: usize::MAX,
            window_bytes: if settings.to().tenant_choice().is_some() { 4 << 20 } else { 10 << 20 },
            lead_bytes: settings.lead_bytes,
            patience: PATIENCE,
        };

        let mut policy = DeliveryPolicy { retry, line_bytes: file_lines::OTLP_LINE_BYTES, adaptive: None };
        destination.adjust_policy(&mut policy, signal);
        if let Some(rate) = settings.to().common().max_rate {
            policy.retry.request_bytes = policy.retry.request_bytes.min(LIMITED_REQUEST_BYTES_MIN.max(rate as usize));
        }
        policy
    }

    /// Returns an empty assembler for the lines of files.
    pub(crate) fn line_assembler(&self, settings: &DeliverySettings) -> LineAssembler {
        file_lines::assembler(settings.open_line_bytes, self.line_bytes)
    }
}

/// Restores a tenant's encoder from its checkpoints.
pub(crate) type OpenEncoder = Box<dyn Fn(StatePlace, &Arc<Ledger>) -> Box<dyn Encoder> + Send>;

pub(crate) enum Encoders {
    /// The requests depend only on their own frames, so one encoder serves all tenants.
    Shared(Box<dyn Encoder>),
    /// The requests depend on the earlier frames of the kind `changed_by`, so each tenant has an encoder with
    /// checkpoints below `directory`.
    PerTenant { directory: &'static str, changed_by: FrameKind, open: OpenEncoder },
}

pub(crate) struct Replay {
    pub(crate) encoder: Box<dyn Encoder>,
    pub(crate) connection: Arc<dyn Connection>,
}

#[derive(Clone, Copy)]
pub(crate) struct EncoderContext<'a> {
    pub(crate) settings: &'a DeliverySettings,
    pub(crate) store: &'a Store,
    pub(crate) signal: Signal,
    /// It replaces the network in a simulation.
    pub(crate) transport: Option<&'a Arc<dyn Transport>>,
}

impl<'a> EncoderContext<'a> {
    pub(crate) fn error(self, why: impl ToString) -> SetupError {
        SetupError::Other { destination: self.settings.id().to_string(), why: why.to_string() }
    }

    pub(crate) fn for_connection(self) -> ConnectContext<'a> {
        let context = ConnectContext::new(self.settings.id().as_str(), self.settings.to(), self.signal);
        ConnectContext { node: &self.settings.node, store: Some(self.store), transport: self.transport, ..context }
    }
}

#[derive(Clone, Copy)]
pub(crate) struct ConnectContext<'a> {
    /// The destination as `KIND/NAME`.
    pub(crate) id: &'a str,
    pub(crate) to: DestinationRef<'a>,
    pub(crate) signal: Signal,
    /// The value of `node.name`. It is empty while a configuration is only checked.
    pub(crate) node: &'a str,
    /// It is `None` while a configuration is only checked.
    pub(crate) store: Option<&'a Store>,
    /// It is set only for a delivery loop.
    pub(crate) offers: Option<&'a Offers>,
    /// If it is set, HTTP requests go there and not to the network.
    pub(crate) transport: Option<&'a Arc<dyn Transport>>,
}

impl<'a> ConnectContext<'a> {
    pub(crate) fn new(id: &'a str, to: DestinationRef<'a>, signal: Signal) -> ConnectContext<'a> {
        ConnectContext { id, to, signal, node: "", store: None, offers: None, transport: None }
    }
}
