// Converts between bytes, text, Base64 and hexadecimal without losing a byte.

export type Bytes = Uint8Array<ArrayBuffer>;

export function encodeUtf8(text: string): Bytes {
  return new TextEncoder().encode(text);
}

/** The text, or undefined if the bytes are not valid in the encoding. `cut` allows an incomplete last character. */
export function decode(bytes: Uint8Array, encoding: "utf-8" | "gbk", cut = false): string | undefined {
  try {
    return new TextDecoder(encoding, { fatal: true, ignoreBOM: true }).decode(bytes, { stream: cut });
  } catch {
    return undefined;
  }
}

/** Whether the text has control characters other than tabs, line ends and terminal escapes. */
export function looksBinary(text: string): boolean {
  // biome-ignore lint/suspicious/noControlCharactersInRegex: these are the characters to find
  return /[\x00-\x08\x0e-\x1a]/.test(text);
}

/**
 * The text of bytes that are probably GBK. Much Latin-1 text is also valid GBK, so most of the characters
 * must be in the range of common Chinese, where both bytes are above 0xA0.
 */
export function guessGbk(bytes: Uint8Array, cut = false): string | undefined {
  const text = decode(bytes, "gbk", cut);
  if (text === undefined || looksBinary(text)) return undefined;
  let balance = 0;
  for (let i = 0; i + 1 < bytes.length; i++) {
    if ((bytes[i] ?? 0) > 0x80) balance += (bytes[++i] ?? 0) > 0xa0 ? 1 : -1;
  }
  return balance > 0 ? text : undefined;
}

/** Splits bytes into runs of valid UTF-8, which are strings, and invalid bytes, which are numbers. */
export function utf8Runs(bytes: Uint8Array): (string | number)[] {
  const runs: (string | number)[] = [];
  let start = 0;
  const flush = (end: number) => end > start && runs.push(decode(bytes.subarray(start, end), "utf-8") ?? "");
  for (let at = 0; at < bytes.length;) {
    const byte = bytes[at] ?? 0;
    const length = byte < 0xc2 ? 1 : byte < 0xe0 ? 2 : byte < 0xf0 ? 3 : 4;
    if (byte < 0x80 || (length > 1 && decode(bytes.subarray(at, at + length), "utf-8") !== undefined)) {
      at += length;
      continue;
    }
    flush(at);
    runs.push(byte);
    start = ++at;
  }
  flush(bytes.length);
  return runs;
}

export function hex(byte: number): string {
  return byte.toString(16).padStart(2, "0");
}

/** Rows of offset, bytes and printable ASCII characters. */
export function hexRows(bytes: Uint8Array, width: number): [string, string, string][] {
  const rows: [string, string, string][] = [];
  for (let at = 0; at < bytes.length; at += width) {
    const row = Array.from(bytes.subarray(at, at + width));
    const ascii = row.map((byte) => (byte >= 0x20 && byte < 0x7f ? String.fromCharCode(byte) : "·"));
    rows.push([
      at.toString(16).padStart(6, "0"),
      row
        .map(hex)
        .join(" ")
        .padEnd(width * 3 - 1),
      ascii.join(""),
    ]);
  }
  return rows;
}

/** Throws if the text is not Base64. */
export function fromBase64(text: string): Bytes {
  const binary = atob(text);
  const bytes = new Uint8Array(binary.length);
  for (let i = 0; i < binary.length; i++) bytes[i] = binary.charCodeAt(i);
  return bytes;
}

export function toBase64(bytes: Uint8Array): string {
  let binary = "";
  // A call takes a limited number of arguments.
  for (let at = 0; at < bytes.length; at += 8192) binary += String.fromCharCode(...bytes.subarray(at, at + 8192));
  return btoa(binary);
}
