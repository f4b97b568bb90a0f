// The figures of a service that do not come from its spans, for the list and for its own page.
import type { ServiceSummary } from '../api/types';
import { h, type Child } from '../dom/element';
import * as format from '../dom/format';
import { NO_PROCESS } from '../profiles/notices';
import { routeOf } from '../shell/router';
import { ERROR_LEVELS, none, to } from './figures';

export const lines = (row: ServiceSummary): Child =>
  to(routeOf('logs', { service: row.name }), format.num(row.lines_per_s));

export const errorLines = (row: ServiceSummary): Child =>
  row.error_lines_per_s
    ? to(routeOf('logs', { service: row.name, level: ERROR_LEVELS }), format.num(row.error_lines_per_s), 'risk')
    : none();

export const cores = (row: ServiceSummary): Child =>
  row.cores === null
    ? h('span.dim', { title: NO_PROCESS }, '–')
    : [
        to(routeOf('profiles', { service: row.name }), format.num(row.cores)),
        row.profiled_replicas < row.replicas &&
          h('span.dim', { title: NO_PROCESS }, ` ${row.profiled_replicas} of ${row.replicas} replicas`),
      ];
