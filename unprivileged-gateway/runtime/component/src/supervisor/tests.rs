use super::*;
use crate::{Component, Prepared, Reserved, Task, Threads, watched};
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// What the test components do, and what they have done.
#[derive(Default)]
struct Script {
    events: Mutex<Vec<String>>,
    cannot_start: Mutex<bool>,
    stall: Mutex<Option<String>>,
    ignores_stop: Mutex<bool>,
    panic: Notify,
    end: Notify,
}

impl Script {
    fn note(&self, event: String) {
        self.events.lock().push(event);
    }

    /// Returns the events since the last call, once the tasks have had their turn.
    async fn events(&self) -> Vec<String> {
        tokio::time::sleep(Duration::from_millis(1)).await;
        std::mem::take(&mut self.events.lock())
    }
}

#[derive(PartialEq)]
struct Part<const ROLE: u8> {
    name: &'static str,
    setting: u32,
    secret: Option<PathBuf>,
}

type Listener = Part<0>;
type Permanent = Part<1>;
type Destination = Part<2>;

fn part<const ROLE: u8>(name: &'static str, setting: u32) -> [Part<ROLE>; 1] {
    [Part { name, setting, secret: None }]
}

impl<const ROLE: u8> Component for Part<ROLE> {
    type Services = Arc<Script>;
    const ROLE: Role = [Role::Listener, Role::Permanent, Role::Destination][ROLE as usize];

    fn name(&self) -> String {
        self.name.to_owned()
    }

    fn secrets(&self) -> Vec<PathBuf> {
        self.secret.iter().cloned().collect()
    }

    fn prepare(&self, script: &Arc<Script>, stop: &CancellationToken) -> Result<Prepared, PrepareError> {
        if self.setting == 0 || *script.cannot_start.lock() {
            return Err(format!("{} has no port", self.name).into());
        }
        let name = format!("{}{}", self.name, self.setting);
        let own = script.clone();
        let stop = stop.clone();
        let task = Task::shared(async move {
            own.note(format!("start {name}"));
            tokio::select! {
                () = stop.cancelled() => {}
                () = own.end.notified() => {}
                () = own.panic.notified() => panic!("out of range"),
            }
            if *own.ignores_stop.lock() {
                own.end.notified().await;
            }
            own.note(format!("stop {name}"));
        });
        let script = script.clone();
        Ok(Prepared { stall_check: Some(Box::new(move || script.stall.lock().take())), ..task.into() })
    }

    fn remove(&self, script: &Arc<Script>) {
        script.note(format!("remove {}", self.name));
    }
}

struct Rig {
    supervisor: Supervisor,
    script: Arc<Script>,
}

impl Rig {
    async fn with(add: impl FnOnce(&mut Components, &Arc<Script>)) -> Rig {
        let mut rig = Rig { supervisor: Supervisor::new(Threads, Telemetry::new()), script: Arc::default() };
        rig.reload(add).await.unwrap();
        rig.script.events().await;
        rig
    }

    async fn reload(&mut self, add: impl FnOnce(&mut Components, &Arc<Script>)) -> Result<Vec<String>, StartError> {
        let mut wanted = Components::default();
        add(&mut wanted, &self.script);
        let plan = self.supervisor.plan(wanted)?;
        Ok(self.supervisor.apply(plan, || self.script.note("switch".into())).await)
    }

    /// Supervises for a time, and returns the problem and the number of restarts of the first component.
    async fn after(&mut self, seconds: u32) -> (Option<String>, u64) {
        for _ in 0..seconds {
            tokio::time::sleep(CHECK_EVERY).await;
            self.supervisor.check();
        }
        let status = self.supervisor.telemetry.components().all().remove(0);
        (status.problem, status.restarts)
    }
}

fn one_destination(all: &mut Components, script: &Arc<Script>) {
    all.add::<Destination>(part("a", 1), script);
}

