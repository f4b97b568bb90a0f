// A virtual list of the spans of a trace. Only the rows near the visible area are in the DOM.
import { h } from '../dom/element';
import type { Timed } from './timing';

const ROW_PX = 25; // must match the height of `.wf`
const SPARE_ROWS = 10;

export class SpanList {
  readonly #body = h('div');
  readonly el = h(
    'div.spans',
    {
      tabindex: '0',
      role: 'group',
      'aria-label': 'Spans',
      onscroll: () => this.#draw(),
      onkeydown: (e: KeyboardEvent) => this.#key(e),
    },
    this.#body,
  );
  #spans: readonly Timed[] = [];
  #drawn = new Map<Timed, HTMLElement>();
  #chosen: Timed | undefined;

  constructor(
    private readonly row: (span: Timed) => HTMLElement,
    private readonly choose: (span: Timed) => void,
  ) {}

  show(spans: readonly Timed[]): void {
    this.#spans = spans;
    this.#drawn.clear();
    this.#body.style.height = `${spans.length * ROW_PX}px`;
    this.#body.style.paddingTop = '0';
    this.#body.replaceChildren();
    this.#draw();
  }

  /** Marks a span as selected, and scrolls it into view. */
  mark(span: Timed): void {
    this.#chosen = span;
    const top = this.#spans.indexOf(span) * ROW_PX;
    if (top < this.el.scrollTop || top + ROW_PX > this.el.scrollTop + this.el.clientHeight)
      this.el.scrollTop = top - this.el.clientHeight / 2;
    this.#draw();
  }

  /** Selects the next span that matches, wrapping around at the end. */
  next(matches: (span: Timed) => boolean): void {
    const found = this.#spans.slice(this.#position() + 1).find(matches) ?? this.#spans.find(matches);
    if (found) this.choose(found);
  }

  #position(): number {
    return this.#spans.findIndex((span) => span === this.#chosen);
  }

  #draw(): void {
    const first = Math.max(0, Math.floor(this.el.scrollTop / ROW_PX) - SPARE_ROWS);
    const visible = this.#spans.slice(first, first + innerHeight / ROW_PX + 2 * SPARE_ROWS);
    if (this.#body.contains(document.activeElement)) this.el.focus({ preventScroll: true });
    this.#drawn = new Map(visible.map((span) => [span, this.#drawn.get(span) ?? this.row(span)]));
    for (const [span, row] of this.#drawn) {
      row.setAttribute('aria-pressed', String(span === this.#chosen));
      row.onclick = () => this.choose(span);
    }
    this.#body.style.paddingTop = `${first * ROW_PX}px`;
    this.#body.replaceChildren(...this.#drawn.values());
  }

  #key(event: KeyboardEvent): void {
    const next =
      this.#spans[
        { ArrowDown: this.#position() + 1, ArrowUp: this.#position() - 1, Home: 0, End: this.#spans.length - 1 }[
          event.key
        ] ?? -1
      ];
    if (!next) return;
    event.preventDefault();
    this.choose(next);
  }
}
