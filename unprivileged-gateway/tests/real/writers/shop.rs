//! Panics in a thread, and then in `main`. The standard library has no logger.

use std::io::Write;
use std::time::UNIX_EPOCH;
use std::{fs, io, thread};

fn announce(event: &str) -> io::Result<()> {
    let now = UNIX_EPOCH.elapsed().map_err(io::Error::other)?.as_millis();
    writeln!(fs::File::options().append(true).open("events")?, "{now} {} {event}", fs::metadata("log")?.len())
}

fn main() -> io::Result<()> {
    announce("none")?;
    println!("the shop is open");
    announce("crash")?;
    let _ = thread::spawn(|| "twelve".parse::<u32>().expect("cannot charge order 18")).join();
    announce("none")?;
    println!("order 19 was placed");
    announce("crash")?;
    assert_eq!(std::env::args().count(), 12, "cannot charge order 20");
    Ok(())
}
