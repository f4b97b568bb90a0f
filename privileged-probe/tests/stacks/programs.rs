//! The programs whose stacks are sampled.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use testkit::{Process, skip};

/// The argument that turns this test binary into a busy program, so that the project's own code is sampled too.
pub(crate) const BUSY: &str = "--busy";

/// A program with twenty nested calls, the last with a frame of half a megabyte. It stops after the number of rounds in
/// its first argument, and then executes its second argument.
const DEEP: &str = r"
#include <stdint.h>
#include <stdlib.h>
#include <unistd.h>
volatile uint64_t sink;
static __attribute__((noinline)) void leaf(uint64_t n) { for (uint64_t i = 0; i < n; i++) sink += i * i; }
__attribute__((noinline)) void f20(uint64_t n) { volatile char big[536632]; big[n & 7] = 1; leaf(n); sink += big[0]; }
#define F(a, b) __attribute__((noinline)) void f##a(uint64_t n) { f##b(n); sink++; }
F(19,20) F(18,19) F(17,18) F(16,17) F(15,16) F(14,15) F(13,14) F(12,13) F(11,12) F(10,11)
F(9,10) F(8,9) F(7,8) F(6,7) F(5,6) F(4,5) F(3,4) F(2,3) F(1,2)
int main(int argc, char **argv) {
    uint64_t rounds = argc > 1 ? strtoull(argv[1], 0, 10) : UINT64_MAX;
    for (uint64_t i = 0; i < rounds; i++) f1(100000);
    if (argc > 2) execl(argv[2], argv[2], (char *)0);
    return 0;
}
";

/// A program that spends its time in system calls.
const CALLS: &str = r#"
#include <fcntl.h>
#include <unistd.h>
static __attribute__((noinline)) void one(int fd) { char c; if (pread(fd, &c, 1, 0) < 0) _exit(1); }
int main(void) { int fd = open("/proc/self/exe", O_RDONLY); for (;;) one(fd); }
"#;

/// A running program, with the process name that its samples carry.
pub(crate) struct Running {
    pub(crate) comm: &'static str,
    process: Process,
}

impl Running {
    pub(crate) fn pid(&self) -> u32 {
        self.process.child.id()
    }
}

/// The default compiler flags, which leave no frame pointers for the unwinder.
const NO_FRAME_POINTERS: [&str; 2] = ["-O2", "-fomit-frame-pointer"];
/// Compiler flags that produce different code at the same addresses.
const UNOPTIMISED: [&str; 2] = ["-O0", "-fno-omit-frame-pointer"];

/// Returns `None` if gcc is missing.
fn build(dir: &Path, name: &str, source: &str, flags: [&str; 2]) -> Option<PathBuf> {
    let input = dir.join(format!("{name}.c"));
    let output = dir.join(name);
    std::fs::write(&input, source).expect("write the file");

    let status = Command::new("gcc").args(flags).arg("-o").arg(&output).arg(&input).status().ok()?;
    assert!(status.success(), "{name}.c does not compile");
    Some(output)
}

/// A program that is not started yet.
pub(crate) struct Waiting {
    comm: &'static str,
    command: Command,
}

impl Waiting {
    /// Starts the program. If it is not installed, prints SKIP and returns `None`.
    pub(crate) fn start(mut self) -> Option<Running> {
        let quiet = self.command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        match Process::spawn(quiet) {
            Ok(process) => Some(Running { comm: self.comm, process }),
            Err(e) => {
                skip(&format!("stacks of {}", self.comm), &format!("{e}; install {}", self.comm));
                None
            }
        }
    }
}

/// Returns all programs, beginning with the one that has the most unwind rows.
pub(crate) fn all(dir: &Path) -> Vec<Waiting> {
    let mut out = Vec::new();
    let mut add = |comm: &'static str, program: &Path, args: &[&str]| {
        let mut command = Command::new(program);
        command.args(args);
        out.push(Waiting { comm, command });
    };
    // Without a title, Node.js gives its main thread another name.
    let node = "process.title = 'node'; function f(n){return n<2?n:f(n-1)+f(n-2)} for(;;) f(24)";
    add("node", Path::new("node"), &["-e", node]);
    let own = dir.join("bhown");
    std::fs::copy("/proc/self/exe", &own).expect("copy the test binary");
    add("bhown", &own, &[BUSY]);
    let python = "def f(n):\n    return n if n < 2 else f(n - 1) + f(n - 2)\nwhile True:\n    f(22)\n";
    add("python3", Path::new("/usr/bin/python3"), &["-c", python]);
    // The name of a process is the last element of the path it was started by.
    let ciphers = dir.join("bhsha");
    std::os::unix::fs::symlink("/usr/bin/python3", &ciphers).expect("create the symlink");
    let hash = "import hashlib\nd = b'x' * (1 << 20)\nwhile True:\n    hashlib.sha512(d).digest()\n";
    add("bhsha", &ciphers, &["-c", hash]);
    let built = ["bhdeep", "bhshort", "bhexec"].map(|name| build(dir, name, DEEP, NO_FRAME_POINTERS));
    match (built, build(dir, "bhcalls", CALLS, NO_FRAME_POINTERS), build(dir, "bhbefore", DEEP, UNOPTIMISED)) {
        ([Some(deep), Some(short), Some(exec)], Some(calls), Some(before)) => {
            add("bhdeep", &deep, &[]);
            add("bhcalls", &calls, &[]);
            // This process is first sampled as another program, with the same PID and, without ASLR, the same
            // addresses.
            let before = before.to_string_lossy();
            let exec = exec.to_string_lossy();
            add("bhexec", Path::new("setarch"), &["x86_64", "-R", &before, "5000", &exec]);
            // This program exits in the middle of a window.
            add("bhshort", &short, &["20000"]);
        }
        _ => skip("stacks of C programs", "gcc is missing; apt-get install gcc"),
    }
    out
}

/// Encodes and decodes stack tables forever, as a workload typical of the probe.
pub(crate) fn busy() -> ! {
    let mut table = ipc::stacks::Table::default();
    for n in 0..64u64 {
        table.strings.push(format!("function {n}"));
        let function = n as u32;
        let kind = ipc::stacks::LocationKind::User;
        table.locations.push(ipc::stacks::Location { address: n, mapping: 0, function, file: 0, line: 0, kind });
    }
    loop {
        let bytes = std::hint::black_box(&table).encode();
        assert!(ipc::stacks::Table::decode(std::hint::black_box(&bytes)).is_ok());
    }
}
