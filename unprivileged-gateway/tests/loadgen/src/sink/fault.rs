//! Faults that the sink can simulate.
//!
//! One fault is active at a time. Posting another replaces it, and posting `{}` or the end of `for_s` clears it. Ratios
//! are applied by counting instead of at random, so that a run is repeatable.

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// A response that no backend should send.
#[derive(Clone, Copy, Debug, Deserialize, Serialize, PartialEq, Eq)]
#[serde(rename_all = "snake_case")]
pub enum InvalidResponse {
    /// Status 200 with an HTML login form.
    Html,
    /// The unregistered status 599.
    OddStatus,
    /// The connection is closed without a response.
    Close,
    /// Status 400 with an endless body.
    Endless,
}

/// A failure, with its listener, frequency and duration.
#[derive(Clone, Debug, Default, Deserialize, Serialize, PartialEq)]
#[serde(default, deny_unknown_fields)]
pub struct Fault {
    /// The listener, such as `loki`, `otlp/grpc` or `otlp/http`. By default the fault applies to all.
    #[serde(rename = "door")]
    pub listener: Option<String>,
    /// The HTTP status of the response. gRPC uses the equivalent code: 8 for 429, 3 for 400, and 14 for 5xx.
    pub status: Option<u16>,
    /// The fraction of requests that get the fault, from 0 to 1. The default is 1.
    pub ratio: Option<f64>,
    /// The delay before each affected request is handled.
    pub delay_ms: u64,
    /// Requests are read, but get no response until the fault ends.
    pub stall: bool,
    #[serde(rename = "nonsense")]
    pub invalid: Option<InvalidResponse>,
    /// Limits the fault to pushes with a stream whose labels contain this string. Loki's error then names that stream.
    pub stream: Option<String>,
    /// The response body, which replaces Loki's own error text.
    pub text: Option<String>,
    /// The delay that is sent as Retry-After, or as RetryInfo over gRPC.
    pub retry_after_s: Option<u64>,
    /// Stores the records despite the error. By default, only streams that `stream` does not name are stored, and none
    /// with a 5xx.
    pub stores: bool,
    /// Return 2xx and discard this many records in all, to test the verification.
    pub lose: u64,
    /// The fault ends automatically after this many seconds.
    pub for_s: Option<f64>,
}

/// The effect of the fault on one request.
#[derive(Clone, Debug, PartialEq)]
pub enum FaultDecision {
    Serve,
    Fail(Fault),
}

struct Active {
    fault: Fault,
    until: Option<Instant>,
    seen: u64,
    lost: u64,
}

/// The active fault, shared by all listeners of a sink.
pub struct Faults {
    active: Mutex<Active>,
    /// Counts changes; stalled requests wait for the next one.
    changes: watch::Sender<u64>,
}

impl Default for Faults {
    fn default() -> Self {
        let active = Active { fault: Fault::default(), until: None, seen: 0, lost: 0 };
        Faults { active: Mutex::new(active), changes: watch::channel(0).0 }
    }
}

impl Faults {
    pub fn set(&self, fault: Fault) {
        let until = fault.for_s.map(|s| Instant::now() + Duration::from_secs_f64(s.clamp(0.0, 86_400.0)));
        *self.active.lock() = Active { fault, until, seen: 0, lost: 0 };
        self.changes.send_modify(|n| *n += 1);
    }

    pub fn current(&self) -> Fault {
        self.active.lock().fault.clone()
    }

    /// Applies the fault's delay or stall, and returns whether the request must then fail.
    pub async fn apply(&self, listener: &str, streams: &[String]) -> FaultDecision {
        let mut changes = self.changes.subscribe();
        let mut delayed = false;
        loop {
            changes.borrow_and_update();
            let (plan, until) = self.evaluate(listener, streams);
            let FaultDecision::Fail(fault) = &plan else { return plan };
            if fault.delay_ms > 0 && !delayed {
                tokio::time::sleep(Duration::from_millis(fault.delay_ms)).await;
                delayed = true;
            }
            if !fault.stall {
                let harmless = fault.status.is_none() && fault.invalid.is_none();
                return if harmless { FaultDecision::Serve } else { plan };
            }
            let end = until.unwrap_or_else(|| Instant::now() + Duration::from_secs(86_400));
            tokio::select! {
                _ = changes.changed() => {}
                () = tokio::time::sleep_until(end) => {}
            }
        }
    }

