//! Divides the load among the pods of the Job.
//!
//! Each pod connects to the first one, which gives the orders and adds up the totals, both as lines of JSON.
//! Invariant: a pod sends only while that connection is open, and stops by itself at the first refusal.

use super::resolve;
use crate::run::{self, Live};
use crate::{Endpoint, Protocol, Signal};
use anyhow::{Context, bail};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;
use tokio::sync::watch;

/// The `service.name` by which queries and rules find the records.
const SERVICE_NAME: &str = "bulkhead-load-test";
/// The connections are replaced this often, so that the Service also gives some to new replicas.
const CONNECTION_AGE: Duration = Duration::from_secs(20);
const REPORT_INTERVAL: Duration = Duration::from_millis(100);
/// The time that the pods have to start and to find each other.
const START_TIMEOUT: Duration = Duration::from_secs(300);
/// A pod whose node is lost does not close its connection.
const SILENCE_MAX: Duration = Duration::from_secs(30);
const LINE_BYTES_MAX: u64 = 4_096;

/// The load of a step, or one pod's share of it.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Load {
    pub(super) rate: f64,
    pub(super) seconds: u64,
    pub(super) connections: usize,
}

#[derive(Debug, Serialize, Deserialize)]
enum Order {
    Send(Load),
    Stop,
}

/// What has been sent in the current step.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Totals {
    pub(super) accepted: u64,
    /// The records that were refused or got no response.
    pub(super) failed: u64,
    pub(super) has_refusal: bool,
    /// The highest value of any pod and any set of connections.
    pub(super) p99_us: u64,
    pub(super) is_sending: bool,
}

struct Pod {
    orders: TcpStream,
    reports: Receiver<Totals>,
    totals: Totals,
    heard_at: Instant,
}

/// The first pod's view of all pods, including itself.
pub(super) struct Senders(Vec<Pod>);

impl Senders {
    /// Waits until `count` pods have connected.
    pub(super) fn gather(listener: &TcpListener, count: usize) -> anyhow::Result<Senders> {
        listener.set_nonblocking(true)?;
        let deadline = Instant::now() + START_TIMEOUT;
        let mut pods = Vec::new();
        while pods.len() < count {
            if let Ok((orders, _)) = listener.accept() {
                orders.set_nonblocking(false)?;
                let reports = read_lines(orders.try_clone()?);
                pods.push(Pod { orders, reports, totals: Totals::default(), heard_at: Instant::now() });
            } else if Instant::now() > deadline {
                bail!("only {} of {count} pods have started; lower `loadTest.senders` or its `resources`", pods.len());
            } else {
                std::thread::sleep(REPORT_INTERVAL);
            }
        }
        Ok(Senders(pods))
    }

    pub(super) fn start(&mut self, load: Load) -> io::Result<()> {
        let count = self.0.len();
        let share = Load { rate: load.rate / count as f64, connections: load.connections.div_ceil(count), ..load };
        for pod in &mut self.0 {
            pod.totals = Totals { is_sending: true, ..Totals::default() };
            pod.heard_at = Instant::now();
            write_line(&mut pod.orders, &Order::Send(share))?;
        }
        Ok(())
    }

    pub(super) fn stop(&mut self) -> io::Result<()> {
        self.0.iter_mut().try_for_each(|pod| write_line(&mut pod.orders, &Order::Stop))
    }

    /// Returns the sum of the latest reports.
    pub(super) fn totals(&mut self) -> anyhow::Result<Totals> {
        let mut sum = Totals::default();
        for pod in &mut self.0 {
            if let Some(totals) = pod.reports.try_iter().last() {
                (pod.totals, pod.heard_at) = (totals, Instant::now());
            }
            if pod.totals.is_sending && pod.heard_at.elapsed() > SILENCE_MAX {
                bail!("a pod of the load test no longer responds, so its records cannot be counted");
            }
            sum.accepted += pod.totals.accepted;
            sum.failed += pod.totals.failed;
            sum.has_refusal |= pod.totals.has_refusal;
            sum.p99_us = sum.p99_us.max(pod.totals.p99_us);
            sum.is_sending |= pod.totals.is_sending;
        }
        Ok(sum)
    }
}

