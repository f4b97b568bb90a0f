//! Hands undelivered records to another member when a gateway ends permanently.
//!
//! [`Why::find`] tells that from a restart. [`hand_over`] records each successor on disk ([`Paper`]) before it sends; after an
//! interruption [`come_back`] queries them, so nothing is sent twice. The decisions are those of [`Leaving`] and [`Returning`]. If that
//! successor is gone, the last second before a crash is delivered twice.

mod orphans;

pub use orphans::Orphans;

use crate::cluster::Estate;
use crate::edge::Bond;
use crate::edge::hand_over::{Heir, What};
use crate::edge::receive::{Listener, Parts};
use crate::edge::wire::Remains;
use ::cluster::{Back, Gave, Leaving, Note, Returning, Step};
use config::{Config, Transport};
use discovery::kubernetes;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use store::{Store, VIEW};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

/// A member that leaves is gone within this time after the signal: Kubernetes kills after thirty seconds.
pub const GRACE: Duration = Duration::from_secs(25);
/// How long the API server may take to say how many replicas are wanted.
const ASK_MAX: Duration = Duration::from_secs(1);
/// Name of the note below `storage.path`: an address and a name a line.
const NOTE: &str = "handed-over";
/// How long a start may wait for those on the note, all together, and for its own disk.
const COME_BACK_MAX: Duration = Duration::from_secs(5);

/// Why this end is for good.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Why {
    /// `gateway leave`.
    Asked,
    /// `storage.ephemeral`.
    Ephemeral,
    /// The StatefulSet wants fewer replicas than would keep this one.
    Surplus { wanted: u32 },
}

impl std::fmt::Display for Why {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Why::Asked => f.write_str("it was told to leave"),
            Why::Ephemeral => f.write_str("its disk does not outlive it (storage.ephemeral)"),
            Why::Surplus { wanted } => write!(f, "its StatefulSet wants {wanted} replicas"),
        }
    }
}

impl Why {
    /// None: this is a restart, and everything stays where it is.
    pub async fn find(config: &Config, asked: bool) -> Option<Why> {
        if asked || config.storage.ephemeral {
            return Some(if asked { Why::Asked } else { Why::Ephemeral });
        }
        config.cluster.as_ref().filter(|cluster| cluster.enabled)?;
        let lease = tokio::time::timeout(ASK_MAX, kubernetes::replicas(config)).await;
        match lease.unwrap_or_else(|_| Err(format!("no answer within {} s", ASK_MAX.as_secs()))) {
            Ok(Some(lease)) if lease.ordinal >= lease.wanted => Some(Why::Surplus { wanted: lease.wanted }),
            Ok(_) => None,
            Err(why) => {
                tracing::warn!(
                    why,
                    "the StatefulSet could not be asked whether this replica is still wanted: taken for a restart"
                );
                None
            }
        }
    }

    /// Whoever may take over, with a word on who is about to go too.
    pub fn judge(self, others: Vec<(String, SocketAddr)>) -> Vec<::cluster::Heir> {
        let goes_too = |name: &str| match self {
            Why::Surplus { wanted } => kubernetes::ordinal(name).is_some_and(|(_, ordinal)| ordinal >= wanted),
            Why::Asked | Why::Ephemeral => false,
        };
        let heir = |(name, at): (String, _)| ::cluster::Heir { goes_too: goes_too(&name), name: name.into(), at };
        others.into_iter().map(heir).collect()
    }
}

/// Rung by `gateway leave`. Cheap to clone.
#[derive(Clone, Default)]
pub struct Bell(Arc<Notify>);

impl Bell {
    pub fn ring(&self) {
        self.0.notify_one();
    }

    pub async fn rung(&self) {
        self.0.notified().await;
    }
}

/// Where other members that leave are let in.
pub struct Entrance;

