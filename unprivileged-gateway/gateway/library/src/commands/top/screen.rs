//! Full-screen output and unbuffered keys for `gateway top`.
//!
//! The terminal is restored on `q`, a signal or an error. Without a terminal, the tables are printed one after another.

use nix::sys::termios::{LocalFlags, SetArg, Termios, tcgetattr, tcsetattr};
use std::future::Future;
use std::io::{self, IsTerminal, Read, Write};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc;

/// `ENTER` switches to the alternate screen and hides the cursor, and `LEAVE` reverses that.
const ENTER: &str = "\x1b[?1049h\x1b[?25l";
const LEAVE: &str = "\x1b[?25h\x1b[?1049l";
/// Moves the cursor to the top left corner.
const HOME: &str = "\x1b[H";
const CLEAR_LINE: &str = "\x1b[K";
const CLEAR_BELOW: &str = "\x1b[J";
/// Ctrl-C and Ctrl-D arrive as the bytes 3 and 4, because `ISIG` and `ICANON` are off.
const QUIT_KEYS: [u8; 4] = [b'q', b'Q', 3, 4];

pub(super) enum WaitResult<T> {
    Done(T),
    /// A key or a signal asked the command to quit.
    Ended,
}

pub(super) struct Screen {
    is_open: bool,
    /// The terminal settings to restore.
    saved_settings: Option<Termios>,
    pressed: mpsc::Receiver<()>,
    signals: [Signal; 3],
}

impl Screen {
    /// Must be called inside a Tokio runtime. The terminal is not changed unless `is_terminal` is true.
    pub(super) fn open(is_terminal: bool) -> io::Result<Screen> {
        let (press, pressed) = mpsc::channel(1);
        let signals =
            [signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?, signal(SignalKind::hangup())?];
        let mut screen = Screen { is_open: is_terminal, saved_settings: None, pressed, signals };
        if !is_terminal {
            return Ok(screen);
        }
        if io::stdin().is_terminal() {
            let before = tcgetattr(io::stdin())?;
            let mut now = before.clone();
            now.local_flags.remove(LocalFlags::ICANON | LocalFlags::ECHO | LocalFlags::ISIG);
            tcsetattr(io::stdin(), SetArg::TCSANOW, &now)?;
            screen.saved_settings = Some(before);
            // The thread blocks on stdin until a quit key is pressed or the process exits.
            std::thread::spawn(move || {
                let is_quit = io::stdin().lock().bytes().map_while(Result::ok).any(|byte| QUIT_KEYS.contains(&byte));
                let _ = if is_quit { press.blocking_send(()) } else { Ok(()) };
            });
        }
        let mut out = io::stdout();
        out.write_all(ENTER.as_bytes())?;
        out.flush()?;
        Ok(screen)
    }

    /// Returns the columns and rows, or `None` if there is no terminal or it does not report its size.
    pub(super) fn size(&self) -> Option<(usize, usize)> {
        let (width, height) = terminal_size::terminal_size().filter(|_| self.is_open)?;
        Some((width.0.into(), height.0.into())).filter(|(width, height)| *width > 0 && *height > 0)
    }

    pub(super) async fn wait_for<T>(&mut self, future: impl Future<Output = T>) -> WaitResult<T> {
        let [interrupt, terminate, hangup] = &mut self.signals;
        tokio::select! {
            biased;
            // The channel is closed if stdin is not a terminal, which disables this branch.
            Some(()) = self.pressed.recv() => WaitResult::Ended,
            _ = interrupt.recv() => WaitResult::Ended,
            _ = terminate.recv() => WaitResult::Ended,
            _ = hangup.recv() => WaitResult::Ended,
            done = future => WaitResult::Done(done),
        }
    }

    /// Lines must not be wider than the terminal. Lines beyond `height` are omitted.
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
        if let Some(before) = &self.saved_settings {
            let _ = tcsetattr(io::stdin(), SetArg::TCSANOW, before);
        }
        if self.is_open {
            let mut out = io::stdout();
            let _ = out.write_all(LEAVE.as_bytes()).and_then(|()| out.flush());
        }
    }
}
