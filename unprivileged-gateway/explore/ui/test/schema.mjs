// Checks that an edited response has only fields and values that docs/openapi.json allows.
//
// An edit may omit the fields that no page reads, so `required` is not enforced.
import { readFile } from 'node:fs/promises';
import Ajv from 'ajv/dist/2020.js';

const text = await readFile(new URL('../../../../docs/openapi.json', import.meta.url), 'utf8');
function tighten(_, value) {
  if (!value?.properties) return value;
  // The variants of a flattened enum share their object with its other fields.
  for (const variant of value.oneOf ?? []) delete variant.unevaluatedProperties;
  return { ...value, required: [], unevaluatedProperties: false };
}
const document = JSON.parse(text, tighten);
const ajv = new Ajv({ strict: false, allErrors: true }).addSchema(document, 'api');

export function violationsOf(method, route, json) {
  const operation = `${`/api/v1/${route}`.replaceAll('/', '~1')}/${method.toLowerCase()}`;
  const validate = ajv.getSchema(`api#/paths/${operation}/responses/200/content/application~1json/schema`);
  validate(json);
  return (validate.errors ?? []).map(
    ({ instancePath, message, params }) =>
      `${route}: ${instancePath.replace(/\d+/g, 'N')} ${message} ${JSON.stringify(params)}`,
  );
}
