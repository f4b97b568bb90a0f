// A section of the Overview that is drawn from the status alone, and is hidden while it has no text.
import type { StatusResponse } from '../api/types';
import { fill, h, type Child } from '../dom/element';
import { head } from '../dom/parts';
import type { Part } from './page';

export function section(testid: string, title: string, content: (status: StatusResponse) => Child[]): Part {
  const body = h('div');
  const el = h('section.sec', { testid }, head(title), body);
  let shown = '';
  return {
    el,
    update(status) {
      // Replacing a table ends a selection of text, so it stays while nothing changes.
      const next = h('div', content(status));
      el.hidden = !next.textContent;
      if (next.textContent !== shown) fill(body, next);
      shown = next.textContent;
    },
  };
}
