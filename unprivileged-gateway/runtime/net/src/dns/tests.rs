use super::*;
use std::sync::RwLock;
use std::sync::atomic::{AtomicUsize, Ordering};

fn host(number: u8) -> SocketAddr {
    ([127, 0, 0, number], 0).into()
}

/// Advances the clock and resumes it, because a paused clock would jump ahead while a thread works.
pub(crate) async fn skip(time: Duration) {
    tokio::time::pause();
    tokio::time::advance(time).await;
    tokio::time::resume();
}

#[tokio::test]
async fn a_result_is_renewed_by_its_age_and_outlasts_an_outage_but_not_a_deletion() {
    let lookup_result = Arc::new(Mutex::new(Ok(vec![host(1)])));
    let shared = lookup_result.clone();
    let resolver = DnsResolver::with(move |_, _| shared.lock().clone());
    for (now, seconds, freshness, expected) in [
        (Ok(1), 0, Freshness::Recent, Ok(1)),
        (Ok(2), 10, Freshness::Recent, Ok(1)),
        (Ok(2), 0, Freshness::Current, Ok(2)),
        (Ok(3), 30, Freshness::Recent, Ok(3)),
        (Err(LookupError::NoResponse), 300, Freshness::Current, Ok(3)),
        (Err(LookupError::NoResponse), 301, Freshness::Current, Err("no name server responded")),
        (Ok(4), 1, Freshness::Recent, Ok(4)),
        (Err(LookupError::Unknown), 1, Freshness::Current, Err("db cannot be resolved: it is not known")),
    ] {
        *lookup_result.lock() = now.map(|number| vec![host(number)]);
        skip(Duration::from_secs(seconds)).await;
        match (resolver.resolve("db", None, freshness).await, expected) {
            (Ok(found), Ok(number)) => assert_eq!(*found, [host(number)], "after {seconds} s"),
            (Err(why), Err(expected)) => assert!(why.to_string().contains(expected), "{why}"),
            other => panic!("after {seconds} s: {other:?}"),
        }
    }
}

#[tokio::test]
#[expect(clippy::await_holding_lock, reason = "the lock is what blocks the lookups")]
async fn more_dead_names_than_threads_delay_neither_another_name_nor_their_own_callers() {
    let gate = Arc::new(RwLock::new(()));
    let calls = Arc::new(AtomicUsize::new(0));
    let shared_gate = gate.clone();
    let shared_calls = calls.clone();
    let resolver = DnsResolver::with(move |name, _| {
        shared_calls.fetch_add(1, Ordering::Relaxed);
        if name != "good" {
            drop(shared_gate.read());
            // A slow name is one whose lookup takes real time.
            std::thread::sleep(WAIT_MAX);
        }
        Ok(vec![host(1)])
    });
    let names: Vec<String> = (0..THREADS_MAX[0] + 50).map(|number| format!("dead-{number}")).collect();
    let resolve_all = || {
        // The callers of a name are adjacent, because starting all threads can take longer than a result is current.
        let twice = names.iter().flat_map(|name| [name, name]);
        futures_util::future::try_join_all(twice.map(|name| resolver.resolve(name, None, Freshness::Current)))
    };
    resolve_all().await.expect("the slow lookups should succeed");
    assert_eq!(calls.load(Ordering::Relaxed), names.len(), "callers share a lookup");
    let _closed = gate.write().unwrap();
    skip(RECENT_AGE_MAX * 2).await;
    let others = async { (resolve_all().await.is_ok(), resolver.addresses("good", None).await) };
    let found = tokio::time::timeout(Duration::from_secs(20), others).await;
    assert_eq!(found, Ok((true, Ok(vec![host(1).ip()]))));
}

#[test]
fn the_c_library_is_asked_for_one_family() {
    let found = system::lookup("localhost", Some(IpFamily::Ipv4)).expect("localhost should resolve");
    assert!(!found.is_empty() && found.iter().all(|address| address.is_ipv4() && address.ip().is_loopback()));
    // An address needs no name server, and has no address of the other family.
    assert!(system::lookup("127.0.0.1", None).is_ok() && system::lookup("127.0.0.1", Some(IpFamily::Ipv6)).is_err());
}