#[tokio::test(start_paused = true)]
async fn a_reload_replaces_only_what_has_changed_and_in_the_order_of_the_roles() {
    let mut rig = Rig::with(|all, script| {
        all.add::<Destination>([part("a", 1), part("same", 1), part("gone", 1)].into_iter().flatten(), script);
        all.add::<Listener>(part("in", 1), script);
        all.add::<Permanent>(part("loop", 1), script);
    })
    .await;
    let changed = rig.reload(|all, script| {
        all.add::<Destination>([part("a", 2), part("same", 1)].into_iter().flatten(), script);
        all.add::<Listener>(part("in", 2), script);
    });
    assert_eq!(changed.await.unwrap(), ["a", "in", "gone"]);
    let events = ["stop a1", "stop gone1", "switch", "remove gone", "stop in1", "start a2", "start in2"];
    assert_eq!(rig.script.events().await, events);

    let until = Instant::now() + STOP_TIMEOUT;
    rig.supervisor.stop_sources(until).await;
    assert!(rig.supervisor.finish_requests(until).await);
    assert_eq!(rig.script.events().await, ["stop in2", "stop loop1"]);
    rig.supervisor.stop_destinations(until).await;
    assert_eq!(rig.script.events().await, ["stop a2", "stop same1"]);
}

#[tokio::test(start_paused = true)]
async fn a_reload_in_which_one_component_cannot_start_changes_nothing() {
    let mut rig = Rig::with(one_destination).await;
    let refused = rig.reload(|all, script| {
        all.add::<Destination>(part("a", 2), script);
        all.add::<Listener>(part("in", 0), script);
    });
    let error = refused.await.unwrap_err();
    assert_eq!((error.role, error.to_string().as_str()), (Role::Listener, "in has no port"));
    assert!(rig.script.events().await.is_empty());
    assert_eq!(rig.after(3).await, (None, 0));
}

#[tokio::test(start_paused = true)]
async fn a_missing_thread_fails_the_plan() {
    struct Exhausted;
    impl Executor for Exhausted {
        fn reserve(&self, _: Task) -> std::io::Result<Reserved> {
            Err(std::io::Error::other("too many open files"))
        }
    }
    let mut wanted = Components::default();
    one_destination(&mut wanted, &Arc::default());
    let error = Supervisor::new(Exhausted, Telemetry::new()).plan(wanted).err().unwrap();
    assert_eq!(error.to_string(), "cannot create a thread for a: too many open files");
}

#[tokio::test(start_paused = true)]
async fn a_component_that_panics_is_unhealthy_until_it_has_worked_again() {
    let mut rig = Rig::with(one_destination).await;
    let panicked = Some("it has panicked: out of range".to_owned());
    rig.script.panic.notify_one();
    assert_eq!(rig.after(1).await, (panicked.clone(), 0));
    assert_eq!(rig.after(1).await, (panicked.clone(), 1));
    assert_eq!(rig.script.events().await, ["start a1"]);
    assert_eq!(rig.after(8).await, (panicked, 1));
    assert_eq!(rig.after(3).await, (None, 1));
}

#[tokio::test(start_paused = true)]
async fn a_component_that_ends_by_itself_is_restarted() {
    let mut rig = Rig::with(one_destination).await;
    rig.script.end.notify_one();
    let (problem, restarts) = rig.after(2).await;
    assert!(problem.is_some() && restarts == 1);
}

#[tokio::test(start_paused = true)]
async fn restarts_pause_while_too_many_instances_are_blocked() {
    let mut rig = Rig::with(one_destination).await;
    *rig.script.ignores_stop.lock() = true;
    for _ in 0..12 {
        *rig.script.stall.lock() = Some("no attempts".into());
        rig.after(100).await;
    }
    assert_eq!(rig.after(1).await.1, 8);
    // The instance that has been blocked for the longest time ends.
    rig.script.end.notify_one();
    assert_eq!(rig.after(2).await.1, 9);
}

#[tokio::test(start_paused = true)]
async fn a_start_that_fails_is_retried_with_backoff_and_by_a_reload() {
    let mut rig = Rig::with(one_destination).await;
    *rig.script.cannot_start.lock() = true;
    rig.script.panic.notify_one();
    // The pauses are 1, 2, 4, 8 and 16 seconds.
    assert_eq!(rig.after(40).await, (Some("it cannot start: a has no port".to_owned()), 5));
    *rig.script.cannot_start.lock() = false;
    assert_eq!(rig.reload(one_destination).await.unwrap(), ["a"]);
    assert_eq!(rig.after(1).await.0, None);
}

