// Reads single facts from the gateway's status. Whether anything is wrong is for the gateway's list of problems to say.
import type { DestinationStatus, StatusResponse } from './api/types';

/** A backlog younger than this only waits for its batch. */
const CATCHING_UP_S = 10;

export const isView = (d: DestinationStatus): boolean => d.kind === 'view';

/** Whether the local view is the only destination. */
export const keepsLocal = (status: StatusResponse): boolean => status.destinations.every(isView);

export const acceptedOf = (status: StatusResponse): number =>
  Object.values(status.signals).reduce((sum, s) => sum + (s?.accepted ?? 0), 0);

/** Returns the figures of all nodes. They are empty until the others have answered, so that none covers only a part. */
export const ofAllNodes = (status: StatusResponse): Pick<StatusResponse, 'targets' | 'incidents'> =>
  status.nodes ?? (status.is_asking_nodes ? { targets: { total: 0, down: 0 }, incidents: [] } : status);

/** Returns the destination's name, such as `loki/logs`, as the commands and the metrics have it. */
export const nameOf = (d: DestinationStatus): string => `${d.kind}/${d.name}`;

export const catchingUp = (d: DestinationStatus): boolean =>
  d.waiting.records > 0 && (d.waiting.oldest_age_s ?? 0) > CATCHING_UP_S;

/** Whether the backlog is growing because requests fail or the destination has stopped. */
export const isStalled = (d: DestinationStatus): boolean => d.state === 'retrying' || d.quarantine_full === true;

/** Whether the destination accepts some records and fails on others, which can then be set aside. */
export const failsOnSome = (d: DestinationStatus): boolean =>
  d.state !== 'removed' && !d.refusal && !d.quarantine_full && d.suspects?.others_accepted === true;
