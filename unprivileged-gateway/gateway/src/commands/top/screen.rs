//! Full-screen output and unbuffered keys for `gateway top`.
//!
//! The terminal is restored on `q`, a signal or an error. Without a terminal, outputs are printed one after the other.

use nix::sys::termios::{LocalFlags, SetArg, Termios, tcgetattr, tcsetattr};
use std::future::Future;
use std::io::{self, IsTerminal, Read, Write};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc;

/// Enters the alternate screen and hides the cursor; and back.
const ENTER: &str = "\x1b[?1049h\x1b[?25l";
const LEAVE: &str = "\x1b[?25h\x1b[?1049l";
/// To the upper left; the rest of the line; the rest of the page.
const HOME: &str = "\x1b[H";
const CLEAR_LINE: &str = "\x1b[K";
const CLEAR_BELOW: &str = "\x1b[J";
/// What Ctrl-C and Ctrl-D send while they are keys like others.
const ENDS: [u8; 4] = [b'q', b'Q', 3, 4];

/// Why a wait ended.
pub(super) enum WaitResult<T> {
    Done(T),
    /// A key or a signal ends the command.
    Ended,
}

pub(super) struct Screen {
    is_open: bool,
    /// How the keys were set before.
    keys: Option<Termios>,
    pressed: mpsc::Receiver<()>,
    signals: [Signal; 3],
}

impl Screen {
    /// Call it within a runtime. Without `is_terminal`, the terminal's settings are left alone.
    pub(super) fn open(is_terminal: bool) -> io::Result<Screen> {
        let (press, pressed) = mpsc::channel(1);
        let signals =
            [signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?, signal(SignalKind::hangup())?];
        let mut screen = Screen { is_open: is_terminal, keys: None, pressed, signals };
        if !is_terminal {
            return Ok(screen);
        }
        if io::stdin().is_terminal() {
            let before = tcgetattr(io::stdin())?;
            let mut now = before.clone();
            now.local_flags.remove(LocalFlags::ICANON | LocalFlags::ECHO | LocalFlags::ISIG);
            tcsetattr(io::stdin(), SetArg::TCSANOW, &now)?;
            screen.keys = Some(before);
            // It waits for a key until the program ends.
            std::thread::spawn(move || {
                let ends = io::stdin().lock().bytes().map_while(Result::ok).any(|byte| ENDS.contains(&byte));
                let _ = if ends { press.blocking_send(()) } else { Ok(()) };
            });
        }
        let mut out = io::stdout();
        out.write_all(ENTER.as_bytes())?;
        out.flush()?;
        Ok(screen)
    }

    /// Columns and rows. None: there is no terminal, or it does not report its size.
    pub(super) fn size(&self) -> Option<(usize, usize)> {
        let (width, height) = terminal_size::terminal_size().filter(|_| self.is_open)?;
        Some((width.0.into(), height.0.into())).filter(|(width, height)| *width > 0 && *height > 0)
    }

    pub(super) async fn wait_for<T>(&mut self, what: impl Future<Output = T>) -> WaitResult<T> {
        let [interrupt, terminate, hangup] = &mut self.signals;
        tokio::select! {
            biased;
            // None: keys are not read.
            Some(()) = self.pressed.recv() => WaitResult::Ended,
            _ = interrupt.recv() => WaitResult::Ended,
            _ = terminate.recv() => WaitResult::Ended,
            _ = hangup.recv() => WaitResult::Ended,
            done = what => WaitResult::Done(done),
        }
    }

    /// Lines must not be wider than the terminal; those that do not fit below each other are left out.
    pub(super) fn draw(&self, document: &str, height: usize, out: &mut dyn Write) -> io::Result<()> {
        if !self.is_open {
            writeln!(out, "{document}")?;
            return out.flush();
        }
        let lines: Vec<&str> = document.lines().take(height).collect();
        write!(out, "{HOME}{}{CLEAR_LINE}{CLEAR_BELOW}", lines.join(&format!("{CLEAR_LINE}\n")))?;
        out.flush()
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        if let Some(before) = &self.keys {
            let _ = tcsetattr(io::stdin(), SetArg::TCSANOW, before);
        }
        if self.is_open {
            let mut out = io::stdout();
            let _ = out.write_all(LEAVE.as_bytes()).and_then(|()| out.flush());
        }
    }
}
