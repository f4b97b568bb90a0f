// Tracks whether the user is active. An unattended web UI is refreshed less often to save CPU.

const IDLE_AFTER_MS = 20_000;

let last = performance.now();
const recordActivity = () => (last = performance.now());
for (const event of ['pointermove', 'pointerdown', 'keydown', 'wheel', 'focus'])
  addEventListener(event, recordActivity, { passive: true, capture: true });

export const isUserActive = () => performance.now() - last < IDLE_AFTER_MS;
