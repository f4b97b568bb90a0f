// The list of problems at the top of Overview, with one line for each, and what is collected of all that exists.
import type { Problem, StatusResponse } from '../api/types';
import { fill, h, text } from '../dom/element';
import * as format from '../dom/format';
import { link, setMark, stateMark, withCode } from '../dom/parts';
import { headline } from '../problems';
import type { Part } from './page';

/** The page that has the details of a kind. */
const DETAILS: Record<string, readonly [label: string, href: string]> = {
  reload_rejected: ['Config', '#/config'],
  restart_needed: ['Config', '#/config'],
  target_down: ['Targets', '#/targets?show=down'],
  job_unusable: ['Targets', '#/targets'],
  job_without_targets: ['Targets', '#/targets'],
  file_skipped: ['Probe', '#/probe'],
  files_behind: ['Probe', '#/probe'],
  probe_disconnected: ['Probe', '#/probe'],
  node_silent: ['Cluster', '#/cluster'],
  cluster_incomplete: ['Cluster', '#/cluster'],
};

interface Row {
  el: HTMLElement;
  update(problem: Problem, status: StatusResponse): void;
}

export function problemList(): Part {
  const mark = stateMark('off');
  const title = h('h2', { 'aria-live': 'polite' });
  const coverage = h('span.note', { testid: 'coverage' });
  const list = h('ul', { 'aria-label': 'Problems' });
  const omitted = h('p.dim');
  const el = h('section.problems', { testid: 'problems' }, h('div.head', mark, title, coverage), list, omitted);
  let rows = new Map<string, Row>();

  return {
    el,
    update(status) {
      const shown = status.problems;
      const { state, badge } = headline(status);
      setMark(mark, state);
      text(title, badge || whyEmpty(status));
      text(coverage, shown.coverage.map((part) => format.shown(part.text)).join(', '));
      text(omitted, shown.omitted ? `The list has no room for ${format.int(shown.omitted)} more.` : '');

      // A row stays while its problem lasts, so that it keeps the focus, a selection and its unfolded examples.
      const before = rows;
      rows = new Map();
      for (const problem of shown.problems) {
        const key = `${problem.kind} ${problem.cause}`;
        const row = before.get(key) ?? newRow(problem.kind);
        row.update(problem, status);
        rows.set(key, row);
      }
      arrange(
        list,
        [...rows.values()].map((row) => row.el),
      );
      list.hidden = rows.size === 0;
    },
  };
}

/** Moves only the rows that are out of place, because an element that is moved loses the focus. */
function arrange(list: HTMLElement, rows: HTMLElement[]): void {
  for (const child of [...list.children]) {
    if (!rows.some((row) => row === child)) child.remove();
  }
  rows.forEach((row, position) => {
    const current = list.children[position];
    if (current !== row) list.insertBefore(row, current ?? null);
  });
}

function whyEmpty(status: StatusResponse): string {
  if (!status.ready.ok) return `Not ready: ${format.shown(status.ready.why.join('; '))}`;
  if (status.is_asking_nodes) return 'Asking the other nodes';
  return status.nodes ? `No problems on ${format.counted(status.nodes.count, 'node')}` : 'No problems';
}

function newRow(kind: string): Row {
  const mark = stateMark('wait');
  const subject = h('bdi');
  const what = h('span');
  const remedy = h('span.t2');
  const facts = h('span.facts');
  const examples = h('ul.examples', { hidden: true });
  const more = h('button.linklike', { 'aria-expanded': 'false', onclick: () => toggle(more, examples) });
  const others = h('span', ' ', more);
  const details = DETAILS[kind];
  const line = h('p', h('b', subject), others, ': ', what, ' ', remedy, details && [' ', link(...details)]);
  const el = h('li', { testid: 'problem', 'data-kind': kind }, mark, h('div', line, examples), facts);
  let shown = '';

  return {
    el,
    update(problem, status) {
      const state = problem.is_at_risk ? 'risk' : 'wait';
      el.dataset['state'] = state;
      setMark(mark, state);
      text(subject, format.shown(problem.subject));
      text(more, problem.count > 1 ? `and ${format.int(problem.count - 1)} more` : '');
      others.hidden = problem.count <= 1;
      text(what, format.shown(problem.text).replace(/\.?$/, '.'));
      text(facts, factsOf(problem, status).join(', '));

      const key = JSON.stringify([problem.remedy, problem.examples, problem.count]);
      if (key === shown) return;
      shown = key;
      const unnamed = problem.count - 1 - problem.examples.length;
      fill(remedy, withCode(problem.remedy));
      fill(
        examples,
        problem.examples.map((example) => h('li', h('bdi', format.shown(example)))),
        unnamed > 0 && h('li.dim', `${format.int(unnamed)} more are not named`),
      );
    },
  };
}

function toggle(button: HTMLElement, list: HTMLElement): void {
  list.hidden = !list.hidden;
  button.setAttribute('aria-expanded', String(!list.hidden));
}

/** Returns the nodes, the age and the cost. */
function factsOf({ node, node_count, since_ms, cost }: Problem, status: StatusResponse): string[] {
  const facts: string[] = [];
  if (status.nodes || node !== status.node.name) {
    facts.push(format.shown(node) + (node_count > 1 ? ` and ${format.counted(node_count - 1, 'more node')}` : ''));
  }
  facts.push(`for ${format.age((status.now_ms - since_ms) / 1000)}`);
  if (cost?.unit.startsWith('bytes ')) facts.push(`${format.bytes(cost.amount)} ${cost.unit.slice('bytes '.length)}`);
  else if (cost)
    facts.push(`${format.int(cost.amount)} ${cost.amount === 1 ? cost.unit.replace('s ', ' ') : cost.unit}`);
  return facts;
}
