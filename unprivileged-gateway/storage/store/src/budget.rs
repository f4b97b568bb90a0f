//! The memory budget, which limits the total size of the records in flight in the gateway.
//!
//! Each [`BudgetShare`] has a guaranteed part. One permit at a time may borrow from other shares, which can briefly
//! delay them. Memory is reserved before use and every wait has a timeout, so growing permits cannot deadlock. Growing
//! permits are served before new ones, because they release their memory only when they finish.
//!
//! Delivery never waits and never borrows: each loop reads the WAL only as far as its [`DeliveryMemory`] allows.

use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// A user of the budget. Each share has a guaranteed part; any share may borrow the remaining 10 %.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BudgetShare {
    /// Requests that are being read, decompressed or validated, or that wait for their sync.
    Ingest,
    /// Records that are being delivered to destinations.
    Delivery,
    /// Responses of scrape targets.
    Scrape,
    /// Gossip and control messages.
    Cluster,
}

impl BudgetShare {
    pub const ALL: [BudgetShare; 4] =
        [BudgetShare::Ingest, BudgetShare::Delivery, BudgetShare::Scrape, BudgetShare::Cluster];

    pub const fn name(self) -> &'static str {
        match self {
            BudgetShare::Ingest => "ingest",
            BudgetShare::Delivery => "delivery",
            BudgetShare::Scrape => "scrape",
            BudgetShare::Cluster => "cluster",
        }
    }

    /// Returns the guaranteed percentage of the budget.
    const fn percent(self) -> u64 {
        match self {
            BudgetShare::Ingest => 25,
            BudgetShare::Delivery => 45,
            BudgetShare::Scrape => 15,
            BudgetShare::Cluster => 5,
        }
    }
}

/// The memory could not be reserved. The sender still has the data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BudgetExceeded {
    /// The memory is in use, and a retry may succeed.
    #[error(
        "timed out after {timeout_ms} ms waiting for {wanted} bytes of the memory budget ({used} of {limit} in use)"
    )]
    Busy { wanted: u64, timeout_ms: u64, used: u64, limit: u64 },
    /// The request is larger than the whole budget.
    #[error("{wanted} bytes exceed the memory budget of {limit} bytes; raise memory.budget")]
    Never { wanted: u64, limit: u64 },
}

/// A handle to the memory budget of the process. Clones share the budget.
#[derive(Clone)]
pub struct Budget(Arc<Inner>);

struct Inner {
    limit: u64,
    state: Mutex<Reservations>,
}

#[derive(Default)]
struct Reservations {
    used: [u64; BudgetShare::ALL.len()],
    /// The share and ID of the permit that exceeds its share's guarantee. Only one permit may do so at a time, which
    /// bounds the memory that it needs to finish.
    borrower: Option<(BudgetShare, u64)>,
    next_id: u64,
    queue: VecDeque<QueuedRequest>,
    /// Readers that wait in [`Permit::poll_capacity`] for any free memory.
    capacity_wakers: Vec<Waker>,
    delivery_loops: u64,
    /// The bytes that the delivery loops hold beyond their own parts.
    delivery_pooled: u64,
}

struct QueuedRequest {
    share: BudgetShare,
    permit_id: u64,
    /// The bytes that the permit already holds.
    held: u64,
    bytes: u64,
    granted: Arc<Notify>,
}

impl Budget {
    /// Creates a budget of `limit` bytes.
    pub fn new(limit: u64) -> Budget {
        Budget(Arc::new(Inner { limit, state: Mutex::default() }))
    }

    /// Returns the size of the budget in bytes.
    pub fn limit(&self) -> u64 {
        self.0.limit
    }

    /// Returns the bytes reserved by all shares.
    pub fn used(&self) -> u64 {
        self.0.state.lock().used.iter().sum()
    }

    /// Returns the bytes reserved by one share.
    pub fn used_by(&self, share: BudgetShare) -> u64 {
        self.0.state.lock().used[share as usize]
    }

    /// Returns an empty permit, which can grow as data arrives.
    pub fn permit(&self, share: BudgetShare) -> Permit {
        let mut state = self.0.state.lock();
        state.next_id += 1;
        Permit { inner: self.0.clone(), share, id: state.next_id, bytes: 0 }
    }

    pub fn for_delivery(&self) -> DeliveryMemory {
        self.0.state.lock().delivery_loops += 1;
        DeliveryMemory { inner: self.0.clone(), held: 0, pooled: 0 }
    }

