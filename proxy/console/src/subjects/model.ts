// Subjects of the schema registry as the pages see them.
import { onChannel } from "../catalog/model";
import { href, type Permission, type Schema, texts } from "../kit";
import en from "../texts/subjects.en";
import zh from "../texts/subjects.zh";

export const t = texts(en, zh);

export const ROUTE = "/v1/subjects/{subject}";
/** The subject that has the default settings and no versions. */
export const GLOBAL = "__GLOBAL";
export const FORMATS = { json: "JSON Schema", avro: "Avro", protobuf: "Protobuf" };

export type Row = Schema<"SubjectRow">;
export type Version = Schema<"SubjectVersion">;

export const subjectHref = (name: string, to?: number) => href(["schemas", name], { to });

export const updating = ({ channel }: Row): Permission => (channel ? onChannel("Update", channel) : "super");

/** Whether a binary format of the catalogue maintains the subject. */
export const isOfFormat = (name: string) => /^format:(topic|bus):/.test(name);
