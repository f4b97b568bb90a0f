//! The kinds of problems, and the alert that covers each.
//!
//! Tests compare this table with the alert rules of the chart and with the manual.

/// How an operator who does not look at the list learns of a problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Alert {
    /// The alert of this name has a metric of its own.
    Own(&'static str),
    /// The alert `CollectionIncomplete`, which reads `bulkhead_problems`.
    General,
    /// Anyone who reaches a port can cause the problem, so it must not page.
    Never,
}

/// A problem is at risk if records were lost, or if a WAL refuses them or soon will.
const AT_RISK: bool = true;
const WAITING: bool = false;

macro_rules! kinds {
    ($($kind:ident = $name:literal, $title:literal, $is_at_risk:expr, $alert:expr;)*) => {
        /// Problems that are equally urgent are listed in this order, so a cause comes before its effects.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Kind {
            $($kind,)*
        }

        impl Kind {
            pub const ALL: &[Kind] = &[$(Kind::$kind,)*];

            /// Returns the name in the API and in the metric.
            pub const fn name(self) -> &'static str {
                match self { $(Kind::$kind => $name,)* }
            }

            pub const fn title(self) -> &'static str {
                match self { $(Kind::$kind => $title,)* }
            }

            pub const fn is_at_risk(self) -> bool {
                match self { $(Kind::$kind => $is_at_risk,)* }
            }

            pub const fn alert(self) -> Alert {
                use Alert::{General, Never, Own};
                match self { $(Kind::$kind => $alert,)* }
            }
        }
    };
}

kinds! {
    WalClosed = "wal_closed", "WAL closed", AT_RISK, Own("IntakeClosed");
    WalFull = "wal_full", "WAL full", AT_RISK, Own("QueueNearlyFull");
    WalFilling = "wal_filling", "WAL filling up", AT_RISK, Own("QueueFilling");
    WalDamaged = "wal_damaged", "WAL damaged", AT_RISK, Own("WalCorrupted");
    BacklogLost = "backlog_lost", "Backlog lost", AT_RISK, Own("NodeLostWithBacklog");
    RecordsDropped = "records_dropped", "Records dropped", AT_RISK, Own("DataDropped");
    RecordsUnaccounted = "records_unaccounted", "Records unaccounted", AT_RISK, Own("RecordsUnaccounted");
    ProbeDataLost = "probe_data_lost", "Data of the probe lost", AT_RISK, Own("ProbeGaps");
    OffsetsExpired = "offsets_expired", "Messages of Kafka lost", AT_RISK, General;
    ComponentFailed = "component_failed", "Component failed", WAITING, Own("UnhealthyComponents");
    ReloadRejected = "reload_rejected", "New configuration rejected", WAITING, Own("ReloadFailed");
    RestartNeeded = "restart_needed", "Restart needed", WAITING, General;
    CredentialUnusable = "credential_unusable", "Credential unusable", WAITING, General;
    CertificateExpired = "certificate_expired", "Certificate expired", WAITING, Own("CertificateExpiring");
    ClockUnset = "clock_unset", "Clock not set", WAITING, General;
    QuarantineFull = "quarantine_full", "Quarantine full", WAITING, Own("QuarantineFull");
    DestinationRefuses = "destination_refuses", "Destination refuses", WAITING, Own("DestinationRefusesEverything");
    DestinationDown = "destination_down", "Destination down", WAITING, Own("DestinationBehind");
    TenantFailing = "tenant_failing", "Tenant failing", WAITING, Own("DestinationBehind");
    RecordsFailing = "records_failing", "Records failing", WAITING, Own("DestinationFailsOnRecords");
    StreamLimit = "stream_limit", "Limit of streams reached", WAITING, General;
    DestinationWarns = "destination_warns", "Destination warns", WAITING, General;
    DestinationBehind = "destination_behind", "Destination behind", WAITING, Own("DestinationBehind");
    DestinationRemoved = "destination_removed", "Removed destination", WAITING, Own("DestinationForgotten");
    RecordsQuarantined = "records_quarantined", "Records in quarantine", WAITING, Own("RecordsQuarantined");
    SamplingFailed = "sampling_failed", "Tail sampling failed", WAITING, Own("TailSamplingBehind");
    BacklogOrphaned = "backlog_orphaned", "Backlog orphaned", WAITING, Own("OrphanedWal");
    NodeSilent = "node_silent", "Node silent", WAITING, Own("CollectorDown");
    NodeFailing = "node_failing", "Node failing", WAITING, General;
    ClusterIncomplete = "cluster_incomplete", "Cluster incomplete", WAITING, General;
    ProbeDisconnected = "probe_disconnected", "Probe not connected", WAITING, Own("ProbeDown");
    ProbeStalled = "probe_stalled", "Probe stalled", WAITING, General;
    ProbeNotSampling = "probe_not_sampling", "Probe cannot sample", WAITING, Own("ProbeNotSampling");
    SamplesLost = "samples_lost", "Stack samples lost", WAITING, Own("ProbeSamplesLost");
    SourceInactive = "source_inactive", "Source inactive", WAITING, General;
    PatternUnmatched = "pattern_unmatched", "Pattern without files", WAITING, General;
    FileSkipped = "file_skipped", "File not read", WAITING, General;
    FileDamaged = "file_damaged", "File damaged", WAITING, General;
    ContainerUnread = "container_unread", "Container not read", WAITING, General;
    FilesBehind = "files_behind", "Files behind", WAITING, Own("LogTailBehind");
    JournalUnreadable = "journal_unreadable", "Journal not read", WAITING, General;
    TopicUnreadable = "topic_unreadable", "Topic not read", WAITING, General;
    TopicBehind = "topic_behind", "Topic behind", WAITING, General;
    MessagesInvalid = "messages_invalid", "Messages invalid", WAITING, General;
    KubernetesFailing = "kubernetes_failing", "Kubernetes API failing", WAITING, General;
    PodsUnknown = "pods_unknown", "Pods unknown", WAITING, Own("PodsUnknown");
    JobUnusable = "job_unusable", "Job not scraped", WAITING, General;
    JobWithoutTargets = "job_without_targets", "Job without targets", WAITING, General;
    AnnotationIgnored = "annotation_ignored", "Annotation ignored", WAITING, General;
    TargetDown = "target_down", "Target down", WAITING, General;
    ScrapesMissed = "scrapes_missed", "Scrapes missed", WAITING, Own("ScrapesMissed");
    MetricsIncomplete = "metrics_incomplete", "Metrics incomplete", WAITING, General;
    SourceSilent = "source_silent", "Source silent", WAITING, General;
    StageFailing = "stage_failing", "Stage failing", WAITING, Never;
    TenantsMerged = "tenants_merged", "Tenants merged", WAITING, Never;
    SenderRefused = "sender_refused", "Sender refused", WAITING, Never;
}

impl Kind {
    /// Returns `None` for a kind of a later version.
    pub fn from_name(name: &str) -> Option<Kind> {
        Kind::ALL.iter().copied().find(|kind| kind.name() == name)
    }
}
