//! Scenario: seeded packet loss, partitions, pauses and crashes.
//! Guarantee: all members converge on one view, and every target has one owner.

use std::time::Duration;

use cluster::MemberState;

use super::network::{MS, NetworkConditions, SECOND, SimNetwork};

/// The result of one seed.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Report {
    /// The elapsed virtual time.
    pub(crate) time: Duration,
    /// This field and the next are the times until every survivor detected a crash and a departure.
    pub(crate) crash: Option<Duration>,
    pub(crate) leave: Option<Duration>,
    /// The time until all rings were equal again after a partition.
    pub(crate) heal: Option<Duration>,
}

#[derive(Clone, Debug)]
pub(crate) struct InvariantViolation {
    pub(crate) seed: u64,
    pub(crate) at: Duration,
    pub(crate) what: String,
}

impl std::fmt::Display for InvariantViolation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let InvariantViolation { seed, at, what } = self;
        writeln!(f, "seed {seed}, after {at:.3?}: {what}")?;
        write!(f, "to reproduce: cargo run --profile ci -p cluster --example simulate -- --seed {seed}")
    }
}

/// The guaranteed times, for clusters of up to eight nodes.
pub(crate) const CRASH_KNOWN: Duration = Duration::from_secs(10);
pub(crate) const LEAVE_KNOWN: Duration = Duration::from_millis(500);
pub(crate) const JOINED: Duration = Duration::from_secs(5);
pub(crate) const SETTLED: Duration = Duration::from_secs(20);

/// Runs one seed. A cluster forms, and must converge again after each fault.
pub(crate) fn run(seed: u64, trace: bool) -> Result<Report, InvariantViolation> {
    let mut world = SimNetwork::new(seed, 0);
    let size = 2 + world.rng.below(7) as usize;
    world = SimNetwork::new(seed, size);
    world.trace = trace;
    let mut report = Report::default();
    run_scenario(&mut world, &mut report).map_err(|what| InvariantViolation { seed, at: world.now, what })?;
    report.time = world.now;
    Ok(report)
}

fn run_scenario(world: &mut SimNetwork, report: &mut Report) -> Result<(), String> {
    world.net.loss = [0, 0, 10, 50][world.rng.below(4) as usize];
    for at in 0..world.hosts.len() {
        let pause = world.rng.between(Duration::ZERO, 300 * MS);
        world.run_for(pause);
        world.start(at);
    }
    must_agree(world, JOINED, "joining")?;
    for _ in 0..3 {
        let quiet = world.rng.between(SECOND, 20 * SECOND);
        if world.run_until(quiet, |world| !world.agrees()).is_some() {
            return Err("members disagree although nothing has happened".to_owned());
        }
        match world.rng.below(8) {
            0 => report.crash = Some(crash(world)?),
            1 => report.leave = Some(leave(world)?),
            2 => report.heal = split(world)?,
            3 => restart(world),
            4 => freeze(world),
            5 => storm(world),
            6 => one_way(world),
            _ => streams_only(world)?,
        }
        must_agree(world, SETTLED, "the last fault")?;
        for at in 0..world.hosts.len() {
            if world.hosts[at].node.is_none() {
                world.start(at);
            }
        }
        must_agree(world, SETTLED, "the return of all members")?;
        // A suspicion raised by the fault may still get a live member declared dead; that member must rejoin.
        world.run_for(5 * SECOND);
        must_agree(world, JOINED, "late suspicions")?;
        check_invariants(world)?;
    }
    Ok(())
}

fn must_agree(world: &mut SimNetwork, limit: Duration, after: &str) -> Result<Duration, String> {
    world.run_until(limit, SimNetwork::agrees).ok_or_else(|| format!("members do not agree {limit:?} after {after}"))
}

/// Checks the invariants that hold at all times.
fn check_invariants(world: &SimNetwork) -> Result<(), String> {
    for (at, host) in world.hosts.iter().enumerate() {
        let Some(node) = &host.node else { continue };
        let held = node.tracked_count();
        let most = 20 * world.hosts.len() + 20;
        if held > most {
            return Err(format!(
                "node-{at} tracks {held} entries; the maximum is {most} for {} members",
                world.hosts.len()
            ));
        }
        if node.counters().faults > 0 {
            return Err(format!(
                "node-{at}: the failure detector returned unexpected errors: {}",
                node.counters().faults
            ));
        }
    }
    Ok(())
}

fn any_member(world: &mut SimNetwork) -> usize {
    world.rng.below(world.hosts.len() as u64) as usize
}

fn crash(world: &mut SimNetwork) -> Result<Duration, String> {
    let at = any_member(world);
    world.crash(at);
    world
        .run_until(CRASH_KNOWN, |world| world.all_miss(at))
        .ok_or_else(|| format!("a member still sees node-{at} {CRASH_KNOWN:?} after its crash"))
}

fn leave(world: &mut SimNetwork) -> Result<Duration, String> {
    let at = any_member(world);
    world.leave(at);
    let known = world
        .run_until(LEAVE_KNOWN, |world| world.all_miss(at))
        .ok_or_else(|| format!("a member still sees node-{at} {LEAVE_KNOWN:?} after its departure"))?;
    world.run_for(SECOND);
    Ok(known)
}

