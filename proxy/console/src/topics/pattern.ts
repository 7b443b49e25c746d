// Patterns of names, in which `*` stands for any text.

/** A pattern must match the whole name, in any case. */
export function matches(pattern: string, name: string): boolean {
  const [first = "", ...others] = pattern.toLowerCase().split("*");
  const [text, last] = [name.toLowerCase(), others.pop() ?? ""];
  let end = first.length;
  for (const part of others) {
    const at = text.indexOf(part, end);
    if (at < 0) return false;
    end = at + part.length;
  }
  return text.startsWith(first) && text.endsWith(last) && end + last.length <= text.length;
}
