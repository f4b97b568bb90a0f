//! What happens in a run. Each seed enables only some kinds of event, so that one kind cannot hide the others.

use crate::records::Form;
use crate::settings::{Destination, Protocol, Settings, Tenancy};
use fastrand::Rng;
use std::ops::Range;
use wal::simulated_disk::Outage;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Behaviour {
    Status(u16),
    /// The backend asks for a pause of this many seconds.
    RetryAfter(u64),
    Unreachable,
    Hangs,
    /// Each request takes this many milliseconds.
    Slow(u64),
    /// The backend stores a request, and a proxy responds with 504.
    LosesResponse,
    /// Another server responds with 200.
    ForeignSuccess,
    /// This percentage of the requests gets 429.
    Flaky(u8),
    /// Loki refuses the stream of the first program of each team.
    LimitsStream,
}

#[derive(Clone, Debug)]
pub(crate) struct Fault {
    pub(crate) backend: usize,
    /// It applies to the tenants of these teams, or else to all requests.
    pub(crate) teams: Option<Range<u32>>,
    pub(crate) seconds: Range<u64>,
    pub(crate) behaviour: Behaviour,
}

impl Fault {
    pub(crate) fn applies_to(&self, tenant: &str) -> bool {
        let team = tenant.strip_prefix('t').and_then(|number| number.parse().ok());
        self.teams.as_ref().is_none_or(|teams| team.is_some_and(|team| teams.contains(&team)))
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Change {
    Timeout,
    Rename,
    /// A rule gives this team's records to another tenant, or the rule is removed.
    Rule(Option<u32>),
    Exclude(Option<u32>),
    Tenancy(Tenancy),
    /// The path of the URL becomes wrong, or right again.
    TogglePath,
    /// The destination is removed, or added.
    ToggleConfigured,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Event {
    /// The settings of a backend's destination change. The members that run get them by a reload.
    Reload(usize, Change),
    /// The member is restarted with changed settings, and the others follow by a reload.
    Restart(usize, Change),
    /// The member hands over to another that already has the changed settings, as in a rolling update.
    Replace(usize, Change),
    /// The member leaves, and returns with its disk. The hand-over may end after some frames.
    Leave {
        frames: usize,
    },
    Crash,
    PowerCut,
    /// The next start has this many shards.
    Shards(u16),
    FullDisk {
        seconds: u64,
    },
    /// One of the next writes or syncs fails.
    DiskError,
    /// The disk is unavailable for a while.
    DiskOutage {
        outage: Outage,
        seconds: u64,
    },
    /// The sync of a WAL does not return for this long, or until the next event.
    SyncHangs {
        seconds: u64,
    },
    /// A few of the next reads in each directory fail.
    ReadErrors,
    /// A sector of a segment can never be read again.
    BadSector,
    /// An operator takes all items out of the quarantine, as a replay does.
    Replay,
    /// A bit of a stored record changes.
    Damage,
    Panic,
    /// One thread of delivery hangs.
    Hang {
        seconds: u64,
    },
    /// A reload finds no file descriptors for a changed destination.
    FailedReload(usize),
}

#[derive(Clone, Debug)]
pub(crate) struct Load {
    pub(crate) forms: Vec<Form>,
    pub(crate) teams: u32,
    /// Whether teams come and go. Otherwise any team may send at any time.
    pub(crate) has_churn: bool,
    /// The percentage of the requests that team 0 sends in addition to its share.
    pub(crate) busy_percent: u8,
    pub(crate) requests_per_s: f64,
    pub(crate) records_max: usize,
    pub(crate) padding_max: usize,
    /// Whether a request may have records of several teams.
    pub(crate) is_mixed: bool,
    /// The number of records in a thousand that no backend accepts, and of those that have no valid tenant.
    pub(crate) poison_per_mille: u32,
    pub(crate) invalid_per_mille: u32,
}

#[derive(Clone, Debug)]
pub(crate) struct Scenario {
    pub(crate) seed: u64,
    pub(crate) members: usize,
    pub(crate) settings: Settings,
    pub(crate) load: Load,
    /// Records arrive and events happen for this long. Then everything heals, and the backlogs must drain.
    pub(crate) seconds: u64,
    pub(crate) faults: Vec<Fault>,
    /// Each event with its second and its member.
    pub(crate) events: Vec<(u64, usize, Event)>,
    /// Whether the requests of tenants that work must all be accepted.
    pub(crate) expects_space: bool,
}

fn pick<T: Copy>(rng: &mut Rng, all: &[T]) -> T {
    all[rng.usize(..all.len())]
}

fn one_in(rng: &mut Rng, n: u32) -> bool {
    rng.u32(..n) == 0
}

impl Scenario {
    /// Returns a run without faults, with one destination that has a tenant for each namespace.
    pub(crate) fn plain(protocol: Protocol, form: Form, teams: u32, seconds: u64) -> Scenario {
        let settings = Settings {
            destinations: vec![Destination::new(0, protocol, Tenancy::ByNamespace)],
            shards: 1,
            compresses: false,
            max_delay_s: 1,
            storage_bytes: 16 << 20,
            budget_bytes: 128 << 10,
            tenants_max: 2_000,
        };
        let load = Load {
            forms: vec![form],
            teams,
            has_churn: false,
            busy_percent: 0,
            requests_per_s: 3.0,
            records_max: 3,
            padding_max: 200,
            is_mixed: false,
            poison_per_mille: 0,
            invalid_per_mille: 0,
        };
        Scenario {
            seed: 1,
            members: 1,
            settings,
            load,
            seconds,
            faults: Vec::new(),
            events: Vec::new(),
            expects_space: true,
        }
    }

    pub(crate) fn random(seed: u64) -> Scenario {
        let rng = &mut Rng::with_seed(seed);
        let mut scenario = match rng.u8(..40) {
            0 => Scenario::tenant_fills_the_disk(rng),
            1..4 => Scenario::tenants_fall_behind(rng),
            4..7 => Scenario::tenants_come_and_go(rng),
            _ => Scenario::mixed(rng),
        };
        scenario.events.sort_by_key(|(second, ..)| *second);
        Scenario { seed, ..scenario }
    }

    /// Returns a run like [`Scenario::random`], in which new records overtake the backlogs.
    pub(crate) fn with_fresh_first(seed: u64) -> Scenario {
        let mut scenario = Scenario::random(seed);
        for destination in &mut scenario.settings.destinations {
            destination.fresh_first_s = Some(if seed.is_multiple_of(4) { 15 } else { 3_600 });
        }
        scenario
    }

    /// Returns a mixed run whose first destination is a core.
    pub(crate) fn with_core(seed: u64) -> Scenario {
        let mut scenario = Scenario::mixed(&mut Rng::with_seed(seed));
        let destination = &mut scenario.settings.destinations[0];
        destination.protocol = Protocol::Edge;
        destination.tenancy = Tenancy::Single;
        for fault in scenario.faults.iter_mut().filter(|fault| fault.backend == 0) {
            fault.teams = None;
        }

        scenario.events.sort_by_key(|(second, ..)| *second);
        Scenario { seed, ..scenario }
    }

    /// Returns a mixed run with power cuts, in which frames and cursors wait up to ten seconds for a sync.
    pub(crate) fn with_rare_syncs(seed: u64) -> Scenario {
        let rng = &mut Rng::with_seed(seed);
        let mut scenario = if seed.is_multiple_of(2) { Scenario::with_core(seed) } else { Scenario::mixed(rng) };
        scenario.settings.max_delay_s = 10;

        for _ in 0..2 {
            scenario.events.push((rng.u64(1..scenario.seconds), rng.usize(..scenario.members), Event::PowerCut));
        }
        scenario.events.sort_by_key(|(second, ..)| *second);
        Scenario { seed, ..scenario }
    }

    /// Returns a mixed run in which the disk fails or hangs while there is a backlog. Something that needs the disk
    /// follows closely.
    pub(crate) fn with_failing_disk(seed: u64) -> Scenario {
        let rng = &mut Rng::with_seed(!seed);
        let mixed = || Scenario { seed, ..Scenario::mixed(&mut Rng::with_seed(seed)) };
        let mut scenario = if seed.is_multiple_of(4) { Scenario::with_core(seed) } else { mixed() };
        scenario.settings.budget_bytes = 32 << 10;
        if one_in(rng, 3) {
            scenario.load.poison_per_mille = 40;
        }
        let seconds = scenario.seconds;
        let backend_down = 0..rng.u64(seconds / 3..seconds);
        scenario.faults.push(Fault {
            backend: 0,
            teams: None,
            seconds: backend_down.clone(),
            behaviour: Behaviour::Status(503),
        });

        for _ in 0..rng.u8(1..4) {
            let second = if rng.bool() { backend_down.end } else { rng.u64(1..seconds) };
            let member = rng.usize(..scenario.members);
            let outage = pick(rng, &[Outage::Reads, Outage::Everything]);
            let outage = Event::DiskOutage { outage, seconds: rng.u64(1..15) };
            let fault = pick(rng, &[outage, outage, Event::ReadErrors, Event::BadSector]);
            // A start has a segment of its own, and only an older one can get a bad sector.
            if fault == Event::BadSector {
                scenario.events.push((second.saturating_sub(9).max(1), member, Event::Crash));
            }
            let restart = Event::Restart(0, Change::Timeout);
            let reload = Event::Reload(0, Change::Timeout);
            let leave = Event::Leave { frames: usize::MAX };
            let next =
                pick(rng, &[restart, reload, leave, Event::Crash, Event::PowerCut, Event::Replay, Event::Replay]);
            scenario.events.extend([(second, member, fault), (second + rng.u64(..3), member, next)]);
        }
        if one_in(rng, 3) {
            let hang = Event::SyncHangs { seconds: pick(rng, &[5, 20, 35, 45]) };
            scenario.events.push((rng.u64(seconds / 2..seconds), rng.usize(..scenario.members), hang));
            scenario.seconds += 40;
        }
        // Some outages outlast the time after which a single sector would be given up.
        if one_in(rng, 25) {
            scenario.events.push((seconds - 1, 0, Event::DiskOutage { outage: Outage::Reads, seconds: 400 }));
        }
        scenario.events.sort_by_key(|(second, ..)| *second);
        scenario
    }

    /// Returns a run in which the backlog of the first backend outgrows the WAL, while the others get their records.
    pub(crate) fn outgrowing_the_wal(protocols: &[Protocol], form: Form, seconds: u64) -> Scenario {
        let mut scenario = Scenario::plain(protocols[0], form, 12, seconds);
        let destination = |(at, protocol): (usize, &Protocol)| Destination::new(at, *protocol, Tenancy::ByNamespace);
        scenario.settings.destinations = protocols.iter().enumerate().map(destination).collect();
        scenario.settings.storage_bytes = 512 << 10;
        scenario.load = Load { requests_per_s: 4.0, padding_max: 2_000, ..scenario.load };
        scenario.faults.push(Fault { backend: 0, teams: None, seconds: 2..seconds, behaviour: Behaviour::Status(503) });
        Scenario { expects_space: false, ..scenario }
    }

    /// Returns such a run with routes, tenants, rejected records, faults of all backends, and events.
    pub(crate) fn with_full_wal(seed: u64) -> Scenario {
        let rng = &mut Rng::with_seed(seed);
        let form = pick(rng, &[Form::OtlpLogs, Form::FileLines, Form::Spans, Form::Gauges, Form::Deltas]);
        let able: Vec<Protocol> = Protocol::HTTP.into_iter().filter(|protocol| protocol.carries(form)).collect();
        let protocols: Vec<Protocol> = (0..pick(rng, &[2, 2, 3])).map(|_| pick(rng, &able)).collect();
        let seconds = rng.u64(60..110);
        let mut scenario = Scenario::outgrowing_the_wal(&protocols, form, seconds);
        let (backends, teams) = (protocols.len(), scenario.load.teams);

        for destination in &mut scenario.settings.destinations {
            destination.tenancy = random_tenancy(rng);
            destination.excluded_team = rng.bool().then(|| rng.u32(..teams));
            destination.waits_when_wal_is_full = one_in(rng, 12);
        }
        scenario.load.is_mixed = rng.bool();
        scenario.load.poison_per_mille = if one_in(rng, 6) { 5 } else { 0 };
        scenario.load.invalid_per_mille = if one_in(rng, 4) { pick(rng, &[50, 500]) } else { 0 };
        scenario.faults.extend((0..rng.u8(..3)).map(|_| random_fault(rng, backends, teams, seconds)));

        scenario.members = pick(rng, &[1, 1, 1, 2]);
        let kinds: Vec<u8> = (0..2).map(|_| rng.u8(..18)).collect();
        for _ in 0..rng.u8(..4) {
            let (second, member) = (rng.u64(1..seconds), rng.usize(..scenario.members));
            scenario.events.push((second, member, random_event(rng, &kinds, backends, teams)));
        }
        scenario.events.sort_by_key(|(second, ..)| *second);
        Scenario { seed, ..scenario }
    }

    fn with_one_destination(rng: &mut Rng, teams: u32, seconds: u64) -> Scenario {
        let form = pick(rng, &[Form::OtlpLogs, Form::OtlpLogs, Form::Spans, Form::Gauges, Form::Deltas]);
        let protocols: Vec<Protocol> = Protocol::HTTP.into_iter().filter(|protocol| protocol.carries(form)).collect();
        Scenario::plain(pick(rng, &protocols), form, teams, seconds)
    }

    fn tenant_fills_the_disk(rng: &mut Rng) -> Scenario {
        let mut scenario = Scenario::plain(Protocol::Otlp, pick(rng, &[Form::OtlpLogs, Form::Spans]), 3, 120);
        scenario.settings.storage_bytes = 512 << 10;
        scenario.settings.destinations[0].patience_s = rng.u64(3..10);
        scenario.load = Load { busy_percent: 80, padding_max: 2_500, ..scenario.load };
        let behaviour = Behaviour::Status(pick(rng, &[429, 403, 503]));
        scenario.faults.push(Fault { backend: 0, teams: Some(0..1), seconds: rng.u64(..10)..110, behaviour });
        scenario
    }

    fn tenants_fall_behind(rng: &mut Rng) -> Scenario {
        let teams = rng.u32(3..30);
        let mut scenario = Scenario::with_one_destination(rng, teams, 50);
        scenario.load = Load { requests_per_s: 5.0, busy_percent: rng.u8(..80), padding_max: 2_000, ..scenario.load };
        let behaviours = [Behaviour::Status(429), Behaviour::Slow(900), Behaviour::Slow(4_000), Behaviour::Hangs];
        let behaviour = pick(rng, &behaviours);
        // A request cannot give its memory back while it is in flight, so the budget must cover those of all tenants.
        let in_flight_bytes = match behaviour {
            Behaviour::Slow(4_000) | Behaviour::Hangs => u64::from(teams.max(16)) * (8 << 10),
            Behaviour::Slow(_) => u64::from(teams) * (4 << 10),
            _ => 0,
        };
        scenario.settings.budget_bytes = pick(rng, &[32 << 10, 128 << 10]).max(in_flight_bytes);
        let failing = Some(0..rng.u32(1..teams));
        scenario.faults.push(Fault { backend: 0, teams: failing, seconds: 2..50, behaviour });
        scenario
    }

    fn tenants_come_and_go(rng: &mut Rng) -> Scenario {
        let mut scenario = Scenario::with_one_destination(rng, 60, 60);
        scenario.settings.tenants_max = 30;
        scenario.load = Load { has_churn: true, busy_percent: 10, requests_per_s: 2.0, ..scenario.load };
        let until = rng.u64(30..55);
        scenario.faults.push(Fault {
            backend: 0,
            teams: Some(0..1),
            seconds: 0..until,
            behaviour: Behaviour::Status(429),
        });
        let event = pick(rng, &[Event::Restart(0, Change::Timeout), Event::Reload(0, Change::Timeout), Event::Crash]);
        scenario.events.push((until - rng.u64(..3), 0, event));
        scenario
    }

    fn mixed(rng: &mut Rng) -> Scenario {
        let teams = pick(rng, &[1, 2, 3, 5, 12]);
        let seconds = rng.u64(15..50);
        let members = pick(rng, &[1, 1, 2, 3]);
        let destination = |backend, rng: &mut Rng| Destination {
            excluded_team: one_in(rng, 5).then(|| rng.u32(..teams)),
            patience_s: pick(rng, &[3_600, 3_600, 5]),
            max_age_s: one_in(rng, 20).then(|| rng.u64(2..20)),
            drops_when_quarantine_is_full: one_in(rng, 20),
            is_configured: backend == 0 || !one_in(rng, 10),
            ..Destination::new(backend, pick(rng, &Protocol::HTTP), random_tenancy(rng))
        };
        let destinations: Vec<Destination> = (0..pick(rng, &[1, 1, 2, 3])).map(|at| destination(at, rng)).collect();
        let mut forms: Vec<Form> = Form::ALL.into();
        forms.retain(|form| destinations.iter().any(|destination| destination.protocol.carries(*form)));
        rng.shuffle(&mut forms);
        forms.truncate(rng.usize(1..=forms.len()));
        let load = Load {
            forms,
            teams,
            has_churn: false,
            busy_percent: rng.u8(..60),
            requests_per_s: 0.5 + 3.0 * rng.f64(),
            records_max: rng.usize(1..6),
            padding_max: pick(rng, &[10, 200, 2_000]),
            is_mixed: rng.bool(),
            poison_per_mille: if one_in(rng, 6) { rng.u32(5..40) } else { 0 },
            invalid_per_mille: if one_in(rng, 6) { 50 } else { 0 },
        };
        let backends = destinations.len();
        let faults = (0..rng.u8(..4)).map(|_| random_fault(rng, backends, teams, seconds)).collect();
        let kinds: Vec<u8> = (0..rng.u8(1..4)).map(|_| rng.u8(..18)).collect();
        let event = |_| (rng.u64(1..seconds), rng.usize(..members), random_event(rng, &kinds, backends, teams));
        let events = (0..kinds.len() * 2 - 1).map(event).collect();
        let settings = Settings {
            destinations,
            shards: pick(rng, &[1, 1, 2]),
            compresses: one_in(rng, 4),
            max_delay_s: 1,
            storage_bytes: pick(rng, &[16 << 20, 1 << 20, 512 << 10]),
            budget_bytes: pick(rng, &[32 << 10, 128 << 10, 4 << 20]),
            tenants_max: pick(rng, &[2_000, 2_000, 2_000, 4]),
        };
        Scenario { seed: 0, members, settings, load, seconds, faults, events, expects_space: false }
    }
}

fn random_tenancy(rng: &mut Rng) -> Tenancy {
    pick(rng, &[Tenancy::Single, Tenancy::ByNamespace, Tenancy::ByNamespace, Tenancy::BySender])
}

fn random_fault(rng: &mut Rng, backends: usize, teams: u32, seconds: u64) -> Fault {
    let behaviours = [
        Behaviour::Status(pick(rng, &[400, 401, 403, 413, 500, 503])),
        Behaviour::Status(429),
        Behaviour::RetryAfter(rng.u64(1..60)),
        Behaviour::Unreachable,
        Behaviour::Hangs,
        Behaviour::Slow(rng.u64(300..3_000)),
        Behaviour::LosesResponse,
        Behaviour::ForeignSuccess,
        Behaviour::Flaky(rng.u8(10..70)),
        Behaviour::LimitsStream,
        Behaviour::LimitsStream,
    ];
    let from = rng.u64(..seconds / 2);
    let teams = (!one_in(rng, 3)).then(|| 0..rng.u32(1..=teams.div_ceil(2)));
    Fault {
        backend: rng.usize(..backends),
        teams,
        seconds: from..rng.u64(from..=seconds),
        behaviour: pick(rng, &behaviours),
    }
}

fn random_event(rng: &mut Rng, kinds: &[u8], backends: usize, teams: u32) -> Event {
    let backend = rng.usize(..backends);
    let number = rng.u32(..=teams);
    let team = (!one_in(rng, 4)).then_some(number);
    let changes = [
        Change::Timeout,
        Change::Rename,
        Change::Rule(team),
        Change::Exclude(team),
        Change::Tenancy(random_tenancy(rng)),
        Change::TogglePath,
        Change::ToggleConfigured,
    ];
    let change = pick(rng, &changes);
    match pick(rng, kinds) {
        0..3 => Event::Reload(backend, change),
        3 | 4 => Event::Restart(backend, change),
        5 | 6 => Event::Replace(backend, change),
        7 => Event::Leave { frames: usize::MAX },
        8 => Event::Leave { frames: pick(rng, &[usize::MAX, 0, 1, 3]) },
        9 => Event::Crash,
        10 => Event::PowerCut,
        11 => Event::Shards(rng.u16(1..4)),
        12 => Event::FullDisk { seconds: rng.u64(1..15) },
        13 => Event::DiskError,
        14 => Event::Damage,
        15 => Event::Panic,
        16 => Event::Hang { seconds: pick(rng, &[3, 70, 100_000]) },
        _ => Event::FailedReload(backend),
    }
}
