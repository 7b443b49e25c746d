// The notices of responses: for each English sentence of a server, its code, its values and its Chinese text.
export interface Notice {
  code: string;
  values: string[];
  zh: string;
}

/** Asks for notices in either language, so that a switch of the language needs no new request. */
export const NOTICES_HEADER = { "x-ferromq-notices": "true" };

const KNOWN_MAX = 10_000;
/** The sentence that arrived last is last. */
const known = new Map<string, Notice>();

/** Remembers the notices of a parsed response, and removes them, so that the rest can be sent back. */
export function takeNotices<T>(answer: T): T {
  const holder = answer as { notices?: Record<string, Notice> } | null | undefined;
  if (!holder?.notices) return answer;
  for (const [sentence, notice] of Object.entries(holder.notices)) {
    known.delete(sentence);
    known.set(sentence, notice);
  }
  delete holder.notices;
  for (const sentence of known.keys()) if (known.size > KNOWN_MAX) known.delete(sentence);
  return answer;
}

export const noticeOf = (sentence: string) => known.get(sentence);
