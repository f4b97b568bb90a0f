//! The sources that records come from, as metrics and status name them.

use model::signal::Signal;

/// Where a record came in; the label `source` of `bulkhead_accepted_records_total`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Source {
    OtlpGrpc,
    OtlpHttp,
    /// Log bytes and stacks from the privileged probe.
    Probe,
    /// The system journal of this machine.
    Journal,
    /// This machine's basics: processor, memory, disk, network, pressure.
    Host,
    /// The gateway's own spans and series.
    SelfMetrics,
    /// Scraped targets.
    Scrape,
    /// Other gateways, over QUIC.
    Edge,
    /// Backlogs handed over by leaving members.
    HandOver,
}

impl Source {
    pub const fn name(self) -> &'static str {
        match self {
            Source::OtlpGrpc => "otlp/grpc",
            Source::OtlpHttp => "otlp/http",
            Source::Probe => "probe",
            Source::Journal => "journal",
            Source::Host => "host",
            Source::SelfMetrics => "own",
            Source::Scrape => "scrape",
            Source::Edge => "edge",
            Source::HandOver => "leaver",
        }
    }

    /// Whether a sender holds the records until they are safe, and waits for the answer. Fetched data has no sender that could retry.
    pub const fn expects_ack(self) -> bool {
        !matches!(self, Source::Host | Source::SelfMetrics | Source::Scrape)
    }

    /// Can this signal arrive here?
    pub const fn can_carry(self, signal: Signal) -> bool {
        match self {
            Source::OtlpGrpc | Source::OtlpHttp | Source::Edge | Source::HandOver => true,
            Source::Probe => matches!(signal, Signal::Logs | Signal::Profiles),
            Source::Journal => matches!(signal, Signal::Logs),
            Source::Host => matches!(signal, Signal::Metrics),
            Source::Scrape => matches!(signal, Signal::Metrics | Signal::Profiles),
            Source::SelfMetrics => matches!(signal, Signal::Metrics | Signal::Traces),
        }
    }
}
