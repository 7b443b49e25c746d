// Decodes one segment of a path.

export function decode(segment: string): string {
  try {
    return decodeURIComponent(segment);
  } catch {
    // An address that was typed by hand can contain a name such as %DLQ%billing without encoding.
    return segment;
  }
}
