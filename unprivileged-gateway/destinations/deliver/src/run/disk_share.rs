//! Chooses the tenants that have used up their share of the disk, so that their senders are refused (ADR 26).
//!
//! The tenants that fail or stay behind may together take as much space as is still free. Their backlog then still fits
//! into the quarantine, which frees the WAL for the others.
//!
//! A refused tenant may have nothing left to send. One of its quarantined records is then sent from time to time, to
//! learn when the destination accepts it again.

use super::tenant::{Tenant, TenantName};
use super::{DestinationLoop, Done, Work};
use crate::connection::Attempt;
use crate::response::Response;
use retry::Meaning;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use store::backlog::unless_stopped;

/// The fill level of the WAL from which a tenant that fills it is refused, before all are.
const REFUSED_FROM: f64 = 0.75;
/// A tenant fills the WAL if its backlog, times the number of lagging tenants, reaches the used space divided by this.
const FILLING_DIVISOR: u64 = 4;
/// A tenant that works is refused only if the destination has accepted one that is not behind within this time.
const OTHERS_FLOW_WITHIN: Duration = Duration::from_secs(60);
const SAMPLE_EVERY: Duration = Duration::from_secs(5);
/// The maximum number of refused tenants that are tried at a time.
const SAMPLES_MAX: usize = 16;

#[derive(Default)]
pub(super) struct DiskShares {
    pub(super) refused: BTreeSet<String>,
    sampled_at: Option<Instant>,
    /// The number of samples that were sent, which determines whose turn it is.
    samples_sent: usize,
    samples_in_flight: usize,
}

fn bytes_in_wal(tenant: &Tenant) -> u64 {
    tenant.omitted.bytes + tenant.portions.values().map(|portion| portion.size.bytes).sum::<u64>()
}

/// Whether a tenant keeps up, and the destination has recently accepted its records.
fn is_flowing(tenant: &Tenant, now: Instant) -> bool {
    let is_recent = tenant.health.accepted_at.is_some_and(|at| now < at + OTHERS_FLOW_WITHIN);
    is_recent && !tenant.health.has_failed && tenant.behind.is_none()
}

impl DestinationLoop {
    pub(super) fn check_disk_shares(&mut self, work: &mut Work, now: Instant) {
        if !self.roster.has_tenants() {
            return;
        }
        let Some(router) = self.slicer.router.clone() else { return };
        let refused = self.tenants_over_their_share(now);
        if refused != self.disk_shares.refused && self.reading.is_current() {
            self.setup.shard().refuse_tenants(&self.setup.id, &router, refused.clone());
            self.disk_shares.refused = refused;
        }
        // A refused tenant has no records, and must not be forgotten for that.
        for name in self.disk_shares.refused.iter().map(|name| TenantName::from(name.as_str())) {
            if let Some(tenant) = self.tenants.get_mut(&name) {
                tenant.active_at = now;
            }
        }
        self.send_samples(work, now);
    }

    fn tenants_over_their_share(&mut self, now: Instant) -> BTreeSet<String> {
        let others_flow = self.tenants.iter().any(|(_, tenant)| is_flowing(tenant, now));
        let mut lagging = self.tenants.names_where(|tenant| tenant.health.has_failed || tenant.behind.is_some());
        // A tenant is to blame only if the destination works for others. In an outage, all of them lag.
        lagging.retain(|name| self.tenants.others_work(name) || others_flow);

        let space = self.setup.store.space();
        let fill = space.pressure(self.setup.signal.name()).fraction;
        let used = (space.capacity(self.setup.signal.name()) as f64 * fill) as u64;
        let free = (space.capacity(wal::QUARANTINE) as f64 * (1.0 - space.pressure(wal::QUARANTINE).fraction)) as u64;
        let may_drop = self.setup.backlog.drops_if_quarantine_is_full();

        let mut over_share = BTreeSet::new();
        for name in &lagging {
            let Some(tenant) = self.tenants.get(name) else { continue };
            // Space is then freed by dropping its records, and its senders must still reach the other backend.
            if tenant.first_unfinished().is_some_and(|seq| self.setup.backlog.may_give_up(seq..seq + 1)) {
                continue;
            }
            // The lagging tenants have equal shares, so each is judged as if all of them were of its size.
            let in_wal = bytes_in_wal(tenant) * lagging.len() as u64;
            let given_up = tenant.health.given_up_bytes * lagging.len() as u64;
            let has_no_space = tenant.health.has_failed && !may_drop && in_wal + given_up > free;
            let fills_wal = fill >= REFUSED_FROM && in_wal >= used / FILLING_DIVISOR;
            if has_no_space || fills_wal {
                over_share.insert(name.to_string());
            }
        }
        over_share
    }

    /// Sends a sample, which is one quarantined record, for the refused tenants that have nothing else to send.
    fn send_samples(&mut self, work: &mut Work, now: Instant) {
        let shares = &mut self.disk_shares;
        if shares.samples_in_flight > 0 || shares.sampled_at.is_some_and(|at| now < at + SAMPLE_EVERY) {
            return;
        }
        shares.sampled_at = Some(now);

        let refused = shares.refused.iter().filter_map(|name| Some((name, self.tenants.get(name)?)));
        let idle = refused.filter(|(_, tenant)| tenant.is_finished());
        let samples: Vec<_> = idle.filter_map(|(name, tenant)| Some((name, tenant.health.sample.as_ref()?))).collect();
        // Continue after the tenants that were tried last time, and wrap around.
        let first = shares.samples_sent % samples.len().max(1);
        for (name, push) in samples.iter().cycle().skip(first).take(samples.len().min(SAMPLES_MAX)) {
            shares.samples_sent += 1;
            shares.samples_in_flight += 1;
            let name = TenantName::from(name.as_str());
            let body = push.body();
            let connection = self.setup.connection.clone();
            let stop = self.setup.stop.clone();
            work.push(Box::pin(async move {
                let sent = unless_stopped(&stop, connection.send(body.into(), &name, Attempt::default())).await;
                sent.map_or(Done::Nothing, |(response, _)| Done::Sampled(name, Box::new(response)))
            }));
        }
    }

    /// Handles the response to a sample. It changes no count, because its record stays in the quarantine.
    pub(super) fn sampled(&mut self, name: &TenantName, response: &Response) {
        self.disk_shares.samples_in_flight -= 1;
        let Some(tenant) = self.tenants.get_mut(name) else { return };
        // A response that rejects the record itself, for example as too old, also shows that the destination reads the
        // tenant's requests again.
        let sample = tenant.health.sample.as_ref();
        let is_named = sample.is_some_and(|push| tenant.encoder.borrow().names_records(push, response));
        if is_named || !matches!(response.meaning, Meaning::Failed(_)) {
            tenant.note_success(telemetry::now());
        }
    }
}
