// Delays a page that needs the local view until the first status shows whether the local view is enabled.
import type { PageContext } from './app';
import { getJson } from './api/client';
import type { ConfigResponse } from './api/types';
import { fill } from './dom/element';
import { skeleton, localViewOff } from './placeholders';

export function withView(context: PageContext, heights_px: readonly number[], start: () => void): void {
  const begin = (enabled: boolean) => {
    if (enabled) return start();
    context.summary('the local view is disabled');
    getJson<ConfigResponse>('config', {}, context.scope.signal).then(
      (config) => fill(context.main, localViewOff(config.files[0])),
      () => fill(context.main, localViewOff(undefined)),
    );
  };
  const status = context.app.status();
  if (status) return begin(status.view.enabled);
  context.main.append(skeleton(heights_px));
  const stop = context.app.stream.status.on((first) => {
    stop();
    context.main.replaceChildren();
    begin(first.view.enabled);
  });
  context.scope.add(stop);
}
