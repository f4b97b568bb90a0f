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

/** The reload shows the page for signing in. If the request has failed, it shows that the session is still open. */
export async function signOut(): Promise<void> {
  await request('sign-out', { method: 'POST' }).catch(() => null);
  location.reload();
}

/** Replaces the page by the one for signing in when its session ends, so that its records leave the screen. */
export function leaveWithSession(stream: Stream): void {
  let hadSession = false;
  stream.changed.on((link) => {
    if (link === 'live') hadSession = hasSession;
    if (link === 'unauthorised' && hadSession) location.reload();
  });
}
