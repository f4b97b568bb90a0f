// The instructions that the Probe and Profiles pages show when the probe is not connected or lacks access to files.
import type { ClosedPath, ProbeResponse } from '../api/types';
import { h } from '../dom/element';
import * as format from '../dom/format';
import { link, copyableBlock } from '../dom/parts';

const SOCKET = '/run/bulkhead/probe.sock';
/** The probe accepts only the gateway's user. */
const PEER = '--peer-uid "$(ps -o uid= -C gateway | head -n 1 | xargs)"';

/** Returns the reason why there is no data from the probe, or null if it is connected. */
export function probeMissingNotice(response: ProbeResponse): string | null {
  if (response.connected) return null;
  if (!response.configured) return 'No probe is configured.';
  return `Cannot connect to the probe at ${response.socket || SOCKET}.`;
}

export function closedPathNotice({ path, is_directory, container, fix }: ClosedPath): HTMLElement {
  return h(
    'div.banner.closed',
    { testid: 'closed-path' },
    h(
      'span',
      h('b', `The probe cannot ${is_directory ? 'enter' : 'read'} `, h('bdi', format.shown(path))),
      container ? ` in the container ${container.slice(0, 12)}` : '',
      ', so the code there has no names or callers. To give it access, run ',
      h('bdi.mono', format.shown(fix)),
    ),
  );
}

/** Shows the reason, the last error, and the commands that start the probe. */
export function disconnected(response: ProbeResponse): HTMLElement {
  const socket = response.socket || SOCKET;
  const error = response.last_error;
  const steps = response.configured
    ? [
        h(
          'p.t2',
          'Start the probe as root on the same machine. ' +
            'It loads its eBPF programs and drops its privileges, and the gateway connects automatically.',
        ),
        copyableBlock(`probe --socket ${socket} ${PEER}`, 'Command that starts the probe').el,
        h('p.t2', 'If the probe is running but does not connect, check its requirements:'),
        copyableBlock('probe doctor', 'Command that checks the machine').el,
      ]
    : [
        h('p.t2', 'Add this line to the configuration and restart the gateway:'),
        copyableBlock(`probe: { socket: ${SOCKET} }`, 'Line to add').el,
        h('p.t2', 'Then start the probe as root:'),
        copyableBlock(`probe --socket ${SOCKET} ${PEER}`, 'Command that starts the probe').el,
      ];
  return h(
    'div.empty',
    { testid: 'no-probe' },
    h('p.big', 'No probe connected.'),
    h(
      'p',
      probeMissingNotice(response) ?? '',
      error ? h('span.wait', ` Last error at ${format.time(error.at_ms)}: ${error.text}`) : null,
    ),
    steps,
    h(
      'p.dim',
      'The probe is a separate, privileged process that samples stacks and reads log files. Without it, ' +
        'the gateway still receives OTLP and collects the journal and host metrics. ',
      link('Active configuration', '#/config'),
    ),
  );
}
