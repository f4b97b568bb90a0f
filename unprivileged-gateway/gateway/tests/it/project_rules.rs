//! Rules of the project that the compiler does not check.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The layers in ARCHITECTURE.md, from top to bottom.
const LAYERS: [&[&str]; 12] = [
    &["gateway"],
    &["gateway-library"],
    &["admin"],
    &["receive", "scrape", "deliver", "archive", "view", "peers"],
    &["store", "render", "discovery", "kafka"],
    &["net", "component", "convert"],
    &["config", "telemetry", "pods", "frames"],
    &["process", "bloom"],
    &["expression", "sampling"],
    &["logs", "metrics", "pprof"],
    &["model", "wal", "cluster", "retry", "api"],
    &["ipc", "ebpf-abi"],
];
/// This layer and those below it have no runtime, network or clock.
const FIRST_PURE_LAYER: usize = 7;
/// The layers of the directories in ARCHITECTURE.md, from top to bottom.
const DIRECTORY_LAYERS: [&[&str]; 8] = [
    &["gateway"],
    &["explore"],
    &["cluster"],
    &["sources", "destinations"],
    &["storage", "convert"],
    &["runtime"],
    &["rules"],
    &["formats", "algorithms"],
];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").canonicalize().expect("the workspace is two directories up")
}

/// Returns the first word of each line that `cargo tree` prints. It omits build and dev dependencies.
fn cargo_tree(arguments: &str) -> Vec<String> {
    let out = Command::new(env!("CARGO"))
        .current_dir(root())
        .args(["tree", "--locked", "--offline", "-e", "normal", "--format", "{p}"])
        .args(arguments.split(' '))
        .output()
        .expect("cargo runs");
    assert!(out.status.success(), "cargo tree {arguments}: {}", String::from_utf8_lossy(&out.stderr));
    String::from_utf8_lossy(&out.stdout).lines().filter_map(|l| l.split(' ').next()).map(str::to_owned).collect()
}

/// Returns the names of all crates that `package` depends on.
fn tree(package: &str) -> BTreeSet<String> {
    cargo_tree(&format!("--prefix none -p {package}")).into_iter().collect()
}

/// Returns each crate of the workspace with each of its direct dependencies.
fn uses() -> Vec<(String, String)> {
    let mut pairs = Vec::new();
    let mut package = String::new();
    for line in cargo_tree("--workspace --depth 1 --prefix depth --no-dedupe") {
        match line.split_at_checked(1) {
            Some(("0", name)) => package = name.to_owned(),
            Some((_, name)) => pairs.push((package.clone(), name.to_owned())),
            None => {}
        }
    }
    assert!(pairs.contains(&("store".to_owned(), "wal".to_owned())), "cargo's output has changed");
    pairs
}

#[test]
fn pure_crates_do_not_depend_on_runtime_network_or_clock_crates() {
    const FORBIDDEN: [&str; 11] =
        ["tokio", "hyper", "h2", "tonic", "reqwest", "axum", "rustls", "kube", "k8s-openapi", "chrono", "quinn"];
    let found = tree(&format!("convert -p {}", LAYERS[FIRST_PURE_LAYER..].concat().join(" -p ")));
    let forbidden: Vec<_> = FORBIDDEN.iter().filter(|name| found.contains(**name)).collect();
    assert!(forbidden.is_empty(), "a pure crate depends on {forbidden:?}; `cargo tree --invert` shows which one");

    // These crates need the calendar and the time zones of jiff.
    let sources = ["formats", "rules"].map(|directory| root().join("unprivileged-gateway").join(directory));
    let found = Command::new("grep").args(["-rlE", "(Timestamp|ZonedDateTime)::now"]).args(sources).output();
    assert_eq!(found.expect("failed to run grep").status.code(), Some(1), "no pure crate may read jiff's clock");
}

#[test]
fn every_crate_of_the_gateway_has_a_layer() {
    let manifest = std::fs::read_to_string(root().join("Cargo.toml")).expect("the workspace has a manifest");
    let is_ours = |name: &&String| manifest.contains(&format!("\n{name} = {{ path = "));
    let found = tree("gateway");
    let missing: Vec<_> =
        found.iter().filter(is_ours).filter(|name| !LAYERS.concat().contains(&name.as_str())).collect();
    assert!(missing.is_empty(), "add {missing:?} to the layers, here and in ARCHITECTURE.md");
}

