// Generates src/api/types.ts from docs/openapi.json. With --check, it fails if the file is not current.
import { readFile, writeFile } from 'node:fs/promises';
import { compile } from 'json-schema-to-typescript';

const read = (path) => readFile(new URL(path, import.meta.url), 'utf8');
const TYPES = 'src/api/types.ts';

// The generator knows tuples only in the syntax of JSON Schema draft 7.
const toDraft7 = (_, value) => (value?.prefixItems ? { ...value, items: value.prefixItems } : value);
const document = (await read('../../../docs/openapi.json')).replaceAll('#/components/schemas/', '#/$defs/');
const $defs = JSON.parse(document, toDraft7).components.schemas;
const source = await compile({ $defs }, 'Schema', {
  additionalProperties: false,
  unreachableDefinitions: true,
  bannerComment: '// Generated from docs/openapi.json by `npm run types`. Change the types in the `api` crate instead.',
  style: { ...JSON.parse(await read('package.json')).prettier, bracketSpacing: true },
});

// The generator spreads every comment over three lines, and does not wrap long ones.
const generated = source.replace(/^( *)\/\*\*\n([^]*?)\*\/\n/gm, (_, indent, body) => {
  const text = body
    .replace(/^ *\*( @m..Items \d+| This interface was referenced.*| via the `definition`.*)?/gm, '')
    .trim();
  if (text.length <= 105) return text && `${indent}/** ${text} */\n`;
  const lines = text.match(/\S.{0,104}(?=\s|$)/g).map((line) => `${indent} * ${line}\n`);
  return `${indent}/**\n${lines.join('')}${indent} */\n`;
});

if (!process.argv.includes('--check')) await writeFile(new URL(TYPES, import.meta.url), generated);
else if (generated !== (await read(TYPES))) throw new Error(`${TYPES} is not current; run \`npm run types\``);
