//! Tests a real ext4 whose device fails for a while, and one that is frozen.

use crate::disk_full::SmallDisk;
use e2e::gateway::Setup;
use e2e::load::{Load, sink};
use e2e::{eventually, http, skip};
use loadgen::sink::fault::Fault;
use loadgen::{Protocol, Signal};
use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(90);
const DISK_MIB: u64 = 512;
/// Sets `lo_sizelimit` of a loop device, with `LOOP_GET_STATUS64` and `LOOP_SET_STATUS64`.
const SET_SIZE: &str = "import fcntl, struct, sys
with open(sys.argv[1], 'rb+') as device:
    status = bytearray(232)
    fcntl.ioctl(device, 0x4C05, status)
    struct.pack_into('Q', status, 32, int(sys.argv[2]))
    fcntl.ioctl(device, 0x4C04, status)";

fn run(command: &mut Command) -> String {
    let output = command.output().expect("run the command");
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

/// A device that fails every access beyond its first blocks, until it is dropped. No byte on it changes.
struct FailingDevice(String);

impl FailingDevice {
    /// The metadata and the journal of the file system come first, and keep working.
    const WORKING_BYTES: u64 = 32 << 20;

    fn of(disk: &SmallDisk, wal: &Path) -> FailingDevice {
        for entry in fs::read_dir(wal).expect("list the WAL") {
            let file = fs::File::open(entry.expect("list the WAL").path()).expect("open a segment");
            posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED).expect("empty the page cache");
        }
        let device = FailingDevice(run(Command::new("findmnt").args(["-n", "-o", "SOURCE"]).arg(&disk.at)));
        device.set_size(FailingDevice::WORKING_BYTES);
        device
    }

    fn set_size(&self, bytes: u64) {
        run(Command::new("python3").args(["-c", SET_SIZE, &self.0, &bytes.to_string()]));
    }
}

impl Drop for FailingDevice {
    fn drop(&mut self) {
        self.set_size(0);
    }
}

fn wait_for_log(setup: &Setup, text: &str) {
    eventually(text, TIMEOUT, || fs::read_to_string(setup.stderr_path()).is_ok_and(|log| log.contains(text)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_device_that_fails_during_delivery_and_a_start_loses_nothing() {
    let sink = sink().await;
    let mut setup = Setup::default().loki("logs", sink.loki, "");
    let disk = match SmallDisk::make(setup.scratch.path(), DISK_MIB) {
        Ok(disk) => disk,
        Err(why) => return skip("a_device_that_fails_during_delivery_and_a_start_loses_nothing", &why),
    };
    // The WAL must not get any of the blocks that keep working.
    run(Command::new("fallocate").args(["-l", "64M"]).arg(disk.at.join("filler")));
    setup.storage = disk.at.join("wal");
    setup.storage_max = "384MiB".into();
    let wal = setup.storage.join("logs");
    let backlog = || Load::new(&setup, Protocol::Grpc, Signal::Logs).records(150_000).with(|o| o.batch = 500).send();

    sink.fault(Fault { stall: true, ..Fault::default() });
    let gateway = setup.start();
    let sent = backlog().await;
    let failing = FailingDevice::of(&disk, &wal);
    sink.fault(Fault::default());
    wait_for_log(&setup, "cannot read the WAL");
    drop(failing);
    assert_eq!(sent.verdict(&sink).lost, 0);
    eventually("the WAL is open", TIMEOUT, || gateway.ready());

    sink.fault(Fault { stall: true, ..Fault::default() });
    let sent = backlog().await;
    gateway.terminate();
    sink.fault(Fault::default());
    let failing = FailingDevice::of(&disk, &wal);
    let (code, error) = setup.start_expecting_failure();
    assert!(code == Some(74) && error.contains("check the disk"), "{code:?}: {error}");
    drop(failing);
    let gateway = setup.start();
    assert_eq!(sent.verdict(&sink).lost, 0);
    assert_eq!(gateway.destination("loki", "logs").damaged, 0);
}

/// A file system whose writes block until this is dropped.
struct Frozen<'a>(&'a SmallDisk);

impl Frozen<'_> {
    fn of(disk: &SmallDisk) -> Frozen<'_> {
        run(Command::new("fsfreeze").arg("--freeze").arg(&disk.at));
        Frozen(disk)
    }
}

impl Drop for Frozen<'_> {
    fn drop(&mut self) {
        run(Command::new("fsfreeze").arg("--unfreeze").arg(&self.0.at));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn a_frozen_file_system_closes_the_intake_until_it_is_thawed() {
    let sink = sink().await;
    let mut setup = Setup::default().loki("logs", sink.loki, "");
    let disk = match SmallDisk::make(setup.scratch.path(), DISK_MIB) {
        Ok(disk) => disk,
        Err(why) => return skip("a_frozen_file_system_closes_the_intake_until_it_is_thawed", &why),
    };
    setup.storage = disk.at.join("wal");
    let gateway = setup.start();
    let address = setup.otlp_http;
    let send = move || {
        let line = br#"{"resourceLogs":[{"scopeLogs":[{"logRecords":[{"body":{"stringValue":"x"}}]}]}]}"#;
        http::request(address, "POST", "/v1/logs", &[("Content-Type", "application/json")], line).map(|it| it.status)
    };
    let get = |path: &str| http::get(setup.http, path).expect(path);

    let frozen = Frozen::of(&disk);
    let waiting = std::thread::spawn(send);
    eventually("the gateway is not ready", TIMEOUT, || !gateway.ready());
    assert_eq!(send().ok(), Some(503));
    assert_eq!([get("/-/healthy").status, get("/-/live").status], [500, 200]);
    assert_eq!(setup.metric("bulkhead_wal_open", "logs"), Some(0.0));
    eventually("the problem is listed", TIMEOUT, || {
        get("/api/v1/problems").text().contains("has not finished a write")
    });
    let reload = http::request(setup.http, "POST", "/-/reload", &[], b"").expect("reload");
    assert!(reload.status == 400 && reload.text().contains("a sync in storage.path hangs"), "{}", reload.text());

    drop(frozen);
    eventually("the gateway is ready again", TIMEOUT, || gateway.ready());
    eventually("the reload is repeated", TIMEOUT, || get("/api/v1/config").json()["refused"].is_null());
    assert_eq!(send().ok(), Some(200));
    let _ = waiting.join();
}
