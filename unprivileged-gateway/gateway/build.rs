//! Makes the linker replace some functions of librdkafka, and place those that a running gateway uses together.
//!
//! A page fault in an executable maps at least the surrounding 64 KiB. The used functions are a fifth of the code, but
//! in the compiler's order they cause most of it to be mapped. The copies of a generic function differ only in their
//! hashes, which change between builds, so its unused copies are placed with the used ones.
//!
//! Each line of `used-functions.txt` is the beginning of some symbols, and the functions are placed in the order of the
//! lines. A function that is renamed or not listed stays in `.text`, which costs only memory. Limitation: a linker that
//! rejects the script, as gold does, places all functions as usual.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fs};

const LIST: &str = "used-functions.txt";
/// `src/kafka_batches.rs` has their replacements, and the reason.
const REPLACED: [&str; 4] =
    ["rd_gz_decompress", "rd_kafka_lz4_decompress", "rd_kafka_zstd_decompress", "rd_kafka_buf_new_shadow"];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={LIST}");
    if env::var_os("CARGO_FEATURE_KAFKA").is_some() {
        for function in REPLACED {
            println!("cargo::rustc-link-arg-bins=-Wl,--wrap={function}");
        }
    }

    // Matching the names takes about a minute, which the profiles for tests are spared. A profile-guided build has an
    // order of its own.
    if env::var("PROFILE")? != "release" || env::var("CARGO_ENCODED_RUSTFLAGS")?.contains("-Cprofile-") {
        return Ok(());
    }

    let out_dir = PathBuf::from(env::var("OUT_DIR")?);
    let script = out_dir.join("used-functions.ld");
    fs::write(&script, linker_script(&fs::read_to_string(LIST)?))?;

    let argument = format!("-T{}", script.display());
    if linker_accepts(&argument, &out_dir)? {
        println!("cargo::rustc-link-arg-bins={argument}");
    } else {
        println!("cargo::warning=the linker does not accept {argument}, so the gateway will map more of its code");
    }
    Ok(())
}

/// Each function is in a section of its own, which has its symbol in its name.
///
/// Each pattern needs a statement of its own. GNU ld, which Nix and arm64 use, tries a statement once for each of its
/// patterns that begins like the section's name, and thousands of patterns begin alike.
fn linker_script(list: &str) -> String {
    let mut script = String::from("SECTIONS {\n.text.used : {\n");
    for prefix in list.lines() {
        if !prefix.is_empty() && !prefix.starts_with('#') {
            script += &format!("*(.text.{prefix}*)\n");
        }
    }
    // These are the functions with `#[cold]`. Many of them run now and then, such as those that grow a collection.
    script + "*(.text.unlikely.*)\n}\n} INSERT BEFORE .text;\n"
}

/// Links an empty program with the compiler, the linker and the flags of this build.
fn linker_accepts(argument: &str, out_dir: &Path) -> Result<bool, Box<dyn Error>> {
    let source = out_dir.join("empty.rs");
    fs::write(&source, "fn main() {}")?;

    let mut rustc = Command::new(env::var("RUSTC")?);
    rustc.arg(source).arg("--out-dir").arg(out_dir).args(["--target", &env::var("TARGET")?]);
    rustc.args(env::var("CARGO_ENCODED_RUSTFLAGS")?.split_terminator('\x1f'));
    if let Ok(linker) = env::var("RUSTC_LINKER") {
        rustc.arg(format!("-Clinker={linker}"));
    }
    Ok(rustc.arg(format!("-Clink-arg={argument}")).stdout(Stdio::null()).status()?.success())
}