/// Only a partition that both halves have noticed shows how soon a cluster merges again.
fn split(world: &mut SimNetwork) -> Result<Option<Duration>, String> {
    let half: Vec<usize> = (0..world.hosts.len()).filter(|_| world.rng.chance(500)).collect();
    world.split(&half);
    let length = world.rng.between(SECOND, 60 * SECOND);
    world.run_for(length);
    let noticed = half
        .iter()
        .all(|a| (0..world.hosts.len()).all(|b| half.contains(&b) || world.misses(*a, b) && world.misses(b, *a)));
    world.net.cut.clear();
    let healed = must_agree(world, SETTLED, "a partition healed")?;
    Ok((noticed && !half.is_empty() && half.len() < world.hosts.len()).then_some(healed))
}

fn restart(world: &mut SimNetwork) {
    let at = any_member(world);
    world.crash(at);
    let pause = world.rng.between(Duration::ZERO, 12 * SECOND);
    world.run_for(pause);
    world.start(at);
}

fn freeze(world: &mut SimNetwork) {
    let at = any_member(world);
    let length = world.rng.between(100 * MS, 20 * SECOND);
    world.freeze(at, length);
    world.run_for(length + MS);
}

fn storm(world: &mut SimNetwork) {
    let calm = world.net.clone();
    world.net = NetworkConditions { loss: 300, duplicates: 200, delay: (MS, 400 * MS), ..NetworkConditions::default() };
    let length = world.rng.between(SECOND, 30 * SECOND);
    world.run_for(length);
    world.net = calm;
}

/// Simulates a one-way partition between two nodes.
fn one_way(world: &mut SimNetwork) {
    let pair = (any_member(world), any_member(world));
    world.net.cut.insert(pair);
    world.run_for(15 * SECOND);
    world.net.cut.clear();
}

/// Simulates a network policy that blocks UDP. No member may be lost.
fn streams_only(world: &mut SimNetwork) -> Result<(), String> {
    world.net.streams_only = true;
    world.run_for(30 * SECOND);
    let whole = world.agrees();
    world.net.streams_only = false;
    if whole { Ok(()) } else { Err("members were lost although their streams worked".to_owned()) }
}

/// Returns the time until every survivor detects a crash. `loss` is the number of lost datagrams per thousand.
pub(crate) fn crash_in(seed: u64, size: usize, loss: u64) -> Result<Duration, InvariantViolation> {
    let mut world = SimNetwork::new(seed, size);
    world.net.loss = loss;
    for at in 0..size {
        world.start(at);
    }
    let known = must_agree(&mut world, SETTLED, "joining").and_then(|_| {
        let quiet = world.rng.between(5 * SECOND, 15 * SECOND);
        world.run_for(quiet);
        let at = any_member(&mut world);
        world.crash(at);
        let known = world.run_until(60 * SECOND, |world| world.all_miss(at));
        known.ok_or_else(|| format!("a member still sees node-{at} a minute after its crash"))
    });
    known.map_err(|what| InvariantViolation { seed, at: world.now, what })
}

/// A change by one node of a cluster of six.
#[derive(Clone, Copy, Debug)]
pub(crate) enum MembershipChange {
    Joins,
    Leaves,
    Crashes,
}

/// Returns how long some target had no owner, and how long some had several, after such a change.
pub(crate) fn moved(seed: u64, what: MembershipChange) -> Result<(Duration, Duration), InvariantViolation> {
    let mut world = SimNetwork::new(seed, 7);
    for at in 0..6 {
        world.start(at);
    }
    must_agree(&mut world, SETTLED, "joining").map_err(|what| InvariantViolation { seed, at: world.now, what })?;
    world.run_for(5 * SECOND);
    match what {
        MembershipChange::Joins => world.start(6),
        MembershipChange::Leaves => {
            // As in the gateway, the node first gives up its targets, then leaves.
            world.with(0, |node, now| node.set_state(now, MemberState::Terminating));
            world.leave(0);
        }
        MembershipChange::Crashes => world.crash(0),
    }
    let end = world.now + 15 * SECOND;
    let mut unowned = Duration::ZERO;
    let mut shared = Duration::ZERO;
    while world.now < end {
        let before = world.now;
        let now = world.unowned_and_shared();
        world.run_until_change(end - before);
        unowned += if now.0 { world.now - before } else { Duration::ZERO };
        shared += if now.1 { world.now - before } else { Duration::ZERO };
    }
    Ok((unowned, shared))
}

/// Returns the bytes per second that an idle node sends, including headers, once the cluster has settled.
pub(crate) fn idle(seed: u64, size: usize) -> Result<f64, InvariantViolation> {
    let mut world = SimNetwork::new(seed, size);
    for at in 0..size {
        world.start(at);
    }
    must_agree(&mut world, SETTLED, "joining").map_err(|what| InvariantViolation { seed, at: world.now, what })?;
    world.run_for(30 * SECOND);
    let before: u64 = world.hosts.iter().map(|host| host.sent).sum();
    world.run_for(120 * SECOND);
    let after: u64 = world.hosts.iter().map(|host| host.sent).sum();
    Ok((after - before) as f64 / 120.0 / size as f64)
}
