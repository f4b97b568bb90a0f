// Finds the key path of each line of YAML, such as `http.listen` for the line `  listen: …` under `http:`.
//
// Only indentation is considered, which is enough for the gateway's output (block style, two spaces, no anchors). A
// list item belongs to the key that contains the list.

export function pathsOf(lines: readonly string[]): string[] {
  const open: { indent: number; key: string }[] = [];
  return lines.map((line) => {
    const parts = /^(\s*)(- )?("?)([\w.-]+)\3:(\s|$)/.exec(line);
    const indent = /^\s*/.exec(line)?.[0].length ?? 0;
    if (!parts || parts[2])
      return open
        .filter((o) => o.indent < indent || parts?.[2])
        .map((o) => o.key)
        .join('.');
    while (open.length && (open.at(-1)?.indent ?? 0) >= indent) open.pop();
    open.push({ indent, key: parts[4] ?? '' });
    return open.map((o) => o.key).join('.');
  });
}
