//! The faults injected while members with a backlog leave.

use std::net::SocketAddr;
use std::time::Duration;

use wal::simulated_disk::Fault;

use super::super::network::{MS, SECOND};
use super::member::Phase;
use super::{GRACE, InjectedBug, ORPHANED_AFTER, REPORT_EVERY, SimCluster};

/// The result of one seed.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Report {
    /// The elapsed virtual time.
    pub(crate) time: Duration,
    pub(crate) records: u64,
    pub(crate) handed_over: u64,
    /// The number of permitted duplicates.
    pub(crate) twice: u64,
    /// The numbers of members that left without a backlog, and with one.
    pub(crate) left: (u64, u64),
    /// Hand-overs that were completed by a member that was unknown at the signal.
    pub(crate) late: u64,
}

impl std::ops::AddAssign for Report {
    fn add_assign(&mut self, other: Report) {
        self.time += other.time;
        self.records += other.records;
        self.handed_over += other.handed_over;
        self.twice += other.twice;
        self.late += other.late;
        self.left = (self.left.0 + other.left.0, self.left.1 + other.left.1);
    }
}

/// Once the faults end, everything is sent within this time.
const SENT: Duration = Duration::from_secs(60);
/// The time until every member knows which members have returned.
const KNOWN: Duration = Duration::from_secs(20);

/// An event that occurs while a member leaves.
#[derive(Clone, Copy, Debug)]
enum Event {
    Kill {
        at: usize,
        power: bool,
    },
    Return {
        at: usize,
    },
    /// A disk fails after this many more writing operations.
    Faulted {
        at: usize,
        after: u64,
        fault: Fault,
    },
    /// The hand-over record cannot be written.
    StateDiskFails {
        at: usize,
    },
    /// The two members are partitioned.
    Cut {
        a: usize,
        b: usize,
    },
    Heal,
}

/// Runs one seed. An error names the violated guarantee and the command that replays it.
pub(crate) fn run(seed: u64, bug: InjectedBug, trace: bool) -> Result<Report, String> {
    let size = 2 + (seed % 5) as usize;
    let mut network = SimCluster::new(seed, size, bug);
    network.world.trace = trace;
    network.run_scenario().map_err(|what| {
        let now = network.world.now;
        format!(
            "seed {seed}, after {now:.3?}: {what}\nto reproduce: cargo run --profile ci -p cluster --example simulate \
             -- --hand-over {seed}"
        )
    })?;
    Ok(Report {
        time: network.world.now,
        records: network.deliveries.records(),
        handed_over: network.deliveries.handed_over(),
        twice: network.deliveries.twice,
        left: network.left,
        late: network.late,
    })
}

impl SimCluster {
    fn pass(&mut self, length: Duration) -> Result<(), String> {
        let end = self.world.now + length;
        while self.world.now < end {
            self.tick()?;
        }
        Ok(())
    }

    fn roll(&mut self, n: usize) -> usize {
        self.world.rng.below(n as u64) as usize
    }

    fn serving(&self) -> Vec<usize> {
        (0..self.members.len()).filter(|at| self.members[*at].phase == Phase::Serving).collect()
    }

    fn run_scenario(&mut self) -> Result<(), String> {
        for at in 0..self.members.len() {
            self.begin(at)?;
        }
        self.pass(3 * SECOND)?;
        if self.world.rng.chance(200) {
            self.crash_with_backlog()?;
        }
        for _ in 0..2 + self.roll(3) {
            self.open = [[true, false], [false, true], [false; 2], [false; 2]][self.roll(4)];
            let load = self.world.rng.between(SECOND, 5 * SECOND);
            self.pass(load)?;
            self.scale_down()?;
            self.open = [[true; 2], [false; 2]][self.roll(2)];
            let rest = self.world.rng.between(Duration::ZERO, 5 * SECOND);
            self.pass(rest)?;
            for at in 0..self.members.len() {
                if self.members[at].phase == Phase::Away && self.world.rng.chance(800) {
                    self.members[at].state_disk.set_read_only(false);
                    if self.world.rng.chance(100) {
                        self.move_address(at);
                    }
                    self.begin(at)?;
                }
            }
            self.pass(2 * SECOND)?;
        }
        self.settle()
    }

