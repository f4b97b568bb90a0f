//! Compiles the BPF programs in `ebpf/programs` with clang. The probe embeds the objects.
//!
//! The build requires clang and libbpf's headers. If `llvm-strip` is installed, it removes the debug information and
//! keeps the BTF, which the loader needs. Only `make lint` checks for warnings, so that those of a newer clang cannot
//! fail the build.
//!
//! With `BULKHEAD_WITHOUT_BPF=1` the objects are empty, and the probe cannot sample stacks. `make test` sets it for a
//! user who can neither install clang nor load a BPF program.

use std::path::{Path, PathBuf};
use std::process::Command;

const PROGRAMS: [&str; 1] = ["cpu"];

fn main() {
    let root = PathBuf::from(env("CARGO_MANIFEST_DIR")).join("../ebpf/programs");
    let out = PathBuf::from(env("OUT_DIR"));
    println!("cargo:rerun-if-changed={}", root.display());
    println!("cargo:rerun-if-env-changed=CLANG");
    println!("cargo:rerun-if-env-changed=BULKHEAD_WITHOUT_BPF");
    for name in PROGRAMS {
        let object = out.join(format!("{name}.bpf.o"));
        if std::env::var("BULKHEAD_WITHOUT_BPF").is_ok_and(|value| value == "1") {
            std::fs::write(&object, []).unwrap_or_else(|e| fail(&format!("cannot write {}: {e}", object.display())));
            continue;
        }

        compile(&root.join(format!("{name}.bpf.c")), &object);
        // Stripping is optional: it only makes the object smaller.
        let strip = std::env::var("LLVM_STRIP").unwrap_or_else(|_| "llvm-strip".into());
        let _ = Command::new(strip).arg("-g").arg(&object).status();
    }
}

fn env(name: &str) -> String {
    std::env::var(name).unwrap_or_else(|_| fail(&format!("cargo did not set {name}")))
}

fn compile(source: &Path, object: &Path) {
    let clang = std::env::var("CLANG").unwrap_or_else(|_| "clang".into());
    let dir = source.parent().unwrap_or(Path::new("."));
    let file = source.file_name().unwrap_or_default();
    // The probe still reads log files on other architectures, and never loads the program there.
    let architecture = if env("CARGO_CFG_TARGET_ARCH") == "aarch64" { "aarch64" } else { "x86_64" };
    // BTF records the source path as it was passed to clang. A bare file name keeps the build reproducible.
    let run = Command::new(&clang)
        .current_dir(dir)
        .args(["-target", "bpf", "-mcpu=v3", "-g", "-fdebug-compilation-dir=.", "-O2", "-c"])
        .arg(format!("-DARCH_{architecture}"))
        .arg(file)
        .arg("-o")
        .arg(object)
        .output();
    match run {
        Err(e) => fail(&format!(
            "cannot run {clang} to compile the BPF programs: {e}; on Debian, run `apt-get install clang libbpf-dev`"
        )),
        Ok(output) if output.status.success() => {}
        Ok(output) => {
            let stderr = String::from_utf8_lossy(&output.stderr);
            let fix = if stderr.contains("bpf/bpf_helpers.h") || stderr.contains("bpf/bpf_core_read.h") {
                "libbpf's headers are missing; on Debian, run `apt-get install libbpf-dev`"
            } else {
                "clang 14 or later with the bpf target is required; on Debian, run `apt-get install clang libbpf-dev`"
            };
            fail(&format!("failed to compile {}: {fix}\n{stderr}", source.display()))
        }
    }
}

fn fail(why: &str) -> ! {
    eprintln!("error: {why}");
    std::process::exit(1)
}