    fn evaluate(&self, listener: &str, streams: &[String]) -> (FaultDecision, Option<Instant>) {
        let mut active = self.active.lock();
        if active.until.is_some_and(|t| t <= Instant::now()) {
            active.fault = Fault::default();
            active.until = None;
        }
        let fault = &active.fault;
        let applies = fault.listener.as_deref().is_none_or(|d| d == listener)
            && fault.stream.as_ref().is_none_or(|s| streams.iter().any(|l| l.contains(s.as_str())));
        if !applies {
            return (FaultDecision::Serve, None);
        }
        let ratio = fault.ratio.unwrap_or(1.0).clamp(0.0, 1.0);
        let before = active.seen as f64 * ratio;
        let after = (active.seen + 1) as f64 * ratio;
        active.seen += 1;
        if before.floor() < after.floor() {
            (FaultDecision::Fail(active.fault.clone()), active.until)
        } else {
            (FaultDecision::Serve, None)
        }
    }

    /// Whether the next record must be discarded although the response reports success.
    pub fn discards_next(&self) -> bool {
        let mut active = self.active.lock();
        let discards = active.lost < active.fault.lose;
        active.lost += u64::from(discards);
        discards
    }
}

/// Returns Loki's error text for a status, which names `stream` where the real one does.
pub fn loki_text(status: u16, stream: Option<&str>) -> String {
    let named = stream.unwrap_or("{service_name=\"unknown\"}");
    match status {
        400 => format!("entry for stream '{named}' has timestamp too new: 2099-01-01T00:00:00Z\n"),
        413 => "http: request body too large\n".into(),
        429 if stream.is_some() => format!(
            "Per stream rate limit exceeded (limit: 3MB/sec) while attempting to ingest for stream '{named}' totaling \
             1.2MB, consider splitting a stream via additional labels or contact your Loki administrator to see if \
             the limit can be increased\n"
        ),
        429 => "ingestion rate limit exceeded for user fake (limit: 4194304 bytes/sec) while attempting to ingest \
            '1000' lines totaling '200000' bytes, reduce log volume or contact your Loki administrator to see if the \
            limit can be increased\n"
            .into(),
        500 => "empty ring\n".into(),
        503 => "at least 1 live replicas required, could only find 0\n".into(),
        _ => format!("status {status}\n"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_ratio_is_counted_and_not_random() {
        let faults = Faults::default();
        faults.set(Fault { status: Some(503), ratio: Some(0.25), ..Fault::default() });
        let mut failed = 0;
        for _ in 0..100 {
            failed += u64::from(faults.apply("loki", &[]).await != FaultDecision::Serve);
        }
        assert_eq!(failed, 25);
    }

    #[tokio::test]
    async fn a_fault_for_one_listener_or_stream_does_not_affect_others() {
        let faults = Faults::default();
        faults.set(Fault {
            status: Some(429),
            stream: Some("app=\"a\"".into()),
            listener: Some("loki".into()),
            ..Fault::default()
        });
        let a = vec!["{app=\"a\"}".to_owned()];
        let b = vec!["{app=\"b\"}".to_owned()];
        assert_eq!(faults.apply("loki", &b).await, FaultDecision::Serve);
        assert_eq!(faults.apply("otlp/http", &a).await, FaultDecision::Serve);
        assert_ne!(faults.apply("loki", &a).await, FaultDecision::Serve);
    }

    #[tokio::test]
    async fn a_stall_ends_when_the_fault_is_cleared() {
        let faults = std::sync::Arc::new(Faults::default());
        faults.set(Fault { stall: true, ..Fault::default() });
        let waiting = tokio::spawn({
            let faults = faults.clone();
            async move { faults.apply("loki", &[]).await }
        });
        tokio::task::yield_now().await;
        assert!(!waiting.is_finished());
        faults.set(Fault::default());
        assert_eq!(waiting.await.ok(), Some(FaultDecision::Serve));
    }
}
