//! A client that is replaced from time to time, so that its connections follow a name that moves to another address.
//!
//! Requests in flight keep the old client and its connections until they end.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// A healthy client is replaced after this time.
const AGE_MAX: Duration = Duration::from_secs(60);
/// A failing client is kept for at least this long, so that quick retries do not each cost a handshake.
const AGE_MIN: Duration = Duration::from_secs(2);

pub struct Renewed<T> {
    make: Box<dyn Fn() -> Result<T, String> + Send + Sync>,
    current: Mutex<(T, Instant)>,
}

impl<T: Clone> Renewed<T> {
    pub fn new(make: impl Fn() -> Result<T, String> + Send + Sync + 'static) -> Result<Renewed<T>, String> {
        Ok(Renewed { current: Mutex::new((make()?, Instant::now())), make: Box::new(make) })
    }

    pub fn get(&self) -> T {
        self.younger_than(AGE_MAX)
    }

    /// Replaces the client, because its requests fail.
    pub fn renew(&self) {
        self.younger_than(AGE_MIN);
    }

    fn younger_than(&self, age: Duration) -> T {
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        if current.1.elapsed() >= age {
            // The same settings have worked before; if they fail now, the old client is better than none.
            *current = ((self.make)().unwrap_or_else(|_| current.0.clone()), Instant::now());
        }
        current.0.clone()
    }
}
