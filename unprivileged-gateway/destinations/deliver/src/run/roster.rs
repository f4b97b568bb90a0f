//! Adds and removes the tenants of a delivery loop, and gives each its encoder.

use super::concurrency_limit::ConcurrencyLimit;
use super::slice::Position;
use super::tenant::{Tenant, TenantName};
use super::tenants::Tenants;
use crate::tenant_encoders::TenantEncoders;
use retry::Engine;
use std::time::{Duration, Instant};

/// A tenant without records is forgotten after this time. If it has running sums, they are kept for longer.
const IDLE_FOR: Duration = Duration::from_secs(300);
const IDLE_WITH_STATE_FOR: Duration = Duration::from_secs(3_600);

pub(crate) struct Roster {
    pub(crate) encoders: TenantEncoders,
    pub(crate) options: retry::Options,
    /// The adaptive limit, if any, which adjusts the concurrency in `options`.
    pub(crate) concurrency: Option<ConcurrencyLimit>,
    /// These two are `None` if the destination has one tenant.
    pub(crate) patience: Option<Duration>,
    pub(crate) tenants_max: Option<usize>,
    /// The age up to which a backlog may be overtaken.
    pub(crate) fresh_first: Option<Duration>,
}

impl Roster {
    /// Whether the destination chooses a tenant for each record.
    pub(super) fn has_tenants(&self) -> bool {
        self.tenants_max.is_some()
    }

    pub(super) fn max(&self) -> usize {
        self.tenants_max.unwrap_or(1)
    }

    /// Adds a tenant, in the place of an idle one if necessary. Returns false if all others have unfinished records.
    pub(super) fn add(&self, tenants: &mut Tenants, name: &TenantName) -> bool {
        let now = telemetry::now();
        // The time is in the future, so that any idle tenant can be removed.
        if tenants.len() >= self.max() && !remove_idle(tenants, now + IDLE_FOR) {
            return false;
        }
        let engine = Engine::new(self.options, fastrand::u64(..));
        let encoder = self.encoders.at_start(name);
        let tenant = Tenant::new(engine, encoder, self.concurrency.clone(), now);
        tenants.insert(name.clone(), Tenant { overtaking: self.fresh_first.map(|_| Default::default()), ..tenant });
        true
    }

    /// Removes the tenants that have been idle for long.
    pub(super) fn retire(&self, tenants: &mut Tenants, now: Instant) {
        let idle_for = if self.encoders.have_state() { IDLE_WITH_STATE_FOR } else { IDLE_FOR };
        if !self.has_tenants() {
            return;
        }
        let Some(before) = now.checked_sub(idle_for) else { return };
        while remove_idle(tenants, before) {}
    }

    /// Leaves a tenant behind at a position that it has already passed.
    pub(super) fn rewind(&self, name: &str, tenant: &mut Tenant, mut position: Position) {
        if tenant.needs_other_state_at(position.seq) {
            tenant.encoder = self.encoders.at(name, position.seq);
            tenant.restores_upto = position.seq;
            position.seq = tenant.encoder.borrow_mut().checkpoints().map_or(position.seq, |it| it.resumes_at());
        }
        tenant.behind = Some(position);
    }
}

fn remove_idle(tenants: &mut Tenants, before: Instant) -> bool {
    let Some(tenant) = tenants.remove_idle_before(before) else { return false };
    if let Some(checkpoints) = tenant.encoder.borrow_mut().checkpoints() {
        checkpoints.remove_all();
    }
    true
}