#[test]
fn a_crate_uses_only_lower_layers() {
    let depth = |name: &str| LAYERS.iter().position(|layer| layer.contains(&name));
    for (package, dependency) in uses() {
        if let (Some(own), Some(other)) = (depth(&package), depth(&dependency)) {
            assert!(other > own, "{package} must not depend on {dependency}");
        }
    }
}

/// Returns the directory below `unprivileged-gateway/` that holds a library, and the depth of its layer.
fn directory_of<'a>(package: &str, manifest: &'a str) -> Option<(&'a str, usize)> {
    let (_, path) = manifest.split_once(&format!("\n{package} = {{ path = \"unprivileged-gateway/"))?;
    let directory = path.split(['/', '"']).next()?;
    let depth = DIRECTORY_LAYERS.iter().position(|layer| layer.contains(&directory));
    Some((directory, depth.unwrap_or_else(|| panic!("add {directory}/ to the layers, here and in ARCHITECTURE.md"))))
}

#[test]
fn a_directory_uses_only_lower_layers() {
    let manifest = std::fs::read_to_string(root().join("Cargo.toml")).expect("the workspace has a manifest");
    // The program itself may use everything, and the last layer is shared with the probe.
    let libraries = LAYERS[1..LAYERS.len() - 1].concat();
    for (package, dependency) in uses().into_iter().filter(|(package, _)| libraries.contains(&package.as_str())) {
        let (own, own_depth) = directory_of(&package, &manifest).expect("the manifest lists every library");
        let Some((other, depth)) = directory_of(&dependency, &manifest) else { continue };
        assert!(other == own || depth > own_depth, "{package} in {own}/ must not use {dependency} in {other}/");
    }
}

#[test]
fn the_probe_does_not_depend_on_runtime_network_or_tls_crates() {
    let found = tree("privileged-probe");
    let forbidden: Vec<_> = found
        .iter()
        .filter(|f| {
            ["tokio", "hyper", "h2", "tonic", "prost", "rustls", "openssl", "reqwest", "axum", "quinn"]
                .iter()
                .any(|s| *f == s || f.starts_with(&format!("{s}-")))
        })
        .collect();
    assert!(forbidden.is_empty(), "the privileged process must not depend on {forbidden:?}");
    // Each of these crates runs with the privilege to inspect other processes.
    assert!(found.len() <= 130, "the probe is built from {} crates; the maximum is 130", found.len());
}

#[test]
fn only_the_chosen_tls_libraries_are_built() {
    let found = tree("gateway");
    for forbidden in ["aws-lc-rs", "aws-lc-sys", "openssl-src", "native-tls"] {
        assert!(!found.contains(forbidden), "{forbidden} is in the tree; see docs/adr/0009");
    }
    assert!(found.contains("ring"));
}

#[test]
fn the_gateway_is_built_without_icu() {
    assert!(!tree("gateway").contains("icu_normalizer"), "ICU is in the tree, and makes every first build slower");
}

#[test]
fn one_version_of_each_protocol_crate() {
    let out = Command::new(env!("CARGO"))
        .current_dir(root())
        .args(["tree", "--locked", "--offline", "-p", "gateway", "-e", "normal", "--prefix", "none", "--format", "{p}"])
        .output()
        .expect("cargo runs");
    let text = String::from_utf8_lossy(&out.stdout);
    for name in ["http", "hyper", "h2", "tonic", "prost", "rustls", "tokio", "axum"] {
        let versions: BTreeSet<&str> = text
            .lines()
            .filter_map(|l| l.strip_prefix(name)?.strip_prefix(" v"))
            .filter_map(|l| l.split(' ').next())
            .collect();
        assert!(versions.len() <= 1, "{name} is built in versions {versions:?}");
    }
}

/// Collects the project's files with this extension.
fn sources(dir: &Path, extension: &str, out: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(dir).expect("a source directory").flatten() {
        let path = entry.path();
        let name = entry.file_name();
        let skip = ["target", "node_modules", ".git", "dist"].iter().any(|s| name == *s);
        if path.is_dir() {
            if !skip {
                sources(&path, extension, out);
            }
        } else if path.extension().is_some_and(|e| e == extension) {
            out.push(path);
        }
    }
}

