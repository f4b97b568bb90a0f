//! What members hold, and what becomes of it when they leave: real logs over forgetful disks, in a cluster that suffers.
//!
//! The decisions are the daemon's own: whom to ask ([`Leaving`]), what to ask after a start ([`Returning`]), what is crossed off ([`wal::Desk`]),
//! who is listed as gone ([`cluster::Orphans`]). Here are senders, two places to send to, a network and a clock. The promises:
//!
//! - what a sender was promised reaches both places;
//! - nothing arrives twice, but for the two excuses in [`delivery_log`];
//! - who leaves is rid of everything if anybody could have taken it, and otherwise somebody knows what stays;
//! - once all is well again everything is sent, and nobody is listed as gone.

mod connection;
mod delivery_log;
mod member;
mod scenarios;

pub(crate) use scenarios::{Report, run};

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use cluster::{Back, Gave, Heir, Leaving, Orphan, Returning, State, Step};

use crate::network::{MS, SECOND, World};
use connection::{Road, WELCOME};
use delivery_log::Book;
use member::{House, Phase};

/// As in the daemon.
const GRACE: Duration = Duration::from_secs(25);
const COME_BACK: Duration = Duration::from_secs(5);
/// Between two looks while somebody leaves or comes back, and otherwise.
const BUSY: Duration = Duration::from_millis(20);
const QUIET: Duration = Duration::from_millis(200);

/// A rule that is broken on purpose, to see that somebody notices.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rule {
    None,
    /// Nobody is asked after a start.
    Question,
    /// Nothing is written before the first letter changes hands.
    Note,
    /// The note is taken down before the cursors are on the disk.
    Kept,
    /// Letters are crossed off when they are given, not when they are signed for.
    Unsigned,
    /// Whoever cannot be reached is not tried again.
    Patience,
    /// Nobody is told what stays.
    Word,
}

impl Rule {
    #[cfg_attr(not(test), allow(dead_code, reason = "the example breaks no rules"))]
    pub(crate) const ALL: [Rule; 6] =
        [Rule::Question, Rule::Note, Rule::Kept, Rule::Unsigned, Rule::Patience, Rule::Word];
}

/// Something that takes longer than a moment.
enum Errand {
    Back(Coming),
    Leave(Going),
}

struct Coming {
    plan: Returning,
    begun: Duration,
    /// Whoever is asked now, and since when.
    asks: Option<(Option<Road>, usize, Duration)>,
    keeps: bool,
}

struct Going {
    plan: Leaving,
    begun: Duration,
    road: Option<Road>,
    doing: Doing,
    /// Members that could take everything, and since when.
    well: BTreeMap<usize, Duration>,
    /// Its own disk has failed it.
    hurt: bool,
    /// Members that may have more than they could sign for.
    unsure: BTreeSet<usize>,
    /// Nobody else stays.
    last: bool,
}

#[derive(Clone, Copy)]
enum Doing {
    Decide,
    Meet { heir: usize, since: Duration },
    Give,
    Pause { until: Duration },
}

pub(super) struct Town {
    pub(super) world: World,
    houses: Vec<House>,
    errands: Vec<Option<Errand>>,
    book: Book,
    /// Whether each sink takes anything.
    open: [bool; 2],
    letters: u64,
    /// Senders have nothing to say.
    quiet: bool,
    rule: Rule,
    /// Members that ended with nothing left, and with something.
    left: (u64, u64),
}

impl Town {
    fn new(seed: u64, size: usize, rule: Rule) -> Town {
        let world = World::new(seed, size);
        let houses = (0..size).map(|at| House::new(at, seed ^ ((at as u64 + 1) << 48))).collect();
        let errands = (0..size).map(|_| None).collect();
        Town {
            world,
            houses,
            errands,
            book: Book::default(),
            open: [true; 2],
            letters: 0,
            quiet: false,
            rule,
            left: (0, 0),
        }
    }

    fn say(&self, at: usize, what: &str) {
        if self.world.trace {
            println!("{:>10.3?} house {at} {what}", self.world.now);
        }
    }

    /// A process begins on the disk that is there.
    fn begin(&mut self, at: usize) -> Result<(), String> {
        let now = self.world.now;
        self.houses[at].open(now)?;
        let plan = Returning::new(self.houses[at].note());
        self.say(
            at,
            &format!("is back with {} letters, and a note {:?}", self.houses[at].waits(), plan_text(&self.houses[at])),
        );
        self.errands[at] = Some(Errand::Back(Coming { plan, begun: now, asks: None, keeps: false }));
        Ok(())
    }

