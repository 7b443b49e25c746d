// The choice of the messages on which an editor shows its results.

import { useMemo, useState } from "preact/hooks";
import type { JsonObject } from "./json";

export const SAMPLE_SIZE = 10;
/** The pause in typing after which the results are computed again. */
export const TYPING_MS = 250;

/** `source` identifies the topic or bus. The sample stays the same until the source changes or the user refreshes it. */
export function useSampling(source: string) {
  const [round, setRound] = useState(0);
  const [example, setExample] = useState<JsonObject>();
  // Stored events that replace the newest ones, until the source changes or the user refreshes the sample.
  const [loaded, setLoaded] = useState<{ source: string; round: number; events: JsonObject[] }>();
  const [choice, setChoice] = useState<{ of: object; index: number }>();
  // The first answer with messages sets the time, and later requests ask for the messages before it.
  const pin = useMemo<{ untilMs?: number }>(() => ({}), [source, round, example]);
  return {
    round,
    pin,
    example,
    setExample,
    loaded: loaded?.source === source && loaded.round === round ? loaded.events : undefined,
    load: (events: JsonObject[]) => {
      setLoaded({ source, round: round + 1, events });
      setExample(undefined);
      setRound(round + 1);
    },
    refresh: () => setRound(round + 1),
    /** The index of the message that the user chose, if any. */
    picked: choice?.of === pin ? choice.index : undefined,
    pick: (index: number) => setChoice({ of: pin, index }),
  };
}

export type Sampling = ReturnType<typeof useSampling>;