    /// Reserves `bytes`, waiting at most `max_wait` for memory to be released.
    pub async fn take(&self, share: BudgetShare, bytes: u64, max_wait: Duration) -> Result<Permit, BudgetExceeded> {
        let mut permit = self.permit(share);
        permit.grow(bytes, max_wait).await?;
        Ok(permit)
    }
}

impl Inner {
    /// Returns the bytes that count against the limit for a permit that has `held` bytes. A destination may hold its
    /// share for the length of an outage, which must not keep a single large request from ever being accepted. So
    /// delivery counts at most with its guarantee, and not at all if no other permit holds memory.
    fn counted_bytes(&self, state: &Reservations, held: u64) -> u64 {
        let delivery = state.used[BudgetShare::Delivery as usize];
        let others = state.used.iter().sum::<u64>() - delivery;
        let is_only_permit = others == held;
        if is_only_permit { others } else { others + delivery.min(self.guarantee(BudgetShare::Delivery)) }
    }

    /// Charges the bytes if they fit now. `held` is the number of bytes that the permit already has.
    fn try_charge(&self, state: &mut Reservations, share: BudgetShare, permit_id: u64, held: u64, bytes: u64) -> bool {
        if self.counted_bytes(state, held).saturating_add(bytes) > self.limit {
            return false;
        }

        if state.used[share as usize] + bytes > self.guarantee(share) {
            if state.borrower.is_some_and(|(_, borrower_id)| borrower_id != permit_id) {
                return false;
            }
            state.borrower = Some((share, permit_id));
        }

        state.used[share as usize] += bytes;
        true
    }

    fn guarantee(&self, share: BudgetShare) -> u64 {
        self.limit * share.percent() / 100
    }

    /// Grants queued requests in order. A request that does not fit blocks the later ones of its share, so that small
    /// requests cannot starve a large one.
    fn serve_queue(&self, state: &mut Reservations) {
        let mut is_blocked = [false; BudgetShare::ALL.len()];
        let mut index = 0;
        while let Some(request) = state.queue.get(index) {
            let QueuedRequest { share, permit_id, held, bytes, .. } = *request;
            let granted = request.granted.clone();
            if !is_blocked[share as usize] && self.try_charge(state, share, permit_id, held, bytes) {
                state.queue.remove(index);
                granted.notify_one();
            } else {
                is_blocked[share as usize] = true;
                index += 1;
            }
        }
    }

    /// Frees bytes, and wakes the tasks that wait for memory. `dropped_permit` is the ID of a permit that is dropped.
    fn release(&self, share: BudgetShare, bytes: u64, dropped_permit: Option<u64>) {
        let mut state = self.state.lock();
        let used = &mut state.used[share as usize];
        *used = used.saturating_sub(bytes);

        let is_within_guarantee = *used <= self.guarantee(share);
        if let Some((borrower_share, borrower_id)) = state.borrower
            && borrower_share == share
            && (is_within_guarantee || dropped_permit == Some(borrower_id))
        {
            state.borrower = None;
        }

        self.serve_queue(&mut state);
        let wakers = std::mem::take(&mut state.capacity_wakers);
        drop(state);
        for waker in wakers {
            waker.wake();
        }
    }
}

/// The memory of one delivery loop. Half of the share is divided among all loops, so that one whose destination is down
/// cannot stop another. The other half is a pool for the loops that need it first.
pub struct DeliveryMemory {
    inner: Arc<Inner>,
    held: u64,
    /// The part of `held` that exceeds the loop's own part.
    pooled: u64,
}

impl DeliveryMemory {
    /// Sets the bytes that the loop holds, and returns how many it may hold now. A loop whose destination is down
    /// should not use the pool, because it would keep that memory for the whole outage.
    pub fn update(&mut self, held: usize, uses_pool: bool) -> usize {
        let held = held as u64;
        let half_share = self.inner.guarantee(BudgetShare::Delivery) / 2;

        let mut state = self.inner.state.lock();
        let own_part = half_share / state.delivery_loops;
        let pooled_by_others = state.delivery_pooled - self.pooled;
        self.pooled = held.saturating_sub(own_part);
        state.delivery_pooled = pooled_by_others + self.pooled;
        // Growth is charged here. A decrease goes through `release` below, which also wakes the waiters.
        state.used[BudgetShare::Delivery as usize] += held.saturating_sub(self.held);
        drop(state);

        if held < self.held {
            self.inner.release(BudgetShare::Delivery, self.held - held, None);
        }
        self.held = held;

        let from_pool = if uses_pool { half_share.saturating_sub(pooled_by_others) } else { 0 };
        (own_part + from_pool) as usize
    }
}

