// Shortens the names of functions. They often differ only at their ends, and the type arguments of Rust and C++ can
// have hundreds of characters. `gateway profile` follows the same rules in `function_names.rs`.

/** The length of a name in a table. */
export const LISTED_LETTERS = 80;
/** Bounds the time that a flame graph needs to fit a name into its frame. */
const PATH_PARTS_MAX = 16;

/** Returns at most `max` letters. A longer name loses its type arguments, and then its middle. */
export function shortened(name: string, max: number): string {
  if (name.length <= max) return name;
  const plain = [...withoutTypeArguments(name)];
  const head = Math.floor(max / 3);
  if (plain.length > max) plain.splice(head, plain.length - max + 1, '…');
  return plain.join('');
}

/** Turns `<a::B<C> as D>::e::<F>` into `<a::B<…> as D>::e<…>`. A list that is never closed stays, as in `operator<`. */
export function withoutTypeArguments(name: string): string {
  let plain = '';
  let copied = 0;
  let depth = 0;
  for (let at = 1; at < name.length; at++) {
    const [before, letter] = [name.charAt(at - 1), name.charAt(at)];
    if (letter === '<' && depth > 0) {
      depth++;
    } else if (letter === '<' && /[\p{L}\p{N}_:]/u.test(before)) {
      plain += name.slice(copied, at);
      copied = at;
      depth = 1;
    } else if (letter === '>' && depth > 0 && before !== '-') {
      depth--;
      if (depth === 0) {
        plain = plain.replace(/::$/, '') + '<…>';
        copied = at + 1;
      }
    }
  }
  return plain + name.slice(copied);
}

/**
 * Returns the last parts of a path of Rust or C++, such as `a`, `B<…>` and `e` for `<a::B<C> as D>::e`. The trait is
 * omitted, because the type says more. A closure stays with its function.
 */
export function pathOf(name: string): string[] {
  let plain = withoutTypeArguments(name);
  const typeEnd = plain.search(/(?<!<…)>::/);
  if (/^<[^<]/.test(plain) && typeEnd > 0) plain = plain.slice(1, typeEnd).split(' as ')[0] + plain.slice(typeEnd + 1);
  return plain.split(/::(?!\{|$)/).slice(-PATH_PARTS_MAX);
}
