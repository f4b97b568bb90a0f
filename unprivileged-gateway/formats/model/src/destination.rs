//! What the configuration, the store and the counters all say about a destination.

/// What a destination is to the records that it gets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DestinationClass {
    /// It stores them, so its confirmation ends their delivery.
    #[default]
    Backend,
    /// It gets frames as they are stored, and delivers them itself.
    Gateway,
    /// It is a table in this process, from which another program fetches the newest values.
    Listener,
}

/// A destination's protocol, which determines the Alloy metric names that it is also exported under.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum ExportProtocol {
    LokiPush,
    OtlpGrpc,
    OtlpHttp,
    PyroscopePush,
    RemoteWrite,
    /// Alloy has no such protocol, or the destination is the local view or is no longer configured.
    #[default]
    None,
}