    /// A process ends without a word.
    fn kill(&mut self, at: usize, power: bool) {
        self.say(at, if power { "loses power" } else { "is killed" });
        self.errands[at] = None;
        self.houses[at].end(power, &mut self.book);
        if self.world.hosts[at].node.is_some() {
            self.world.crash(at);
        }
    }

    /// SIGTERM, and it is for good. `too`: others that are about to leave.
    fn leave(&mut self, at: usize, too: &[usize]) {
        let now = self.world.now;
        let members = self.world.with(at, |node, _| node.members());
        let mut heirs = Vec::new();
        for member in members.iter().filter(|member| !member.is_self && member.card.state != State::Terminating) {
            let goes_too = too.iter().any(|other| self.world.hosts[*other].addr == member.card.addr);
            heirs.push(Heir { name: member.card.name.clone(), at: member.card.addr, goes_too });
        }
        let house = &mut self.houses[at];
        house.phase = Phase::Leaving;
        let plan = Leaving::new(heirs.clone(), house.note(), false, GRACE);
        self.say(at, &format!("leaves for good with {} letters", self.houses[at].waits()));
        let (well, unsure) = Default::default();
        let last = heirs.iter().all(|heir| heir.goes_too);
        let going = Going { plan, begun: now, road: None, doing: Doing::Decide, well, hurt: false, unsure, last };
        self.errands[at] = Some(Errand::Leave(going));
        self.world.with(at, |node, now| node.set_state(now, State::Terminating));
        self.world.leave(at);
    }

    fn cut(&self, a: usize, b: usize) -> bool {
        self.world.net.cut.contains(&(a, b)) || self.world.net.cut.contains(&(b, a))
    }

    fn busy(&self) -> bool {
        self.errands.iter().any(Option::is_some)
    }

    fn tick(&mut self) -> Result<(), String> {
        self.world.run_for(if self.busy() { BUSY } else { QUIET });
        for at in 0..self.houses.len() {
            if self.houses[at].phase == Phase::Away {
                continue;
            }
            if self.houses[at].disk.is_dead() {
                let power = self.world.dice.chance(500);
                self.kill(at, power);
                continue;
            }
            match self.errands[at].take() {
                Some(Errand::Back(coming)) => self.errands[at] = self.come(at, coming)?.map(Errand::Back),
                Some(Errand::Leave(going)) => self.errands[at] = self.go(at, going)?.map(Errand::Leave),
                None => self.serve(at)?,
            }
            self.houses[at].commit(self.world.now, &mut self.book);
        }
        Ok(())
    }

    fn serve(&mut self, at: usize) -> Result<(), String> {
        let now = self.world.now;
        // As many in a short look as in ten, or a tenth.
        if !self.quiet && (!self.busy() || self.world.dice.chance(100)) {
            for _ in 0..self.world.dice.below(8) {
                self.letters += 1;
                self.houses[at].take(self.letters, now);
            }
        }
        for sink in 0..2 {
            if self.open[sink] {
                self.houses[at].send(sink, &mut self.book)?;
            }
        }
        if let Some(node) = &self.world.hosts[at].node {
            for member in node.members() {
                self.houses[at].orphans.is_back(&member.card.name, member.card.incarnation);
            }
        }
        Ok(())
    }

    /// To the member at an address, if a process there lets anybody in.
    fn knock(&mut self, at: usize, addr: SocketAddr) -> Option<Road> {
        let other = self.world.hosts.iter().position(|host| host.addr == addr)?;
        let (leaver, heir) = (&self.houses[at], &self.houses[other]);
        (heir.phase == Phase::Serving).then(|| Road::new(leaver, heir, self.world.now, &mut self.world.dice))
    }

    /// Both ends of a road do what is due. `false`: it is gone.
    fn walk(&mut self, road: &mut Road) -> bool {
        let now = self.world.now;
        let cut = self.cut(road.leaver, road.heir);
        let lives = road.lives(now, &self.houses[road.heir], cut);
        if lives && !road.rests() {
            road.hear(&mut self.houses[road.heir], now, &mut self.world.dice, &mut self.book);
        }
        lives
    }

