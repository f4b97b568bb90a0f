//! Resolves host names through the C library, so that they resolve as in every other program on the machine.
//!
//! The C library blocks a thread for each lookup, and nothing can cancel it. So a name has at most one lookup at a
//! time, on a thread that exists only while there is work. Names whose last lookup was slow share a smaller pool of
//! threads, and a caller that has an earlier result waits only briefly for a new one. The library reports no TTL, so
//! callers specify the maximum age of a result.

mod error;
mod srv;
#[cfg(test)]
mod srv_tests;
mod system;
#[cfg(test)]
pub(crate) mod tests;

pub use error::{ResolveError, SrvError};
pub use system::LookupError;

use config::IpFamily;
use parking_lot::Mutex;
use std::collections::{HashMap, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// The maximum numbers of threads for ordinary names, and for names whose last lookup was slow.
const THREADS_MAX: [usize; 2] = [512, 128];
/// The maximum number of lookups that wait for a thread of one pool.
const QUEUE_MAX: usize = 1 << 16;
/// NSS modules keep large buffers on the stack. Only the pages that they touch take memory.
const STACK_BYTES: usize = 1 << 20;
/// How long a caller that has an earlier result waits for a lookup. A lookup that takes longer counts as slow.
const WAIT_MAX: Duration = Duration::from_millis(500);
/// The maximum ages of [`Freshness::Current`] and [`Freshness::Recent`].
const CURRENT_AGE_MAX: Duration = Duration::from_secs(1);
const RECENT_AGE_MAX: Duration = Duration::from_secs(20);
/// For this long after [`RECENT_AGE_MAX`], a result is renewed in the background without delaying its callers.
const RENEWAL_GRACE: Duration = Duration::from_secs(5);
/// How long addresses stay in use while no name server responds, and how long an unused name is remembered.
const KEEP_MAX: Duration = Duration::from_secs(600);

/// How old the addresses of a name may be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// Recent addresses are sufficient while connections work.
    Recent,
    /// Current addresses are needed after a failure, which may mean that the name has new ones.
    Current,
}

/// The addresses of a name in the order of the system's preference, with the port 0. There is at least one.
pub type Addresses = Arc<[SocketAddr]>;

type Name = (String, Option<IpFamily>);
type Lookup = dyn Fn(&str, Option<IpFamily>) -> Result<Vec<SocketAddr>, LookupError> + Send + Sync;
type Outcome = Result<Addresses, ResolveError>;

/// A handle to a resolver. Clones share their results and threads.
#[derive(Clone)]
pub struct DnsResolver(Arc<Resolver>);

struct Resolver {
    lookup: Box<Lookup>,
    state: Mutex<CacheAndPools>,
}

struct CacheAndPools {
    entries: HashMap<Name, CacheEntry>,
    /// The pools are in the order of [`THREADS_MAX`].
    pools: [Pool; 2],
    pruned: Instant,
}

#[derive(Default)]
struct Pool {
    threads: usize,
    queue: VecDeque<Job>,
}

struct Job {
    name: Name,
    requested: Instant,
    outcome: watch::Sender<Option<Outcome>>,
}

#[derive(Clone)]
struct Running {
    requested: Instant,
    outcome: watch::Receiver<Option<Outcome>>,
}

#[derive(Default)]
struct CacheEntry {
    /// The request time of the last finished lookup, and the result that callers get until the next one finishes.
    last: Option<(Instant, Outcome)>,
    /// When the addresses in `last` were last confirmed.
    confirmed: Option<Instant>,
    running: Option<Running>,
    is_slow: bool,
}

impl DnsResolver {
    /// Returns the resolver of this process.
    pub fn system() -> DnsResolver {
        static SYSTEM: LazyLock<DnsResolver> = LazyLock::new(|| DnsResolver::with(system::lookup));
        SYSTEM.clone()
    }

    /// Creates a resolver that calls `lookup`, which may block, in place of the C library.
    pub fn with(
        lookup: impl Fn(&str, Option<IpFamily>) -> Result<Vec<SocketAddr>, LookupError> + Send + Sync + 'static,
    ) -> DnsResolver {
        let state = CacheAndPools { entries: HashMap::new(), pools: Default::default(), pruned: Instant::now() };
        DnsResolver(Arc::new(Resolver { lookup: Box::new(lookup), state: Mutex::new(state) }))
    }

    /// Looks a host up now, for a list of targets or peers. No earlier result is used.
    pub async fn addresses(&self, host: &str, family: Option<IpFamily>) -> Result<Vec<IpAddr>, ResolveError> {
        if let Ok(ip) = host.trim_matches(['[', ']']).parse::<IpAddr>() {
            let is_wanted = family.is_none_or(|family| (family == IpFamily::Ipv4) == ip.is_ipv4());
            return Ok(if is_wanted { vec![ip] } else { Vec::new() });
        }
        let running = self.start(&mut self.0.state.lock(), (host.to_owned(), family))?;
        Ok(running.finished().await?.iter().map(SocketAddr::ip).collect())
    }

