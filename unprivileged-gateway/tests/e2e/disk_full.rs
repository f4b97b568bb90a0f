//! Tests a full storage. Senders must be refused immediately, refused records must not be stored, and the gateway must
//! still start and deliver.

use e2e::gateway::Setup;
use e2e::load::{Load, Sent, sink};
use e2e::{eventually, skip};
use loadgen::sink::fault::Fault;
use loadgen::{Protocol, Signal};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// The backend must be stalled during the whole load. A request that waited for space would then break.
fn assert_refused_politely(sent: &Sent, code: u16) {
    let s = &sent.summary;
    assert!(s.calls_refused > 0 && s.calls_broken == 0, "{s:?}");
    assert_eq!(s.refusals_by_code.keys().copied().collect::<Vec<_>>(), [code], "{s:?}");
    assert_eq!(s.refused_with_retry, s.calls_refused, "every refusal should have a retry delay: {s:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn timed_a_full_storage_refuses_without_waiting_and_keeps_nothing_it_refused() {
    for (protocol, code) in [(Protocol::Grpc, 8), (Protocol::Http, 429)] {
        let sink = sink().await;
        sink.fault(Fault { stall: true, ..Fault::default() });
        let mut setup = Setup::default().loki("logs", sink.loki, "");
        setup.storage_max = "16MiB".into();
        let gateway = setup.start();
        let load = Load::new(&setup, protocol, Signal::Logs).rate(20_000.0, 8.0);
        let sent = load.with(|o| o.connections = 4).send().await;
        assert_refused_politely(&sent, code);
        assert!(!gateway.ready(), "a gateway that refuses records should not be ready");
        let on_disk = used(&setup.storage);
        assert!(on_disk <= 16 << 20, "{on_disk} bytes on disk exceed storage.max");
        sink.fault(Fault::default());
        let v = sent.verdict(&sink);
        assert_eq!((v.lost, v.stored_though_refused), (0, 0), "{v:?}");
        eventually("ready again once there is space", Duration::from_secs(20), || gateway.ready());
        let again = Load::new(&setup, protocol, Signal::Logs).records(2_000).send().await;
        again.assert_complete_and_once(&sink);
        println!(
            "{protocol:?}: refused {} requests, slowest {} us; {v:?}",
            sent.summary.calls_refused, sent.summary.refused_latency_us.max
        );
    }
}

fn used(dir: &Path) -> u64 {
    use std::os::unix::fs::MetadataExt;
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries
        .map(|e| match e.metadata() {
            Ok(m) if m.is_dir() => used(&e.path()),
            Ok(m) => m.blocks() * 512,
            Err(_) => 0, // the file was deleted meanwhile
        })
        .sum()
}

/// A small loop-mounted ext4 file system that a test can fill.
pub(crate) struct SmallDisk {
    pub(crate) at: PathBuf,
}

impl SmallDisk {
    pub(crate) fn make(dir: &Path, mib: u64) -> Result<SmallDisk, String> {
        if !nix::unistd::geteuid().is_root() {
            return Err("mounting a small file system needs root".into());
        }
        let image = dir.join("disk.img");
        let at = dir.join("disk");
        fs::create_dir_all(&at).map_err(|e| e.to_string())?;
        fs::File::create(&image).and_then(|f| f.set_len(mib << 20)).map_err(|e| e.to_string())?;
        for command in [
            // The journal would lie in the middle of the disk, where a test lets the device fail.
            Command::new("mkfs.ext4").args(["-q", "-F", "-m", "0", "-E", "packed_meta_blocks=1"]).arg(&image),
            Command::new("mount").args(["-o", "loop"]).arg(&image).arg(&at),
        ] {
            let output = command.output().map_err(|e| format!("{command:?}: {e}"))?;
            if !output.status.success() {
                return Err(format!("{command:?}: {}", String::from_utf8_lossy(&output.stderr).trim()));
            }
        }
        Ok(SmallDisk { at })
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg(&self.at).status();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn timed_a_full_disk_refuses_and_recovers_and_loses_nothing() {
    let sink = sink().await;
    let mut setup = Setup::default().loki("logs", sink.loki, "");
    let disk = match SmallDisk::make(setup.scratch.path(), 96) {
        Ok(disk) => disk,
        Err(why) => return skip("timed_a_full_disk_refuses_and_recovers_and_loses_nothing", &why),
    };
    setup.storage = disk.at.join("wal");
    setup.storage_max = "1GiB".into(); // more than the disk holds
    sink.fault(Fault { stall: true, ..Fault::default() });
    let mut gateway = setup.start();
    let load = Load::new(&setup, Protocol::Grpc, Signal::Logs).rate(60_000.0, 12.0);
    let sent = load
        .with(|o| {
            o.batch = 500;
            o.connections = 4;
        })
        .send()
        .await;
    let s = &sent.summary;
    assert!(s.calls_refused > 0 && s.calls_broken == 0, "{s:?}");
    assert_eq!(s.refused_with_retry, s.calls_refused, "{s:?}");
    assert!(gateway.alive(), "a full disk should not terminate the gateway");
    sink.fault(Fault::default());
    let v = sent.verdict(&sink);
    assert_eq!((v.lost, v.stored_though_refused), (0, 0), "{v:?}");
    eventually("ready again once there is space", Duration::from_secs(30), || gateway.ready());
    let again = Load::new(&setup, Protocol::Grpc, Signal::Logs).records(2_000).send().await;
    again.assert_complete_and_once(&sink);
    drop(gateway);
}

/// Fills every free block of the file system, as another program might.
fn fill(file: &Path) {
    use std::io::Write;
    let mut file = fs::File::options().create(true).append(true).open(file).expect("open the file");
    for size in [1 << 20, 512] {
        while file.write_all(&vec![0; size]).is_ok() {}
        let _ = file.sync_all();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn timed_a_gateway_starts_without_a_free_block_delivers_and_opens_its_intake_later() {
    let sink = sink().await;
    let mut setup = Setup::default().loki("logs", sink.loki, "");
    let disk = match SmallDisk::make(setup.scratch.path(), 96) {
        Ok(disk) => disk,
        Err(why) => {
            return skip("timed_a_gateway_starts_without_a_free_block_delivers_and_opens_its_intake_later", &why);
        }
    };
    setup.storage = disk.at.join("wal");
    setup.storage_max = "256MiB".into();
    sink.fault(Fault { stall: true, ..Fault::default() });
    let gateway = setup.start();
    let sent = Load::new(&setup, Protocol::Grpc, Signal::Logs).records(2_000).send().await;
    gateway.kill();
    for log in fs::read_dir(&setup.storage).expect("list the directory").flatten() {
        let _ = fs::remove_file(log.path().join("reserve"));
    }
    fs::remove_dir_all(setup.storage.join("index")).expect("remove the directory");
    let other = disk.at.join("other");
    fill(&other);

    // The second destination has to be registered, and needs a directory for its traces.
    let setup = setup.otlp("new", sink.otlp_grpc, "signals: [traces], protocol: grpc");
    sink.fault(Fault::default());
    let mut gateway = setup.spawn(&setup.command());
    let v = sent.verdict(&sink);
    assert!(gateway.alive(), "{}", fs::read_to_string(setup.stderr_path()).unwrap_or_default());
    assert_eq!((v.acked, v.lost), (2_000, 0), "{v:?}");
    assert!(!gateway.ready(), "the intake should be closed while the disk is full");

    fs::remove_file(other).expect("remove the file");
    gateway.wait_ready(Duration::from_secs(30));
    let again = Load::new(&setup, Protocol::Grpc, Signal::Logs).records(2_000).send().await;
    again.assert_complete_and_once(&sink);
    assert!(gateway.destination("loki", "logs").adds_up());
    drop(gateway);
}
