//! Sends one group of parts, and decides after a failure whether to retry, divide or quarantine it.

use super::{Case, Group, Outcome, PAUSE_MAX, Sender};
use crate::evidence::{Failure, Failures, Step};
use crate::remote_write::circuit_breaker::Permit;
use crate::remote_write::response::{Failed, Rejection, Response, classify};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue};
use model::remote_write::{ItemCounts, Part, body, identity};
use std::time::Duration;
use telemetry::{Suspects, now_ns};
use tokio::time::{Instant, sleep_until};

/// How often a pause is interrupted to see whether the request is still wanted.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// One series that shows whether the receiver accepts anything.
struct Small {
    part: Part,
    /// It was accepted before.
    is_proven: bool,
}

impl Case<'_> {
    /// One try. While the receiver accepts nothing, and before each try of a single series that has failed, something small goes first.
    pub(super) async fn send(&mut self, group: &mut Group) -> Outcome {
        while let Some(at) = group.retry_at.filter(|at| *at > Instant::now()) {
            if self.is_interrupted() {
                return Outcome::Interrupted;
            }
            sleep_until(at.min(Instant::now() + LOOK_EVERY)).await;
        }
        group.retry_at = None;
        let Sender { breaker, protocol, .. } = self.sender;
        let is_single = group.text.is_some() && group.single(*protocol).is_some();
        let mut is_tried = group.text.is_none();
        loop {
            let Some(permit) = breaker.acquire(self.who, || self.is_interrupted()).await else {
                return Outcome::Interrupted;
            };
            let is_blind = is_single || !group.failures.can_decide(breaker.accepted());
            if (permit.is_trial || !is_tried && is_blind)
                && let Some(small) = self.small(group)
            {
                is_tried = self.try_small(permit, small, group).await;
                continue;
            }
            return self.send_whole(permit, group).await;
        }
    }

    /// A trial series from the last accepted part, else from the group. None: there is nothing smaller than the group.
    fn small(&self, group: &Group) -> Option<Small> {
        let protocol = self.sender.protocol;
        let proven = |part: &Part| part.one(protocol, 0).map(|part| Small { part, is_proven: true });
        let of_others = || self.sender.good.borrow().as_ref().and_then(|(_, part)| proven(part));
        if let Some(small) = self.good.as_ref().and_then(proven) {
            return Some(small);
        }
        if group.single(protocol).is_some() {
            return of_others();
        }
        // A different series each time, since any one of the group, or all, may be the cause.
        let nth = self.tries as usize;
        let other = if nth % 4 == 3 { of_others() } else { None };
        other.or_else(|| {
            let piece = group.pieces.get(nth % group.pieces.len().max(1))?;
            let part = piece.part.one(protocol, nth.wrapping_mul(0x9e37_79b9) >> 7)?;
            Some(Small { part, is_proven: false })
        })
    }

    /// True: the receiver has answered.
    async fn try_small(&mut self, permit: Permit<'_>, small: Small, group: &mut Group) -> bool {
        let body = Bytes::from(body([&small.part].into_iter()));
        match self.post(&body, small.part.tally).await {
            Response::Accepted => {
                permit.answered(true);
                self.good.get_or_insert(small.part);
                true
            }
            Response::Rejected(_) => {
                permit.answered(false);
                if small.is_proven && self.good.take().is_none() {
                    self.sender.good.take();
                }
                true
            }
            Response::Failed(failed) => {
                if small.is_proven {
                    // The receiver fails with what it accepted before, too: the group's failures are no evidence against it.
                    group.failures = Failures::default();
                }
                if group.text.is_none() {
                    self.note(group, &failed, false);
                    group.text = Some(failed.text.clone());
                }
                self.fail(permit, &failed);
                false
            }
        }
    }

    /// The receiver does not answer: all requests wait.
    fn fail(&self, permit: Permit<'_>, failed: &Failed) {
        let pause = permit.failed(self.who, failed.after);
        self.sender.failures.set(self.sender.failures.get() + 1);
        self.sender.ledger.failed(failed.text.clone(), pause);
    }

    async fn post(&mut self, body: &Bytes, tally: ItemCounts) -> Response {
        let mut headers = HeaderMap::new();
        if self.tries > 0 {
            // For the receiver's own counters.
            headers.insert("retry-attempt", HeaderValue::from(self.tries));
        }
        let begun = Instant::now();
        let reply = self.sender.client.post_with(body.clone(), headers).await;
        self.sender.requested(&reply, begun, body, tally.items(), Some(self));
        let response = classify(reply, self.sender.protocol, tally);
        self.tries += u32::from(matches!(response, Response::Failed(_)));
        response
    }

    async fn send_whole(&mut self, permit: Permit<'_>, group: &mut Group) -> Outcome {
        let (body, tally, begun) = (group.body(), group.tally(), Instant::now());
        let is_first = self.tries == 0 && self.rejections == 0;
        match self.post(&body, tally).await {
            Response::Accepted => {
                permit.answered(true);
                self.sender.ledger.succeeded();
                self.sender.remote().sent(tally, body.len() as u64, self.newest);
                self.took = is_first.then(|| (begun.elapsed(), tally.items()));
                Outcome::Accepted
            }
            Response::Rejected(rejection) => {
                permit.answered(false);
                Outcome::Rejected(rejection)
            }
            Response::Failed(failed) => self.evaluate(permit, group, failed),
        }
    }

    /// What follows from a failure of a whole group.
    fn evaluate(&mut self, permit: Permit<'_>, group: &mut Group, failed: Failed) -> Outcome {
        let Sender { breaker, protocol, rejected, ledger, patience, .. } = self.sender;
        let accepted = breaker.accepted();
        let is_alone = group.text.is_some() && group.failures.tries() > 0 && group.failures.can_decide(accepted);
        let single = group.single(*protocol).map(|part| identity(&part.as_text(*protocol).0));
        let step = group.failures.add(failed.failure, accepted, single.is_some(), Instant::now().into_std());
        self.note(group, &failed, is_alone);
        self.sender.remote().retried(group.tally());
        if permit.is_trial || !is_alone && !group.is_suspect {
            self.fail(permit, &failed);
        } else {
            let pause = group.backoff.next(fastrand::f64(), failed.after);
            let pause = if failed.after.is_some() { pause } else { pause.min(PAUSE_MAX) };
            ledger.failed(failed.text.clone(), pause);
            group.retry_at = Some(Instant::now() + pause);
        }
        group.is_suspect |= is_alone;
        group.text = Some(failed.text.clone());
        let (reason, is_unclear) = match failed.failure {
            Failure::Unclear => ("server_error", true),
            Failure::Unavailable => ("unavailable", false),
            Failure::Limited => ("limited", false),
        };
        // For a series already rejected with the same response, one failure while other requests are accepted is enough.
        let is_known = is_alone && single.flatten().is_some_and(|series| rejected.is_known(series, reason));
        let is_over = is_unclear || group.failures.since().is_some_and(|since| since.elapsed() >= *patience);
        match step {
            Step::Divide => {
                group.retry_at = None;
                Outcome::Divide
            }
            Step::Reject | Step::Wait if is_known || is_over && step == Step::Reject => {
                Outcome::GivenUp(Rejection { reason, text: failed.text, is_whole: false })
            }
            Step::Reject | Step::Wait => {
                group.is_outlasting |= step == Step::Reject;
                Outcome::Wait
            }
        }
    }

    /// Reports the failure in the status, and the first time in the process log too.
    fn note(&mut self, group: &Group, failed: &Failed, others_accepted: bool) {
        let Sender { ledger, failing, protocol, set_aside, .. } = self.sender;
        if self.set_aside.is_none() {
            tracing::warn!(destination = %ledger.id, error = failed.text, "push failed, will retry");
            if failing.borrow().is_empty() {
                // An earlier set-aside request does not apply to this failure.
                ledger.takes_set_aside();
            }
            self.set_aside = Some(set_aside.get());
        }
        let from = group.pieces.first().map(|piece| piece.part.as_text(*protocol).1).unwrap_or_default();
        let since_ms = failing.borrow().get(&self.who).map_or(now_ns() / 1_000_000, |before| before.since_ms);
        let (records, text) = (group.tally().items().into(), failed.text.clone());
        failing.borrow_mut().insert(self.who, Suspects { records, from, text, since_ms, others_accepted });
        self.sender.show_suspects();
    }
}
