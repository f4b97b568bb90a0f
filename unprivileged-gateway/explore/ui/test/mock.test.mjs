// Checks that the mock's responses have only fields and values that docs/openapi.json allows.
//
// The mock may omit the fields that no page reads, so `required` is not enforced.
import assert from 'node:assert/strict';
import { readFile } from 'node:fs/promises';
import test from 'node:test';
import Ajv from 'ajv/dist/2020.js';
import { SCENARIOS } from '../mock/scenario.mjs';
import { Mock } from '../mock/server.mjs';

const text = await readFile(new URL('../../../../docs/openapi.json', import.meta.url), 'utf8');
function tighten(_, value) {
  if (!value?.properties) return value;
  // The variants of a flattened enum share their object with its other fields.
  for (const variant of value.oneOf ?? []) delete variant.unevaluatedProperties;
  return { ...value, required: [], unevaluatedProperties: false };
}
const document = JSON.parse(text, tighten);
const ajv = new Ajv({ strict: false, allErrors: true }).addSchema(document, 'api');

const ROUTES = [
  ...['status', 'history', 'config', 'probe', 'targets', 'cluster', 'cluster/compare', 'fleet', 'wal/quarantine'],
  ...['services', 'logs', 'traces', 'series', 'query_range?query=node_load1', 'processes', 'profile'],
  ...['logs', 'spans', 'traces', 'processes', 'profile'].map((kind) => `search/${kind}`),
  ...['service?name=orders', 'service_map'],
];

test('the mock conforms to the OpenAPI document in every scenario', async (t) => {
  const mock = await new Mock({ auto: false }).listen();
  t.after(() => mock.close());
  const errors = new Set();
  for (const scenario of SCENARIOS) {
    mock.play(scenario);
    for (const route of ROUTES) {
      const url = new URL(`/api/v1/${route}`, mock.url);
      const response = await fetch(url);
      const schema = response.ok
        ? `paths/${url.pathname.replaceAll('/', '~1')}/get/responses/200/content/application~1json/schema`
        : 'components/schemas/ErrorResponse';
      const validate = ajv.getSchema(`api#/${schema}`);
      validate(await response.json());
      for (const { instancePath, message, params } of validate.errors ?? [])
        errors.add(`${route}: ${instancePath.replace(/\d+/g, 'N')} ${message} ${JSON.stringify(params)}`);
    }
  }
  assert.deepEqual([...errors], []);
});
