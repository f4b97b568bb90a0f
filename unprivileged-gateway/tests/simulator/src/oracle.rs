//! The model of what must happen. It knows what was acknowledged, the settings, and what the backends have stored.
//!
//! The rules:
//! - **Nothing is lost.** An acknowledged record reaches each destination that wants it, or the quarantine, or is
//!   counted as dropped by a rule or as damaged.
//! - **Only confirmed records give way.** A record that is dropped for a full WAL was confirmed by another backend
//!   before. One that leaves the quarantine by itself was rejected, or confirmed by another backend.
//! - **Nothing is misdelivered.** A record goes only to a destination and a tenant that its settings have chosen at
//!   some time since it was sent. Nothing of a tenant that has never failed is quarantined.
//! - **Little is repeated.** A tenant that has never failed gets a record again only after a crash or a hand-over
//!   within [`UNSAVED_FOR`] of its confirmation, or after a power cut or a hand-over while its destination had a
//!   backlog. A member that returns from an interrupted hand-over while its successor is down sends that backlog too.
//! - **Tenants that work make progress**, whatever happens to the others.
//! - **The ledger tells the truth.** It adds up, has nothing unaccounted, and `sent` has only confirmed records.

use crate::executor::START_NS;
use crate::records::{Form, Record, find_markers, unmarked_sums};
use crate::scenario::{Behaviour, Fault, Scenario};
use crate::settings::{Destination, Protocol, Settings, Target};
use fastrand::Rng;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use telemetry::LedgerSnapshot;

/// The progress of delivery is saved every second and synced a second later, and a line may be unfinished for five.
const UNSAVED_FOR: Duration = Duration::from_secs(8);
/// The maximum delay of a tenant that works. Requests of others that hang may occupy its memory for their timeout.
const DELAY_MAX: Duration = Duration::from_secs(15);
/// Concurrent requests do not change the order of records that are further apart than this.
const OVERTAKEN_BY_MS: u64 = 10_000;

/// What is known about one record at one backend.
#[derive(Clone, Default)]
struct Delivery {
    is_owed: bool,
    is_stored: bool,
    is_quarantined: bool,
    /// The time, the tenant and the process of the last confirmation.
    confirmed: Option<(Duration, String, usize)>,
    first_confirmed_at: Option<Duration>,
    sum: Option<f64>,
}

struct Offered {
    record: Record,
    member: usize,
    at: Duration,
    /// The number of records of the WAL that it can be, because a line has pieces.
    weight: u64,
    acknowledged_at: Option<Duration>,
    is_damaged: bool,
    deliveries: Vec<Delivery>,
}

#[derive(Default)]
struct Backend {
    /// Each version of the destination's settings that a member has had, with the time until which one had it.
    versions: Vec<(Destination, Duration)>,
    failed_tenants: BTreeSet<String>,
    /// Whether something has delayed all of its tenants.
    has_failed: bool,
    /// The records that the ledgers have counted as dropped by a rule, and as damaged.
    dropped: u64,
    damaged: u64,
    /// The records that the ledgers have counted as dropped for a full WAL, and the time of the last increase.
    given_up: u64,
    given_up_at: Duration,
    /// If the backend is a core, the number after the last frame that it has of each origin.
    relayed_upto: BTreeMap<String, u64>,
    /// The time of the newest record that it has stored.
    newest_ms: u64,
}

#[derive(Default)]
struct ProcessAccount {
    /// The weight of the records that each backend has confirmed to this process.
    confirmed: BTreeMap<usize, u64>,
    /// The last counts of each ledger: dropped, damaged and given up.
    losses: BTreeMap<String, (u64, u64, u64)>,
    dropped_without_ledger: u64,
}

/// An event after which confirmed records may be sent again.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Setback {
    /// The saved progress of each tenant is kept.
    Crash,
    /// Only the cursor is kept.
    ToCursor,
}

