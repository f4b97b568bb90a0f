//! Refuses the requests of a tenant that has used up its share of the disk, so that the others keep flowing (ADR 26).
//!
//! The delivery loops choose those tenants. Limitations: only a sender that waits for an acknowledgement is refused,
//! and only if its request has no record of another tenant.

use crate::SignalLog;
use crate::incoming::{IncomingFrame, Refusal, RefusalClass, RefusalReason};
use crate::reader::router::{Router, Split};
use logs::chunk::join::LineAssembler;
use process::route::{Recipients, Target};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use wal::{DestinationId, Frame};

/// A refused tenant stays so until its backlog has moved, which takes a while.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// The tenants of one destination whose senders are refused.
pub(crate) struct RefusedTenants {
    router: Arc<Router>,
    names: BTreeSet<String>,
}

/// Finds out which tenants a frame has, without copying their records.
struct Census<'a> {
    refused: &'a BTreeSet<String>,
    first_refused: Option<String>,
    has_other: bool,
}

impl Recipients for Census<'_> {
    fn redirect(&mut self, target: Target) -> Target {
        match target {
            Target::Tenant(name) if self.refused.contains(&name) => drop(self.first_refused.get_or_insert(name)),
            Target::Unwanted => {}
            _ => self.has_other = true,
        }
        Target::Unwanted
    }

    fn wants(&mut self, _: &Target) -> bool {
        false
    }
}

impl RefusedTenants {
    /// Returns a tenant of the frame if all of them are refused.
    fn refused_in(&self, frame: &Frame) -> Option<String> {
        let mut census = Census { refused: &self.names, first_refused: None, has_other: false };
        self.router.route(frame, &mut LineAssembler::new(0, 0), &mut census, &mut Split::default());
        if census.has_other { None } else { census.first_refused }
    }
}

impl SignalLog {
    /// Sets the tenants of a destination whose senders are refused, and logs those that begin or cease to be.
    pub fn refuse_tenants(&self, destination: &DestinationId, router: &Arc<Router>, names: BTreeSet<String>) {
        let before = self.refused_tenants.load().get(destination).map(|it| it.names.clone()).unwrap_or_default();
        let signal = self.signal;
        for tenant in names.difference(&before) {
            tracing::warn!(%destination, %signal, tenant, "a tenant has used up its share of the disk and is refused");
        }
        for tenant in before.difference(&names) {
            tracing::info!(%destination, %signal, tenant, "a tenant is no longer refused");
        }
        let refused = (!names.is_empty()).then(|| Arc::new(RefusedTenants { router: router.clone(), names }));
        self.set_refused_tenants(destination, refused.as_ref());
    }

    /// Ends the refusals of a destination's earlier delivery loop.
    pub fn refuse_no_tenant(&self, destination: &DestinationId) {
        self.set_refused_tenants(destination, None);
    }

    fn set_refused_tenants(&self, destination: &DestinationId, refused: Option<&Arc<RefusedTenants>>) {
        self.refused_tenants.rcu(|all| {
            let mut all = BTreeMap::clone(all);
            match refused {
                Some(refused) => all.insert(destination.clone(), refused.clone()),
                None => all.remove(destination),
            };
            all
        });
    }
}

/// Fails if a destination refuses all tenants of a request. `parts` are the pieces of its uncompressed payload.
pub(crate) fn check(shard: &SignalLog, incoming: &IncomingFrame, parts: &[&[u8]]) -> Result<(), Refusal> {
    if !incoming.source.is_listener() || !incoming.source.expects_ack() {
        return Ok(());
    }
    for (destination, refused) in shard.refused_tenants.load().iter().filter(|(id, _)| shard.is_configured(id)) {
        let frame = Frame::unstored(parts.concat().into(), incoming.items);
        let Some(tenant) = refused.refused_in(&frame) else { continue };
        let message = format!(
            "the tenant {tenant} has used up its share of storage.max, because {} does not accept its {} as fast as \
             they come; raise the tenant's limits there, or send less",
            destination, shard.signal
        );
        let class = RefusalClass::Exhausted;
        return Err(Refusal { class, reason: RefusalReason::TenantFull, message, retry_after: Some(RETRY_AFTER) });
    }
    Ok(())
}
