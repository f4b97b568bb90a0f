//! Limits how many scenarios run at once.
//!
//! Some scenarios also check how quickly the gateway reacts, which is meaningful only on an idle machine. With
//! `BULKHEAD_ALONE=1`, as in `make test-all`, each of them runs alone. Otherwise they run beside the others, and
//! report their [`assert_timely`](crate::assert_timely) conditions as skipped.

use std::time::Instant;
use testkit::is_alone;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Most scenarios wait for events, so there are more places than cores.
const SHARED_PLACES: u32 = 4;
/// The timed scenarios are the longest ones. With places of their own they start early, and few load the CPUs at once.
const TIMED_PLACES: u32 = 2;

static SHARED: Semaphore = Semaphore::const_new(SHARED_PLACES as usize);
static TIMED: Semaphore = Semaphore::const_new(TIMED_PLACES as usize);

/// A scenario's permission to run. When it is dropped, it prints the scenario's time without the wait in the queue.
pub struct Place {
    _permits: Vec<SemaphorePermit<'static>>,
    begun: Instant,
}

impl Drop for Place {
    fn drop(&mut self) {
        let seconds = self.begun.elapsed().as_secs_f64();
        testkit::print_line(&format!("TIME {} {seconds:.1}", testkit::test_name()));
    }
}

pub async fn shared() -> Place {
    Place { _permits: vec![acquire(&SHARED, 1).await], begun: Instant::now() }
}

/// Waits for a place for a scenario that measures time or memory.
pub async fn timed() -> Place {
    let permits = if is_alone() {
        vec![acquire(&TIMED, TIMED_PLACES).await, acquire(&SHARED, SHARED_PLACES).await]
    } else {
        vec![acquire(&TIMED, 1).await]
    };
    Place { _permits: permits, begun: Instant::now() }
}

async fn acquire(places: &'static Semaphore, count: u32) -> SemaphorePermit<'static> {
    places.acquire_many(count).await.expect("the semaphore is never closed")
}

/// Works like `assert!`, for a condition that holds only while no other scenario uses the CPUs.
#[macro_export]
macro_rules! assert_timely {
    ($($arguments:tt)*) => {
        if $crate::is_alone() {
            assert!($($arguments)*);
        } else {
            $crate::skip("limits on response times", "they need an idle machine; `make test-all` checks them");
        }
    };
}