pub(crate) struct Oracle {
    pub(crate) rng: Rng,
    pub(crate) violation: Option<String>,
    pub(crate) requests: u64,
    pub(crate) repeats: u64,
    /// The number of records that were first stored after one that is more than [`OVERTAKEN_BY_MS`] newer.
    pub(crate) overtaken: u64,
    /// The longest time that a record of a tenant without faults has waited.
    pub(crate) longest_delay: Duration,
    is_tracing: bool,
    faults: Vec<Fault>,
    records: Vec<Offered>,
    /// The records before this one need no more checks of their delay.
    first_pending: usize,
    backends: Vec<Backend>,
    processes: Vec<ProcessAccount>,
    setbacks: Vec<(Duration, Setback)>,
    /// The times of the interrupted hand-overs whose members have returned without asking their successors.
    unreconciled: Vec<Duration>,
    /// Delays count from this time on, because a member was down or a thread hung before it.
    excused_until: Duration,
    has_tenant_limit: bool,
    has_invalid_records: bool,
    /// What `node.max_delay` adds to the times of the default, once for the sync and once for sending.
    allowed_delay: Duration,
    /// Whether a member may have got deltas of a series after newer ones. They get no sample of their own.
    has_late_deltas: bool,
    /// Whether running sums may have begun again, or may have lost a point.
    pub(crate) may_reset_sums: bool,
}

pub(crate) fn now() -> Duration {
    Duration::from_nanos(telemetry::now_ns() - START_NS)
}

impl Oracle {
    pub(crate) fn new(scenario: &Scenario) -> Oracle {
        let backend = |destination: &Destination| Backend {
            versions: vec![(destination.clone(), Duration::MAX)],
            ..Backend::default()
        };
        let has_tenant_limit =
            !scenario.load.has_churn && scenario.settings.tenants_max < scenario.load.teams as usize + 3;
        Oracle {
            rng: Rng::with_seed(!scenario.seed),
            violation: None,
            requests: 0,
            repeats: 0,
            overtaken: 0,
            longest_delay: Duration::ZERO,
            is_tracing: std::env::var_os("BULKHEAD_TRACE").is_some(),
            faults: scenario.faults.clone(),
            records: Vec::new(),
            first_pending: 0,
            backends: scenario.settings.destinations.iter().map(backend).collect(),
            processes: Vec::new(),
            setbacks: Vec::new(),
            unreconciled: Vec::new(),
            excused_until: Duration::ZERO,
            has_tenant_limit,
            has_invalid_records: scenario.load.poison_per_mille + scenario.load.invalid_per_mille > 0,
            allowed_delay: 2 * Duration::from_secs(scenario.settings.max_delay_s - 1),
            has_late_deltas: false,
            may_reset_sums: has_tenant_limit || scenario.load.has_churn,
        }
    }

    pub(crate) fn trace(&self, text: impl FnOnce() -> String) {
        if self.is_tracing {
            println!("{:9.3} {}", now().as_secs_f64(), text());
        }
    }

    pub(crate) fn violate(&mut self, text: String) {
        self.trace(|| format!("VIOLATION: {text}"));
        self.violation.get_or_insert(format!("{text} (at {:.3} s)", now().as_secs_f64()));
    }

    pub(crate) fn begin_process(&mut self) -> usize {
        self.processes.push(ProcessAccount::default());
        self.processes.len() - 1
    }

