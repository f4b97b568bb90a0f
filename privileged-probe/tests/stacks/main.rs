//! Tests stack sampling on the real kernel, and parsers in real processes.
//!
//! This test has its own `main`, so that it can start like the probe. It forks the sandboxes before any thread exists,
//! loads the profilers, and drops every capability except SYS_PTRACE before it starts the sampled programs. Without
//! BPF, PERFMON or root, the kernel tests print SKIP. The parser tests always run.

mod kernel;
mod parsers;
mod programs;

use probe::parser_sandbox::ParserSandbox;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::ExitCode;

/// The tests share one observation, so nextest runs them under this name. It is listed as ignored too, and thus slow.
const ALL: &str = "stacks_and_parsers";

pub(crate) type Test<'a> = (&'static str, Box<dyn FnOnce() + 'a>);

fn main() -> ExitCode {
    let args: Vec<String> = std::env::args().skip(1).collect();
    if args.iter().any(|a| a == programs::BUSY) {
        programs::busy()
    }
    if args.iter().any(|a| a == "--list") {
        println!("{ALL}: test");
        return ExitCode::SUCCESS;
    }
    let filter: Vec<&String> = args.iter().filter(|a| !a.starts_with('-') && *a != ALL).collect();
    let sandbox = std::sync::Arc::new(ParserSandbox::start().expect("start the sandbox"));
    let killed = ParserSandbox::start().expect("start the second sandbox");
    let seen = kernel::observe(&sandbox, filter.is_empty() || filter.iter().any(|f| "kernel".contains(f.as_str())));
    let mut tests = parsers::tests(&sandbox, killed);
    match &seen {
        Ok(seen) => tests.extend(kernel::tests(seen)),
        Err((missing, fix)) => testkit::skip("stacks on this kernel", &format!("{missing}: {fix}")),
    }
    tests.retain(|(name, _)| filter.is_empty() || filter.iter().any(|f| name.contains(f.as_str())));
    run(tests)
}

fn run(tests: Vec<Test<'_>>) -> ExitCode {
    println!("\nrunning {} tests", tests.len());
    let mut passed = 0u32;
    let mut failed = 0u32;
    for (name, test) in tests {
        let ok = catch_unwind(AssertUnwindSafe(test)).is_ok();
        println!("test {name} ... {}", if ok { "ok" } else { "FAILED" });
        passed += u32::from(ok);
        failed += u32::from(!ok);
    }
    let word = if failed == 0 { "ok" } else { "FAILED" };
    println!("\ntest result: {word}. {passed} passed; {failed} failed; 0 ignored; 0 measured; 0 filtered out\n");
    ExitCode::from(u8::from(failed > 0))
}
