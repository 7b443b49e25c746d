// The body of a message. A body with a schema id or a format is shown as JSON, and on request as it is stored.

import type { ComponentProps } from "preact";
import { useMemo, useState } from "preact/hooks";
import { BodyViewer } from "../body/BodyViewer";
import { Notice, Segments } from "../kit";
import { translated } from "../texts/reports";
import { bodyBytes, type Message } from "./message";
import { t } from "./texts";

const FORMATS = { protobuf: "Protobuf", avro: "Avro", json: "JSON" };

type Props = { message: Message } & Pick<ComponentProps<typeof BodyViewer>, "marked" | "fieldActions">;

export function MessageBody({ message, ...props }: Props) {
  const { decoded, id } = message;
  const [form, setForm] = useState<"decoded" | "stored">("decoded");
  const bytes = useMemo(() => bodyBytes(message), [message]);
  const stored = <BodyViewer key="stored" bytes={bytes} fileName={id} {...props} />;
  if (message.tombstone) return <Notice>{t.tombstoneNote}</Notice>;
  if (message.record && bytes.length === 0) return <Notice>{t.emptyValueNote}</Notice>;
  if (!decoded) return <section>{stored}</section>;
  return (
    <section class="stack">
      {decoded.json == null ? (
        <Notice tone="warn">
          <p>
            {decoded.format ? t.damaged(FORMATS[decoded.format]) : t.undecodable}{" "}
            <span translate={false}>{translated(decoded.error ?? "")}</span>
          </p>
        </Notice>
      ) : (
        <div class="row">
          <Segments
            label={t.bodyForm}
            value={form}
            options={[
              ["decoded", t.decodedFrom(FORMATS[decoded.format ?? "json"])],
              ["stored", t.storedBytes],
            ]}
            onChange={setForm}
          />
        </div>
      )}
      {decoded.json != null && form === "decoded" ? (
        <BodyViewer key="decoded" text={decoded.json} fileName={id} {...props} />
      ) : (
        stored
      )}
    </section>
  );
}