    /// A member is killed while the sinks are down, and stays away until all others list it.
    fn crash_with_backlog(&mut self) -> Result<(), String> {
        self.open = [false; 2];
        self.pass(3 * REPORT_EVERY)?;
        let gone = self.roll(self.members.len());
        self.kill(gone, true);
        self.pass(ORPHANED_AFTER + KNOWN)?;
        if let Some(at) = self.serving().into_iter().find(|at| !self.lists_as_orphan(*at, gone)) {
            return Err(format!("member {gone} has crashed with a backlog, and member {at} does not list it"));
        }
        self.open = [true; 2];
        self.begin(gone)?;
        self.pass(3 * SECOND)
    }

    /// A pod that restarts is the same member at another address.
    fn move_address(&mut self, at: usize) {
        let addr = &mut self.world.hosts[at].addr;
        *addr = SocketAddr::new(addr.ip(), addr.port() + 1);
    }

    /// Kills every member but `staying`. One or two start again at any time during the grace period, or just after it.
    fn replace_others(&mut self, staying: &[usize]) -> Result<Vec<(Duration, Event)>, String> {
        let others: Vec<usize> = self.serving().into_iter().filter(|at| !staying.contains(at)).collect();
        for at in &others {
            self.kill(*at, false);
            self.move_address(*at);
        }
        // The signal comes before or after their exit is noticed.
        let pause = self.world.rng.between(MS, 12 * SECOND);
        self.pass(pause)?;
        let returning = others.into_iter().take(1 + self.roll(2));
        Ok(returning.map(|at| (self.world.rng.between(MS, GRACE + SECOND), Event::Return { at })).collect())
    }

    /// Makes some members leave while faults occur.
    fn scale_down(&mut self) -> Result<(), String> {
        let running = self.serving();
        if running.len() < 2 {
            return Ok(());
        }
        let several = if self.world.rng.chance(250) { 1 + self.roll(running.len() - 1) } else { 1 };
        let first = self.roll(running.len());
        let leaving_nodes: Vec<usize> = (0..several).map(|n| running[(first + n) % running.len()]).collect();
        let mut events = if self.world.rng.chance(200) {
            self.replace_others(&leaving_nodes)?
        } else {
            self.random_faults(leaving_nodes[0])
        };
        // A disk fault that was armed earlier may have killed one meanwhile.
        for at in self.serving().into_iter().filter(|at| leaving_nodes.contains(at)) {
            self.leave(at, &leaving_nodes);
        }
        let begun = self.world.now;
        while self.busy() || !events.is_empty() {
            self.tick()?;
            let now = self.world.now - begun;
            if now > 3 * GRACE {
                return Err("a member did not finish leaving or returning in time".to_owned());
            }
            let (due, later): (Vec<_>, Vec<_>) = events.into_iter().partition(|(at, _)| *at <= now);
            events = later;
            for (_, event) in due {
                self.apply(event)?;
            }
        }
        Ok(())
    }

