// The button that sends debug data from the disks of all nodes to the backends. Its dialog explains that first.
import { postJson, type Query } from '../api/client';
import { saved } from '../api/saved';
import type { ReleaseResponse } from '../api/types';
import type { PageContext } from '../app';
import { fill, h, type Child } from '../dom/element';
import * as format from '../dom/format';
import { button, head } from '../dom/parts';
import { nodesNotice } from '../shell/nodes';

const TITLE = 'Release to backends';

/**
 * `select` returns the description of the records and their query, and `onRelease` is called when the dialog closes
 * after a release. There is no button without a backend.
 */
export function releaseButton(
  { app, scope }: PageContext,
  select: () => [string, Query],
  onRelease?: () => void,
): HTMLElement | null {
  if (saved || !app.status()?.destinations.some((d) => d.kind !== 'view')) return null;
  return button(`${TITLE}…`, () => {
    const [what, query] = select();
    const result = h('div', { role: 'status' });
    const close = button('Cancel', () => dialog.close());
    const send = button('Send', async () => {
      send.hidden = true;
      fill(close, 'Close');
      close.focus();
      fill(result, 'Searching all nodes…');
      // The request has no signal, because closing the dialog must not leave a release half done.
      try {
        const response = await postJson<ReleaseResponse>('release', query);
        fill(result, outcome(response));
        if (onRelease) dialog.addEventListener('close', onRelease);
        send.hidden = !response.is_cut && response.nodes.every((node) => node.error === null);
      } catch (cause) {
        fill(result, h('p.risk', `Request failed: ${format.messageOf(cause)}`));
        send.hidden = false;
      }
      fill(send, 'Send again');
    });
    const explanation =
      `This sends ${what} that the rules keep only on disk, such as debug lines, from all nodes to the backends. ` +
      'This cannot be undone.';
    const dialog = h(
      'dialog',
      { 'aria-label': TITLE, onclose: () => dialog.remove() },
      h('div.pad.release', head(TITLE), h('p', explanation), result, h('div.row', close, send)),
    );
    scope.add(() => dialog.remove());
    document.body.append(dialog);
    dialog.showModal();
  });
}

function outcome(response: ReleaseResponse): Child {
  const { destinations, released_earlier } = response;
  const released = destinations.filter((d) => d.logs + d.spans > 0);
  const sentences = [
    ...released.map(
      (d) =>
        `Queued ${format.counted(d.logs, 'log line')} and ${format.counted(d.spans, 'span')} for ${d.destination}.`,
    ),
    !released.length && 'Nothing new was sent.',
    !destinations.length && 'No destination holds records back.',
    released_earlier > 0 && `The destination has got ${format.counted(released_earlier, 'record')} already.`,
    response.unreadable > 0 && `Skipped ${format.counted(response.unreadable, 'damaged record')}.`,
    response.is_running && 'A node is still searching, and sends what else it finds.',
    response.is_cut && 'A node has reached its limit. Send again for the rest.',
  ];
  return [
    nodesNotice(response.nodes, 'Their records were not sent.'),
    sentences.map((sentence) => sentence && h('p', sentence)),
  ];
}
