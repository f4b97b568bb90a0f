//! The formats of the payloads of quarantined items. Their names are stored, and must not change.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ItemFormat {
    /// The payload of a WAL frame.
    Frame,
    /// The text of one log line.
    Line,
    /// A push request for Loki, compressed with snappy.
    Loki,
    /// A message of Kafka that could not be decoded. It is empty if a stage hides anything of its signal.
    Message,
    /// An OTLP request.
    Otlp,
    /// One profile, whose labels are in the header.
    Pprof,
    /// A push request for Pyroscope.
    Pyroscope,
    /// [`ItemFormat::Series`], compressed with snappy.
    RemoteWrite,
    /// An uncompressed remote write request.
    Series,
}

impl ItemFormat {
    pub fn name(self) -> &'static str {
        match self {
            ItemFormat::Frame => "frame",
            ItemFormat::Line => "line",
            ItemFormat::Loki => "loki",
            ItemFormat::Message => "message",
            ItemFormat::Otlp => "otlp",
            ItemFormat::Pprof => "pprof",
            ItemFormat::Pyroscope => "pyroscope",
            ItemFormat::RemoteWrite => "remote_write",
            ItemFormat::Series => "series",
        }
    }

    /// Returns `None` for an unknown name, which another version may have stored.
    pub fn from_name(name: &str) -> Option<ItemFormat> {
        use ItemFormat::{Frame, Line, Loki, Message, Otlp, Pprof, Pyroscope, RemoteWrite, Series};
        [Frame, Line, Loki, Message, Otlp, Pprof, Pyroscope, RemoteWrite, Series]
            .into_iter()
            .find(|it| it.name() == name)
    }
}
