//! Repeats a request after the pause that the API server has asked for, so that a list continues from the same page.
//!
//! Only a response with `Retry-After` is repeated, as in client-go. Any other error reaches the watch at once, which
//! reports it and has a backoff of its own.

use http::{Request, Response, StatusCode, header};
use kube::client::Body;
use std::time::Duration;
use tokio::time::{Sleep, sleep};
use tower::retry::Policy;

const RETRIES_MAX: u32 = 10;
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(120);

/// Each request gets its own copy.
#[derive(Clone, Default)]
pub(super) struct Throttled {
    retries: u32,
}

impl<B, E> Policy<Request<Body>, Response<B>, E> for Throttled {
    type Future = Sleep;

    fn retry(&mut self, _: &mut Request<Body>, result: &mut Result<Response<B>, E>) -> Option<Sleep> {
        let is_passing = |status: StatusCode| status == StatusCode::TOO_MANY_REQUESTS || status.is_server_error();
        let response = result.as_ref().ok().filter(|response| is_passing(response.status()))?;
        let seconds = response.headers().get(header::RETRY_AFTER)?.to_str().ok()?.trim().parse().ok()?;
        self.retries += 1;
        (self.retries <= RETRIES_MAX).then(|| sleep(Duration::from_secs(seconds).clamp(PAUSE_MIN, PAUSE_MAX)))
    }

    fn clone_request(&mut self, request: &Request<Body>) -> Option<Request<Body>> {
        let mut copy = Request::new(request.body().try_clone()?);
        *copy.method_mut() = request.method().clone();
        *copy.uri_mut() = request.uri().clone();
        *copy.headers_mut() = request.headers().clone();
        *copy.extensions_mut() = request.extensions().clone();
        Some(copy)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use parking_lot::Mutex;
    use std::convert::Infallible;
    use tokio::time::Instant;
    use tower::retry::Retry;
    use tower::{ServiceExt, service_fn};

    /// Returns the final status and the second of each attempt, if the server refuses the first `refusals`.
    async fn attempts(status: u16, retry_after: &str, refusals: usize) -> (u16, Vec<u64>) {
        let (start, seconds) = (Instant::now(), Mutex::new(Vec::new()));
        let server = service_fn(|request: Request<Body>| {
            assert_eq!(request.uri(), "/api/v1/pods?continue=page-7");
            seconds.lock().push(start.elapsed().as_secs());
            let status = if seconds.lock().len() <= refusals { status } else { 200 };
            let response = Response::builder().status(status).header(header::RETRY_AFTER, retry_after).body(());
            std::future::ready(Ok::<_, Infallible>(response.unwrap()))
        });
        let request = Request::get("/api/v1/pods?continue=page-7").body(Body::from(Vec::new())).unwrap();
        let response = Retry::new(Throttled::default(), server).oneshot(request).await.unwrap();
        (response.status().as_u16(), seconds.into_inner())
    }

    #[tokio::test(start_paused = true)]
    async fn the_same_page_is_requested_again_after_the_stated_pause() {
        assert_eq!(attempts(429, "8", 2).await, (200, vec![0, 8, 16]));
        assert_eq!(attempts(503, "1", 1).await, (200, vec![0, 1]));
        assert_eq!(attempts(429, "1", 99).await, (429, Vec::from_iter(0..=10)));
        assert_eq!(attempts(503, "", 1).await, (503, vec![0]));
        assert_eq!(attempts(403, "1", 1).await, (403, vec![0]));
    }
}