impl Drop for DeliveryMemory {
    fn drop(&mut self) {
        self.update(0, true);
        self.inner.state.lock().delivery_loops -= 1;
    }
}

/// A reservation of bytes, released when it is dropped.
pub struct Permit {
    inner: Arc<Inner>,
    share: BudgetShare,
    id: u64,
    bytes: u64,
}

impl std::fmt::Debug for Permit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} bytes for {}", self.bytes, self.share.name())
    }
}

impl Permit {
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Reserves `more` bytes, waiting at most `max_wait`. On an error the permit is unchanged. This is cancel safe.
    pub async fn grow(&mut self, more: u64, max_wait: Duration) -> Result<(), BudgetExceeded> {
        let wanted = self.bytes.saturating_add(more);
        if wanted > self.inner.limit {
            return Err(BudgetExceeded::Never { wanted, limit: self.inner.limit });
        }
        if self.try_grow(more) {
            return Ok(());
        }

        let ticket = self.enqueue(more);
        if tokio::time::timeout_at(Instant::now() + max_wait, ticket.granted.notified()).await.is_ok() {
            ticket.keep();
            self.bytes += more;
            return Ok(());
        }
        drop(ticket);
        Err(self.short(more, max_wait))
    }

    /// Returns the error for a request that timed out, with the current usage.
    pub fn short(&self, wanted: u64, max_wait: Duration) -> BudgetExceeded {
        let used = self.inner.state.lock().used.iter().sum();
        BudgetExceeded::Busy { wanted, timeout_ms: max_wait.as_millis() as u64, used, limit: self.inner.limit }
    }

    /// Reserves `more` bytes if they are free now and no request is queued for them.
    pub fn try_grow(&mut self, more: u64) -> bool {
        let mut state = self.inner.state.lock();
        // A permit that already holds memory may overtake the queued requests of other permits.
        let is_queued = state
            .queue
            .iter()
            .any(|request| request.share == self.share && (self.bytes == 0 || request.permit_id == self.id));

        let fits = !is_queued && self.inner.try_charge(&mut state, self.share, self.id, self.bytes, more);
        if fits {
            self.bytes += more;
        }
        fits
    }

    /// Releases all but `bytes`. A smaller permit is unchanged.
    pub fn shrink_to(&mut self, bytes: u64) {
        if bytes < self.bytes {
            let surplus = self.bytes - bytes;
            self.bytes = bytes;
            self.inner.release(self.share, surplus, None);
        }
    }

    /// Returns whether any memory is free. If not, the task is woken when memory is released.
    ///
    /// Call this, read a chunk from the socket and call [`Permit::force_charge`] within one poll. Bodies without a
    /// declared length then exceed the budget by at most one chunk per worker thread.
    pub fn poll_capacity(&self, context: &mut Context<'_>) -> bool {
        let mut state = self.inner.state.lock();
        let is_full = self.inner.counted_bytes(&state, self.bytes) >= self.inner.limit;
        let may_borrow = state.borrower.is_none_or(|(_, borrower_id)| borrower_id == self.id);
        let has_capacity =
            !is_full && (may_borrow || state.used[self.share as usize] < self.inner.guarantee(self.share));

        if !has_capacity && !state.capacity_wakers.iter().any(|waker| waker.will_wake(context.waker())) {
            state.capacity_wakers.push(context.waker().clone());
        }
        has_capacity
    }

    /// Charges bytes that are already in memory, even if they exceed the budget.
    pub fn force_charge(&mut self, bytes: u64) {
        let mut state = self.inner.state.lock();
        state.used[self.share as usize] += bytes;
        if state.borrower.is_none() && state.used[self.share as usize] > self.inner.guarantee(self.share) {
            state.borrower = Some((self.share, self.id));
        }
        self.bytes += bytes;
    }

    fn enqueue(&self, bytes: u64) -> QueueTicket {
        let granted = Arc::new(Notify::new());
        let request =
            QueuedRequest { share: self.share, permit_id: self.id, held: self.bytes, bytes, granted: granted.clone() };

        let mut state = self.inner.state.lock();
        // Partly read requests go first, because they release their memory only when they complete.
        let index = if self.bytes > 0 {
            state.queue.iter().take_while(|queued| queued.share != self.share).count()
        } else {
            state.queue.len()
        };
        state.queue.insert(index, request);
        self.inner.serve_queue(&mut state);
        drop(state);

        QueueTicket { inner: self.inner.clone(), share: self.share, bytes, granted, is_kept: false }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.inner.release(self.share, self.bytes, Some(self.id));
    }
}

