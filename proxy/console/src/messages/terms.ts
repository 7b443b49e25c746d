// Splits a filter into the terms that the filter box shows. The server gives them their meaning.

const QUOTED = String.raw`"(?:[^"\\]|\\.)*"?`;
const PATH = String.raw`\$[.[](?:[^\s"=!<>~]|${QUOTED})*`;
const TERM = new RegExp(String.raw`(?:-?${PATH}\s*[=!<>~]+\s*|-?(?:tag|key|id):\s+)?(?:[^\s"]|${QUOTED})+`, "g");

export function splitTerms(filter: string): string[] {
  return filter.match(TERM) ?? [];
}

/** The paths of the body's fields that the filter tests. */
export function filteredPaths(filter: string): string[] {
  return splitTerms(filter).flatMap((term) => term.match(new RegExp(`^-?(${PATH})`))?.[1] ?? []);
}

/** The paths in a list that is separated by commas. */
export function splitPaths(list: string): string[] {
  return list.match(new RegExp(`(?:[^,"]|${QUOTED})+`, "g")) ?? [];
}

/** Quotes a value unless it is one plain word. */
export function termValue(value: string): string {
  return /^[\p{L}\p{N}_.-]+$/u.test(value) ? value : JSON.stringify(value);
}
