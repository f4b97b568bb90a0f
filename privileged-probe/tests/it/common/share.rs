//! A FUSE file system with one file, `app.log`, that stops responding on request, as a network share does.

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;

const ROOT_NODE: u64 = 1;
const FILE_NODE: u64 = 2;
const HEADER_BYTES: usize = 40;

#[derive(Default)]
struct ShareState {
    text: String,
    is_hung: bool,
    /// Whether a request has arrived since the share stopped responding.
    has_request: bool,
    is_stopped: bool,
}

pub(crate) struct Share {
    path: PathBuf,
    state: Arc<Mutex<ShareState>>,
}

impl Share {
    /// Mounts the share on a new directory. Prints SKIP for `test` and returns `None` if that is not possible.
    pub(crate) fn mount(test: &str, path: &Path, text: &str) -> Option<Share> {
        std::fs::create_dir(path).expect("create the directory");
        let mounted = File::options().read(true).write(true).open("/dev/fuse").and_then(|device| {
            let mut mount = Command::new("mount");
            mount.args(["-i", "-t", "fuse", "-o", "fd=0,rootmode=40000,user_id=0,group_id=0,allow_other", "share"]);
            Ok(mount.arg(path).stdin(device.try_clone()?).output()?.status.success().then_some(device))
        });
        let Ok(Some(device)) = mounted else {
            testkit::skip(test, "cannot mount a FUSE file system; run the tests as root with /dev/fuse");
            return None;
        };
        let state = Arc::new(Mutex::new(ShareState { text: text.to_owned(), ..ShareState::default() }));
        let theirs = state.clone();
        std::thread::spawn(move || serve(&device, &theirs));
        let share = Share { path: path.to_owned(), state };
        // The first close tells the kernel that later ones need no request, as on NFS.
        assert_eq!(std::fs::read_to_string(path.join("app.log")).expect("read the file"), text);
        Some(share)
    }

    pub(crate) fn append(&self, text: &str) {
        self.state.lock().unwrap().text.push_str(text);
    }

    pub(crate) fn stop_responding(&self) {
        self.state.lock().unwrap().is_hung = true;
    }

    /// Stops responding, and waits until a caller is blocked.
    pub(crate) fn hang(&self) {
        self.stop_responding();
        testkit::eventually("a call blocks", Duration::from_secs(30), || self.state.lock().unwrap().has_request);
    }

    pub(crate) fn recover(&self) {
        let mut state = self.state.lock().unwrap();
        state.is_hung = false;
        state.has_request = false;
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        // The server then closes the device, which fails all calls that still wait.
        self.state.lock().unwrap().is_stopped = true;
        let _ = Command::new("umount").args(["--lazy", "--no-canonicalize"]).arg(&self.path).status();
    }
}

fn serve(mut device: &File, state: &Mutex<ShareState>) {
    let mut buffer = vec![0; 1 << 20];
    loop {
        let is_readable = poll(&mut [PollFd::new(device.as_fd(), PollFlags::POLLIN)], PollTimeout::from(50u8)) == Ok(1);
        let mut state = state.lock().unwrap();
        if state.is_stopped {
            return;
        }
        if state.is_hung || !is_readable {
            state.has_request = is_readable;
            drop(state);
            // The request that is left unread keeps the device readable, so this loop would spin.
            std::thread::sleep(Duration::from_millis(10));
            continue;
        }
        let Ok(len) = device.read(&mut buffer) else { return };
        let Some(result) = answer(&buffer[..len], state.text.as_bytes()) else { continue };
        let (error, body) = result.map_or_else(|errno| (-(errno as i32), Vec::new()), |body| (0, body));
        let len = 16 + body.len() as u32;
        // The write fails if the caller has given up.
        let _ = device.write(&[&len.to_ne_bytes()[..], &error.to_ne_bytes(), &buffer[8..16], &body].concat());
    }
}

fn longs(numbers: &[u64]) -> Vec<u8> {
    numbers.iter().flat_map(|number| number.to_ne_bytes()).collect()
}

fn words(numbers: &[u32]) -> Vec<u8> {
    numbers.iter().flat_map(|number| number.to_ne_bytes()).collect()
}

/// Returns the reply to a request, or `None` if it needs none. The layouts are those of `linux/fuse.h`.
fn answer(request: &[u8], text: &[u8]) -> Option<Result<Vec<u8>, Errno>> {
    const INIT: u32 = 26;
    const LOOKUP: u32 = 1;
    const GETATTR: u32 = 3;
    const OPEN: u32 = 14;
    const READ: u32 = 15;
    const RELEASE: u32 = 18;
    const OPENDIR: u32 = 27;
    const READDIR: u32 = 28;
    const RELEASEDIR: u32 = 29;
    const FORGET: u32 = 2;
    const BATCH_FORGET: u32 = 42;
    const DIRECT_IO: u32 = 1;
    let word = |at: usize| u32::from_ne_bytes(*request[at..].first_chunk().expect("the request is complete"));
    let long = |at: usize| u64::from_ne_bytes(*request[at..].first_chunk().expect("the request is complete"));
    let attributes = |node: u64| {
        let mode = if node == ROOT_NODE { 0o40_755 } else { 0o100_644 };
        [longs(&[node, text.len() as u64, 0, 0, 0, 0]), words(&[0, 0, 0, mode, 1, 0, 0, 0, 0, 0])].concat()
    };
    Some(Ok(match word(4) {
        INIT => words(&[7, 31, 0, 0, 0, 4096]),
        LOOKUP if &request[HEADER_BYTES..] != b"app.log\0" => return Some(Err(Errno::ENOENT)),
        LOOKUP => [longs(&[FILE_NODE, 0, 0, 0, 0]), attributes(FILE_NODE)].concat(),
        GETATTR => [longs(&[0, 0]), attributes(long(16))].concat(),
        OPEN => words(&[0, 0, DIRECT_IO, 0]),
        OPENDIR => longs(&[0, 0]),
        READ => {
            let offset = long(HEADER_BYTES + 8) as usize;
            let len = word(HEADER_BYTES + 16) as usize;
            text.iter().skip(offset).take(len).copied().collect()
        }
        READDIR if long(HEADER_BYTES + 8) == 0 => {
            [longs(&[FILE_NODE, 1]), words(&[7, 8]), b"app.log\0".into()].concat()
        }
        READDIR | RELEASE | RELEASEDIR => Vec::new(),
        FORGET | BATCH_FORGET => return None,
        _ => return Some(Err(Errno::ENOSYS)),
    }))
}
