// Small parts that several pages of mirrors show.
import { Badge, common, format, Notice, Status, shownName, type Tone } from "../kit";
import { reportText, withFullStop } from "../texts/reports";
import type { Mirror } from "./model";
import { t } from "./texts";

/** The states in the order of their urgency. */
export const TONES = {
  stopped: "bad",
  waiting: "bad",
  failingOver: "warn",
  promoting: "warn",
  paused: "warn",
  unknown: undefined,
  starting: undefined,
  copying: "good",
  failedOver: undefined,
  promoted: undefined,
} satisfies Record<keyof typeof t.states, Tone | undefined>;

export function stateOf({ phase, status }: Mirror): keyof typeof TONES {
  if (phase !== "running") return phase;
  if (!status) return "unknown";
  return (["copying", "waiting", "stopped"] as const).find((state) => state === status.state) ?? "starting";
}

export function MirrorState({ mirror }: { mirror: Mirror }) {
  const state = stateOf(mirror);
  if (state === "copying") return <Status tone="good">{t.states.copying}</Status>;
  return <Badge tone={TONES[state]}>{t.states[state]}</Badge>;
}

export function Sites({ mirror: { definition } }: { mirror: Mirror }) {
  return <span translate={false}>{`${definition.from.site} → ${definition.to.site}`}</span>;
}

export const Name = ({ children }: { children: string }) => <span translate={false}>{children}</span>;

/** A sentence of the server. */
export function Sentence({ text }: { text: string }) {
  return <span translate={false}>{withFullStop(reportText(text))}</span>;
}

const SENTENCES_MAX = 20;

export function Sentences({ texts }: { texts: readonly string[] }) {
  const [first] = texts;
  if (first && texts.length === 1)
    return (
      <p>
        <Sentence text={first} />
      </p>
    );
  return (
    <ul class="bullets">
      {texts.slice(0, SENTENCES_MAX).map((text) => (
        <li key={text}>
          <Sentence text={text} />
        </li>
      ))}
      {texts.length > SENTENCES_MAX && <li>{t.andMore(texts.length - SENTENCES_MAX)}</li>}
    </ul>
  );
}

export function Warnings({ texts }: { texts: readonly string[] }) {
  if (texts.length === 0) return null;
  return (
    <Notice tone="warn">
      <Sentences texts={[...new Set(texts)]} />
    </Notice>
  );
}

/** The steps or the consequences of an action. */
export function Effects({ effects }: { effects: readonly string[] }) {
  return (
    <ul class="bullets">
      {effects.map((effect) => (
        <li key={effect}>{effect}</li>
      ))}
    </ul>
  );
}

export const lagTime = (seconds: number | undefined) =>
  seconds === 0 ? `0 ${common.units.s}` : format.duration(seconds === undefined ? undefined : seconds * 1000);

const NAMES_MAX = 20;

/** A list of names or patterns, which can have thousands of entries. */
export function namesText(names: readonly string[]): string {
  const shown = names.slice(0, NAMES_MAX).map(shownName).join(", ");
  return names.length > NAMES_MAX ? `${shown}, … (${format.count(names.length)})` : shown;
}