/// Sends to `service` what the first pod orders, until that pod closes the connection.
pub(super) fn follow(first_pod: &str, service: &str, index: u16) -> anyhow::Result<()> {
    let deadline = Instant::now() + START_TIMEOUT;
    let reports = loop {
        match TcpStream::connect(first_pod) {
            Ok(connection) => break connection,
            Err(error) if Instant::now() > deadline => bail!("cannot reach the Job's first pod, {first_pod}: {error}"),
            Err(_) => std::thread::sleep(Duration::from_secs(1)),
        }
    };

    let orders = read_lines(reports.try_clone()?);
    let mut sender = Sender { service, orders, reports, runtime: Runtime::new()?, next_sender: u32::from(index) << 24 };
    while let Ok(order) = sender.orders.recv() {
        if let Order::Send(load) = order {
            sender.step(load)?;
        }
    }
    Ok(())
}

struct Sender<'a> {
    service: &'a str,
    orders: Receiver<Order>,
    reports: TcpStream,
    runtime: Runtime,
    /// Each connection of the test has its own number, which is in its records.
    next_sender: u32,
}

impl Sender<'_> {
    fn step(&mut self, load: Load) -> anyhow::Result<()> {
        let mut totals = Totals { is_sending: true, ..Totals::default() };
        let (stop, is_stopped) = watch::channel(false);
        let mut left = Duration::from_secs(load.seconds);
        while !left.is_zero() && !*is_stopped.borrow() {
            let duration = left.min(CONNECTION_AGE);
            left -= duration;
            self.with_new_connections(load, duration, &stop, &mut totals)?;
        }
        self.report(Totals { is_sending: false, ..totals });
        Ok(())
    }

    fn with_new_connections(
        &mut self,
        load: Load,
        duration: Duration,
        stop: &watch::Sender<bool>,
        totals: &mut Totals,
    ) -> anyhow::Result<()> {
        let address = *resolve(self.service)?.first().context("the Service has no address")?;
        let live = Arc::new(Live::new()?);
        let options = run::Options {
            batch: 500,
            service: Some(SERVICE_NAME),
            rate: Some(load.rate),
            connections: load.connections,
            in_flight: 16,
            duration,
            first_sender: self.next_sender,
            live: Some(live.clone()),
            ..run::Options::new(Endpoint { protocol: Protocol::Grpc, address }, Signal::Logs)
        };
        self.next_sender = self.next_sender.wrapping_add(load.connections as u32);

        // A run ends with its last request, which is earlier than the next one is due.
        let end = Instant::now() + duration;
        let sending = self.runtime.spawn(run::run(options, stop.subscribe()));
        while !sending.is_finished() || (Instant::now() < end && !*stop.borrow()) {
            let is_ordered_to_stop = self.orders.recv_timeout(REPORT_INTERVAL).err() != Some(RecvTimeoutError::Timeout);
            if is_ordered_to_stop || live.has_refusal() {
                stop.send_replace(true);
            }
            totals.accepted += live.take().0;
            totals.has_refusal |= live.has_refusal();
            self.report(*totals);
        }

        let sent = self.runtime.block_on(sending)??;
        totals.accepted += live.take().0;
        totals.failed += sent.refused + sent.broken;
        totals.has_refusal |= live.has_refusal();
        totals.p99_us = totals.p99_us.max(sent.acked_latency_us.p99);
        Ok(())
    }

    fn report(&mut self, totals: Totals) {
        // If the first pod is gone, the end of its orders stops this one.
        let _ = write_line(&mut self.reports, &totals);
    }
}

fn write_line(connection: &mut TcpStream, message: &impl Serialize) -> io::Result<()> {
    connection.write_all((serde_json::to_string(message)? + "\n").as_bytes())
}

/// Returns the messages of a connection, up to its end or to the first line that is no such message.
fn read_lines<T: DeserializeOwned + Send + 'static>(connection: TcpStream) -> Receiver<T> {
    let (messages, received) = mpsc::channel();
    std::thread::spawn(move || {
        let mut reader = BufReader::new(connection);
        let mut line = String::new();
        while reader.by_ref().take(LINE_BYTES_MAX).read_line(&mut line).is_ok() {
            let Ok(message) = serde_json::from_str(&line) else { return };
            if messages.send(message).is_err() {
                return;
            }
            line.clear();
        }
    });
    received
}