impl Entrance {
    /// Takes the port. Must run inside a tokio runtime. Errors: a sentence.
    pub fn open(config: &Config, bond: &Bond, hop: &Parts<'_>) -> Result<(Listener, Estate), String> {
        let cluster = config.cluster.clone().unwrap_or_default();
        let ip = match cluster.transport {
            Transport::UdpTcp => cluster.listen.ip(),
            Transport::Http => config.http.listen.ip(),
        };
        let orphans = Orphans::open(&config.storage.path);
        let at = SocketAddr::new(ip, cluster.hand_over_port);
        let listener = Listener::for_members(at, bond.clone(), orphans.clone(), hop)?;
        let port = listener.local_addr().map_or(0, |at| at.port());
        Ok((listener, Estate { port, orphans }))
    }
}

/// A member that leaves for good. Nothing is taken in or sent any more.
pub struct Leaver<'a> {
    pub config: &'a Config,
    pub store: &'a Store,
    pub bond: &'a Bond,
    /// Whoever could take what waits, the best first.
    pub heirs: Vec<::cluster::Heir>,
    /// The `incarnation` under which the others know this one.
    pub life: u64,
}

/// The note on the door is needed by whoever starts here again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unsure(bool);

impl Leaver<'_> {
    /// Hands over what waits, and says what became of it. Errors: records are lost with the disk; a sentence.
    pub async fn leave(&self, until: Instant) -> Result<Unsure, String> {
        let (Remains { records, bytes, .. }, unsure) = self.hand_over(until).await;
        lost(self.config, self.store)?;
        if records > 0 {
            let path = self.config.storage.path.display();
            tracing::error!(
                records,
                bytes,
                "not everything could be handed over: the rest stays in {path} until a gateway starts there again"
            );
        }
        Ok(unsure)
    }

    async fn hand_over(&self, until: Instant) -> (Remains, Unsure) {
        let begun = Instant::now();
        let paper = Paper::of(self.config);
        let mut leaving =
            Leaving::new(self.heirs.clone(), paper.read(), self.config.storage.ephemeral, until.duration_since(begun));
        let mut heir: Option<Heir> = None;
        loop {
            let rest = Remains { life: self.life, ..waiting(self.store) };
            // On a disk that stays, what a person should look at waits for one.
            let kept = if self.config.storage.ephemeral { self.store.quarantine().kept() } else { 0 };
            match leaving.step(begun.elapsed(), rest.records + kept > 0) {
                Step::Meet(next) => {
                    let met = Heir::meet(next.at, self.bond, self.store, &self.config.node.name).await;
                    leaving.met(begun.elapsed(), met.is_ok());
                    match met {
                        Ok(met) => {
                            if let Some(before) = heir.replace(met) {
                                before.part(None).await;
                            }
                        }
                        Err(why) => tracing::warn!("{} at {} takes nothing: {why}", next.name, next.at),
                    }
                }
                Step::Note(note) => {
                    let written = paper.write(&note);
                    if let Err(error) = &written {
                        tracing::warn!(%error, "{} cannot be written", paper.0.display());
                    }
                    leaving.noted(begun.elapsed(), written.is_ok());
                }
                Step::Give => {
                    let Some(heir) = &heir else { return (rest, Unsure(true)) };
                    if let Some(gave) = self.give(heir, until).await {
                        leaving.gave(begun.elapsed(), gave);
                    }
                    let (before, rest) = (rest.records, waiting(self.store).records);
                    tracing::info!(records = before.saturating_sub(rest), rest, "handed over to {}", heir.name);
                }
                Step::Wait(pause) => tokio::time::sleep(pause).await,
                Step::End { rest: stays } => {
                    if let Some(heir) = heir {
                        // What ends with its disk waits for nobody to come back.
                        let waits = stays && rest.records > 0 && !self.config.storage.ephemeral;
                        heir.part(waits.then_some(rest)).await;
                    }
                    return (rest, Unsure(leaving.is_unsure()));
                }
            }
        }
    }

    /// None: the time was over first.
    async fn give(&self, heir: &Heir, until: Instant) -> Option<Gave> {
        let what = what(self.config);
        let (gave, why) = match heir.settle(self.store, what) {
            Ok(_) => timeout_at(until, heir.take(self.store, what)).await.ok()?,
            Err(why) => (Gave::Refused, why),
        };
        if gave != Gave::All {
            tracing::warn!("{} did not take everything: {why}", heir.name);
        }
        Some(gave)
    }
}

