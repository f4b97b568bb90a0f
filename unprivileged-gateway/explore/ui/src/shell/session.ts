// Signs in with a link, and signs out. The gateway's own page signs in a browser that has no session.
import { hasSession, request } from '../api/client';
import type { Stream } from '../api/stream';

const LINK = '#token=';

/** Replaces the session by one for the token in a link, which may allow more, and removes it from the history. */
export async function signInWithLink(): Promise<void> {
  if (!location.hash.startsWith(LINK)) return;
  const token = decodeURIComponent(location.hash.slice(LINK.length));
  history.replaceState(null, '', location.pathname);
  // If the token is not valid, the session stays as it is.
  await fetch('./', { method: 'POST', body: new URLSearchParams({ token }) }).catch(() => null);
}

/** Reloads even if the request fails, so that the user sees whether the session has ended. */
export async function signOut(): Promise<void> {
  await request('sign-out', { method: 'POST' }).catch(() => null);
  location.reload();
}

/** Shows the sign-in page when the session ends, so that no records stay visible. */
export function leaveWithSession(stream: Stream): void {
  let hadSession = false;
  stream.changed.on((link) => {
    if (link === 'live') hadSession = hasSession;
    if (link === 'unauthorised' && hadSession) location.reload();
  });
}
