// The Config page shows the active configuration and the layer of each value. The gateway masks secrets before it sends
// them.
import type { PageContext } from '../app';
import { getJson } from '../api/client';
import type { ConfigResponse, ConfigValue } from '../api/types';
import { fill, h, region, type Child } from '../dom/element';
import { button, copy, field, segments } from '../dom/parts';
import { skeleton, errorNotice } from '../placeholders';
import { pathsOf } from './paths';
import { changeTable, preview } from './preview';
import { sample } from './sample';

/** `set` stands for all layers except the defaults. */
type Layer = 'all' | 'set' | ConfigValue['layer'];
type View = 'effective' | 'explain';

export function mount(context: PageContext): void {
  const body = h('div');
  context.main.append(preview(context.scope.signal), sample(context.scope.signal), body);
  body.append(skeleton([28, 400]));
  const load = () => {
    getJson<ConfigResponse>('config', {}, context.scope.signal).then(
      (response) => {
        context.summary(
          response.files.length ? `from ${response.files.join(', ')}` : 'from defaults, flags and the environment',
        );
        fill(body, new ConfigView(context, response).el);
      },
      (cause) => {
        if (!context.scope.signal.aborted) fill(body, errorNotice(cause, load));
      },
    );
  };
  context.scope.add(context.app.stream.changed.on((link) => link === 'live' && load()));
  let shown = JSON.stringify(context.app.status()?.config);
  context.scope.add(
    context.app.stream.status.on((status) => {
      if (shown !== JSON.stringify(status.config)) load();
      shown = JSON.stringify(status.config);
    }),
  );
  load();
}

class ConfigView {
  readonly el: HTMLElement;
  #q = '';
  #layer: Layer;
  #view: View = 'effective';
  readonly #box = h('div');
  readonly #lines: { text: string; path: string; explained: ConfigValue | undefined }[];

  constructor(
    context: PageContext,
    private readonly response: ConfigResponse,
  ) {
    const byPath = new Map(response.explain.map((e) => [e.path, e]));
    const text = response.yaml.replace(/\n$/, '').split('\n');
    const paths = pathsOf(text);
    this.#lines = text.map((line, i) => ({ text: line, path: paths[i] ?? '', explained: byPath.get(paths[i] ?? '') }));
    const filter = field('Key or value', '', (v) => this.#set(() => (this.#q = v.toLowerCase())), 'config-filter');
    context.filter(filter.input);
    const count = (layer: ConfigValue['layer']) => response.explain.filter((e) => e.layer === layer).length;
    const set = response.explain.length - count('default');
    this.#layer = set ? 'set' : 'all';
    const layers = segments<Layer>(
      'Layer',
      [
        ['set', `Set ${set}`],
        ['all', 'All'],
        ['file', `File ${count('file')}`],
        ['env', `Env ${count('env')}`],
        ['flag', `Flag ${count('flag')}`],
        ['default', `Default ${count('default')}`],
      ],
      this.#layer,
      (v) => this.#set(() => (this.#layer = v)),
    );
    const views = segments<View>(
      'View',
      [
        ['effective', 'Effective'],
        ['explain', 'Explain'],
      ],
      'effective',
      (v) => this.#set(() => (this.#view = v)),
    );
    this.el = h(
      'div',
      notes(response),
      h(
        'div.row',
        views.el,
        layers.el,
        filter.el,
        button('Copy as YAML', () => copy(response.yaml), 'push'),
      ),
      this.#box,
    );
    this.#draw();
  }

  #set(change: () => void): void {
    change();
    this.#draw();
  }

  #draw(): void {
    fill(this.#box, this.#view === 'effective' ? this.#effective() : this.#explain());
  }

  #keep(text: string, layer: ConfigValue['layer'] | undefined): boolean {
    const isSet = layer !== undefined && layer !== 'default';
    return (
      (this.#layer === 'all' || this.#layer === layer || (this.#layer === 'set' && isSet)) &&
      (!this.#q || text.toLowerCase().includes(this.#q))
    );
  }

  #effective(): Child {
    // A value is shown below the keys that contain it, and the items of a list have the layer of the list.
    const layers = new Map(this.response.explain.map((e) => [e.path, e.layer]));
    const enclosing = (path: string) => path.split('.').map((_, i, keys) => keys.slice(0, i + 1).join('.'));
    const layerOf = (path: string) =>
      enclosing(path)
        .map((key) => layers.get(key))
        .findLast(Boolean);
    const kept = new Set(
      this.#lines.filter(({ text, path }) => this.#keep(text, layerOf(path))).flatMap(({ path }) => enclosing(path)),
    );
    const rows = this.#lines.flatMap(({ text, path, explained }, i) => {
      if (!kept.has(path)) return [];
      const from: Child = explained ? [h('b', explained.layer), explained.where ? ` ${explained.where}` : ''] : null;
      return [
        h(
          'div.ln',
          h('span.no', i + 1),
          h('span.tx', { class: explained?.layer === 'default' ? 'def' : '' }, coloured(text)),
          h('span.ly', from),
        ),
      ];
    });
    return rows.length ? h('div.cfg', { testid: 'config' }, rows) : none();
  }

  #explain(): Child {
    const rows = this.response.explain.filter((e) => this.#keep(`${e.path} ${e.value}`, e.layer));
    if (!rows.length) return none();
    const table = h(
      'table',
      h(
        'thead',
        h(
          'tr',
          ['Key', 'Value', 'Layer', 'Source'].map((name) => h('th', name)),
        ),
      ),
      h(
        'tbody',
        rows.map((e) =>
          h('tr', h('td.mono', e.path), h('td.mono.wrap', e.value), h('td', e.layer), h('td.dim', e.where)),
        ),
      ),
    );
    return h('div.tw', { ...region('Configuration keys and their layers'), testid: 'explain' }, table);
  }
}

/** Reports the differences between the configuration files and the active configuration. */
function notes({ refused, needs_restart, waiting }: ConfigResponse): Child {
  return [
    refused
      ? h(
          'div.banner',
          { testid: 'config-refused' },
          h('b', 'The configuration on disk was rejected. The previous one, shown below, is still active.'),
          h('pre.tx', refused.text),
        )
      : null,
    needs_restart?.length
      ? h(
          'div.banner',
          { testid: 'config-restart' },
          h('b', 'Restart required for: '),
          h('span', needs_restart.join(', ')),
        )
      : null,
    waiting?.length ? h('div.preview', changeTable(waiting)) : null,
  ];
}

const none = () => h('p.dim', 'No key or value matches. Clear the filter, or select All.');

function coloured(line: string): Child {
  const parts = /^(\s*(?:- )?)([\w.-]+)(:)(.*)$/.exec(line);
  return parts ? [parts[1], h('span.k', parts[2]), h('span.s', parts[3]), h('span.v', parts[4])] : line || ' ';
}
