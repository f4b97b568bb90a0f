//! Tests that a node with the fleet's key reports and responds in private.

use crate::queries::{column, expect_nodes, get, node, send};
use e2e::eventually;
use e2e::gateway::Setup;
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(40);
const KEY: &str = "the-key-of-all-nodes-of-the-fleet";
const OTHER_KEY: &str = "another-key-that-is-just-as-long-as-it";

/// Passes connections on to `to`, and returns its address and all bytes of both directions.
fn capturing_proxy(to: SocketAddr) -> (SocketAddr, Arc<Mutex<Vec<u8>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("listen");
    let (address, captured) = (listener.local_addr().expect("get the address"), Arc::new(Mutex::new(Vec::new())));
    let all = captured.clone();
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let Ok(server) = TcpStream::connect(to) else { continue };
            for ends in [[&client, &server], [&server, &client]] {
                let ([from, to], all) = (ends.map(|end| end.try_clone().expect("clone the socket")), all.clone());
                std::thread::spawn(move || copy(from, to, &all));
            }
        }
    });
    (address, captured)
}

fn copy(mut from: TcpStream, mut to: TcpStream, captured: &Mutex<Vec<u8>>) {
    let mut buffer = [0; 4096];
    while let Ok(count @ 1..) = from.read(&mut buffer) {
        captured.lock().expect("lock the bytes").extend(&buffer[..count]);
        let _ = to.write_all(&buffer[..count]);
    }
    let _ = to.shutdown(Shutdown::Write);
}

fn write_key(setup: &Setup, key: &str) -> String {
    let file = setup.scratch.path().join("fleet-key");
    std::fs::write(&file, key).expect("write the key");
    file.display().to_string()
}

fn collector(name: &str, gateway: SocketAddr, key: &str) -> Setup {
    let mut setup = node(name, "");
    let file = write_key(&setup, key);
    setup.extra += &format!("fleet: {{ url: 'http://{gateway}', key_file: {file}, allow_queries: true }}\n");
    setup
}

#[tokio::test]
#[ignore = "slow"]
async fn only_a_node_with_the_key_is_heard_and_nothing_of_it_can_be_read_on_the_way() {
    let gateway = node("gateway", "");
    let mut command = gateway.command();
    command.push(format!("--set=http.fleet_key_file={}", write_key(&gateway, KEY)));
    let mut running = gateway.spawn(&command);
    running.wait_ready(TIMEOUT);
    let (proxy, captured) = capturing_proxy(gateway.http);
    let (known, stranger) = (collector("private-node", proxy, KEY), collector("stranger", proxy, OTHER_KEY));
    let _running = [&known, &stranger].map(Setup::start);
    send(&known, 0);

    expect_nodes(&gateway, &[("private-node", "")]);
    eventually("its line is found", TIMEOUT, || {
        column(&get(&gateway, "search/logs?service=shop")["records"], "line") == ["private-node"]
    });
    eventually("the stranger says why it is not heard", TIMEOUT, || {
        std::fs::read_to_string(stranger.stderr_path()).is_ok_and(|log| log.contains("does not match fleet.key_file"))
    });
    assert_eq!(column(&get(&gateway, "fleet")["nodes"], "name"), ["private-node"]);
    let text = String::from_utf8_lossy(&captured.lock().expect("lock the bytes")).into_owned();
    assert!(text.contains("bulkhead-fleet/1") && !text.contains("private-node") && !text.contains(KEY));

    write_key(&gateway, OTHER_KEY);
    expect_nodes(&gateway, &[("private-node", "it has disconnected"), ("stranger", "")]);
}
