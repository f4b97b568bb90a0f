// Prints a login with the password in its argument. test_secrets_in_logs.py describes the output.
import { stringify } from 'node:querystring';
import { inspect } from 'node:util';

function show(form, value) {
  console.log(`--- ${form}`);
  console.log(value);
}

const password = process.argv[2];
const fields = { user: 'alice', password, city: 'vienna' };
class Login {}
show('object', fields);
show('class', Object.assign(new Login(), fields));
show('Map', new Map(Object.entries(fields)));
show('entries', Object.entries(fields));
show('inspect', inspect({ request: { body: fields } }, { compact: false }));
show('inspect with colours', inspect(fields, { colors: true }));
show('JSON', JSON.stringify(fields));
show('indented JSON', JSON.stringify(fields, null, 2));
show('form', stringify(fields));
show('URLSearchParams', new URLSearchParams(fields));
const url = new URL(`mongodb://alice:${encodeURIComponent(password)}@db/vienna`);
show('URL', url.href);
show('URL object', url);
