//! An object store that only lets objects be created, takes time, and fails at each point of a request.

use async_trait::async_trait;
use fastrand::Rng;
use futures_util::stream::BoxStream;
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore, PutMode,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// What becomes of a request that creates an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fate {
    Confirmed,
    Failed,
    ResponseLost,
    /// The client gets an error, and the object is created later.
    Late,
}

impl Fate {
    pub(super) const ALL: [Fate; 4] = [Fate::Confirmed, Fate::Failed, Fate::ResponseLost, Fate::Late];
}

pub(super) type Totals = BTreeMap<Fate, u64>;

#[derive(Debug)]
pub(super) struct Objects {
    pub(super) stored: Arc<InMemory>,
    pub(super) state: Mutex<State>,
}

#[derive(Debug)]
pub(super) struct State {
    rng: Rng,
    pub(super) is_down: bool,
    pub(super) has_faults: bool,
    late: Vec<(Path, PutPayload)>,
    /// The objects that have been sent, in that order.
    pub(super) attempted: Vec<Path>,
    pub(super) totals: Totals,
}

impl Objects {
    pub(super) fn new(seed: u64) -> Objects {
        let (late, attempted, totals) = Default::default();
        let state = State { rng: Rng::with_seed(seed), is_down: false, has_faults: true, late, attempted, totals };
        Objects { stored: Arc::default(), state: Mutex::new(state) }
    }

    pub(super) async fn create_late_objects(&self) {
        let late = std::mem::take(&mut self.state.lock().late);
        for (path, payload) in late {
            // A retry may have created it.
            let _ = self.stored.put_opts(&path, payload, PutMode::Create.into()).await;
        }
    }

    /// Lets simulated time pass, so that a crash or a reload can fall into a request.
    async fn travel(&self) -> Result<()> {
        let latency = Duration::from_millis(self.state.lock().rng.u64(1..700));
        tokio::time::sleep(latency).await;
        if self.state.lock().is_down { Err(failure()) } else { Ok(()) }
    }

    fn choose_fate(&self, path: &Path) -> Fate {
        let state = &mut *self.state.lock();
        let is_faulty = state.has_faults && state.rng.u8(..3) == 0;
        let fate = if is_faulty { state.rng.choice(Fate::ALL).unwrap() } else { Fate::Confirmed };
        state.attempted.push(path.clone());
        *state.totals.entry(fate).or_default() += 1;
        fate
    }
}

fn failure() -> Error {
    Error::Generic { store: "simulated", source: "no response".into() }
}

impl std::fmt::Display for Objects {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("simulated objects")
    }
}

#[async_trait]
impl ObjectStore for Objects {
    async fn put_opts(&self, path: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        assert_eq!(options.mode, PutMode::Create, "{path} could be overwritten");
        self.travel().await?;
        let fate = self.choose_fate(path);
        match fate {
            Fate::Failed => {}
            Fate::Late => self.state.lock().late.push((path.clone(), payload)),
            Fate::Confirmed | Fate::ResponseLost => {
                let result = self.stored.put_opts(path, payload, options).await;
                self.travel().await?;
                if fate == Fate::Confirmed {
                    return result;
                }
            }
        }
        Err(failure())
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        self.travel().await?;
        let result = self.stored.get_opts(path, options).await;
        self.travel().await.and(result)
    }

    async fn put_multipart_opts(&self, path: &Path, _: PutMultipartOptions) -> Result<Box<dyn MultipartUpload>> {
        panic!("{path} is small enough for one request")
    }

    fn delete_stream(&self, _: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        panic!("an object is deleted")
    }

    async fn copy_opts(&self, _: &Path, to: &Path, _: CopyOptions) -> Result<()> {
        panic!("{to} could be overwritten")
    }

    fn list(&self, _: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        panic!("a writer needs no right to list")
    }

    async fn list_with_delimiter(&self, _: Option<&Path>) -> Result<ListResult> {
        panic!("a writer needs no right to list")
    }
}
