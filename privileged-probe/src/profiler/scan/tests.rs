//! Tests how table space is used as processes start and exit. A file stands in for the BPF map.

use super::*;
use crate::parser::Segment;
use crate::profiler::cells::Cells;
use crate::profiler::open::Opener;
use ebpf_abi::table::CELL_BLOCKS;
use ebpf_abi::{UnwindRow, UnwindRule};

/// A PID above the kernel's maximum, so the next sweep treats the process as exited.
const ENDED: u32 = 5_000_000;

/// Returns a scanner whose table has space for two files of [`parsed`].
fn scanner() -> (ProcessScanner, Arc<Table>) {
    let file = tempfile::tempfile().unwrap();
    let cells = CELL_BLOCKS + 1_200;
    file.set_len(cells as u64 * 8).unwrap();
    let table = Table::new(Cells::map(&file, cells).unwrap());
    (ProcessScanner::new(Some(table.clone()), Arc::default(), Arc::new(ParserSandbox::disconnected()), 100), table)
}

/// Adds a process that maps one new, unparsed file.
fn sampled(scanner: &mut ProcessScanner, tgid: u32) -> FileIdentity {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.as_file_mut().set_len(tgid.into()).unwrap();
    let (file, key) =
        Opener::new(Path::new("/proc/self")).unwrap().open_path(file.path().as_os_str().as_encoded_bytes()).unwrap();
    let mapped = maps::executable(&b"1000-2000 r-xp 00000000 08:01 7 /bin/work\n"[..]).unwrap().remove(0);
    let process_key = (tgid, 1);
    let files = vec![(mapped.clone(), Ok(scanner.known(key, file, &mapped, None)))];
    scanner.live.insert(
        tgid,
        KnownProcess {
            process_key,
            cgroup: 1,
            next: Instant::now(),
            pause: PAUSE_FIRST,
            files: Vec::new(),
            published: None,
        },
    );
    scanner.pending.push(PendingProcess {
        process_key,
        cgroup: 1,
        owner: ContainerRef::default(),
        files,
        closed: Vec::new(),
    });
    key
}

/// Completes the parsing of a file, and returns whether its rows are in the table. Files with the same `content` have
/// the same rows.
fn parsed(scanner: &mut ProcessScanner, key: FileIdentity, content: i32, now: Instant) -> bool {
    let UnparsedFile { file, path, .. } = scanner.unknown.remove(&key).unwrap();
    let rows =
        (0..1_000).map(|pc| UnwindRow { pc, rule: UnwindRule { offset: content, ..UnwindRule::default() } }).collect();
    let layout = Layout { segments: vec![Segment { offset: 0, size: 0x1000, address: 0 }], rows, ..Layout::default() };
    scanner.cache_executable(key, file, path, layout, now);
    scanner.finish_ready();
    scanner.executables[&key].rows.is_some()
}

fn started(scanner: &mut ProcessScanner, tgid: u32, content: i32, now: Instant) -> bool {
    let key = sampled(scanner, tgid);
    parsed(scanner, key, content, now)
}

#[test]
fn a_process_that_ends_before_its_file_is_parsed_leaves_nothing() {
    let (mut scanner, table) = scanner();
    let now = Instant::now();
    let key = sampled(&mut scanner, ENDED);
    scanner.sweep(now);
    assert!(parsed(&mut scanner, key, 1, now));
    assert!(scanner.shared.program((ENDED, 1)).is_some(), "the names should be kept for the last window");
    scanner.sweep(now + IDLE_AFTER);
    assert_eq!((scanner.shared.running(), table.free_cells()), (0, table.capacity()));
}

#[test]
fn equal_files_share_their_rows_until_the_last_process_has_ended() {
    let (mut scanner, table) = scanner();
    let now = Instant::now();
    assert!((0..10).all(|n| started(&mut scanner, ENDED + n, 1, now)));
    assert!(scanner.live.values().all(|live| live.published.is_some()));
    scanner.sweep(now + IDLE_AFTER);
    assert_eq!(table.free_cells(), table.capacity());
}

#[test]
fn a_full_table_takes_rows_from_idle_processes_only() {
    let (mut scanner, _) = scanner();
    let now = Instant::now();
    assert!(started(&mut scanner, ENDED, 1, now) && started(&mut scanner, ENDED + 1, 2, now));
    assert!(!started(&mut scanner, ENDED + 2, 3, now));
    assert!(started(&mut scanner, ENDED + 3, 4, Instant::now() + IDLE_AFTER));
    assert!(scanner.live[&ENDED].published.is_none());
}

#[test]
fn a_file_that_did_not_fit_into_the_table_is_retried() {
    let (mut scanner, _) = scanner();
    let now = Instant::now();
    let own = std::process::id();
    assert!(
        started(&mut scanner, ENDED, 1, now)
            && started(&mut scanner, ENDED + 1, 2, now)
            && !started(&mut scanner, own, 3, now)
    );
    scanner.sweep(now + IDLE_AFTER);
    assert!(scanner.executables.is_empty() && scanner.live[&own].published.is_none());
}
