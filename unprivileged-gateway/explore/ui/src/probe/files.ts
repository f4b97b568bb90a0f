// The first section of the Probe page: the sets of log files, what is skipped, and the open files.
import type { FileReport, FileSet, OpenFile, SkippedPaths } from '../api/types';
import { fill, h, region, type Child } from '../dom/element';
import * as format from '../dom/format';
import { head, stateMark } from '../dom/parts';
import { table, type Column } from '../dom/table';

const COLUMNS: readonly Column<OpenFile>[] = [
  ['File', (file) => h('bdi.mono', format.shown(file.path)), 'wrap'],
  ['Set', (file) => format.shown(file.set)],
  ['Size', (file) => format.bytes(file.bytes), 'r'],
  ['Unread', (file) => h('span', { class: !file.unread_bytes && 'dim' }, format.bytes(file.unread_bytes)), 'r'],
];

export interface FilesSection {
  el: HTMLElement;
  /** `whyOff` is the reason if the probe reads no logs. */
  update(report: FileReport | null, whyOff: string | undefined): void;
}

export function filesSection(): FilesSection {
  const note = h('span');
  const skipped = h('div');
  const files = h('div.tw.files', region('Open files'));
  const el = h('section.sec', { testid: 'files' }, head('Log files', note), skipped, files);
  let shownSkipped = '';

  return {
    el,
    update(report, whyOff) {
      fill(note, report ? setsOf(report) : whyOff ? `not read: ${format.shown(whyOff)}` : 'not reported yet');
      files.hidden = !report?.files.length;
      fill(files, table('Open files', COLUMNS, report?.files ?? []));

      // Redrawing would clear the selection of a user who is copying a path.
      const key = JSON.stringify(report?.skipped.map(({ paths, count, reason }) => [paths, count, reason]));
      if (key !== shownSkipped) fill(skipped, report?.skipped.map(skippedNotice));
      shownSkipped = key;
    },
  };
}

function setsOf({ sets, files }: FileReport): string {
  const describe = ({ name, files, unread_bytes }: FileSet) =>
    `${format.shown(name)}: ${format.int(files)} open` + (unread_bytes ? `, ${format.bytes(unread_bytes)} unread` : '');
  const parts = sets.map(describe);
  if (sets.reduce((sum, set) => sum + set.files, 0) > files.length) {
    parts.push(`the ${format.int(files.length)} with the most unread bytes are listed`);
  }
  return parts.join('; ');
}

function skippedNotice({ paths, count, text, remedy }: SkippedPaths): Child {
  const others = count - paths.length;
  return h(
    'div.skipped-paths',
    { testid: 'skipped' },
    stateMark('wait'),
    h(
      'div',
      paths.map((path) => h('div', h('bdi.mono', format.shown(path)))),
      h('p.t2', others > 0 ? `and ${format.int(others)} more: ` : '', format.shown(`${text}; ${remedy}.`)),
    ),
  );
}
