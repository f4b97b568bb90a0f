//! Keeps a new member from taking targets that it does not know.
//!
//! The other members give up a share of the targets as soon as this one is a participant. So while it lacks a list of
//! targets, it asks the participants whether they lack that list too:
//!
//! - A viewer stays one if a participant has such a list. A list that nobody has, such as that of a dead server,
//!   therefore keeps no member from its work.
//! - A participant that has started before or together with the others steps back if one of them has all of its lists
//!   and more. That order is strict, so two members never step back for each other.
//!
//! A member without another participant never waits. Once it has had all its lists, it keeps their targets through
//! errors, and does not ask again. An empty list counts as missing, so a participant ignores those that become missing
//! after its start. A member of version 0.6.0 cannot answer, and only delays a viewer until the end of its start.

use super::Cluster;
use ::cluster::MemberState;
use futures_util::future::join_all;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64;

/// The first byte of a question. The second is 1 if it comes from a participant, and the hashes of its lists follow.
pub(super) const QUESTION: u8 = 0x82;
/// The question is repeated after a delay that doubles between these bounds while nothing changes.
const ASK_MIN: Duration = Duration::from_secs(1);
const ASK_MAX: Duration = Duration::from_secs(10);

/// The time after which a member has seen which lists it has.
const START: Duration = Duration::from_secs(45);

/// The facts on which the answers depend.
#[derive(Clone, Default, PartialEq)]
struct Situation {
    missing: BTreeSet<String>,
    participants: Vec<SocketAddr>,
    is_participant: bool,
    is_starting: bool,
}

pub(super) struct FirstLists {
    started_at: Instant,
    have_arrived: bool,
    situation: Situation,
    /// The result of the last question in this situation.
    must_wait: Option<bool>,
    question: JoinSet<bool>,
    next_question: Instant,
    delay: Duration,
}

impl FirstLists {
    pub(super) fn new() -> FirstLists {
        FirstLists {
            started_at: Instant::now(),
            have_arrived: false,
            situation: Situation::default(),
            must_wait: None,
            question: JoinSet::new(),
            next_question: Instant::now(),
            delay: ASK_MIN,
        }
    }

    /// Returns the missing lists if this member must not own targets because of them. It asks the others when that is
    /// due, and must be called about once per second.
    pub(super) fn awaited(&mut self, cluster: &Cluster, is_participant: bool) -> BTreeSet<String> {
        let is_starting = self.started_at.elapsed() < START;
        let mut missing = if self.have_arrived { BTreeSet::new() } else { cluster.0.missing_lists.names() };
        if is_participant && !is_starting {
            missing.retain(|name| self.situation.missing.contains(name));
        }
        self.have_arrived = missing.is_empty();
        if self.have_arrived {
            return missing;
        }

        let table = cluster.0.table.load();
        let others = table.members.iter().filter(|it| !it.is_self && it.info.state == MemberState::Participant);
        let participants = others.map(|it| it.info.addr).collect();
        let situation = Situation { missing, participants, is_participant, is_starting };
        if situation != self.situation {
            *self = FirstLists { situation, started_at: self.started_at, ..FirstLists::new() };
        }
        if self.situation.participants.is_empty() {
            return BTreeSet::new();
        }

        if let Some(Ok(must_wait)) = self.question.try_join_next() {
            self.must_wait = Some(must_wait);
        }
        if self.question.is_empty() && Instant::now() >= self.next_question {
            self.next_question = Instant::now() + self.delay;
            self.delay = (2 * self.delay).min(ASK_MAX);
            self.question.spawn(must_wait(cluster.clone(), self.situation.clone()));
        }
        if self.must_wait.unwrap_or(!is_participant) { self.situation.missing.clone() } else { BTreeSet::new() }
    }
}

async fn must_wait(cluster: Cluster, situation: Situation) -> bool {
    let answers = situation.participants.iter().map(|to| must_wait_for(&cluster, *to, &situation));
    join_all(answers).await.contains(&true)
}

/// Asks one participant. If it does not respond, nothing changes: a viewer waits, and a participant stays.
async fn must_wait_for(cluster: &Cluster, to: SocketAddr, situation: &Situation) -> bool {
    let Situation { missing, is_participant, is_starting, .. } = situation;
    match cluster.ask(to, &question(missing, *is_participant)).await {
        Err(_) => !is_participant,
        Ok(true) => false,
        // Only a member that does not know the question refuses it without any missing list.
        Ok(false) if matches!(cluster.ask(to, &question(&BTreeSet::new(), false)).await, Ok(false)) => {
            *is_starting && !is_participant
        }
        Ok(false) => true,
    }
}

pub(super) fn question(missing: &BTreeSet<String>, is_participant: bool) -> Vec<u8> {
    let mut question = vec![QUESTION, is_participant.into()];
    question.extend(missing.iter().flat_map(|name| hash(name)));
    question
}

/// Returns whether the member that has sent `question` may own targets beside one that lacks the lists `missing`.
pub(super) fn answer(question: &[u8], missing: &BTreeSet<String>) -> bool {
    let [QUESTION, is_participant, hashes @ ..] = question else { return false };
    let theirs: BTreeSet<[u8; 8]> = hashes.as_chunks().0.iter().copied().collect();
    let ours: BTreeSet<[u8; 8]> = missing.iter().map(|name| hash(name)).collect();
    theirs.is_subset(&ours) || (*is_participant == 1 && !ours.is_subset(&theirs))
}

fn hash(name: &str) -> [u8; 8] {
    xxh3_64(name.as_bytes()).to_le_bytes()
}
