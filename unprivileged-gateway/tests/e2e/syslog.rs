//! Tests `receive.syslog`: what a backend gets, and what happens at a reload, at a stop and with a full WAL.

use crate::log_records::metadata;
use crate::remote_write_input::reload;
use e2e::gateway::Setup;
use e2e::load::sink;
use e2e::{eventually, free_address};
use loadgen::sink::fault::Fault;
use nix::sys::signal::Signal;
use nix::sys::socket::{MsgFlags, recv};
use serde_json::json;
use std::collections::BTreeSet;
use std::io::{ErrorKind, Write};
use std::net::{SocketAddr, TcpStream, UdpSocket};
use std::os::fd::AsRawFd;
use std::time::Duration;
use tokio::task::block_in_place;

const TIMEOUT: Duration = Duration::from_secs(60);

fn listener(at: SocketAddr, more: &str) -> String {
    format!("syslog: {{ gear: {{ udp: '{at}', tcp: '{at}', {more} }} }}")
}

fn udp_to(to: SocketAddr) -> UdpSocket {
    let socket = UdpSocket::bind("127.0.0.1:0").expect("bind the socket");
    socket.connect(to).expect("connect the socket");
    socket
}

fn tcp_to(to: SocketAddr) -> TcpStream {
    TcpStream::connect(to).expect("connect to the listener")
}

/// Like rsyslog, this looks for a half-close before each write. Returns the number of messages that it has written.
fn flood_until_closed(mut stream: TcpStream) -> u64 {
    let messages = format!("<13>flood: {}\n", "x".repeat(1_000)).repeat(50);
    let mut written = 0;
    while recv(stream.as_raw_fd(), &mut [0], MsgFlags::MSG_DONTWAIT) != Ok(0) {
        stream.write_all(messages.as_bytes()).expect("the gateway should read until the sender closes");
        written += 50;
    }
    written
}

