// The newest messages of a type, any of which can be kept as an example.

import { BookmarkPlus, Inbox, RefreshCw } from "lucide-preact";
import { useState } from "preact/hooks";
import { JsonText } from "../../body/BodyViewer";
import { exact } from "../../editor/exact";
import { stringify } from "../../editor/json";
import { Badge, Button, Card, Empty, format, href, Loaded, Time, useQuery } from "../../kit";
import { translated } from "../../texts/reports";
import { typeHref } from "../links";
import { declaring, type TypeDetail } from "../model";
import { t } from "../texts";
import { ExampleDialog } from "./Examples";

const SAMPLES = 5;

/** Loads the newest messages once, because each load reads the topic. */
export function useSamples({ channel, type }: TypeDetail, limit: number) {
  const load = async (signal: AbortSignal) => {
    const { items } = await exact("GET", "/v1/catalog/samples", { query: { channel, type, limit }, signal });
    return items.map((it) => ({ ...it, json: it.data === undefined ? undefined : stringify(it.data) }));
  };
  return useQuery(limit > 0 ? [channel, type, limit] : null, load, { refreshMs: 0 });
}

export function Samples({ detail }: { detail: TypeDetail }) {
  const query = useSamples(detail, SAMPLES);
  const [kept, setKept] = useState<string>();
  const actions = (
    <>
      <Button compact href={href(["topics", detail.topic], { q: detail.type && `tag:${detail.type}` })}>
        {t.browse}
      </Button>
      <Button compact icon={RefreshCw} onClick={query.reload}>
        {t.refresh}
      </Button>
    </>
  );
  const none = (
    <Empty icon={Inbox} action={<Button href={typeHref(detail.channel, detail.type, "test")}>{t.sendOne}</Button>}>
      {t.noSamples}
    </Empty>
  );
  const isMasked = detail.fields.some((field) => field.isSensitive);
  return (
    <Card title={t.newest} note={isMasked && t.masked} actions={actions} padded>
      <Loaded query={query}>
        {(samples) =>
          samples.length === 0
            ? none
            : samples.map(({ broker, queueId, offset, storedMs, attributes, bytes, json, text, faults, decoded }) => (
                <div key={`${broker} ${queueId} ${offset}`} class="exhibit">
                  <div class="row wrap">
                    <Time ms={storedMs} millis />
                    <span class="muted mono grow clip">
                      {[
                        detail.isEvent && attributes.source,
                        attributes.subject ?? attributes.keys,
                        format.bytes(decoded?.storedBytes ?? bytes),
                      ]
                        .filter(Boolean)
                        .join(" · ")}
                    </span>
                    {faults.length > 0 && <Badge tone="warn">{t.doesNotFit}</Badge>}
                    {json !== undefined && (
                      <Button compact icon={BookmarkPlus} {...declaring(detail.channel)} onClick={() => setKept(json)}>
                        {t.keep}
                      </Button>
                    )}
                  </div>
                  {faults.length > 0 && <code class="warn">{[...new Set(faults)].join(", ")}</code>}
                  {decoded?.error ? (
                    <p>
                      <Badge tone="warn">{t.binary.damaged}</Badge>{" "}
                      <span translate={false}>{translated(decoded.error)}</span>
                    </p>
                  ) : (json ?? text) ? (
                    <JsonText text={json ?? text ?? ""} />
                  ) : (
                    <p class="muted">{bytes > 0 ? t.dataLeftOut : t.noData}</p>
                  )}
                </div>
              ))
        }
      </Loaded>
      {kept !== undefined && <ExampleDialog detail={detail} text={kept} onClose={() => setKept(undefined)} />}
    </Card>
  );
}
