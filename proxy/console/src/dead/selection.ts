// The filter of a list of dead letters. Its parameters have their own names, because the list is part of other pages.

import { param, setParams } from "../kit";
import { range } from "../messages/scope";

/** The dead letters to which a request applies. An empty selection stands for all. */
export interface Selection {
  /** The positions of dead letters. */
  ids?: string[];
  topic?: string;
  q?: string;
  fromMs?: number;
  toMs?: number;
}

export const NO_FILTER = { from: null, died: null, match: null };

export const readFilter = () => ({ topic: param("from"), period: param("died"), q: param("match").trim() });

export const setFilter = (params: Partial<Record<keyof typeof NO_FILTER, string | null>>) =>
  setParams({ ...params, after: null, letter: null }, { push: true });

/** Call it when a request or a dialog begins, because a relative period ends now. */
export function selectionOf({ topic, period, q }: ReturnType<typeof readFilter>): Selection {
  return { topic: topic || undefined, q: q || undefined, ...range(period) };
}

export const isAll = (selection: Selection) => Object.values(selection).every((it) => it === undefined);
