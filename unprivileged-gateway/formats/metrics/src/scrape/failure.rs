//! The reasons for which a scrape fails, in fetching the response or in parsing it.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureReason {
    Timeout,
    /// The target's name or URL is invalid, or cannot be resolved.
    Name,
    Connect,
    Tls,
    /// The credential cannot be read or obtained.
    Credential,
    Redirect,
    /// The HTTP status is neither 200 nor 401.
    Status,
    Unauthorized,
    ContentType,
    /// The response is incomplete or cannot be decoded.
    Broken,
    /// The response can never fit into the memory budget.
    Memory,
    /// This gateway had no free connection or memory in time, so the state of the target is unknown.
    Busy,
    Malformed,
    BodyLimit,
    SampleLimit,
    LabelLimit,
    BucketLimit,
    TargetLimit,
}

impl FailureReason {
    /// Returns the value of the `reason` label.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Timeout => "timeout",
            Self::Name => "name",
            Self::Connect => "connect",
            Self::Tls => "tls",
            Self::Credential => "credential",
            Self::Redirect => "redirect",
            Self::Status => "status",
            Self::Unauthorized => "unauthorized",
            Self::ContentType => "content_type",
            Self::Broken => "broken",
            Self::Memory => "memory",
            Self::Busy => "busy",
            Self::Malformed => "malformed",
            Self::BodyLimit => "body_limit",
            Self::SampleLimit => "sample_limit",
            Self::LabelLimit => "label_limit",
            Self::BucketLimit => "bucket_limit",
            Self::TargetLimit => "target_limit",
        }
    }
}