/// A queue entry that cleans up when dropped: a waiter may be cancelled at any moment, before or after the grant.
struct QueueTicket {
    inner: Arc<Inner>,
    share: BudgetShare,
    bytes: u64,
    granted: Arc<Notify>,
    /// Whether the permit has taken over the granted bytes.
    is_kept: bool,
}

impl QueueTicket {
    fn keep(mut self) {
        self.is_kept = true;
    }
}

impl Drop for QueueTicket {
    fn drop(&mut self) {
        if self.is_kept {
            return;
        }

        let mut state = self.inner.state.lock();
        match state.queue.iter().position(|request| Arc::ptr_eq(&request.granted, &self.granted)) {
            Some(index) => {
                state.queue.remove(index);
                // A later request may fit where this one did not.
                self.inner.serve_queue(&mut state);
            }
            None => {
                // The request was granted, but its waiter has gone.
                drop(state);
                self.inner.release(self.share, self.bytes, None);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::pin;
    use tokio::time::timeout;

    const MIB: u64 = 1 << 20;
    const LONG: Duration = Duration::from_secs(60);
    const SHORT: Duration = Duration::from_millis(20);

    #[tokio::test]
    async fn one_request_may_borrow_free_budget_and_a_second_waits_for_it() -> Result<(), BudgetExceeded> {
        let budget = Budget::new(64 * MIB);
        let _first = budget.take(BudgetShare::Ingest, 15 * MIB, SHORT).await?;
        let borrower = budget.take(BudgetShare::Ingest, 20 * MIB, SHORT).await?;
        let second = budget.take(BudgetShare::Ingest, 2 * MIB, SHORT).await;
        assert!(matches!(second, Err(BudgetExceeded::Busy { .. })));
        let _others = budget.take(BudgetShare::Scrape, 5 * MIB, SHORT).await?;
        assert_eq!((budget.used(), budget.used_by(BudgetShare::Ingest)), (40 * MIB, 35 * MIB));
        drop(borrower);
        let _second = budget.take(BudgetShare::Ingest, 2 * MIB, SHORT).await?;
        Ok(())
    }

    #[tokio::test]
    async fn a_request_above_the_limit_fails_immediately() {
        let budget = Budget::new(MIB);
        let never = timeout(SHORT, budget.take(BudgetShare::Ingest, 2 * MIB, LONG)).await;
        assert!(matches!(never, Ok(Err(BudgetExceeded::Never { .. }))));
    }

    #[test]
    fn each_delivery_loop_keeps_its_own_part_and_all_stay_within_the_share() {
        let budget = Budget::new(2_000);
        let mut loops = [(); 3].map(|()| budget.for_delivery());
        let mut limits = Vec::new();
        for memory in &mut loops {
            let limit = memory.update(0, true);
            memory.update(limit, true);
            limits.push(limit);
        }
        assert_eq!((limits, budget.used_by(BudgetShare::Delivery)), (vec![600, 150, 150], 900));
        drop(loops);
        assert_eq!(budget.used(), 0);
    }

    #[test]
    fn a_destination_that_is_down_does_not_keep_a_large_request_out() {
        let budget = Budget::new(100);
        let mut memory = budget.for_delivery();
        memory.update(300, true);
        let mut small = budget.permit(BudgetShare::Scrape);
        assert!(small.try_grow(10) && !budget.permit(BudgetShare::Ingest).try_grow(50));
        drop(small);
        assert!(budget.permit(BudgetShare::Ingest).try_grow(90));
    }

    #[tokio::test]
    async fn a_waiting_request_is_served_when_memory_is_released() -> Result<(), BudgetExceeded> {
        let budget = Budget::new(8 * MIB);
        let mut holder = budget.take(BudgetShare::Ingest, 8 * MIB, SHORT).await?;
        let mut waiting = pin!(budget.take(BudgetShare::Scrape, MIB, LONG));
        assert!(timeout(SHORT, waiting.as_mut()).await.is_err());
        holder.shrink_to(7 * MIB);
        assert_eq!(waiting.await?.bytes(), MIB);
        assert_eq!(budget.used(), 7 * MIB);
        Ok(())
    }

    #[tokio::test]
    async fn a_waiter_may_be_cancelled_before_and_after_the_grant() -> Result<(), BudgetExceeded> {
        let budget = Budget::new(8 * MIB);
        let holder = budget.take(BudgetShare::Ingest, 8 * MIB, SHORT).await?;
        {
            let mut before = pin!(budget.take(BudgetShare::Ingest, MIB, LONG));
            assert!(timeout(SHORT, before.as_mut()).await.is_err());
        }
        let mut after = Box::pin(budget.take(BudgetShare::Ingest, MIB, LONG));
        assert!(timeout(SHORT, after.as_mut()).await.is_err());
        // This grants the request, but the waiter is never polled again.
        drop(holder);
        assert_eq!(budget.used(), MIB);
        drop(after);
        assert_eq!(budget.used(), 0);
        Ok(())
    }

    #[tokio::test]
    async fn two_half_read_requests_cannot_deadlock() -> Result<(), BudgetExceeded> {
        let budget = Budget::new(8 * MIB);
        let mut left = budget.take(BudgetShare::Ingest, 2 * MIB, SHORT).await?;
        let mut right = budget.take(BudgetShare::Ingest, 4 * MIB, SHORT).await?;
        let (left, right) = tokio::join!(left.grow(4 * MIB, SHORT), right.grow(4 * MIB, SHORT));
        assert!(left.is_err() && right.is_err(), "both requests should time out: {left:?} {right:?}");
        Ok(())
    }

    #[tokio::test]
    async fn a_half_read_request_goes_before_a_new_one() -> Result<(), BudgetExceeded> {
        let budget = Budget::new(8 * MIB);
        let blocker = budget.take(BudgetShare::Delivery, 5 * MIB, SHORT).await?;
        let mut half = budget.take(BudgetShare::Ingest, 2 * MIB, SHORT).await?;
        let mut new = pin!(budget.take(BudgetShare::Ingest, 2 * MIB, LONG));
        assert!(timeout(SHORT, new.as_mut()).await.is_err());
        {
            let mut growing = pin!(half.grow(4 * MIB, LONG));
            assert!(timeout(SHORT, growing.as_mut()).await.is_err());
            drop(blocker);
            growing.await?;
        }
        assert!(timeout(SHORT, new.as_mut()).await.is_err(), "only one permit may borrow at a time");
        drop(half);
        new.await?;
        Ok(())
    }

    #[tokio::test]
    async fn random_use_stays_within_the_limit_and_ends_at_zero() {
        let budget = Budget::new(10_000);
        let mut tasks = tokio::task::JoinSet::new();
        for seed in 0..40 {
            let budget = budget.clone();
            tasks.spawn(async move {
                let mut random = fastrand::Rng::with_seed(seed);
                for _ in 0..50 {
                    let share = [BudgetShare::Ingest, BudgetShare::Scrape, BudgetShare::Cluster][random.usize(..3)];
                    let mut permit = budget.permit(share);
                    for _ in 0..random.usize(..4) {
                        let max_wait = Duration::from_micros(random.u64(..300));
                        let _ = permit.grow(random.u64(..3000), max_wait).await;
                        assert!(budget.used() <= budget.limit());
                        if random.bool() {
                            permit.shrink_to(random.u64(..2000));
                        }
                        tokio::task::yield_now().await;
                    }
                }
            });
        }
        while let Some(done) = tasks.join_next().await {
            assert!(done.is_ok());
        }
        assert_eq!(budget.used(), 0);
    }

    #[tokio::test]
    async fn poll_capacity_is_false_at_the_limit_and_wakes_on_release() -> Result<(), BudgetExceeded> {
        let budget = Budget::new(8 * MIB);
        let mut reader = budget.permit(BudgetShare::Ingest);
        let holder = budget.take(BudgetShare::Scrape, 8 * MIB, SHORT).await?;
        let mut capacity = pin!(std::future::poll_fn(|context| {
            if reader.poll_capacity(context) { std::task::Poll::Ready(()) } else { std::task::Poll::Pending }
        }));
        assert!(timeout(SHORT, capacity.as_mut()).await.is_err());
        drop(holder);
        assert!(timeout(LONG, capacity.as_mut()).await.is_ok());
        reader.force_charge(9 * MIB);
        assert_eq!(budget.used(), 9 * MIB);
        drop(reader);
        assert_eq!(budget.used(), 0);
        Ok(())
    }
}
