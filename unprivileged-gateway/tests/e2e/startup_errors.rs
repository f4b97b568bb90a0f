//! Tests that a gateway that cannot start reports the cause and exits with the documented code.

use e2e::gateway::Setup;
use e2e::load::sink;
use e2e::skip;
use std::fs;
use std::net::TcpListener;
use std::path::Path;

async fn setup() -> Setup {
    Setup::default().loki("logs", sink().await.loki, "")
}

#[tokio::test]
async fn a_directory_in_use_exits_with_74_and_names_the_holder() {
    let holder = setup().await;
    let gateway = holder.start();
    let mut second = setup().await;
    second.storage = holder.storage.clone();
    let (code, reported) = second.start_expecting_failure();
    assert_eq!(code, Some(74), "{reported}");
    assert!(
        reported.contains(&gateway.pid.to_string()),
        "the holder's pid {} is missing from: {reported}",
        gateway.pid
    );
    assert!(reported.contains(&holder.storage.display().to_string()), "the directory is missing from: {reported}");
}

#[tokio::test]
async fn a_path_that_cannot_be_written_exits_with_74_and_is_named() {
    let mut setup = setup().await;
    let file = setup.scratch.path().join("a-file");
    fs::write(&file, "in the way").expect("write the file");
    setup.storage = file.join("wal");
    let (code, reported) = setup.start_expecting_failure();
    assert_eq!(code, Some(74), "{reported}");
    assert!(reported.contains(&setup.storage.display().to_string()), "{reported}");
}

#[tokio::test]
async fn storage_in_memory_is_refused_with_74() {
    let shm = Path::new("/dev/shm");
    let mounts = fs::read_to_string("/proc/mounts").unwrap_or_default();
    if !mounts.lines().any(|l| l.split(' ').nth(1) == Some("/dev/shm") && l.contains(" tmpfs ")) {
        return skip("storage_in_memory_is_refused_with_74", "/dev/shm is not a tmpfs");
    }
    let dir = tempfile::tempdir_in(shm).expect("create a temporary directory");
    let mut setup = setup().await;
    setup.storage = dir.path().join("wal");
    let (code, reported) = setup.start_expecting_failure();
    assert_eq!(code, Some(74), "{reported}");
    assert!(reported.contains("tmpfs"), "{reported}");
}

#[tokio::test]
async fn a_port_in_use_exits_with_69_and_is_named() {
    for listener in 0..3 {
        let setup = setup().await;
        let at = [setup.http, setup.grpc, setup.otlp_http][listener];
        let _taken = TcpListener::bind(at).expect("bind the socket");
        let (code, reported) = setup.start_expecting_failure();
        assert_eq!(code, Some(69), "{reported}");
        assert!(reported.contains(&at.to_string()), "{at} is missing from: {reported}");
    }
}

#[tokio::test]
async fn an_invalid_configuration_exits_with_78_and_every_error_has_its_line() {
    let mut setup = setup().await;
    setup.extra = "memory: { budgte: 1MiB }\nlocal_view: { max: 3 parsecs }\n".into();
    let (code, reported) = setup.start_expecting_failure();
    assert_eq!(code, Some(78), "{reported}");
    assert!(
        reported.contains("budget") && reported.contains("parsecs") && reported.contains("gateway.yaml:"),
        "{reported}"
    );
}