#[test]
fn unsafe_code_is_limited_to_the_allowed_files() {
    /// Each of these files starts with its justification:
    /// - `allocator.rs` implements the global allocator.
    /// - `kafka_batches.rs` replaces the functions with which librdkafka decompresses without a limit.
    /// - `kernel_clock.rs` calls `adjtimex`, which nix does not expose.
    /// - `page_cache.rs` maps a file in order to give advice about its pages.
    /// - `ipc/src/sys.rs` reads the groups of a socket's peer, which nix does not expose.
    /// - `privileged-probe/src/sys.rs` adopts systemd's socket and verifies that forbidden system calls fail.
    /// - `parser_sandbox/sys.rs` forks and receives file descriptors.
    /// - `profiler/cells.rs` shares a table with the kernel, and `profiler/vdso.rs` reads the probe's own vDSO.
    const ALLOWED: [&str; 9] = [
        "gateway/src/allocator.rs",
        "gateway/src/kafka_batches.rs",
        "telemetry/src/kernel_clock.rs",
        "wal/src/page_cache.rs",
        "ipc/src/sys.rs",
        "privileged-probe/src/sys.rs",
        "privileged-probe/src/parser_sandbox/sys.rs",
        "privileged-probe/src/profiler/cells.rs",
        "privileged-probe/src/profiler/vdso.rs",
    ];
    let mut files = Vec::new();
    sources(&root(), "rs", &mut files);
    assert!(files.len() > 30, "too few source files were found");
    let word = concat!("un", "safe");
    let rejected_records: Vec<String> = files
        .iter()
        .filter(|p| !ALLOWED.iter().any(|a| p.ends_with(a)))
        .filter(|p| {
            let text = std::fs::read_to_string(p).expect("a source file");
            text.contains(&format!("{word} {{"))
                || text.contains(&format!("{word} fn"))
                || text.contains(&format!("allow({word}_code"))
        })
        .map(|p| p.display().to_string())
        .collect();
    assert!(rejected_records.is_empty(), "{word} code outside the list: {rejected_records:?}");
}

/// Other code asks for the facts of `config::destination_kind`, so that a new kind needs no change there.
#[test]
fn a_kind_of_destination_is_named_only_in_its_own_files() {
    /// These may name every kind: the two tables, the converter, and the sharing of the memory limit.
    const ANY_KIND: [&str; 4] =
        ["config/src/destination_kind/mod.rs", "deliver/src/kinds/mod.rs", "/convert/", "config/src/memory.rs"];
    /// Three kinds are served by other crates, and `gateway test` shows what the relabelling of remote write does.
    const FURTHER: [(&str, &str); 4] = [
        ("archive", "destinations/archive/"),
        ("edge", "peers/src/edge/send/"),
        ("remote_write", "commands/test/"),
        ("prometheus", "receive/src/offer.rs"),
    ];
    let mut files = Vec::new();
    sources(&root().join("unprivileged-gateway"), "rs", &mut files);

    let mut found = Vec::new();
    for file in &files {
        let path = file.strip_prefix(root()).expect("a file of the project").display().to_string();
        if path.contains("/tests") || ANY_KIND.iter().any(|place| path.contains(place)) {
            continue;
        }
        let text = std::fs::read_to_string(file).expect("a source file");
        let code = text.split("#[cfg(test)]\nmod tests").next().unwrap_or_default();
        for kind in config::DestinationKind::ALL {
            let own = [format!("destination_kind/{kind}.rs"), format!("kinds/{kind}/")];
            let is_further = FURTHER.iter().any(|(name, place)| *name == kind.name() && path.contains(place));
            if is_further || own.iter().any(|place| path.contains(place)) {
                continue;
            }
            let spellings = [
                format!("DestinationKind::{kind:?}"),
                format!("DestinationRef::{kind:?}"),
                format!(".send.{kind}"),
                format!("kind == \"{kind}\""),
                format!("kind() == \"{kind}\""),
            ];
            found.extend(spellings.iter().filter(|it| code.contains(*it)).map(|it| format!("{path}: {it}")));
        }
    }
    assert!(files.len() > 30 && found.is_empty(), "use a fact of the kind instead: {found:#?}");
}

