// Owns the timers, listeners and requests of a page, and cancels them when the user navigates away.

export class PageLifecycle {
  readonly #cleanups: (() => void)[] = [];
  readonly #abort = new AbortController();
  readonly signal = this.#abort.signal;

  add(end: () => void): void {
    this.#cleanups.push(end);
  }

  end(): void {
    this.#abort.abort();
    for (const end of this.#cleanups.splice(0)) end();
  }

  /** Returns a function that cancels the requests of the previous query, and returns the signal for the next one. */
  successiveSignals(): () => AbortSignal {
    let current: AbortController | undefined;
    return () => {
      current?.abort();
      current = new AbortController();
      return AbortSignal.any([this.signal, current.signal]);
    };
  }

  /** Runs `run` now, and then every `ms` while the tab is visible. */
  every(ms: number, run: () => void): void {
    run();
    const id = setInterval(() => {
      if (!document.hidden) run();
    }, ms);
    this.add(() => clearInterval(id));
  }

  /** Runs `run` at `fps` while the tab is visible. Animation frames' 60 wake-ups would cost more than the drawing. */
  frames(fps: number, run: (seconds: number) => void): void {
    const id = setInterval(() => {
      if (!document.hidden) run(performance.now() / 1000);
    }, 1000 / fps);
    this.add(() => clearInterval(id));
  }

  listen(target: EventTarget, event: string, run: (event: Event) => void): void {
    target.addEventListener(event, run, { signal: this.signal });
  }

  after(ms: number, run: () => void): () => void {
    const id = setTimeout(run, ms);
    const stop = () => clearTimeout(id);
    this.add(stop);
    return stop;
  }
}
