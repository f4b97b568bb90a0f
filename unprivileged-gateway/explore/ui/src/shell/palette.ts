// The command palette, which opens with `/` or Ctrl K.
import { fill, h } from '../dom/element';
import { debounce } from '../dom/parts';

export interface Entry {
  group: string;
  name: string;
  hint: string;
  run(): void;
}

const SHOWN = 40;
const TYPING_MS = 150;

export class Palette {
  readonly el = h('dialog', { id: 'palette', 'aria-label': 'Search or go to' });
  #at = 0;
  #found: Entry[] = [];
  #all: Entry[] = [];
  readonly #list = h('ul', { role: 'listbox', id: 'palette-list', 'aria-label': 'Results' });
  readonly #input = h('input', {
    type: 'text',
    placeholder: 'Page, service, metric, target, process, trace ID, any text',
    role: 'combobox',
    'aria-expanded': 'true',
    'aria-controls': 'palette-list',
    'aria-label': 'Search or go to',
    spellcheck: 'false',
    autocomplete: 'off',
    oninput: () => this.#search(),
    onkeydown: (e: KeyboardEvent) => this.#key(e),
  });

  readonly #typed = debounce(TYPING_MS, () => void this.#searchData());

  constructor(
    private readonly entries: () => Entry[],
    private readonly lookUp: (text: string) => Promise<Entry[]>,
  ) {
    const foot = h(
      'div.foot',
      h('span', h('kbd', '↑'), ' ', h('kbd', '↓'), ' select'),
      h('span', h('kbd', 'Enter'), ' open'),
      h('span', h('kbd', 'Esc'), ' close'),
    );
    this.el.append(this.#input, this.#list, foot);
    this.el.addEventListener('click', (e) => {
      if (e.target === this.el) this.el.close();
    });
  }

  open(): void {
    if (this.el.open) return;
    this.#all = this.entries();
    this.#input.value = '';
    this.#search();
    this.el.showModal();
    this.#input.focus();
  }

  #search(): void {
    const words = this.#input.value.trim().toLowerCase().split(/\s+/).filter(Boolean);
    this.#found = rank(this.#all, words).slice(0, SHOWN);
    this.#at = 0;
    this.#draw();
    this.#typed();
  }

  async #searchData(): Promise<void> {
    const [text, before] = [this.#input.value.trim(), this.#found];
    if (text.length < 2 || !this.el.open) return;
    const more = await this.lookUp(text);
    if (this.#found !== before) return;
    this.#found = [...before, ...more];
    this.#draw();
  }

  #draw(): void {
    const rows = this.#found.map((e, i) =>
      h(
        'li',
        { role: 'option', id: `palette-${i}`, 'aria-selected': String(i === this.#at), onclick: () => this.#run(i) },
        h('span.g', e.group),
        h('span', e.name),
        h('span.h', e.hint),
      ),
    );
    fill(this.#list, rows.length ? rows : h('li.dim', { role: 'option', 'aria-selected': 'false' }, 'No results.'));
    this.#input.setAttribute('aria-activedescendant', this.#found.length ? `palette-${this.#at}` : '');
    this.#list.children[this.#at]?.scrollIntoView({ block: 'nearest' });
  }

  #key(event: KeyboardEvent): void {
    const by = event.key === 'ArrowDown' ? 1 : event.key === 'ArrowUp' ? -1 : 0;
    if (by) {
      event.preventDefault();
      this.#at = (this.#at + by + this.#found.length) % Math.max(1, this.#found.length);
      this.#draw();
    } else if (event.key === 'Enter') {
      event.preventDefault();
      void this.#enter();
    }
  }

  /** Enter may come before the results for the typed text. */
  async #enter(): Promise<void> {
    const typed = this.#input.value;
    const entry = this.#found[this.#at] ?? (typed.trim() ? (await this.lookUp(typed.trim()))[0] : undefined);
    if (!entry || !this.el.open || typed !== this.#input.value) return;
    this.el.close();
    entry.run();
  }

  #run(index: number): void {
    const entry = this.#found[index];
    if (!entry) return;
    this.el.close();
    entry.run();
  }
}

/** Keeps the entries that contain every word, and ranks earlier matches higher. */
export function rank(all: readonly Entry[], words: readonly string[]): Entry[] {
  const scored: [number, Entry][] = [];
  for (const entry of all) {
    const text = `${entry.name} ${entry.hint} ${entry.group}`.toLowerCase();
    const at = words.map((word) => text.indexOf(word));
    if (!at.includes(-1)) scored.push([at.reduce((a, b) => a + b, 0), entry]);
  }
  return scored.sort((a, b) => a[0] - b[0]).map(([, entry]) => entry);
}