    fn random_faults(&mut self, leaving_node: usize) -> Vec<(Duration, Event)> {
        let others: Vec<usize> = self.serving().into_iter().filter(|at| *at != leaving_node).collect();
        let other = others[self.roll(others.len())];
        // Most hand-overs finish within a second.
        let most = [100 * MS, SECOND, 10 * SECOND][self.roll(3)];
        let soon = self.world.rng.between(MS, most);
        let later = soon + self.world.rng.between(100 * MS, 12 * SECOND);
        let power = self.world.rng.chance(500);
        let after = self.world.rng.below(60);
        let mut events = match self.world.rng.below(10) {
            0 => Vec::new(),
            1 => vec![(soon, Event::Kill { at: leaving_node, power }), (later, Event::Return { at: leaving_node })],
            2 => {
                // The member is killed a second time during its restart.
                let again = later + self.world.rng.between(60 * MS, 300 * MS);
                let kill = Event::Kill { at: leaving_node, power };
                let back = Event::Return { at: leaving_node };
                vec![(soon, kill), (later, back), (again, kill), (again + SECOND, back)]
            }
            3 => vec![(soon, Event::Kill { at: other, power }), (later, Event::Return { at: other })],
            4 => vec![(soon, Event::Cut { a: leaving_node, b: other }), (later, Event::Heal)],
            5 => {
                let later = if power { later } else { 2 * GRACE };
                let cut = others.iter().map(|other| (soon, Event::Cut { a: leaving_node, b: *other }));
                cut.chain([(later, Event::Heal)]).collect()
            }
            6 => vec![(soon, Event::Faulted { at: other, after, fault: Fault::Fail })],
            9 => vec![(Duration::ZERO, Event::StateDiskFails { at: leaving_node })],
            7 => vec![(soon, Event::Faulted { at: leaving_node, after, fault: Fault::Fail })],
            _ => {
                let at = if power { leaving_node } else { other };
                vec![(soon, Event::Faulted { at, after, fault: Fault::Crash }), (later, Event::Return { at })]
            }
        };
        if self.world.rng.chance(200) {
            // When the member returns, a successor cannot be queried.
            events.extend([(soon, Event::Cut { a: leaving_node, b: other }), (later + 8 * SECOND, Event::Heal)]);
        }
        events
    }

    fn apply(&mut self, event: Event) -> Result<(), String> {
        if self.world.trace {
            println!("{:>10.3?} {event:?}", self.world.now);
        }
        match event {
            Event::Kill { at, power } if self.members[at].phase != Phase::Away => self.kill(at, power),
            Event::Return { at } if self.members[at].phase == Phase::Away => self.begin(at)?,
            Event::Faulted { at, after, fault } => self.members[at].disk.arm(after, fault),
            Event::StateDiskFails { at } => self.members[at].state_disk.set_read_only(true),
            Event::Cut { a, b } => self.world.net.cut.extend([(a, b), (b, a)]),
            Event::Heal => self.world.net.cut.clear(),
            Event::Kill { .. } | Event::Return { .. } => {}
        }
        Ok(())
    }

    /// Ends all faults, starts all members, and checks that both sinks receive everything.
    fn settle(&mut self) -> Result<(), String> {
        self.world.net.cut.clear();
        self.open = [true; 2];
        for member in &mut self.members {
            member.disk.disarm();
            member.state_disk.set_read_only(false);
        }
        self.quiet = true;
        let begun = self.world.now;
        let mut known = None;
        loop {
            for at in 0..self.members.len() {
                // A fault armed earlier may still kill a process.
                if self.members[at].phase == Phase::Away {
                    self.begin(at)?;
                }
            }
            self.tick()?;
            let past = self.world.now - begun;
            let sent =
                self.serving().len() == self.members.len() && self.members.iter().all(|member| member.backlog() == 0);
            if !sent && past > SENT {
                let running = self.members.iter().filter(|member| member.phase != Phase::Away);
                let backlog: Vec<u64> = running.map(|member| member.backlog()).collect();
                return Err(format!("backlogs remain {SENT:?} after the last fault: {backlog:?}"));
            }
            let listed: Vec<&str> = self
                .members
                .iter()
                .flat_map(|member| member.orphans.orphans().map(|known| &*known.report.member))
                .collect();
            if sent && listed.is_empty() {
                return self.deliveries.complete();
            }
            if sent && past > *known.get_or_insert(past) + KNOWN {
                return Err(format!("all members have returned, but {listed:?} are still listed as orphaned"));
            }
        }
    }
}
