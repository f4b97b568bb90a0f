//! Gives a handler the struct of its route from [`api::parameters`], or refuses the request before the handler runs.
//!
//! Health checks and `/metrics` accept any parameter, because load balancers and scrapers may add their own.

use crate::api_error::ApiError;
use api::parameters::{Caller, Kind, PARAMETERS_MAX, ParameterError, Parameters};
use axum::extract::FromRequestParts;
use http::request::Parts;

/// This is the only route with parameters and a body.
pub(super) const ALERT_PATH: &str = "/api/v1/release/alertmanager";
/// An error repeats at most this many characters of a name or a value.
const QUOTED_CHARS_MAX: usize = 60;

/// A route without parameters takes `Query<()>`.
pub(crate) struct Query<T>(pub(crate) T);

impl<T: Parameters, S: Sync> FromRequestParts<S> for Query<T> {
    type Rejection = ApiError;

    async fn from_request_parts(request: &mut Parts, _: &S) -> Result<Self, ApiError> {
        if has_unread_body(request) && !T::default().fields(Caller::Node).is_empty() {
            return Err(ApiError::bad(format!(
                "{} reads no body; put its parameters into the URL",
                request.uri.path()
            )));
        }
        let decoded = T::decode(request.uri.query().unwrap_or_default(), caller(request));
        decoded.map(Query).map_err(|error| refusal(request.uri.path(), error))
    }
}

/// `curl -d` puts parameters into the body. Some clients send `{}` with every POST request.
fn has_unread_body(request: &Parts) -> bool {
    let length = request.headers.get(http::header::CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse().ok());
    length.is_some_and(|length: usize| length > "{}".len()) && request.uri.path() != ALERT_PATH
}

fn caller(request: &Parts) -> Caller {
    match request.extensions.get() {
        Some(caller) => *caller,
        None if request.method.is_safe() => Caller::ReadingClient,
        None => Caller::ChangingClient,
    }
}

pub(super) fn refusal(path: &str, error: ParameterError) -> ApiError {
    ApiError::bad(match error {
        ParameterError::Unknown { name, known } => {
            let name = shortened(&name);
            let help = match config::nearest(&name, known.iter().copied()) {
                Some(near) => format!("did you mean `{near}`?"),
                None if known.is_empty() => "it has none".to_owned(),
                None => format!("it has {}", known.join(", ")),
            };
            format!("{path} has no parameter `{name}`; {help}")
        }
        ParameterError::Invalid { name, expected: Kind::Boolean, .. } => format!("{name} must be true or false"),
        ParameterError::Invalid { name, expected: Kind::OneOf(words), .. } => match words {
            [others @ .., last] if !others.is_empty() => format!("{name} must be {} or {last}", others.join(", ")),
            _ => format!("{name} must be {}, or be omitted", words.concat()),
        },
        ParameterError::Invalid { name, text, .. } => {
            format!("{name} is \"{}\", which is not a valid number for this parameter", shortened(&text))
        }
        ParameterError::Missing { name, description } => format!("{name} is required. {description}"),
        ParameterError::Repeated(name) => format!("{name} has two different values; give it once"),
        ParameterError::WithoutValue(name) => {
            format!("`{}` has no value; write NAME=VALUE, or omit it", shortened(&name))
        }
        ParameterError::TooMany => format!("the request has more than {PARAMETERS_MAX} parameters"),
    })
}

fn shortened(text: &str) -> String {
    text.chars().take(QUOTED_CHARS_MAX).collect()
}
