// Parses the LogQL and TraceQL queries in the docs with Grafana's grammars. The tests in helm/monitoring check PromQL.
import assert from 'node:assert/strict';
import { readFile, readdir } from 'node:fs/promises';
import path from 'node:path';
import test from 'node:test';
import { fileURLToPath } from 'node:url';
import { parser as logql } from '@grafana/lezer-logql';
import { parser as traceql } from '@grafana/lezer-traceql';

const docs = path.join(path.dirname(fileURLToPath(import.meta.url)), '../../../../docs');
const grammars = { logql, traceql };

/** Returns the offset of the first syntax error, or -1. */
function errorOffset(grammar, query) {
  let at = -1;
  grammar.parse(query).iterate({
    enter(node) {
      if (node.type.isError && at < 0) at = node.from;
    },
  });
  return at;
}

test('the grammars detect invalid queries', () => {
  assert.equal(errorOffset(logql, '{a="b"} |= "c"'), -1);
  assert.notEqual(errorOffset(logql, 'sum(count_over_time({a="b"}[1h])'), -1);
  assert.notEqual(errorOffset(traceql, '{ } | count_over_time( by (name)'), -1);
});

test('every query in the docs parses', async () => {
  const seen = { logql: 0, traceql: 0 };
  for (const name of (await readdir(docs, { recursive: true })).filter((name) => name.endsWith('.md'))) {
    const text = await readFile(path.join(docs, name), 'utf8');
    for (const [, language, block] of text.matchAll(/^```(logql|traceql)\n(.*?)^```$/gms)) {
      for (const query of block.split('\n').filter((line) => line.trim())) {
        seen[language] += 1;
        assert.equal(errorOffset(grammars[language], query), -1, `${name}: ${query}`);
      }
    }
  }
  assert.ok(seen.logql > 0 && seen.traceql > 0, `queries found: ${JSON.stringify(seen)}`);
});
