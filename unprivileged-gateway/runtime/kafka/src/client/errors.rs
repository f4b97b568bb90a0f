//! Classifies librdkafka's errors, and says what to do about them.

use crate::Error;
use rdkafka::error::RDKafkaErrorCode as Code;

pub(super) fn setup(error: impl ToString) -> Error {
    Error::Setup(error.to_string())
}

/// Returns what an operator must do, if the error does not end by itself.
fn remedy(code: Code) -> Option<&'static str> {
    Some(match code {
        Code::Authentication | Code::SaslAuthenticationFailed | Code::UnsupportedSASLMechanism => {
            "check the credential and `sasl`"
        }
        Code::SSL => "check `tls`, and that this port of the broker has TLS",
        Code::UnknownTopic | Code::UnknownTopicOrPartition | Code::InvalidTopic => {
            "create the topic, or correct its name"
        }
        Code::TopicAuthorizationFailed => "allow this user to access the topic",
        Code::GroupAuthorizationFailed => "allow this user to read the consumer group",
        Code::ClusterAuthorizationFailed => "allow this user idempotent writes",
        Code::InconsistentGroupProtocol => "stop the other programs in this consumer group, or use another `group`",
        Code::InvalidSessionTimeout => "set a `session_timeout` that the broker allows",
        Code::UnsupportedCompressionType | Code::UnsupportedForMessageFormat => "choose another `compression`",
        Code::PolicyViolation => "check the broker's policies and quotas",
        _ => return None,
    })
}

/// Whether an error says only that a request has not got through. The last error of the connection then says why.
pub(super) fn is_consequence(code: Code) -> bool {
    matches!(
        code,
        Code::MessageTimedOut
            | Code::OperationTimedOut
            | Code::TimedOutQueue
            | Code::BrokerTransportFailure
            | Code::AllBrokersDown
            | Code::WaitingForCoordinator
            | Code::Fatal
            | Code::UnknownPartition
            | Code::PurgeQueue
            | Code::PurgeInflight
    )
}

/// `text` describes the error.
pub(super) fn classify(code: Code, text: String) -> Error {
    match (code, remedy(code)) {
        (_, Some(remedy)) => Error::Refused(format!("{text}; {remedy}")),
        (Code::MessageSizeTooLarge | Code::MessageBatchTooLarge, _) => {
            Error::TooLarge(format!("{text}; lower `limits.message`, or raise the topic's `max.message.bytes`"))
        }
        (Code::InvalidRecord, _) => Error::Invalid(format!("{text}; check that the topic is not compacted")),
        (Code::InvalidTimestamp, _) => Error::Invalid(text),
        // A listener with SASL ignores a client that has no credential.
        (Code::MessageTimedOut | Code::OperationTimedOut, _) => {
            Error::Unavailable(format!("{text}; check that `tls` and the credential are what this port requires"))
        }
        _ => Error::Unavailable(text),
    }
}

/// Returns librdkafka's description of a code.
pub(super) fn describe(code: Code) -> String {
    // The whole text has the form `Name (description)`.
    let text = code.to_string();
    let description = text.split_once(" (").and_then(|(_, rest)| rest.strip_suffix(')'));
    description.unwrap_or(&text).to_owned()
}
