//! The work of a component, and the threads and runtimes on which it runs.

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, LocalBoxFuture};
use std::any::Any;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use telemetry::Telemetry;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// Work that has not started yet.
pub enum Task {
    /// A future for a runtime that others use too. Without a handle, that is the supervisor's.
    Shared { runtime: Option<Handle>, work: BoxFuture<'static, ()> },
    /// A future that gets a thread and a runtime of its own.
    Thread { name: String, start: Box<dyn FnOnce() -> LocalBoxFuture<'static, ()> + Send> },
    /// A function that gets a thread of its own.
    Blocking { name: String, work: Box<dyn FnOnce() + Send> },
}

impl Task {
    pub fn shared(work: impl Future<Output = ()> + Send + 'static) -> Task {
        Task::Shared { runtime: None, work: work.boxed() }
    }

    pub fn thread<F: Future<Output = ()> + 'static>(name: String, start: impl FnOnce() -> F + Send + 'static) -> Task {
        Task::Thread { name, start: Box::new(|| start().boxed_local()) }
    }

    /// Runs the task on a new thread without supervision, for the tests of one component.
    #[cfg(feature = "testing")]
    #[expect(clippy::expect_used)]
    pub fn spawn_thread(self) -> std::thread::JoinHandle<()> {
        std::thread::spawn(move || {
            let runtime = Builder::new_current_thread().enable_all().build().expect("cannot create a runtime");
            match self {
                Task::Shared { work, .. } => runtime.block_on(work),
                Task::Thread { start, .. } => runtime.block_on(async { start().await }),
                Task::Blocking { work, .. } => work(),
            }
        })
    }
}

/// Starts a task. If it is dropped instead, the task never runs.
pub type Reserved = Box<dyn FnOnce() -> Running + Send>;
/// Resolves when a task has ended, with its message if it has panicked. Dropping it aborts the task if that is
/// possible, which it is not for a thread.
pub type Running = BoxFuture<'static, Result<(), String>>;

/// Runs tasks. A simulator has its own.
pub trait Executor: Send + Sync {
    /// Acquires everything that a task needs, so that its start cannot fail.
    fn reserve(&self, task: Task) -> io::Result<Reserved>;
}

/// Runs tasks on tokio's runtimes and on threads.
pub struct Threads;

impl Executor for Threads {
    fn reserve(&self, task: Task) -> io::Result<Reserved> {
        match task {
            Task::Shared { runtime, work } => Ok(Box::new(|| spawn(&runtime.unwrap_or_else(Handle::current), work))),
            Task::Blocking { name, work } => reserve_thread(name, work),
            Task::Thread { name, start } => {
                let runtime = OwnedRuntime(Some(Builder::new_current_thread().enable_all().build()?));
                reserve_thread(name, Box::new(move || runtime.run(start)))
            }
        }
    }
}

/// A runtime that does not wait for its blocking operations when it is dropped, because one of them may never return.
struct OwnedRuntime(Option<tokio::runtime::Runtime>);

impl OwnedRuntime {
    fn run(self, start: Box<dyn FnOnce() -> LocalBoxFuture<'static, ()> + Send>) {
        if let Some(runtime) = &self.0 {
            runtime.block_on(async { start().await });
        }
    }
}

impl Drop for OwnedRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

fn spawn(runtime: &Handle, work: BoxFuture<'static, ()>) -> Running {
    // A set aborts its task when it is dropped.
    let mut task = JoinSet::new();
    task.spawn_on(work, runtime);
    Box::pin(async move {
        let error = task.join_next().await.and_then(Result::err);
        error.and_then(|error| error.try_into_panic().ok()).map_or(Ok(()), |panic| Err(message_of(&*panic)))
    })
}

fn reserve_thread(name: String, work: Box<dyn FnOnce() + Send>) -> io::Result<Reserved> {
    let (start, started) = std::sync::mpsc::sync_channel(1);
    let (end, ended) = oneshot::channel();
    std::thread::Builder::new().name(name).spawn(move || {
        if started.recv().is_ok() {
            // The supervisor may have stopped waiting.
            let _ = end.send(catch_unwind(AssertUnwindSafe(work)).map_err(|panic| message_of(&*panic)));
        }
    })?;
    Ok(Box::new(move || {
        let _ = start.send(());
        Box::pin(async { ended.await.unwrap_or(Ok(())) })
    }))
}

fn message_of(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().copied().or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    text.unwrap_or("no message").to_owned()
}

/// Describes the end of a task that was not asked to stop.
pub(crate) fn describe_end(result: Result<(), String>) -> String {
    result.map_or_else(|message| format!("it has panicked: {message}"), |()| "it has ended unexpectedly".to_owned())
}

/// Runs a part that cannot be started a second time. If it panics, or ends before `stop` is cancelled, the gateway is
/// unhealthy from then on.
pub async fn watched(name: &str, telemetry: Telemetry, stop: CancellationToken, work: impl Future<Output = ()>) {
    let result = AssertUnwindSafe(work).catch_unwind().await.map_err(|panic| message_of(&*panic));
    if result.is_err() || !stop.is_cancelled() {
        let problem = format!("{}; restart the gateway", describe_end(result));
        tracing::error!(component = name, problem, "a component has failed");
        telemetry.components().ended(name, problem);
    }
}
