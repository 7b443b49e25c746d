// Channels, types and consumers as the pages see them, and the saving of declarations.
import { takeNotices } from "../api/notices";
import { applyCommand, exactAt } from "../editor/exact";
import { get, items, type Json, type JsonObject, parse } from "../editor/json";
import { href, type Permission, post, type Schema, send, session, toast } from "../kit";
import { t } from "./texts";

const SAMPLING_MS = 60_000;

export type TypeName = { channel: string; type: string };

export type TypeDetail = Schema<"CatalogTypeDetail"> & {
  /** The declaration, which may be new, with the original digits of its examples. */
  written: JsonObject;
  /** The document of each version, with its original digits. */
  schemas: Json[];
};

export type DeclarationList = "types" | "channels" | "services" | "teams";

export const isBus = (channel: string) => channel.startsWith("bus:");

/** The name in `topic:orders` or `group:billing`. */
export const nameOf = (id: string) => id.slice(id.indexOf(":") + 1);

export const typeLabel = (type: string) => type || t.noTag;

export const typeKey = ({ channel, type }: { channel: string; type?: string | null }) =>
  JSON.stringify([channel, type ?? null]);

export const onChannel = (action: string, channel: string): Permission => [
  action,
  `${isBus(channel) ? "Bus" : "Topic"}:${nameOf(channel)}`,
];

/** The reason why nothing can be declared, or false. */
export const declarationsOff = () => !session.value?.features.events && t.needsBridge;

/** The properties of a button that changes a declaration of a channel or, without one, a service or a team. */
export const declaring = (channel?: string) => ({
  needs: channel ? onChannel("Update", channel) : ("super" as const),
  disabled: declarationsOff(),
});

export async function loadType(query: TypeName, signal: AbortSignal): Promise<TypeDetail> {
  const text = await (await send("GET", "/v1/catalog/type", { query, signal })).text();
  const [detail, exact]: [Schema<"CatalogTypeDetail">, Json] = [takeNotices(JSON.parse(text)), parse(text)];
  return {
    ...detail,
    written: { ...editable(detail.channel, get(exact, ["declaration"])), type: detail.type },
    schemas: items(get(exact, ["versions"])).map((version) => get(version, ["schema"]) ?? null),
  };
}

/** The stored declaration of a type or channel, or a new one, with the revision that a change must name. */
export function editable(channel: string, stored: Json | undefined): JsonObject {
  if (!stored) return { channel, revision: 0 };
  // A topic that has become a bus is declared again under the name of the bus.
  const isMoved = get(stored, ["channel"]) !== channel;
  return { ...(stored as JsonObject), channel, ...(isMoved && { revision: undefined }) };
}

export const declare = (list: DeclarationList, declaration: JsonObject) =>
  exactAt<JsonObject>("PUT", `/v1/catalog/${list}`, { json: declaration });

export const declareCommand = (list: DeclarationList, declaration: JsonObject) =>
  applyCommand(list, { ...declaration, revision: undefined });

/** Samples the types with new traffic, in as many requests as the server needs. */
export async function sampleNow(channel?: string) {
  let [sampled, from]: [number, Schema<"TypeRef"> | null | undefined] = [0, undefined];
  const errors: string[] = [];
  do {
    const body = { channel: channel || undefined, from };
    const round: Schema<"SamplingRound"> = await post("/v1/catalog/sampling", {
      body,
      signal: AbortSignal.timeout(SAMPLING_MS),
    });
    [sampled, from] = [sampled + round.sampled, round.next];
    errors.push(...round.errors);
  } while (from);
  if (errors[0]) throw new Error(t.notSampled(errors.length, errors[0]));
  toast(t.sampled(sampled));
}

export function consumerHref(channel: string, { kind, name }: { kind: string; name: string }): string {
  if (kind === "rule") return href(["rules", nameOf(channel), name]);
  return kind === "flow" ? href(["flows", name, "steps"]) : href(["groups", name]);
}
