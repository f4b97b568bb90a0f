// Queries that the docs give for pasting into Grafana are read by Grafana's own grammars. Those in PromQL: helm/monitoring/check.py.
import assert from 'node:assert/strict';
import { readFile, readdir } from 'node:fs/promises';
import path from 'node:path';
import test from 'node:test';
import { fileURLToPath } from 'node:url';
import { parser as logql } from '@grafana/lezer-logql';
import { parser as traceql } from '@grafana/lezer-traceql';

const docs = path.join(path.dirname(fileURLToPath(import.meta.url)), '../../../docs');
const grammars = { logql, traceql };

/** Where a question stops making sense; -1: nowhere. */
function brokenAt(grammar, question) {
  let at = -1;
  grammar.parse(question).iterate({
    enter(node) {
      if (node.type.isError && at < 0) at = node.from;
    },
  });
  return at;
}

test('the grammars know a broken question', () => {
  assert.equal(brokenAt(logql, '{a="b"} |= "c"'), -1);
  assert.notEqual(brokenAt(logql, 'sum(count_over_time({a="b"}[1h])'), -1);
  assert.notEqual(brokenAt(traceql, '{ } | count_over_time( by (name)'), -1);
});

test('every query of the documents parses', async () => {
  const seen = { logql: 0, traceql: 0 };
  for (const name of (await readdir(docs)).filter((name) => name.endsWith('.md'))) {
    const text = await readFile(path.join(docs, name), 'utf8');
    for (const [, language, block] of text.matchAll(/^```(logql|traceql)\n(.*?)^```$/gms)) {
      for (const question of block.split('\n').filter((line) => line.trim())) {
        seen[language] += 1;
        assert.equal(brokenAt(grammars[language], question), -1, `${name}: ${question}`);
      }
    }
  }
  assert.ok(seen.logql > 0 && seen.traceql > 0, `questions found: ${JSON.stringify(seen)}`);
});
