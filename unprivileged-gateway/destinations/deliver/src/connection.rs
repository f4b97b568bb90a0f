//! Sends the requests of one signal to a backend, by any protocol.

use crate::body::Body;
use crate::response::Response;
use futures_util::future::BoxFuture;
use net::http::{NoReply, SetupError};

pub(crate) trait Connection: Send + Sync {
    /// Sends a request, and returns the response and the bytes sent. An empty `tenant` stands for the default one.
    ///
    /// It must resolve within the destination's `timeout`, and report a success only for records that the backend has.
    /// The text of a failure must contain no secret.
    fn send<'a>(&'a self, body: Body, tenant: &'a str, attempt: Attempt) -> BoxFuture<'a, (Response, u64)>;

    /// Tests the backend for `gateway check`, without storing anything.
    fn check(&self) -> BoxFuture<'_, Result<Checked, CheckError>>;

    /// Sets the response's text from its message, which an encoder has narrowed to some of the records.
    fn describe(&self, _response: &mut Response) {}

    /// Makes the next request resolve the name and connect again.
    fn reconnect(&self) {}
}

/// What a request holds, and how often it has failed. The default is a first request without records.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Attempt {
    pub(crate) items: u64,
    pub(crate) retries: u32,
}

pub(crate) enum Checked {
    /// An empty request has reached this URL, whose secrets are masked.
    Reached(String),
    /// A question has reached the backend. The text says what it has for this signal.
    Found(String),
    /// No request was needed. The text says what will happen to the records.
    Local(String),
}

/// Why a destination would not accept records.
#[derive(Debug, thiserror::Error)]
pub enum CheckError {
    #[error(transparent)]
    Setup(#[from] SetupError),
    #[error(transparent)]
    Credentials(NoReply),
    /// The request has failed. `hint` is empty or begins with its separator.
    #[error("{response}{hint}")]
    Refused { response: String, hint: String },
}
