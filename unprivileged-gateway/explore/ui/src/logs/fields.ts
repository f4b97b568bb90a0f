// Lists the fields of a line of JSON or logfmt, under the names by which rules refer to them.

const FIELDS_MAX = 100;
const DEPTH_MAX = 8;
/** Matches a string, or a number outside of strings. */
const STRING_OR_NUMBER = /"(?:[^"\\]|\\.)*"|-?\d[\d.eE+-]*/g;

/** Returns no fields if the line is not a JSON object. */
export function jsonFields(line: string): [string, string][] {
  if (!line.trimStart().startsWith('{')) return [];
  try {
    // Numbers are read as text, because a large ID would lose its last digits.
    const quoted = line.replace(STRING_OR_NUMBER, (token) => (token.startsWith('"') ? token : `"${token}"`));
    return flattened(JSON.parse(quoted), []).slice(0, FIELDS_MAX);
  } catch {
    return [];
  }
}

function flattened(value: unknown, path: string[]): [string, string][] {
  if (typeof value === 'object' && value !== null && path.length < DEPTH_MAX)
    return Object.entries(value).flatMap(([key, inner]) => flattened(inner, [...path, key]));
  return [[path.join('.'), typeof value === 'string' ? value : JSON.stringify(value)]];
}

/** Matches `key=value` or `key="some value"` after a space. */
const PAIR = /(?<=^|\s)([A-Za-z_][\w.-]*)=("(?:[^"\\]|\\.)*"|\S*)/g;

/** Returns the fields of JSON or logfmt. */
export function fieldsOf(line: string): [string, string][] {
  if (line.trimStart().startsWith('{')) return jsonFields(line);
  const unquoted = (value: string) => (value.startsWith('"') ? value.slice(1, -1).replace(/\\(["\\])/g, '$1') : value);
  const pairs = [...line.matchAll(PAIR)].slice(0, FIELDS_MAX);
  const isLogfmt = line.replace(PAIR, '').trim() === '';
  return isLogfmt ? pairs.map(([, key = '', value = '']) => [key, unquoted(value)]) : [];
}
