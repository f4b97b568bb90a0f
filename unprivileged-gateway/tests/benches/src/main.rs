#![forbid(unsafe_code)]
//! The baseline of the benchmarks. It receives OTLP over gRPC, checksums it, syncs many requests with one `fdatasync`,
//! responds, and pushes to Loki.
//!
//! It has no configuration, limits, metrics or recovery. It uses the product's own codec (crate `model`), so the
//! comparison is about everything around the transform.

mod log;
mod push;
mod server;

use std::collections::HashMap;
use std::process::ExitCode;

const USAGE: &str = "floor-twin --grpc ADDR --sink ADDR --data DIR";

fn main() -> ExitCode {
    match start() {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            eprintln!("floor-twin: {why}\n{USAGE}");
            ExitCode::FAILURE
        }
    }
}

fn start() -> Result<(), String> {
    let mut flags = HashMap::new();
    let mut args = std::env::args().skip(1);
    while let Some(name) = args.next() {
        flags.insert(name, args.next().ok_or("the last flag has no value")?);
    }
    let get = |name: &str| flags.get(name).ok_or(format!("{name} is missing"));
    let address = |name: &str| get(name)?.parse().map_err(|e| format!("{name}: {e}"));
    let grpc = address("--grpc")?;
    let sink = address("--sink")?;
    let (writer, reader) = log::create(get("--data")?.as_ref()).map_err(|e| format!("--data: {e}"))?;
    let push_thread = std::thread::Builder::new().name("push".into()).spawn(move || push::run(reader, sink));
    push_thread.map_err(|e| e.to_string())?;
    server::run(grpc, writer).map_err(|e| e.to_string())
}