    /// `at` goes on without a word from somebody who may have a part.
    fn unanswered(&mut self, at: usize, heir: usize) {
        let house = &self.houses[at];
        let from = [0, 1].map(|sink| house.log().cursor(&member::sink(sink)).map_or(0, |cursor| cursor.seq));
        let numbers: BTreeMap<u64, u64> = house.letters.iter().map(|(number, letter)| (*letter, *number)).collect();
        self.book.unanswered(at, heir, |sink, letter| numbers.get(&letter).is_some_and(|n| *n >= from[sink]));
    }

    fn come(&mut self, at: usize, mut coming: Coming) -> Result<Option<Coming>, String> {
        let now = self.world.now;
        loop {
            if let Some((road, heir, since)) = &mut coming.asks {
                let (heir, since) = (*heir, *since);
                let lives = road.as_mut().is_none_or(|road| self.walk(road));
                let late = now - since >= WELCOME || now - coming.begun >= COME_BACK;
                let welcomed = lives && road.as_mut().is_some_and(|road| road.welcomed(now));
                match road.as_ref().filter(|_| welcomed) {
                    Some(road) => {
                        road.settle(&self.houses[at])?;
                        self.say(at, &format!("has asked house {heir}, and keeps {} letters", self.houses[at].waits()));
                    }
                    None if lives && !late => return Ok(Some(coming)),
                    None => {
                        self.say(at, &format!("cannot ask house {heir}"));
                        self.unanswered(at, heir);
                    }
                }
                coming.asks = None;
            }
            if coming.keeps {
                let kept = !self.houses[at].log().pending().cursors;
                if !kept && now - coming.begun < COME_BACK {
                    return Ok(Some(coming));
                }
                coming.keeps = false;
                coming.plan.kept(kept);
            }
            match coming.plan.step() {
                Back::Ask { .. } if self.rule == Rule::Question => {}
                Back::Ask { name, at: addr } => {
                    let heir = (0..self.houses.len()).find(|other| self::name(*other) == name).ok_or("a stranger")?;
                    coming.asks = Some((self.knock(at, addr), heir, now));
                }
                Back::Keep if self.rule == Rule::Kept => coming.plan.kept(true),
                Back::Keep => coming.keeps = true,
                Back::Forget => self.houses[at].forget_note(),
                Back::Begin => {
                    self.houses[at].phase = Phase::Serving;
                    self.world.start(at);
                    let node = self.world.hosts[at].node.as_ref().ok_or("it has just started")?;
                    let me = node.members().into_iter().find(|member| member.is_self).ok_or("a node sees itself")?;
                    self.houses[at].life = me.card.incarnation;
                    return Ok(None);
                }
            }
        }
    }

