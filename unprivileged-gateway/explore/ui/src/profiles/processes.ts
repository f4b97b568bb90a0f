// The list of services and processes, with their share of the samples in the displayed range.
import type { ProcessGroup, ProcessesResponse } from '../api/types';
import { fill, h } from '../dom/element';
import * as format from '../dom/format';

const GROUPS_SHOWN = 100;
const PIDS_SHOWN = 20;
const NAMES_SHOWN = 3;

export interface Picked {
  service: string;
  pid: string;
}

export class ProcessList {
  readonly el = h('div', { role: 'group', 'aria-label': 'Processes' });
  #response: ProcessesResponse | null = null;
  #filter = '';

  constructor(
    private readonly picked: () => Picked,
    private readonly pick: (picked: Picked) => void,
  ) {}

  setData(response: ProcessesResponse): void {
    this.#response = response;
    this.draw();
  }

  narrow(filter: string): void {
    this.#filter = filter.trim().toLowerCase();
    this.draw();
  }

  draw(): void {
    const response = this.#response;
    if (!response) return;
    const focused =
      document.activeElement instanceof HTMLElement && this.el.contains(document.activeElement)
        ? document.activeElement.dataset['key']
        : undefined;
    const now = this.picked();
    const maxSamples = Math.max(1, ...response.groups.map((g) => g.samples));
    const found = response.groups.filter(
      (g) =>
        !this.#filter ||
        [
          g.service,
          g.comm,
          g.namespace,
          g.pod,
          ...g.processes.flatMap((p) => [p.comm, p.script ?? '', p.service ?? '', String(p.pid)]),
        ].some((t) => t.toLowerCase().includes(this.#filter)),
    );
    const share = (n: number) => (response.total_samples ? format.percent(n / response.total_samples) : '–');
    fill(
      this.el,
      this.#row('', 'All processes', response.total_samples ? '100\u2009%' : '–', '', 0, !now.service, {
        service: '',
        pid: '',
      }),
      found.slice(0, GROUPS_SHOWN).map((g) => {
        const open =
          !!now.service && [g.service, titleOf(g), ...g.processes.map((p) => p.service)].includes(now.service);
        const names = [...new Set(g.processes.map((p) => p.service || p.script).filter(Boolean))].slice(0, NAMES_SHOWN);
        // A pulled or pushed profile has no process, which the API reports as pid 0.
        const pid = g.processes[0]?.pid;
        const where = g.namespace
          ? `${g.namespace}/${g.pod}`
          : g.processes.length === 1
            ? pid && `pid ${pid}`
            : `${g.processes.length} processes`;
        const pids =
          open && g.processes.length > 1
            ? g.processes
                .slice(0, PIDS_SHOWN)
                .map((p) =>
                  this.#row(
                    `${g.service} ${p.pid}`,
                    `${p.service || p.script || p.comm} ${p.pid || ''}`,
                    share(p.samples),
                    '',
                    0,
                    now.pid === String(p.pid),
                    { service: g.service, pid: now.pid === String(p.pid) ? '' : String(p.pid) },
                    true,
                  ),
                )
            : null;
        return [
          this.#row(
            g.service,
            titleOf(g),
            share(g.samples),
            [...names, where].filter(Boolean).join(', '),
            g.samples / maxSamples,
            open && !now.pid,
            { service: g.service, pid: '' },
          ),
          pids,
        ];
      }),
      found.length ? null : h('p.dim.none', response.groups.length ? 'No processes match.' : 'none yet'),
      found.length > GROUPS_SHOWN
        ? h('p.dim.none', `and ${format.int(found.length - GROUPS_SHOWN)} more; filter by name`)
        : null,
    );
    if (focused !== undefined) this.el.querySelector<HTMLElement>(`[data-key="${CSS.escape(focused)}"]`)?.focus();
  }

  #row(
    key: string,
    title: string,
    value: string,
    note: string,
    width: number,
    on: boolean,
    next: Picked,
    inner = false,
  ): HTMLElement {
    return h(
      'button.pick.profiles',
      {
        class: inner ? 'inner' : '',
        'aria-pressed': String(on),
        'data-key': key,
        testid: 'process',
        title: format.shown(key || title),
        onclick: () => this.pick(next),
      },
      h('span.a', h('bdi', format.shown(title))),
      h('span.b', value),
      note ? h('span.c', h('bdi', format.shown(note))) : null,
      width > 0 ? h('span.m', h('i', { style: { width: `${Math.max(1, Math.round(width * 100))}%` } })) : null,
    );
  }
}

/** Strips the `ebpf/` prefix, which all services share. */
function titleOf(group: ProcessGroup): string {
  return group.service.replace(/^ebpf\//, '') || group.comm;
}
