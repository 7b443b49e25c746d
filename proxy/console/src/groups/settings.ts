// The rules and commands that the pages of topics and groups share.
import { curl, ferromq } from "../kit";
import type { Pair } from "../messages/PairList";
import { t } from "./texts";

/** A sentence that says why a topic or group cannot have this name. */
export function nameProblem(name: string, lengthMax: number): string | false {
  if (!/^[\w.%|-]*$/.test(name)) return t.nameCharacters;
  return name.length > lengthMax && t.nameLength(lengthMax);
}

export const DURATION = /^(?=.*[1-9])(\d+(ms|[dhms]))+$/;

/** A sentence that says why a text is neither empty nor a duration. */
export const durationProblem = (text: string) => text !== "" && !DURATION.test(text) && t.durationProblem;

/** The attributes that differ. A removed attribute has an empty value. */
export function changedAttributes(before: Pair[], after: Pair[]): Record<string, string> {
  const [old, now] = [new Map(before), new Map(after.map(([name, value]) => [name.trim(), value.trim()]))];
  const names = [...old.keys(), ...now.keys()].filter(
    (name) => name && (old.get(name) ?? "") !== (now.get(name) ?? ""),
  );
  return Object.fromEntries(names.map((name) => [name, now.get(name) ?? ""]));
}

export const attributeFlags = (attributes: Record<string, string>) =>
  Object.entries(attributes).map(([name, value]) => `${name}=${value}`);

/** The command that consumes messages of a topic as a member of a group. */
export const receiveCommand = (group = "GROUP", topic = "TOPIC") =>
  curl("POST", "/v1/groups/{group}/receive", { path: { group }, query: { topic } });

/** The command that resumes or pauses a group. */
export const enableCommand = (group: string, enabled: boolean) => ferromq("group update", [group], { enabled });
