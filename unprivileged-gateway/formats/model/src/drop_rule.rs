//! The built-in rules that drop records on their way to a destination. Their names are the counters' label `rule`.
//!
//! Stages, sources and backends add further values of that label, on which no code depends.

macro_rules! drop_rules {
    ($($(#[$doc:meta])* $variant:ident: $name:literal,)+) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum DropRule {
            $($(#[$doc])* $variant,)+
        }

        impl DropRule {
            pub const fn name(self) -> &'static str {
                match self {
                    $(DropRule::$variant => $name,)+
                }
            }

            /// Returns the rule of a counter, or `None` if that belongs to something else.
            pub fn from_name(name: &str) -> Option<DropRule> {
                [$(DropRule::$variant,)+].into_iter().find(|rule| rule.name() == name)
            }
        }
    };
}

drop_rules! {
    /// The backlog has exceeded `at_most`.
    AtMost: "at_most",
    /// The records are older than `max_age`.
    MaxAge: "max_age",
    /// A failing destination has given up records that another backend has confirmed.
    WalFull: "wal_full",
    /// The quarantine has no space for the rejected records.
    QuarantineFull: "quarantine_full",
    /// The WAL has needed the space of a destination that is no longer configured.
    NotConfigured: "not_configured",
    /// The destination has `intake: false`.
    IntakeOff: "intake_off",
    /// A destination with `on_remove: discard` was removed.
    Discarded: "discarded",
    /// The operator has run `gateway wal forget`.
    Forget: "forget",
    /// The operator has purged the quarantine.
    Purged: "purged",
    /// An OTLP destination without `series` gets no scraped series.
    SeriesNotOtlp: "series_not_otlp",
    /// A rule of `write_relabel` has dropped the series.
    WriteRelabel: "write_relabel",
    /// The destination is configured to get no native histograms.
    NativeHistogramsOff: "native_histograms_off",
    /// The backend already has a sample of the series with this or a later time.
    NotNewer: "not_newer",
    /// The backend has refused samples that it had got before a crash.
    RepeatedAfterCrash: "repeated_after_crash",
}

impl DropRule {
    /// Whether it drops only what the operator has asked to drop, or what the backend already has.
    pub fn is_intended(self) -> bool {
        match self {
            Self::AtMost | Self::MaxAge | Self::WalFull | Self::QuarantineFull | Self::NotConfigured => false,
            Self::IntakeOff | Self::Discarded | Self::Forget | Self::Purged => true,
            Self::SeriesNotOtlp | Self::WriteRelabel | Self::NativeHistogramsOff => true,
            Self::NotNewer | Self::RepeatedAfterCrash => true,
        }
    }
}
