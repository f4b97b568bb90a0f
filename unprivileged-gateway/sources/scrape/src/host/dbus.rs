//! A client of the system's D-Bus that can call methods whose arguments are strings.
//!
//! The libraries for D-Bus are large or need libdbus, and this is all that the collector `systemd` needs of it.
//!
//! Limits: a connection lasts for at most [`TIMEOUT`], and a message may have [`MESSAGE_BYTES_MAX`] bytes.

use nix::sys::socket::{self, AddressFamily, SockFlag, SockType, UnixAddr};
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(5);
const MESSAGE_BYTES_MAX: usize = 16 << 20;
/// The number of calls that are sent at once. By default, the bus lets a client wait for 128 replies.
const CALLS_AT_ONCE: usize = 64;
const FIXED_HEADER_BYTES: usize = 16;

/// The types of messages.
const METHOD_CALL: u8 = 1;
const METHOD_RETURN: u8 = 2;
const ERROR: u8 = 3;

/// The codes of a header's fields.
const PATH: u8 = 1;
const INTERFACE: u8 = 2;
const MEMBER: u8 = 3;
const REPLY_SERIAL: u8 = 5;
const DESTINATION: u8 = 6;
const SIGNATURE: u8 = 8;

pub(super) struct Call<'a> {
    pub(super) destination: &'a str,
    pub(super) path: &'a str,
    pub(super) interface: &'a str,
    pub(super) member: &'a str,
    pub(super) arguments: Vec<&'a str>,
}

/// The body of a reply, or the message of the error that the callee has returned.
pub(super) type Reply = Result<Body, String>;

/// A connection on which every call ends at one deadline.
struct Socket {
    stream: UnixStream,
    deadline: Instant,
}

impl Socket {
    fn connect(path: &Path) -> io::Result<Socket> {
        let fd = socket::socket(AddressFamily::Unix, SockType::Stream, SockFlag::SOCK_CLOEXEC, None)?;
        let mut socket = Socket { stream: fd.into(), deadline: Instant::now() + TIMEOUT };
        // The timeout for writes also limits the wait for a bus that accepts no connection.
        socket.until_deadline(|stream| Ok(socket::connect(stream.as_raw_fd(), &UnixAddr::new(path)?)?))?;
        Ok(socket)
    }

    fn until_deadline<T>(&mut self, call: impl FnOnce(&mut UnixStream) -> io::Result<T>) -> io::Result<T> {
        let timed_out = || io::Error::new(ErrorKind::TimedOut, format!("no reply within {} s", TIMEOUT.as_secs()));
        let left = self.deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Err(timed_out());
        }
        self.stream.set_read_timeout(Some(left))?;
        self.stream.set_write_timeout(Some(left))?;
        call(&mut self.stream).map_err(|error| if error.kind() == ErrorKind::WouldBlock { timed_out() } else { error })
    }
}

impl Read for Socket {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.until_deadline(|stream| stream.read(into))
    }
}

