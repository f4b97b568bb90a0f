// Spaces out a repeated count, so that an open page keeps the gateway busy for at most a tenth of the time.

const REST_FACTOR = 10;

export class Pace {
  #due_ms = 0;
  #runs = 0;

  get isDue(): boolean {
    return Date.now() >= this.#due_ms;
  }

  /** Runs `load` now. The next run is due after at least `rest_ms`. */
  async run(load: () => Promise<unknown>, rest_ms = 0): Promise<void> {
    const run = ++this.#runs;
    const begun_ms = Date.now();
    this.#due_ms = Infinity;
    try {
      await load();
    } finally {
      if (run === this.#runs) this.#due_ms = Date.now() + Math.max(rest_ms, REST_FACTOR * (Date.now() - begun_ms));
    }
  }
}