#[tokio::test(start_paused = true)]
async fn a_stalled_component_is_stopped_before_its_restart_or_else_left_behind() {
    let mut rig = Rig::with(one_destination).await;
    *rig.script.stall.lock() = Some("no attempts".into());
    assert_eq!(rig.after(2).await, (Some("no attempts".to_owned()), 1));
    assert_eq!(rig.script.events().await, ["stop a1", "start a1"]);

    *rig.script.ignores_stop.lock() = true;
    *rig.script.stall.lock() = Some("no attempts".into());
    assert_eq!(rig.after(4).await.1, 1, "the old instance gets time to stop");
    assert_eq!(rig.after(2).await.1, 2);
    assert_eq!(rig.script.events().await, ["start a1"]);

    let begun = Instant::now();
    rig.reload(|all, script| all.add::<Destination>(part("a", 2), script)).await.unwrap();
    assert_eq!(begun.elapsed().as_secs(), STOP_TIMEOUT.as_secs());
    assert_eq!(rig.script.events().await, ["switch", "start a2"]);
}

#[tokio::test(start_paused = true)]
async fn a_changed_secret_restarts_its_component() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let with_secret = |all: &mut Components, script: &Arc<Script>| {
        all.add([Destination { name: "a", setting: 1, secret: Some(file.path().into()) }], script);
    };
    let mut rig = Rig::with(with_secret).await;
    assert_eq!(rig.supervisor.secrets(), [file.path().to_owned()].into());
    assert!(rig.reload(with_secret).await.unwrap().is_empty());
    std::fs::write(&file, "renewed").unwrap();
    assert_eq!(rig.reload(with_secret).await.unwrap(), ["a"]);
}

#[tokio::test]
async fn a_thread_runs_only_once_it_is_started_and_reports_its_panic() {
    let (ran, has_run) = std::sync::mpsc::channel::<()>();
    let unused = Task::Blocking { name: "unused".into(), work: Box::new(move || ran.send(()).unwrap()) };
    drop(Threads.reserve(unused).unwrap());
    assert!(has_run.recv().is_err());
    let start = Threads.reserve(Task::thread("failing".into(), || async { panic!("in step {}", 2) })).unwrap();
    assert_eq!(start().await, Err("in step 2".to_owned()));
}

#[tokio::test]
async fn a_watched_part_is_reported_unless_it_was_asked_to_stop() {
    let telemetry = Telemetry::new();
    let stop = CancellationToken::new();
    watched("gossip", telemetry.clone(), stop.clone(), async {}).await;
    stop.cancel();
    watched("view", telemetry.clone(), stop, async {}).await;
    let problems: Vec<_> = telemetry.components().all().into_iter().map(|it| (it.name, it.problem.unwrap())).collect();
    assert_eq!(problems, [("gossip".to_owned(), "it has ended unexpectedly; restart the gateway".to_owned())]);
}

#[tokio::test(start_paused = true)]
async fn a_background_component_outlasts_reloads_and_panics_and_does_not_delay_the_stop_of_the_sources() {
    let mut rig = Rig::with(|_, _| {}).await;
    let script = rig.script.clone();
    let tasks = move |stop| part::<1>("limits", 1)[0].prepare(&script, &stop).unwrap().tasks;
    rig.supervisor.start_background("limits", Box::new(tasks)).unwrap();
    assert!(rig.reload(|_, _| {}).await.unwrap().is_empty());
    assert_eq!(rig.script.events().await, ["switch", "start limits1"]);

    rig.script.panic.notify_one();
    assert_eq!(rig.after(1).await, (Some("it has panicked: out of range".into()), 0));
    assert_eq!(rig.after(20).await, (None, 1));

    *rig.script.ignores_stop.lock() = true;
    let begun = Instant::now();
    rig.supervisor.stop_sources(begun + STOP_TIMEOUT).await;
    assert_eq!(rig.script.events().await, ["start limits1"]);
    rig.script.end.notify_one();
    assert!(rig.supervisor.finish_requests(begun + STOP_TIMEOUT).await);
    assert_eq!(rig.script.events().await, ["stop limits1"]);
}