    /// Notes the settings that the members have now, including those that are down.
    pub(crate) fn configured<'a>(&mut self, all: impl Iterator<Item = &'a Settings> + Clone) {
        for (number, backend) in self.backends.iter_mut().enumerate() {
            for (_, until) in &mut backend.versions {
                *until = now().min(*until);
            }
            for destination in all.clone().map(|settings| &settings.destinations[number]) {
                backend.versions.retain(|(known, _)| known != destination);
                backend.versions.push((destination.clone(), Duration::MAX));
                backend.has_failed |= destination.has_wrong_path || !destination.is_configured;
            }
        }
    }

    pub(crate) fn protocol(&self, backend: usize) -> Protocol {
        self.backends[backend].versions[0].0.protocol
    }

    pub(crate) fn next_id(&self) -> usize {
        self.records.len()
    }

    pub(crate) fn offer(&mut self, record: Record, member: usize, weight: u64) {
        let deliveries = vec![Delivery::default(); self.backends.len()];
        self.records.push(Offered {
            record,
            member,
            at: now(),
            weight,
            acknowledged_at: None,
            is_damaged: false,
            deliveries,
        });
    }

    /// `is_registered` says for each backend whether the member's WAL has its destination.
    pub(crate) fn acknowledge(&mut self, id: usize, is_registered: &[bool]) {
        self.records[id].acknowledged_at = Some(now());
        for (delivery, is_registered) in self.records[id].deliveries.iter_mut().zip(is_registered) {
            delivery.is_owed = *is_registered;
        }
    }

    /// Notes that the records of a member cannot reach a backend, because no other member has its destination.
    pub(crate) fn abandon(&mut self, backend: usize) {
        for offered in &mut self.records {
            offered.deliveries[backend].is_owed = false;
        }
    }

    pub(crate) fn record(&self, id: usize) -> Record {
        self.records[id].record
    }

    /// Returns the records in a request. The marker of a delta is in its exemplar, which delivery may omit after an
    /// error. So if its tenant has failed, remote write is also searched for its time.
    pub(crate) fn records_in(&self, backend: usize, request: &[u8], is_remote_write: bool) -> Vec<usize> {
        let mut ids = find_markers(request);
        for (series, time) in if is_remote_write { unmarked_sums(request) } else { Vec::new() } {
            let Ok(id) = self.records.binary_search_by_key(&time, |it| it.record.at_ms) else { continue };
            if self.record(id).is_delta_of(series) && !self.has_working_tenant(id, backend) && !ids.contains(&id) {
                ids.push(id);
            }
        }
        ids
    }

    pub(crate) fn is_poison(&self, id: usize) -> bool {
        self.records[id].record.is_poison
    }

    /// Notes the damage of the frame that holds a record. It also has the others that were offered with it.
    pub(crate) fn damage(&mut self, id: usize) {
        let at = self.records[id].at;
        for offered in self.records.iter_mut().filter(|offered| offered.at == at) {
            offered.is_damaged = true;
        }
        self.may_reset_sums = true;
    }

    pub(crate) fn setback(&mut self, setback: Setback) {
        self.setbacks.push((now(), setback));
    }

    pub(crate) fn note_unreconciled(&mut self, handed_over_at: Duration) {
        self.unreconciled.push(handed_over_at);
    }

    pub(crate) fn excuse_delays_for(&mut self, period: Duration) {
        self.excused_until = self.excused_until.max(now() + period);
    }

    /// Notes that something has delayed every destination, so that any of them may have had a backlog.
    pub(crate) fn all_have_failed(&mut self) {
        for backend in &mut self.backends {
            backend.has_failed = true;
        }
    }

    pub(crate) fn has_failed(&mut self, backend: usize, tenant: &str) {
        self.backends[backend].failed_tenants.insert(tenant.to_owned());
    }

    pub(crate) fn behaviour(&mut self, backend: usize, tenant: &str) -> Option<Behaviour> {
        let is_active = |fault: &&Fault| fault.backend == backend && fault.seconds.contains(&now().as_secs());
        let fault = self.faults.iter().filter(is_active).find(|fault| fault.applies_to(tenant))?.clone();
        self.has_failed(backend, tenant);
        self.backends[backend].has_failed |= fault.teams.is_none();
        Some(fault.behaviour)
    }

    /// Returns the targets that a record has had at a backend since it was offered.
    fn targets(&self, id: usize, backend: usize) -> impl Iterator<Item = Target> {
        let Offered { record, at, .. } = &self.records[id];
        let versions = self.backends[backend].versions.iter().filter(move |(_, until)| until >= at);
        versions.map(|(destination, _)| destination.target(record))
    }

    /// Whether the record has had only tenants to which the backend has never done any harm.
    fn has_working_tenant(&self, id: usize, backend: usize) -> bool {
        let Backend { failed_tenants, has_failed, .. } = &self.backends[backend];
        let works = |target| match target {
            Target::Tenant(name) => !failed_tenants.contains(&name),
            Target::Unwanted => true,
            Target::Quarantine => false,
        };
        !has_failed && self.targets(id, backend).all(works)
    }

    pub(crate) fn requested(&mut self, backend: usize, tenant: &str, ids: &[usize], stored: &[usize]) {
        self.requests += 1;
        for &id in ids {
            if !self.targets(id, backend).any(|target| target == Target::Tenant(tenant.to_owned())) {
                self.violate(format!("misdelivered: {:?} went to {tenant:?} of backend {backend}", self.record(id)));
            }
        }
        for &id in stored {
            let Offered { record, acknowledged_at, deliveries, .. } = &mut self.records[id];
            let newest_ms = &mut self.backends[backend].newest_ms;
            self.overtaken += u64::from(!deliveries[backend].is_stored && record.at_ms + OVERTAKEN_BY_MS < *newest_ms);
            *newest_ms = record.at_ms.max(*newest_ms);

            deliveries[backend].is_stored = true;
            let is_foreign = acknowledged_at.is_some() && !deliveries[backend].is_owed;
            if is_foreign && self.backends[backend].versions.iter().all(|(it, _)| it.is_configured) {
                self.violate(format!("misdelivered: {:?} is not for backend {backend}", self.record(id)));
            }
        }
    }

    /// Stores a frame at a core, unless it already has that number of the same origin.
    pub(crate) fn relayed(&mut self, process: usize, backend: usize, origin: String, seq: u64, ids: &[usize]) {
        let stored_upto = self.backends[backend].relayed_upto.entry(origin).or_default();
        if seq >= *stored_upto {
            *stored_upto = seq + 1;
            self.requested(backend, "", ids, ids);
            self.check_repeats(process, backend, "", ids);
        }
    }

    /// Notes that the ledgers of a process may count this many more records as sent.
    pub(crate) fn allow_as_sent(&mut self, process: usize, backend: usize, records: u64) {
        *self.processes[process].confirmed.entry(backend).or_default() += records;
    }

    pub(crate) fn confirmed(&mut self, process: usize, backend: usize, tenant: &str, ids: &[usize]) {
        self.allow_as_sent(process, backend, ids.iter().map(|id| self.records[*id].weight).sum());
        self.check_repeats(process, backend, tenant, ids);
    }

    fn check_repeats(&mut self, process: usize, backend: usize, tenant: &str, ids: &[usize]) {
        for &id in ids {
            self.records[id].deliveries[backend].first_confirmed_at.get_or_insert(now());
            let earlier = self.records[id].deliveries[backend].confirmed.replace((now(), tenant.to_owned(), process));
            let Some((at, _, earlier_process)) = earlier else {
                if self.has_working_tenant(id, backend) {
                    let since = self.records[id].at.max(self.excused_until);
                    self.longest_delay = self.longest_delay.max(now().saturating_sub(since));
                }
                continue;
            };
            self.repeats += 1;
            let unsaved_for = UNSAVED_FOR + self.allowed_delay;
            let had_backlog =
                !self.backends[backend].failed_tenants.is_empty() || at < self.excused_until + unsaved_for;
            let explains = |(since, setback): &(Duration, Setback)| {
                *since >= at && (*since < at + unsaved_for || *setback == Setback::ToCursor && had_backlog)
            };
            let was_waiting = |handed_over_at: &Duration| (self.records[id].at..=at).contains(handed_over_at);
            let is_doubled = earlier_process != process && self.unreconciled.iter().any(was_waiting);
            let is_explained = is_doubled || self.setbacks.iter().any(explains);
            if self.has_working_tenant(id, backend) && !is_explained {
                self.violate(format!("repeated: {:?} at backend {backend}, first at {at:?}", self.record(id)));
            }
        }
    }

    /// Checks that the sum which comes with a point has that point and all earlier ones of its series on its member.
    pub(crate) fn summed(&mut self, backend: usize, id: usize, sum: f64) {
        let Offered { record, member, .. } = self.records[id];
        let earlier = self.records[id].deliveries[backend].sum.replace(sum);
        let series = |it: &Record| (it.form, it.team, it.sender, it.program);
        let points =
            self.records[..=id].iter().filter(|it| it.member == member && series(&it.record) == series(&record));
        let acknowledged = points.clone().filter(|it| it.deliveries[backend].is_owed).count();
        let is_right = (acknowledged..=points.count()).contains(&(sum as usize)) && earlier.is_none_or(|it| it == sum);
        if record.form == Form::Deltas && !is_right && !self.may_reset_sums {
            self.violate(format!("wrong sum: {sum} for {record:?} at backend {backend}, after {acknowledged} points"));
        }
    }

    pub(crate) fn quarantined(&mut self, backend: usize, reason: &str, ids: &[usize]) {
        let is_wanted = |id: &usize| self.targets(*id, backend).any(|target| target != Target::Unwanted);
        let (wanted, unwanted): (Vec<usize>, Vec<usize>) = ids.iter().copied().partition(is_wanted);
        // An edge quarantines the whole frame that its core has refused, and a replay applies `where` again.
        let is_whole_frame = self.protocol(backend) == Protocol::Edge && !wanted.is_empty();

        for &id in ids {
            self.records[id].deliveries[backend].is_quarantined = true;
            let is_excused =
                self.has_tenant_limit && reason == "too_many_tenants" || is_whole_frame && unwanted.contains(&id);
            if self.has_working_tenant(id, backend) && !is_excused {
                self.violate(format!(
                    "quarantined without cause: {:?} at backend {backend}, {reason}",
                    self.record(id)
                ));
            }
        }
    }

    /// Notes the records of an item in the quarantine that may be dropped before an operator has seen it.
    pub(crate) fn may_leave_quarantine(&mut self, backend: usize, reason: &str, ids: &[usize]) {
        let is_valid = ["tenant_failed", "too_many_tenants", "set_aside", "unaccounted"].contains(&reason);
        for &id in ids {
            if !is_valid || self.is_confirmed_elsewhere(id, backend, now()) {
                self.records[id].deliveries[backend].is_quarantined = true;
            }
        }
    }

    fn is_confirmed_elsewhere(&self, id: usize, backend: usize, by: Duration) -> bool {
        let mut others = self.records[id].deliveries.iter().enumerate().filter(|(other, _)| *other != backend);
        others.any(|(_, delivery)| delivery.first_confirmed_at.is_some_and(|at| at <= by))
    }

    pub(crate) fn refused(&mut self, id: usize, why: &str) {
        if (0..self.backends.len()).all(|backend| self.has_working_tenant(id, backend)) {
            self.violate(format!("refused although its tenant works: {:?}: {why}", self.record(id)));
        }
    }

    /// Checks the ledgers of a process.
    pub(crate) fn check_ledgers(&mut self, process: usize, ledgers: &[(wal::DestinationId, LedgerSnapshot)]) {
        let mut sent = BTreeMap::<usize, u64>::new();
        for (id, ledger) in ledgers {
            if !ledger.adds_up() {
                self.violate(format!("the ledger of {id} does not add up: {ledger:?}"));
            }
            let Some(backend) = Destination::backend_of(id.as_str()) else { continue };
            *sent.entry(backend).or_default() += ledger.sent;
            let any = |has: fn(&Destination) -> bool| self.backends[backend].versions.iter().any(|(it, _)| has(it));
            // Only a rule that the destination has excuses a missing record.
            let is_loss = |rule: &&String| match rule.as_str() {
                // The deltas in a copy are in the sum, but get no sample of their own.
                "not_newer" => self.has_late_deltas || self.backends[backend].given_up > 0,
                "max_age" => any(|it| it.max_age_s.is_some()),
                // Both are rules for records that the backend has rejected, or that have no valid tenant.
                "quarantine_full" | "partly_stored" => {
                    self.has_invalid_records || any(|it| it.drops_when_quarantine_is_full)
                }
                "not_configured" | "intake_off" => any(|it| !it.is_configured),
                _ => false,
            };
            let dropped = ledger.dropped.iter().filter(|(rule, _)| is_loss(rule)).map(|(_, records)| records).sum();
            let given_up = ledger.dropped.get("wal_full").copied().unwrap_or_default();
            if given_up > 0 && !any(|it| !it.waits_when_wal_is_full) {
                self.violate(format!("{id} has given up records although it must wait: {ledger:?}"));
            }
            let losses = &mut self.processes[process].losses;
            let before = losses
                .insert(format!("{id} {}", ledger.signal), (dropped, ledger.damaged, given_up))
                .unwrap_or_default();
            // A ledger begins again when the address of its destination changes.
            let increase = |now: u64, before| now.checked_sub(before).unwrap_or(now);
            self.backends[backend].dropped += increase(dropped, before.0);
            self.backends[backend].damaged += increase(ledger.damaged, before.1);
            if increase(given_up, before.2) > 0 {
                self.backends[backend].given_up += increase(given_up, before.2);
                self.backends[backend].given_up_at = now();
            }
            if ledger.damaged > 0 && self.setbacks.is_empty() && !self.records.iter().any(|it| it.is_damaged) {
                self.violate(format!("the ledger of {id} has damage that has not happened: {ledger:?}"));
            }
        }
        for (backend, sent) in sent {
            // The pieces of a line are counted when the cursor passes them, which may be after a restart.
            let is_earlier =
                |it: &&Offered| it.deliveries[backend].confirmed.as_ref().is_some_and(|by| by.2 != process);
            let pieces: u64 = self.records.iter().filter(is_earlier).map(|it| it.weight - 1).sum();
            // A part of a line is sent without its marker if the rest was refused, or was read under another `where`.
            let is_cut = |id: &usize| {
                self.records[*id].acknowledged_at.is_none()
                    || self.targets(*id, backend).any(|it| it == Target::Unwanted)
            };
            let lines = (0..self.records.len()).filter(|id| self.records[*id].weight > 1);
            let pieces = pieces + lines.filter(is_cut).map(|id| self.records[id].weight).sum::<u64>();
            let confirmed = pieces + self.processes[process].confirmed.get(&backend).copied().unwrap_or_default();
            if sent > confirmed {
                self.violate(format!(
                    "the ledger has {sent} records as sent, and backend {backend} has confirmed {confirmed}"
                ));
            }
        }
    }

    /// Notes the total that a process has dropped for removed destinations whose backlogs came with a hand-over, and
    /// which have no ledger.
    pub(crate) fn dropped_without_ledger(&mut self, process: usize, total: u64) {
        let increase = total - std::mem::replace(&mut self.processes[process].dropped_without_ledger, total);
        for backend in self.backends.iter_mut().filter(|it| it.versions.iter().any(|(it, _)| !it.is_configured)) {
            backend.dropped += increase;
        }
    }

    /// Checks the ledgers after a hand-over, in which the successor has confirmed the records that count as sent.
    pub(crate) fn handed_over(&mut self, process: usize, ledgers: &[(wal::DestinationId, LedgerSnapshot)]) {
        self.has_late_deltas |= self.records.iter().any(|it| it.record.form == Form::Deltas);
        for (id, ledger) in ledgers {
            let Some(backend) = Destination::backend_of(id.as_str()) else { continue };
            self.allow_as_sent(process, backend, ledger.sent);
        }
        self.check_ledgers(process, ledgers);
    }

    /// Forgets the counts of the ledgers of a process that have begun again.
    pub(crate) fn ledgers_restarted(&mut self, process: usize, ledgers: &[(wal::DestinationId, LedgerSnapshot)]) {
        for (id, ledger) in ledgers.iter().filter(|(_, ledger)| ledger.dropped_records() + ledger.damaged == 0) {
            self.processes[process].losses.remove(&format!("{id} {}", ledger.signal));
        }
    }

    fn is_missing(&self, id: usize, backend: usize) -> bool {
        let Delivery { is_owed, is_stored, is_quarantined, .. } = self.records[id].deliveries[backend];
        is_owed && !is_stored && !is_quarantined && self.targets(id, backend).all(|target| target != Target::Unwanted)
    }

    /// Checks that no record of a tenant that works has waited too long.
    pub(crate) fn check_progress(&mut self) {
        while let Some(offered) = self.records.get(self.first_pending) {
            let id = self.first_pending;
            if now() < offered.at.max(self.excused_until) + DELAY_MAX + self.allowed_delay {
                return;
            }
            let is_exempt = offered.is_damaged
                || self.has_tenant_limit
                || self.has_late_deltas && offered.record.form == Form::Deltas;
            for backend in (0..self.backends.len()).filter(|_| !is_exempt) {
                let may_drop = self.backends[backend].versions.iter().any(|(it, _)| it.may_drop());
                if self.is_missing(id, backend) && self.has_working_tenant(id, backend) && !may_drop {
                    self.violate(format!(
                        "delayed although its tenant works: {:?} at backend {backend}",
                        self.record(id)
                    ));
                }
            }
            self.first_pending += 1;
        }
    }

    /// Checks that nothing is lost, once all backlogs are empty and the quarantines have been read.
    pub(crate) fn check_complete(&mut self) {
        for backend in 0..self.backends.len() {
            let missing = (0..self.records.len()).filter(|id| self.is_missing(*id, backend));
            let (damaged, intact): (Vec<usize>, Vec<usize>) = missing.partition(|id| self.records[*id].is_damaged);
            let Backend { dropped, damaged: counted, given_up, given_up_at, .. } = self.backends[backend];
            let may_be_given_up = |id: &&usize| self.is_confirmed_elsewhere(**id, backend, given_up_at);
            let dropped = dropped + given_up.min(intact.iter().chain(&damaged).filter(may_be_given_up).count() as u64);
            if intact.len() as u64 > dropped || (damaged.len() + intact.len()) as u64 > dropped + counted {
                let first = self.record(intact.iter().chain(&damaged).copied().next().unwrap());
                self.violate(format!(
                    "lost: {intact:?} and the damaged {damaged:?} at backend {backend}, such as {first:?}; the ledgers \
                     have {dropped} as dropped and {counted} as damaged"
                ));
            }
        }
    }

    /// Returns the number of records that the ledgers have counted as damaged.
    pub(crate) fn damaged(&self) -> u64 {
        self.backends.iter().map(|backend| backend.damaged).sum()
    }

    pub(crate) fn given_up(&self) -> u64 {
        self.backends.iter().map(|backend| backend.given_up).sum()
    }

    /// Returns the numbers of the records that a backend has confirmed, and of those in the quarantine.
    pub(crate) fn totals(&self) -> (u64, u64) {
        let deliveries = self.records.iter().flat_map(|offered| &offered.deliveries);
        let confirmed = deliveries.clone().filter(|delivery| delivery.confirmed.is_some()).count();
        (confirmed as u64, deliveries.filter(|delivery| delivery.is_quarantined).count() as u64)
    }
}