fn what(config: &Config) -> What {
    if config.storage.ephemeral { What::Quarantine } else { What::Waiting }
}

/// Errors: the disk ends with this gateway, and holds records that nobody else has; a sentence.
pub fn lost(config: &Config, store: &Store) -> Result<Unsure, String> {
    let Remains { records, bytes, .. } = waiting(store);
    let kept = store.quarantine().kept();
    if !config.storage.ephemeral || records + kept == 0 {
        return Ok(Unsure(false));
    }
    Err(format!(
        "lost with the disk under {} (storage.ephemeral): {records} records ({bytes} bytes) that nobody has taken over, and {kept} in quarantine",
        config.storage.path.display()
    ))
}

/// What waits for any destination. Unit: records and stored bytes of each signal's slowest one.
fn waiting(store: &Store) -> Remains {
    store.logs().fold(Remains { records: 0, bytes: 0, life: 0 }, |sum, log| {
        let slow = log.log.stats().destinations.into_iter().filter(|d| d.id.kind() != VIEW.0).map(|d| d.waiting);
        let slowest = slow.max_by_key(|waiting| waiting.items).unwrap_or_default();
        Remains { records: sum.records + slowest.items, bytes: sum.bytes + slowest.bytes, ..sum }
    })
}

/// The note on the door, as a file.
struct Paper(PathBuf);

impl Paper {
    fn of(config: &Config) -> Paper {
        Paper(config.storage.path.join(NOTE))
    }

    fn read(&self) -> Note {
        Note::read(&std::fs::read_to_string(&self.0).unwrap_or_default())
    }

    /// On the disk when it returns; at no moment is there half a note.
    fn write(&self, note: &Note) -> io::Result<()> {
        use io::Write as _;
        let fresh = self.0.with_extension("new");
        let mut file = std::fs::File::create(&fresh)?;
        file.write_all(note.text().as_bytes())?;
        file.sync_all()?;
        std::fs::rename(&fresh, &self.0)?;
        self.0.parent().map_or(Ok(()), |folder| std::fs::File::open(folder)?.sync_all())
    }

    fn remove(&self) {
        // One that stays is read again, and changes nothing.
        let _ = std::fs::remove_file(&self.0);
    }
}

/// After a start, before anything is sent: crosses off what another member has taken in an earlier life. Without a note it does nothing.
pub async fn come_back(config: &Config, store: &Store, bond: &Bond) {
    let (paper, until) = (Paper::of(config), Instant::now() + COME_BACK_MAX);
    let mut returning = Returning::new(paper.read());
    loop {
        match returning.step() {
            Back::Ask { name, at } => {
                let late = |_| Err("the start has waited long enough".to_owned());
                match timeout_at(until, ask(at, config, store, bond)).await.unwrap_or_else(late) {
                    Ok((heir, records)) => {
                        tracing::info!(heir, records, "asked who had taken over from this node; it keeps what it has")
                    }
                    Err(why) => tracing::warn!(
                        %at,
                        why,
                        "{name}, who had taken over from this node, cannot be asked: records of its last second may be sent twice"
                    ),
                }
            }
            Back::Keep => returning.kept(timeout_at(until, store.cursors_kept()).await.is_ok()),
            Back::Forget => paper.remove(),
            Back::Begin => return,
        }
    }
}

async fn ask(at: SocketAddr, config: &Config, store: &Store, bond: &Bond) -> Result<(String, u64), String> {
    let heir = Heir::meet(at, bond, store, &config.node.name).await?;
    let settled = heir.settle(store, what(config)).map(|records| (heir.name.clone(), records));
    heir.part(None).await;
    settled
}

/// After the last commit: once the cursors are on the disk they say all that the note was there for, unless somebody may have more.
pub fn tidy(config: &Config, store: &Store, Unsure(unsure): Unsure) {
    if !unsure && store.logs().all(|log| !log.log.pending().cursors) {
        Paper::of(config).remove();
    }
}