    fn go(&mut self, at: usize, mut going: Going) -> Result<Option<Going>, String> {
        let now = self.world.now;
        let since = |now: Duration| now - going.begun;
        going.hurt |= self.houses[at].log().is_closed();
        for heir in 0..self.houses.len() {
            let well = heir != at
                && self.houses[heir].phase == Phase::Serving
                && !self.houses[heir].log().is_closed()
                && !self.cut(at, heir);
            match well {
                true => drop(going.well.entry(heir).or_insert(now)),
                false => drop(going.well.remove(&heir)),
            }
        }
        let mut lives = going.road.as_mut().is_some_and(|road| self.walk(road));
        loop {
            match going.doing {
                Doing::Pause { until } if now < until => return Ok(Some(going)),
                Doing::Pause { .. } => going.doing = Doing::Decide,
                Doing::Meet { heir, since: begun } => {
                    let welcomed = going.road.as_mut().is_some_and(|road| lives && road.welcomed(now));
                    let hopeless = going.road.is_some() && !lives;
                    if !welcomed && !hopeless && now - begun < WELCOME {
                        return Ok(Some(going));
                    }
                    self.say(at, &format!("{} house {heir}", if welcomed { "meets" } else { "cannot meet" }));
                    if !welcomed {
                        going.road = None;
                    }
                    going.plan.met(since(now), welcomed);
                    going.doing = Doing::Decide;
                }
                Doing::Give => {
                    let Some(road) = &mut going.road else { return Err("nobody is there".to_owned()) };
                    if road.unsigned() > wal::UNSIGNED_MAX {
                        return Err(format!("{} frames wait for a signature", road.unsigned()));
                    }
                    let gave = match lives {
                        false => Some(Gave::Broken),
                        true if road.rests() => None,
                        true => road.give(&self.houses[at], now, &mut self.world.dice, self.rule)?,
                    };
                    match gave {
                        Some(gave) => {
                            let why = going.road.as_ref().map_or("", |road| &road.why);
                            self.say(at, &format!("{gave:?}, and keeps {} letters {why}", self.houses[at].waits()));
                            going.plan.gave(since(now), gave);
                            if gave == Gave::Broken {
                                going.unsure.extend(going.road.as_ref().map(|road| road.heir));
                            }
                            if gave != Gave::All {
                                going.road = None;
                            }
                            going.doing = Doing::Decide;
                        }
                        None if since(now) < GRACE => return Ok(Some(going)),
                        None => going.doing = Doing::Decide,
                    }
                }
                Doing::Decide => match going.plan.step(since(now), self.houses[at].waits() > 0) {
                    Step::Meet(heir) => {
                        let other =
                            (0..self.houses.len()).find(|other| *name(*other) == *heir.name).ok_or("a stranger")?;
                        let road = self.knock(at, heir.at);
                        (going.road, lives) = (road, true);
                        going.doing = Doing::Meet { heir: other, since: now };
                    }
                    Step::Note(_) if self.rule == Rule::Note => going.plan.noted(since(now), true),
                    Step::Note(note) => {
                        let written = self.houses[at].write_note(&note).is_ok();
                        going.hurt |= !written;
                        going.plan.noted(since(now), written);
                    }
                    Step::Give => {
                        if let Some(road) = &going.road {
                            road.settle(&self.houses[at])?;
                            going.unsure.remove(&road.heir);
                        }
                        going.unsure.iter().for_each(|heir| self.unanswered(at, *heir));
                        going.doing = Doing::Give;
                    }
                    Step::Wait(_) if self.rule == Rule::Patience => return self.gone(at, going, true).map(|()| None),
                    Step::Wait(pause) => going.doing = Doing::Pause { until: now + pause },
                    Step::End { rest } => return self.gone(at, going, rest).map(|()| None),
                },
            }
        }
    }

    /// The last words of somebody who leaves.
    fn gone(&mut self, at: usize, going: Going, rest: bool) -> Result<(), String> {
        let (now, waits) = (self.world.now, self.houses[at].waits());
        self.say(at, &format!("is gone, and leaves {waits} letters"));
        let told = going.road.as_ref().filter(|road| rest && !road.rests()).map(|road| road.heir);
        if let Some(heir) = told.filter(|_| self.rule != Rule::Word) {
            let orphan =
                Orphan { records: waits, bytes: 0, since_ms: now.as_millis() as u64, life: self.houses[at].life };
            self.houses[heir].orphans.note(&name(at), orphan);
        }
        if rest && !going.hurt && !going.last && now < going.begun + GRACE {
            return Err(format!("house {at} left {waits} letters behind before its time was over"));
        }
        if rest && !going.hurt {
            let could = going.well.iter().find(|(_, since)| **since <= going.begun + MS);
            if let Some((heir, _)) = could {
                return Err(format!(
                    "house {at} left {waits} letters behind, and house {heir} could have taken them all the time"
                ));
            }
        }
        let known = self.houses.iter().any(|house| house.orphans.all().any(|(member, _)| member == name(at)));
        let reachable = going.well.values().any(|since| now - *since >= GRACE / 2);
        if rest && reachable && !known {
            return Err(format!("house {at} left {waits} letters behind, and nobody knows"));
        }
        match rest {
            true => self.left.1 += 1,
            false => self.left.0 += 1,
        }
        // The log is closed: its last commit takes the cursors along.
        self.houses[at].commit(now + 2 * SECOND, &mut self.book);
        if !going.plan.is_unsure() && !self.houses[at].log().pending().cursors {
            self.houses[at].forget_note();
        }
        self.houses[at].end(false, &mut self.book);
        if self.world.hosts[at].node.is_some() {
            self.world.crash(at);
        }
        Ok(())
    }
}

fn name(at: usize) -> String {
    format!("node-{at}")
}

fn plan_text(house: &House) -> String {
    house.note().text().replace('\n', "; ")
}