fn accepted(setup: &Setup) -> u64 {
    setup.metric("bulkhead_accepted_records_total", r#"source="syslog""#).unwrap_or(0.0) as u64
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn messages_arrive_over_udp_and_tcp_also_across_a_reload_and_a_stop() {
    let sink = sink().await;
    let address = free_address();
    let drop = "{ source_labels: [ __syslog_message_app_name ], regex: flood, action: drop }";
    let first = format!("time: receipt, relabel: [ {drop} ]");
    let mut setup = Setup { receive: listener(address, &first), ..Setup::default().loki("logs", sink.loki, "") };
    block_in_place(|| {
        let mut gateway = setup.start();
        let udp = udp_to(address);
        let mut tcp = tcp_to(address);
        assert_eq!(gateway.status()["addresses"]["syslog"], format!("udp://{address}, tcp://{address}"));
        udp.send(b"<34>Oct 11 22:14:15 sw1 su: failed").expect("send the datagram");
        tcp.write_all(b"25 <12>1 - sw2 a 7 - - b\nc d<15>1 - sw2 a - - - line\0not syslog\n").expect("send");
        eventually("four messages are accepted", TIMEOUT, || accepted(&setup) == 4);

        let rule = "{ source_labels: [ __syslog_message_severity ], target_label: level }";
        setup.receive = listener(address, &format!("labels: {{ job: switches }}, relabel: [ {rule} ]"));
        let flooding = std::thread::spawn(move || flood_until_closed(tcp));
        eventually("the flood has begun", TIMEOUT, || accepted(&setup) > 4);
        assert_eq!(reload(&setup).text(), "loaded; changed: receive.syslog.gear\n");
        let flooded = flooding.join().expect("the sender should end");
        let mut tcp = tcp_to(address);
        tcp.write_all(b"<10>sw3 a: new\n").expect("send");
        eventually("both connections are read to the end", TIMEOUT, || accepted(&setup) == 5 + flooded);

        // The gateway learns of the stop and of these messages at the same time.
        gateway.signal(Signal::SIGSTOP);
        udp.send(b"<10>sw3 a: last datagram").expect("send the datagram");
        tcp.write_all(b"<10>sw3 a: unfinished").expect("send");
        for signal in [Signal::SIGTERM, Signal::SIGCONT] {
            gateway.signal(signal);
        }
        assert!(gateway.wait_exit(TIMEOUT).success());
        let _gateway = setup.start();

        let expected = [
            json!([r#"{app="su", host="sw1", job="syslog"}"#, "failed", "critical", ""]),
            json!([r#"{app="a", host="sw2", job="syslog"}"#, "b\nc d", "warn", "7"]),
            json!([r#"{app="a", host="sw2", job="syslog"}"#, "line", "debug", ""]),
            json!([r#"{host="127.0.0.1", job="syslog"}"#, "not syslog", "", ""]),
        ];
        let after_reload = ["new", "last datagram", "unfinished"]
            .map(|line| json!([r#"{app="a", host="sw3", job="switches", level="critical"}"#, line, "critical", ""]));
        let expected: BTreeSet<String> = expected.iter().chain(&after_reload).map(ToString::to_string).collect();
        let mut found = BTreeSet::new();
        // A push that was in flight at the stop is repeated, so the records are compared as sets.
        eventually("every message arrives", TIMEOUT, || {
            for it in sink.recent() {
                let values = ["detected_level", "proc_id"].map(|name| metadata(&it, name));
                found.insert(json!([it["labels"], it["line"], values[0], values[1]]).to_string());
            }
            found.len() >= expected.len()
        });
        assert_eq!(found, expected);
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow"]
async fn with_a_full_wal_tcp_waits_and_every_datagram_is_stored_or_counted() {
    const DATAGRAMS: u64 = 1_000;
    let sink = sink().await;
    let address = free_address();
    sink.fault(Fault { status: Some(503), ..Fault::default() });
    let mut setup = Setup { receive: listener(address, ""), ..Setup::default().loki("logs", sink.loki, "") };
    setup.storage_max = "16MiB".into();
    let message = format!("<13>sw1 a: {}\n", "x".repeat(30_000));
    block_in_place(|| {
        let gateway = setup.start();
        let udp = udp_to(address);
        let mut tcp = tcp_to(address);
        // That the gateway has stopped reading shows only in a write that does not end.
        tcp.set_write_timeout(Some(Duration::from_millis(300))).expect("set the timeout");
        let mut written = 0;
        loop {
            match tcp.write(&message.as_bytes()[written % message.len()..]) {
                Ok(bytes) => written += bytes,
                Err(error) if error.kind() == ErrorKind::WouldBlock && gateway.ready() => {}
                Err(error) => break assert_eq!(error.kind(), ErrorKind::WouldBlock),
            }
            assert!(written < 64 << 20, "the gateway keeps reading although its WAL is full");
        }
        drop(tcp);
        for _ in 0..DATAGRAMS {
            udp.send(message.as_bytes()).expect("send the datagram");
        }
        let dropped = |rule: &str| setup.metric("bulkhead_dropped_records_total", rule).unwrap_or(-1.0);
        eventually("the kernel's drops are counted", TIMEOUT, || dropped("syslog_udp_overflow") > 0.0);

        sink.fault(Fault::default());
        let all = written.div_ceil(message.len()) as u64 + DATAGRAMS;
        eventually("every message is delivered or counted", TIMEOUT, || {
            gateway.destination("loki", "logs").sent + dropped("syslog_udp_overflow") as u64 == all
        });
        assert!(dropped("syslog_udp_overflow") <= DATAGRAMS as f64 && dropped("syslog_not_stored") == 0.0);
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn traces_are_joined_for_each_sender_and_only_a_listed_balancer_can_name_one() {
    let sink = sink().await;
    let listed = free_address();
    let other = free_address();
    let receive = format!(
        "syslog: {{ listed: {{ tcp: '{listed}', proxy_protocol_from: [ 127.0.0.0/8 ] }}, \
         other: {{ tcp: '{other}', proxy_protocol_from: [ 192.0.2.1 ] }} }}"
    );
    let more = "process: [ { name: join, signal: logs, where: { app: shop }, parse: { multiline: { wait: 1m } } } ]";
    let setup = Setup { receive, extra: more.into(), ..Setup::default().loki("logs", sink.loki, "") };
    block_in_place(|| {
        let mut gateway = setup.start();
        let version_1 = b"PROXY TCP4 192.0.2.7 192.0.2.1 50000 514\r\n";
        let version_2 =
            b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x14\xc0\0\x02\x08\xc0\0\x02\x01\xc3\x50\x02\x02\x04\0\x05empty";
        let sent: [(SocketAddr, &[u8], &str); 4] = [
            (listed, version_1, "<11>shop[7]: failed\n<11>shop[8]: other\n<11>shop[7]: \tat a\n"),
            (listed, version_2, "<11>shop[7]: \tat b\n"),
            (other, b"\x16\x03\x01\x00", "<11>tls: garbage\n"),
            (other, version_1, "<11>python: failed\nTraceback:\n  File\n"),
        ];
        for (address, header, messages) in sent {
            let mut stream = tcp_to(address);
            stream.write_all(&[header, messages.as_bytes()].concat()).expect("send");
            let _ = stream.shutdown(std::net::Shutdown::Write);
            // The gateway closes the connection when it has read everything.
            let _ = std::io::Read::read(&mut stream, &mut [0]);
        }
        // The records that are open at a stop are stored.
        gateway.signal(Signal::SIGTERM);
        assert!(gateway.wait_exit(TIMEOUT).success());
        let log = std::fs::read_to_string(setup.stderr_path()).expect("read the process log");
        assert!(log.contains("TLS on a plain port") && log.contains("ignoring a PROXY header"), "{log}");
        let _gateway = setup.start();
        let expected =
            ["192.0.2.7 failed\n\tat a", "192.0.2.7 other", "192.0.2.8 \tat b", "127.0.0.1 failed\nTraceback:\n  File"];
        let mut found = BTreeSet::new();
        eventually("every record arrives", TIMEOUT, || {
            for it in sink.recent() {
                let host = it["labels"].as_str().and_then(|labels| labels.split('"').nth(3)).unwrap_or_default();
                found.insert(format!("{host} {}", it["line"].as_str().unwrap_or_default()));
            }
            found.len() >= expected.len()
        });
        assert_eq!(found, expected.map(str::to_owned).into());
    });
}
