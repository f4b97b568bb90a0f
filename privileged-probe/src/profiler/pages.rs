//! The thread that copies pages of mapped files for the BPF program.
//!
//! A JVM keeps names in `libjvm.so` and in its class data archive, and hardly ever reads them. The kernel therefore
//! evicts those pages, and a BPF program cannot load them again. It reports such a page, a parser reads it from the
//! file, and later samples use the copy. The process's own memory is never read here. The least recently used copy of a
//! set is replaced.

use super::cells::Cells;
use super::maps::{self, Mapped};
use super::open::Opener;
use crate::outbox::Outbox;
use crate::parser::{PAGES_MAX, ParseReply, ParseRequest};
use crate::parser_sandbox::ParserSandbox;
use ebpf_abi::page::{COPY_CELLS, MissingPage, SETS, WAYS};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::time::{ClockId, clock_gettime};
use std::fs::File;
use std::io::BufReader;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, Release};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, Instant};

/// How long the thread sleeps without a request.
const SLEEP: Duration = Duration::from_millis(500);
/// After each round the thread pauses this many times as long as the round took, which bounds its CPU usage.
const PAUSE_FACTOR: u32 = 20;
const PAUSE_MAX: Duration = Duration::from_secs(1);

pub(super) struct PageCopier {
    copies: Cells,
    requests: Receiver<MissingPage>,
    sandbox: Arc<ParserSandbox>,
}

impl PageCopier {
    /// Also returns the queue of requests. The BPF program repeats one that does not fit after a second.
    pub(super) fn new(copies: Cells, sandbox: Arc<ParserSandbox>) -> (PageCopier, SyncSender<MissingPage>) {
        let (queue, requests) = sync_channel(PAGES_MAX);
        (PageCopier { copies, requests, sandbox }, queue)
    }

    /// Runs until the outbox stops.
    pub(super) fn run(self, outbox: &Outbox) {
        while !outbox.stopping() {
            let Ok(first) = self.requests.recv_timeout(SLEEP) else { continue };
            let begun = Instant::now();
            let mut pages: Vec<_> = std::iter::once(first).chain(self.requests.try_iter()).take(PAGES_MAX).collect();
            pages.sort_by_key(|page| (page.tgid, page.address));
            pages.dedup();
            for pages in pages.chunk_by(|a, b| a.tgid == b.tgid) {
                // The BPF program has already counted the failed read, and will ask again.
                let _ = self.copy(pages);
            }
            let pause = PollTimeout::try_from(PAUSE_MAX.min(begun.elapsed() * PAUSE_FACTOR));
            let _ = poll(&mut [PollFd::new(outbox.stop_fd(), PollFlags::POLLIN)], pause.unwrap_or(PollTimeout::MAX));
        }
    }

    /// Copies those pages of one process that lie in files.
    fn copy(&self, pages: &[MissingPage]) -> Option<()> {
        let proc = PathBuf::from(format!("/proc/{}", pages.first()?.tgid));
        let opener = Opener::new(&proc).ok()?;
        for mapped in maps::private_files(BufReader::new(File::open(proc.join("maps")).ok()?)).ok()? {
            let Mapped { start, end, offset, .. } = mapped;
            let inside: Vec<_> = pages.iter().filter(|page| (start..end).contains(&page.address)).collect();
            if inside.is_empty() {
                continue;
            }
            let Ok((file, _)) = opener.open(&mapped) else { continue };
            let offsets = inside.iter().map(|page| offset.saturating_add(page.address - start)).collect();
            if let Some(Ok(ParseReply::Pages(read))) =
                self.sandbox.submit(&[(&file, ParseRequest::Pages(offsets))]).pop()
            {
                for (page, bytes) in inside.iter().zip(read) {
                    store(&self.copies, page.key, &bytes);
                }
            }
        }
        Some(())
    }
}

fn store(copies: &Cells, key: u64, bytes: &[u8]) {
    let set = copies.chunks(COPY_CELLS).skip((key % SETS as u64) as usize * WAYS).take(WAYS);
    let chosen = set.min_by_key(|copy| (copy[0].load(Relaxed) != key, copy[1].load(Relaxed)));
    let Some([stored_key, used_ns, cells @ ..]) = chosen else { return };
    stored_key.store(0, Release);
    for (cell, word) in cells.iter().zip(bytes.as_chunks().0) {
        cell.store(u64::from_ne_bytes(*word), Relaxed);
    }
    let now = clock_gettime(ClockId::CLOCK_MONOTONIC).map(Duration::from).unwrap_or_default();
    used_ns.store(now.as_nanos() as u64, Relaxed);
    stored_key.store(key, Release);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_set_loses_the_copy_that_was_not_used_for_the_longest_time() {
        let file = tempfile::tempfile().unwrap();
        let cells = SETS * WAYS * COPY_CELLS;
        file.set_len(cells as u64 * 8).unwrap();
        let copies = Cells::map(&file, cells).unwrap();
        let key = |n: u64| n * SETS as u64 + 1;
        let set = &copies[WAYS * COPY_CELLS..];
        let stored = || set.chunks(COPY_CELLS).take(WAYS).map(|copy| copy[0].load(Relaxed)).collect::<Vec<_>>();
        for n in [1, 2, 2, 3, 4] {
            store(&copies, key(n), &[7; 8]);
        }
        assert_eq!(stored(), [1, 2, 3, 4].map(key));
        assert_eq!(set[2].load(Relaxed).to_ne_bytes(), [7; 8]);
        // The BPF program uses the first copy.
        set[1].store(u64::MAX, Relaxed);
        store(&copies, key(5), &[7; 8]);
        assert_eq!(stored(), [1, 5, 3, 4].map(key));
    }
}
