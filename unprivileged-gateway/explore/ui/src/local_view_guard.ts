// Delays a page until the first status shows whether the local view is enabled, and whether there are other nodes.
import type { PageContext } from './app';
import { getJson } from './api/client';
import type { ConfigResponse } from './api/types';
import { fill } from './dom/element';
import { skeleton, localViewOff } from './placeholders';

export function withStatus(context: PageContext, heights_px: readonly number[], start: () => void): void {
  if (context.app.status()) return start();
  context.main.append(skeleton(heights_px));
  const stop = context.app.stream.status.on(() => {
    stop();
    context.main.replaceChildren();
    start();
  });
  context.scope.add(stop);
}

/** Starts a page that needs the local view, or explains how to enable it. */
export function withView(context: PageContext, heights_px: readonly number[], start: () => void): void {
  withStatus(context, heights_px, () => {
    if (context.app.status()?.view.enabled) return start();
    context.summary('the local view is disabled');
    getJson<ConfigResponse>('config', {}, context.scope.signal).then(
      (config) => fill(context.main, localViewOff(config.files[0])),
      () => fill(context.main, localViewOff(undefined)),
    );
  });
}