impl Write for Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.until_deadline(|stream| stream.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

pub(super) struct Bus {
    socket: BufReader<Socket>,
    last_serial: u32,
}

impl Bus {
    pub(super) fn connect(path: &Path) -> io::Result<Bus> {
        let mut bus = Bus { socket: BufReader::new(Socket::connect(path)?), last_serial: 0 };

        // No user is named, because its number may differ in a user namespace. The bus asks the kernel.
        bus.socket.get_mut().write_all(b"\0AUTH EXTERNAL\r\nDATA\r\n")?;
        for expected in ["DATA", "OK "] {
            let mut line = String::new();
            (&mut bus.socket).take(512).read_line(&mut line)?;
            if !line.starts_with(expected) {
                return Err(io::Error::new(ErrorKind::PermissionDenied, "the bus does not accept the gateway's user"));
            }
        }
        bus.socket.get_mut().write_all(b"BEGIN\r\n")?;

        let (name, path) = ("org.freedesktop.DBus", "/org/freedesktop/DBus");
        bus.call(Call { destination: name, path, interface: name, member: "Hello", arguments: Vec::new() })?;
        Ok(bus)
    }

    pub(super) fn call(&mut self, call: Call<'_>) -> io::Result<Body> {
        self.call_all(&[call])?.remove(0).map_err(io::Error::other)
    }

    /// Returns a reply for each call, in their order.
    pub(super) fn call_all(&mut self, calls: &[Call<'_>]) -> io::Result<Vec<Reply>> {
        let mut all = Vec::with_capacity(calls.len());
        for calls in calls.chunks(CALLS_AT_ONCE) {
            let first_serial = self.last_serial + 1;
            let mut messages = Vec::new();
            for call in calls {
                self.last_serial += 1;
                messages.append(&mut encode(call, self.last_serial));
            }
            self.socket.get_mut().write_all(&messages)?;

            let mut replies: Vec<Option<Reply>> = calls.iter().map(|_| None).collect();
            while replies.iter().any(Option::is_none) {
                if let Some((serial, reply)) = decode(self.receive()?)?
                    && let Some(slot) = replies.get_mut(serial.wrapping_sub(first_serial) as usize)
                {
                    *slot = Some(reply);
                }
            }
            all.extend(replies.into_iter().flatten());
        }
        Ok(all)
    }

    fn receive(&mut self) -> io::Result<Body> {
        let mut message = Body { bytes: vec![0; FIXED_HEADER_BYTES], at: 0, is_big_endian: false };
        self.socket.read_exact(&mut message.bytes)?;
        message.is_big_endian = message.bytes[0] == b'B';
        message.at = 4;
        let [body_bytes, _serial, fields_bytes] = [message.u32()?, message.u32()?, message.u32()?];
        let len = (FIXED_HEADER_BYTES + fields_bytes as usize).next_multiple_of(8) + body_bytes as usize;
        if len > MESSAGE_BYTES_MAX {
            return Err(io::Error::new(ErrorKind::InvalidData, format!("a message has {len} bytes")));
        }
        message.bytes.resize(len, 0);
        self.socket.read_exact(&mut message.bytes[FIXED_HEADER_BYTES..])?;
        Ok(message)
    }
}

fn encode(call: &Call<'_>, serial: u32) -> Vec<u8> {
    let mut out = vec![b'l', METHOD_CALL, 0, 1];
    // The lengths of the body and of the fields are filled in below.
    out.extend([0, serial, 0].map(u32::to_le_bytes).as_flattened());
    let fields = [
        (PATH, b'o', call.path),
        (INTERFACE, b's', call.interface),
        (MEMBER, b's', call.member),
        (DESTINATION, b's', call.destination),
    ];
    for (code, kind, text) in fields {
        pad(&mut out, 8);
        out.extend([code, 1, kind, 0]);
        put_string(&mut out, text);
    }
    pad(&mut out, 8);
    out.extend([SIGNATURE, 1, b'g', 0, call.arguments.len() as u8]);
    out.extend(call.arguments.iter().map(|_| b's').chain([0]));
    let fields_bytes = (out.len() - FIXED_HEADER_BYTES) as u32;

    pad(&mut out, 8);
    let body_start = out.len();
    for argument in &call.arguments {
        put_string(&mut out, argument);
    }
    let body_bytes = (out.len() - body_start) as u32;
    out[4..8].copy_from_slice(&body_bytes.to_le_bytes());
    out[12..16].copy_from_slice(&fields_bytes.to_le_bytes());
    out
}

fn pad(out: &mut Vec<u8>, alignment: usize) {
    out.resize(out.len().next_multiple_of(alignment), 0);
}

fn put_string(out: &mut Vec<u8>, text: &str) {
    pad(out, 4);
    out.extend((text.len() as u32).to_le_bytes());
    out.extend(text.bytes().chain([0]));
}

/// Returns a reply with the serial number of its call, or `None` for another message, such as a signal.
fn decode(mut message: Body) -> io::Result<Option<(u32, Reply)>> {
    let kind = message.bytes[1];
    if kind != METHOD_RETURN && kind != ERROR {
        return Ok(None);
    }
    message.at = 12;
    let fields_end = message.array_of_structures()?;
    let mut serial = 0;
    while message.next_structure(fields_end) {
        let [code] = message.take()?;
        if let (REPLY_SERIAL, Value::Number(number)) = (code, message.variant()?) {
            serial = number as u32;
        }
    }
    message.align(8);
    if kind == ERROR {
        return Ok(Some((serial, Err(message.string().unwrap_or_else(|_| "an error without a message".to_owned())))));
    }
    Ok(Some((serial, Ok(message))))
}

/// The content of a variant.
#[derive(Debug, PartialEq)]
pub(super) enum Value {
    Text(String),
    Number(u64),
}

/// A message, and the position of its next value.
pub(super) struct Body {
    bytes: Vec<u8>,
    at: usize,
    is_big_endian: bool,
}

impl Body {
    pub(super) fn u32(&mut self) -> io::Result<u32> {
        let bytes = self.take()?;
        Ok(if self.is_big_endian { u32::from_be_bytes(bytes) } else { u32::from_le_bytes(bytes) })
    }

    /// Reads a string or the path of an object.
    pub(super) fn string(&mut self) -> io::Result<String> {
        let len = self.u32()?;
        self.text(len as usize)
    }

    pub(super) fn variant(&mut self) -> io::Result<Value> {
        match self.signature()?.as_str() {
            "s" | "o" => self.string().map(Value::Text),
            "g" => self.signature().map(Value::Text),
            "u" => self.u32().map(|number| Value::Number(number.into())),
            "t" => {
                let bytes = self.take()?;
                Ok(Value::Number(if self.is_big_endian {
                    u64::from_be_bytes(bytes)
                } else {
                    u64::from_le_bytes(bytes)
                }))
            }
            _ => Err(io::Error::new(ErrorKind::InvalidData, "a value has an unexpected type")),
        }
    }

    /// Enters an array of structures, and returns its end for [`Body::next_structure`].
    pub(super) fn array_of_structures(&mut self) -> io::Result<usize> {
        let len = self.u32()?;
        self.align(8);
        Ok(self.at + len as usize)
    }

    /// Moves to the next structure of an array, if it has one.
    pub(super) fn next_structure(&mut self, array_end: usize) -> bool {
        let has_next = self.at < array_end;
        if has_next {
            self.align(8);
        }
        has_next
    }

    fn signature(&mut self) -> io::Result<String> {
        let [len] = self.take()?;
        self.text(len.into())
    }

    /// Reads text, and the NUL after it.
    fn text(&mut self, len: usize) -> io::Result<String> {
        let bytes = self.bytes.get(self.at..self.at + len).ok_or_else(truncated)?;
        self.at += len + 1;
        Ok(String::from_utf8_lossy(bytes).into_owned())
    }

    /// Reads the bytes of a number, which is aligned to its size.
    fn take<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        self.align(N);
        let bytes = self.bytes.get(self.at..).and_then(<[u8]>::first_chunk).ok_or_else(truncated)?;
        self.at += N;
        Ok(*bytes)
    }

    fn align(&mut self, alignment: usize) {
        self.at = self.at.next_multiple_of(alignment);
    }
}

fn truncated() -> io::Error {
    io::Error::new(ErrorKind::InvalidData, "a message is truncated")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_bytes_cause_a_panic_or_an_endless_loop() {
        let call = Call { destination: "a.b", path: "/a", interface: "a.b", member: "Get", arguments: vec!["x", "yz"] };
        let mut valid = encode(&call, 7);
        valid[1] = METHOD_RETURN;
        let decoded = |bytes| decode(Body { bytes, at: 0, is_big_endian: false });
        let Ok(Some((_, Ok(mut body)))) = decoded(valid.clone()) else { panic!("the message should be valid") };
        assert_eq!([body.string().unwrap(), body.string().unwrap()], ["x", "yz"]);

        let mut rng = fastrand::Rng::with_seed(3);
        for _ in 0..5_000 {
            let mut bytes = valid[..rng.usize(FIXED_HEADER_BYTES..=valid.len())].to_vec();
            let at = rng.usize(..bytes.len());
            bytes[at] = rng.u8(..);
            if let Ok(Some((_, Ok(mut body)))) = decoded(bytes) {
                let _ = body.variant();
            }
        }
    }
}