    /// Returns the addresses of a name for a connection. The last ones are used while no name server responds.
    pub async fn resolve(&self, host: &str, family: Option<IpFamily>, freshness: Freshness) -> Outcome {
        let name = (host.to_owned(), family);
        let (running, has_earlier) = {
            let mut state = self.0.state.lock();
            let entry = state.entries.get(&name);
            let is_slow = entry.is_some_and(|entry| entry.is_slow);
            let last = entry.and_then(|entry| entry.last.as_ref()).map(|(at, last)| (at.elapsed(), last.clone()));
            let (age_max, grace) = match (freshness, &last) {
                (Freshness::Recent, Some((_, Ok(_)))) => (RECENT_AGE_MAX, RENEWAL_GRACE),
                _ => (CURRENT_AGE_MAX, Duration::ZERO),
            };
            match last {
                Some((age, last)) if age < age_max => return last,
                Some((age, Ok(last))) if is_slow || age < age_max + grace => {
                    // If the lookup cannot start, the next caller retries.
                    let _ = self.start(&mut state, name);
                    return Ok(last);
                }
                last => (self.start(&mut state, name.clone())?, last.is_some()),
            }
        };
        let outcome = if has_earlier {
            timeout_at(running.requested + WAIT_MAX, running.finished()).await.ok()
        } else {
            Some(running.finished().await)
        };
        let last = self.0.state.lock().entries.get(&name).and_then(|entry| Some(entry.last.clone()?.1));
        last.or(outcome).unwrap_or_else(|| Err(ResolveError::lookup(host, family, LookupError::NoResponse)))
    }

    /// Returns the hosts and ports of an SRV name.
    pub async fn services(&self, name: &str) -> Result<Vec<(String, u16)>, ResolveError> {
        srv::lookup(name).await
    }

    /// Returns the lookup of a name that is in progress, or starts one.
    fn start(&self, state: &mut CacheAndPools, name: Name) -> Result<Running, ResolveError> {
        let requested = Instant::now();
        if requested >= state.pruned + KEEP_MAX {
            let is_used = |(at, _): &(Instant, Outcome)| requested < *at + KEEP_MAX;
            state.entries.retain(|_, entry| entry.running.is_some() || entry.last.as_ref().is_some_and(is_used));
            state.pruned = requested;
        }
        let entry = state.entries.entry(name.clone()).or_default();
        if let Some(running) = &entry.running {
            return Ok(running.clone());
        }
        let index = usize::from(entry.is_slow);
        let pool = &mut state.pools[index];
        if pool.queue.len() >= QUEUE_MAX {
            return Err(ResolveError::QueueFull { host: name.0 });
        }
        if pool.threads < THREADS_MAX[index] {
            let shared = self.0.clone();
            let thread = std::thread::Builder::new().name("resolver".to_owned());
            match thread.stack_size(STACK_BYTES).spawn(move || shared.work(index)) {
                Ok(_) => pool.threads += 1,
                Err(error) if pool.threads == 0 => {
                    return Err(ResolveError::NoThread { host: name.0, why: error.to_string() });
                }
                // One of the running threads will take the job.
                Err(_) => {}
            }
        }
        let (sender, outcome) = watch::channel(None);
        pool.queue.push_back(Job { name, requested, outcome: sender });
        Ok(entry.running.insert(Running { requested, outcome }).clone())
    }
}

impl Running {
    async fn finished(mut self) -> Outcome {
        let outcome = self.outcome.wait_for(Option::is_some).await.ok().and_then(|outcome| outcome.clone());
        outcome.unwrap_or(Err(ResolveError::Panicked))
    }
}

impl Resolver {
    /// Runs the jobs of one pool until its queue is empty.
    fn work(&self, pool: usize) {
        while let Some(Job { name, requested, outcome: sender }) = self.next_job(pool) {
            let begun = std::time::Instant::now();
            let found = (self.lookup)(&name.0, name.1);
            let found = found.and_then(|found| if found.is_empty() { Err(LookupError::Unknown) } else { Ok(found) });
            let is_certain = matches!(found, Ok(_) | Err(LookupError::Unknown));
            let outcome = found.map(Addresses::from).map_err(|error| ResolveError::lookup(&name.0, name.1, error));
            if let Some(entry) = self.state.lock().entries.get_mut(&name) {
                entry.running = None;
                entry.is_slow = begun.elapsed() >= WAIT_MAX;
                if is_certain {
                    entry.confirmed = outcome.is_ok().then_some(requested);
                }
                let keeps_addresses = !is_certain && entry.confirmed.is_some_and(|at| requested < at + KEEP_MAX);
                let answer = match entry.last.take() {
                    Some((_, kept)) if keeps_addresses => kept,
                    _ => outcome.clone(),
                };
                entry.last = Some((requested, answer));
            }
            sender.send_replace(Some(outcome));
        }
    }

    /// Takes a job. If there is none, the calling thread no longer counts as running.
    fn next_job(&self, pool: usize) -> Option<Job> {
        let pool = &mut self.state.lock().pools[pool];
        let job = pool.queue.pop_front();
        pool.threads -= usize::from(job.is_none());
        job
    }
}
