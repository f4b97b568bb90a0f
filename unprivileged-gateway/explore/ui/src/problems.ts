// Chooses the colours and the few words for the gateway's list of problems. It judges nothing itself, so the header,
// Overview and `gateway top` always agree.
import type { DestinationStatus, Problem, StatusResponse } from './api/types';
import * as format from './dom/format';
import type { State } from './dom/parts';
import { isStalled, keepsLocal, nameOf } from './status';

export interface Headline {
  state: State;
  /** A few words for the status pill. */
  word: string;
  /** The number of problems, or an empty string. */
  badge: string;
}

export const problemsOf = (status: StatusResponse): Problem[] => status.problems.problems;

/** Red is reserved for records that are lost or refused, or soon will be. */
export function stateOf(problems: readonly Problem[]): State {
  if (problems.some((problem) => problem.is_at_risk)) return 'risk';
  return problems.length ? 'wait' : 'ok';
}

export function headline(status: StatusResponse): Headline {
  const { problems, omitted } = status.problems;
  const count = problems.length + omitted;
  if (count > 0) {
    const badge = format.counted(count, 'problem');
    const [only] = count === 1 ? problems : [];
    return { state: stateOf(problems) === 'risk' ? 'risk' : 'wait', word: only?.title ?? badge, badge };
  }

  if (!status.ready.ok) return { state: 'wait', word: 'Not ready', badge: '' };
  if (status.is_asking_nodes) return { state: 'off', word: 'Checking other nodes', badge: '' };
  if (keepsLocal(status)) return { state: 'off', word: 'No destination', badge: '' };
  return { state: 'ok', word: 'All delivered', badge: '' };
}

function ownProblems(status: StatusResponse): Problem[] {
  const { name } = status.node;
  // A problem of very many nodes names only some of them.
  const isOwn = (p: Problem) =>
    p.node === name || p.other_nodes.includes(name) || p.node_count > p.other_nodes.length + 1;
  return problemsOf(status).filter(isOwn);
}

export const walState = (status: StatusResponse): State =>
  stateOf(ownProblems(status).filter((problem) => ['wal_closed', 'wal_full', 'wal_filling'].includes(problem.kind)));

export function destinationState(d: DestinationStatus, status: StatusResponse): State {
  const name = nameOf(d);
  const listed = stateOf(ownProblems(status).filter((problem) => problem.subject === name || problem.cause === name));
  if (isStalled(d)) return listed === 'risk' || walState(status) === 'risk' ? 'risk' : 'wait';
  if (listed !== 'ok') return listed;

  const isUnused = d.state === 'stopped' || d.state === 'removed' || (d.state === 'idle' && d.sent === 0);
  return isUnused ? 'off' : 'ok';
}