#[test]
fn the_architecture_page_is_short_and_names_files_that_exist() {
    let map = std::fs::read_to_string(root().join("ARCHITECTURE.md")).expect("ARCHITECTURE.md");
    assert!(map.lines().count() < 200, "ARCHITECTURE.md has {} lines; the limit is 200", map.lines().count());
    let missing: Vec<&str> = map
        .split('`')
        .skip(1)
        .step_by(2)
        .filter(|s| {
            s.contains('/')
                && [".rs", ".md", ".sh", ".ts", ".c", "/"].iter().any(|e| s.ends_with(e))
                && !s.contains('*')
                && !s.contains(' ')
        })
        .filter(|s| !root().join(s).exists() && !root().join("unprivileged-gateway").join(s).exists())
        .collect();
    assert!(missing.is_empty(), "ARCHITECTURE.md names files that do not exist: {missing:?}");
}

#[test]
fn the_header_of_a_crate_names_files_that_exist() {
    let mut files = Vec::new();
    sources(&root(), "rs", &mut files);

    let mut named = Vec::new();
    for file in files.iter().filter(|file| file.ends_with("src/lib.rs")) {
        let text = std::fs::read_to_string(file).expect("a source file");
        let section = text.lines().skip_while(|line| *line != "//! # Where to start");
        let words = section.take_while(|line| line.starts_with("//!")).flat_map(|line| line.split('`'));
        named.extend(words.filter(|word| word.ends_with(".rs")).map(|name| file.with_file_name(name)));
    }

    assert!(named.len() > 30, "too few files are named");
    named.retain(|path| !path.exists());
    assert!(named.is_empty(), "these files do not exist: {named:?}");
}

/// Returns the link anchor of a heading.
fn anchor(heading: &str) -> String {
    let words = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
    words.chars().filter(|c| c.is_alphanumeric() || "-_".contains(*c)).collect()
}

/// An empty anchor stands for the whole file.
fn has_heading(page: &Path, wanted: &str) -> bool {
    if wanted.is_empty() {
        return page.exists();
    }
    let text = std::fs::read_to_string(page).unwrap_or_default();
    text.lines().any(|line| line.starts_with('#') && anchor(line) == wanted)
}

#[test]
fn messages_alerts_and_comments_name_pages_that_exist() {
    let mut files = Vec::new();
    for extension in ["rs", "ts", "py", "sh", "nix", "yaml", "yml", "tpl", "txt", "toml"] {
        sources(&root(), extension, &mut files);
    }

    let (mut links, mut broken) = (0, Vec::new());
    for file in &files {
        let text = String::from_utf8_lossy(&std::fs::read(file).expect("a source file")).into_owned();
        for word in text.split(|c: char| !c.is_alphanumeric() && !"/._-#".contains(c)) {
            let link = word.trim_end_matches('.');
            let (page, heading) = link.split_once('#').unwrap_or((link, ""));
            // The pages below `docs/design` belong to the .NET runtime.
            if page.starts_with("docs/") && page.ends_with(".md") && !page.starts_with("docs/design/") {
                links += 1;
                if !has_heading(&root().join(page), heading) {
                    broken.push(format!("{}: {link}", file.display()));
                }
            }
        }
    }
    assert!(links > 100 && broken.is_empty(), "{links} links, of which these are broken: {broken:#?}");
}

#[test]
fn links_of_the_manual_lead_to_a_file_and_a_heading() {
    let mut pages = Vec::new();
    let mut broken = Vec::new();
    sources(&root(), "md", &mut pages);
    assert!(pages.len() > 30, "too few Markdown files were found");
    for page in &pages {
        let text = std::fs::read_to_string(page).expect("a page");
        let prose = text.lines().filter(|line| !line.starts_with("    "));
        let links = prose.flat_map(|line| line.split("](").skip(1)).filter_map(|rest| Some(rest.split_once(')')?.0));
        for link in links.filter(|link| !link.contains("://")) {
            let (file, heading) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() { page.clone() } else { page.with_file_name(file) };
            if !has_heading(&target, heading) {
                broken.push(format!("{}: {link}", page.display()));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}
