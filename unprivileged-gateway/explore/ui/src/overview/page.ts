// The Overview page shows the list of problems, and then the pipeline, its ledger and this gateway's resources.
import type { PageContext } from '../app';
import type { StatusResponse } from '../api/types';
import { fill, h } from '../dom/element';
import * as format from '../dom/format';
import { head } from '../dom/parts';
import { PageLifecycle } from '../page_lifecycle';
import { skeleton } from '../placeholders';
import { acceptedOf, keepsLocal } from '../status';
import { facts } from './facts';
import { firstRun, sendSomething } from './firstrun';
import { ledger } from './ledger';
import { rules } from './rules';
import { sampling } from './sampling';
import { pipeline } from './pipeline';
import { problemList } from './problems';
import { quarantine } from './quarantine';
import { strips } from './throughput';

/** A section of the Overview page that is updated once per second. */
export interface Part {
  el: HTMLElement;
  update(status: StatusResponse): void;
}

export function mount(context: PageContext): void {
  const { app, main, scope, summary } = context;
  const problems = problemList();
  const body = h('div.stack');
  problems.el.hidden = true;
  main.append(problems.el, body);
  let shape = '';
  let inner = new PageLifecycle();
  let parts: Part[] = [];
  scope.add(() => inner.end());
  const update = () => {
    const status = app.status();
    if (!status) return;
    problems.el.hidden = false;
    problems.update(status);

    const now = shapeOf(status);
    if (now !== shape) {
      shape = now;
      inner.end();
      inner = new PageLifecycle();
      parts = build({ ...context, scope: inner }, status);
      fill(
        body,
        parts.map((part) => part.el),
      );
    }
    for (const part of parts) part.update(status);
    summary(`${status.node.name}, up ${format.dur((status.now_ms - status.node.started_ms) / 1000)}`);
  };
  if (!app.status()) body.append(skeleton([384, 76, 160]));
  scope.add(
    app.stream.status.on(() => {
      if (!document.hidden) update();
    }),
  );
  scope.listen(document, 'visibilitychange', () => {
    if (!document.hidden) update();
  });
  update();
}

/** Returns a key for everything that affects the layout. Sections are rebuilt only when it changes. */
function shapeOf(status: StatusResponse): string {
  const served = Object.entries(status.signals).filter(([, s]) => s?.served);
  return JSON.stringify([
    acceptedOf(status) > 0,
    pushed(status) > 0,
    served.map(([name]) => name),
    status.sources.map((s) => [s.name, s.signal]),
    status.destinations.map((d) => [d.kind, d.name, d.signals, d.configured]),
  ]);
}

/** Returns the number of records accepted over OTLP. */
const pushed = (status: StatusResponse) =>
  status.sources.filter((s) => s.name.startsWith('otlp/')).reduce((sum, s) => sum + s.accepted, 0);

function build(context: PageContext, status: StatusResponse): Part[] {
  const silent = acceptedOf(status) === 0;
  if (silent && keepsLocal(status)) return [firstRun(context, status)];
  const facts_ = facts();
  const below: Part = { el: h('section.sec.narrowed', head('This instance'), facts_.el), update: facts_.update };
  const parts = [
    pipeline(context, status),
    ledger(),
    sampling(),
    rules(),
    quarantine(context),
    strips(context, status),
    below,
  ];
  // Only the machine's own telemetry has arrived, so the instructions for sending are shown.
  return silent
    ? [sendSomething(status), ...parts]
    : pushed(status) === 0
      ? [...parts.slice(0, -1), sendSomething(status), below]
      : parts;
}
