// The header's choice of the time window: buttons for the usual lengths, and an input for any other range.
import { h } from '../dom/element';
import * as format from '../dom/format';
import { segments, toast } from '../dom/parts';
import { RANGES, type TimeWindow } from '../timewindow';
import { RANGE_EXAMPLES, parseRange } from '../typed_range';

const ERROR_SHOWN_MS = 8_000;

export class RangePicker {
  readonly #time: TimeWindow;
  readonly #lengths = segments('Time range', RANGES, 900, (s) => this.#time.setRange(s));
  readonly #input = h('input.range', {
    type: 'text',
    placeholder: 'Other range',
    'aria-label': 'Other time range',
    title: `Type a time range, such as ${RANGE_EXAMPLES}, and press Enter (r)`,
    spellcheck: 'false',
    autocomplete: 'off',
    onkeydown: (e: KeyboardEvent) => this.#key(e),
    onchange: () => this.#apply(),
  });
  readonly elements = [this.#lengths.el, this.#input];

  constructor(time: TimeWindow) {
    this.#time = time;
  }

  /** Shows the current window in a form that can be typed again. */
  draw(): void {
    const { live, range_s, since_ms } = this.#time;
    const [from, to] = this.#time.bounds();
    const isUsual = !since_ms && RANGES.some(([s]) => s === range_s);
    this.#lengths.set(isUsual ? range_s : 0);
    this.#input.removeAttribute('aria-invalid');
    if (!live) this.#input.value = `${pointText(from, this.#time.now())}..${pointText(to, from)}`;
    else if (since_ms) this.#input.value = `${pointText(from, to)}..now`;
    else this.#input.value = isUsual ? '' : lengthText(range_s);
    this.#input.size = Math.max(this.#input.placeholder.length, this.#input.value.length);
  }

  focus(): void {
    this.#input.focus();
    this.#input.select();
  }

  /** Selects the next longer or shorter of the usual lengths. */
  step(by: 1 | -1): void {
    const lengths = RANGES.map(([s]) => s).filter((s) => by * (s - this.#time.range_s) > 0);
    const next = lengths.at(by > 0 ? 0 : -1);
    if (next) this.#time.setRange(next);
  }

  /** Enter gives up the focus, so that the next key is a shortcut again. Losing the focus applies a changed text. */
  #key({ key }: KeyboardEvent): void {
    if (key === 'Escape') this.draw();
    if (key !== 'Enter') return;
    this.#input.blur();
    if (this.#input.hasAttribute('aria-invalid')) this.#input.focus();
  }

  #apply(): void {
    if (!this.#input.value.trim()) return this.draw();
    try {
      this.#time.setTyped(parseRange(this.#input.value, this.#time.now()));
    } catch (cause) {
      this.#input.setAttribute('aria-invalid', 'true');
      toast(format.messageOf(cause), ERROR_SHOWN_MS);
    }
  }
}

/** Omits the date if it is that of `known_ms`. */
function pointText(ms: number, known_ms: number): string {
  const date = format.date(ms) === format.date(known_ms) ? '' : `${format.date(ms)} `;
  return date + format.time(ms).replace(/:00$/, '');
}

function lengthText(s: number): string {
  const [unit_s = 1, unit = 's'] =
    (
      [
        [86_400, 'd'],
        [3600, 'h'],
        [60, 'm'],
      ] as const
    ).find(([length]) => s % length === 0) ?? [];
  return `${s / unit_s}${unit}`;
}
