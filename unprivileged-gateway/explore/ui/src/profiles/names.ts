// Shortens the names of functions. The type arguments of Rust and C++ can have hundreds of characters, and the
// function's own name often follows them. `gateway profile` applies the same rules in `function_names.rs`.

/** The length of a name in a table. */
export const LISTED_LETTERS = 80;
/** Bounds the time that a flame graph needs to fit a name into its frame. */
const PATH_PARTS_MAX = 16;
const WORD = /[\p{L}\p{N}_]/u;
const MODULE = /(?<![\p{L}\p{N}_])[\p{L}\p{N}_]+::(?=[\p{L}\p{N}_])/gu;

/** Returns at most `max` letters. A longer name loses parts of its arguments, and then its middle. */
export function shortened(name: string, max: number): string {
  if (name.length <= max) return name;
  const short = [...withShortArguments(name, max)];
  if (short.length > max) short.splice(Math.floor(max / 3), short.length - max + 1, '…');
  return short.join('');
}

/**
 * Returns the last parts of a path of Rust or C++, such as `a`, `B<…>` and `e` for `<a::B<C> as D>::e`. The trait is
 * omitted, because the type says more. A closure stays with its function.
 */
export function pathOf(name: string): string[] {
  let path = withShortArguments(name, 0).replaceAll('::<…>', '<…>');
  const typeEnd = path.search(/(?<!<…)>::/);
  if (/^<[^<]/.test(path) && typeEnd > 0) path = path.slice(1, typeEnd).split(' as ')[0] + path.slice(typeEnd + 1);
  return path.split(/::(?!\{|$)/).slice(-PATH_PARTS_MAX);
}

/** Divides the space that the rest of the name leaves equally among its lists of arguments. */
function withShortArguments(name: string, max: number): string {
  const lists = argumentLists(name);
  const inside = lists.reduce((sum, [start, end]) => sum + end - start, 0);
  const share = Math.floor(Math.max(0, max - (name.length - inside)) / lists.length);

  let short = '';
  let copied = 0;
  for (const [start, end] of lists) {
    const letters = [...name.slice(start, end).replace(MODULE, '')];
    if (letters.length > share) letters.splice(Math.max(0, share - 1), letters.length, '…');
    short += name.slice(copied, start) + letters.join('');
    copied = end;
  }
  return short + name.slice(copied);
}

/**
 * Returns the contents of the outermost `<>` and `()` that follow a name. Rust's `<Type as Trait>` follows none, and
 * the bracket of `operator<` is never closed.
 */
function argumentLists(name: string): [start: number, end: number][] {
  const lists: [number, number][] = [];
  let start = 0;
  let depth = 0;
  for (const { 0: bracket, index: at } of name.matchAll(/[<()]|(?<!-)>/g)) {
    const opens = bracket === '<' || bracket === '(';
    const followsName = WORD.test(name.charAt(at - 1)) || name.endsWith(bracket === '<' ? '::' : '>', at);
    if (opens && (depth > 0 || followsName)) {
      if (depth === 0) start = at + 1;
      depth++;
    } else if (!opens && depth > 0) {
      depth--;
      // In .NET's `Cart::<Add>b__0`, the brackets are a part of the name.
      if (depth === 0 && !WORD.test(name.charAt(at + 1))) lists.push([start, at]);
    }
  }
  return lists;
}
