// The choice of the message at which the browser begins: the newest, the oldest, or the one at an offset.
import { ArrowDownUp, Check, ChevronDown } from "lucide-preact";
import { useState } from "preact/hooks";
import { Button, Dialog, Field, Menu, NumberInput, setParams, TextInput } from "../kit";
import type { Message } from "./message";
import type { Scope } from "./scope";
import { t } from "./texts";

const begin = (params: Record<string, string | number | null>) =>
  setParams({ live: null, message: null, ...params }, { push: true });

export function OrderMenu({ scope, rows }: { scope: Scope; rows: Message[] }) {
  const [asking, setAsking] = useState(false);
  const item = (label: string, oldest: boolean) => ({
    label,
    icon: scope.offset === undefined && scope.oldestFirst === oldest ? Check : undefined,
    onClick: () => begin({ order: oldest ? "oldest" : null, offset: null }),
  });
  const items = [
    item(t.fromNewest, false),
    item(t.fromOldest, true),
    { label: t.fromOffset, onClick: () => setAsking(true) },
  ];
  return (
    <div class="choices">
      <Menu icon={ArrowDownUp} items={items}>
        {scope.oldestFirst ? t.fromOldest : t.fromNewest}
        <ChevronDown class="icon muted" aria-hidden="true" />
      </Menu>
      {asking && <OffsetDialog scope={scope} rows={rows} onClose={() => setAsking(false)} />}
    </div>
  );
}

function OffsetDialog({ scope, rows, onClose }: { scope: Scope; rows: Message[]; onClose: () => void }) {
  const [broker, setBroker] = useState(scope.broker ?? "");
  const [queue, setQueue] = useState<number | undefined>(scope.queue ?? 0);
  const [offset, setOffset] = useState(scope.offset);
  const submit = () => {
    if (queue === undefined || offset === undefined) return;
    begin({ order: "oldest", broker: broker.trim(), queue: String(queue), offset: String(offset), period: null });
    onClose();
  };
  const footer = (
    <Button submit kind="primary" disabled={queue === undefined || offset === undefined}>
      {t.showMessages}
    </Button>
  );
  return (
    <Dialog title={t.goToOffset} onClose={onClose} onSubmit={submit} footer={footer}>
      <div class="fields">
        <Field label={t.queueTitle}>
          <NumberInput required min={0} value={queue} onChange={setQueue} />
        </Field>
        <Field label={t.offset}>
          <NumberInput required autoFocus min={0} value={offset} onChange={setOffset} />
        </Field>
      </div>
      <Field label={t.broker} hint={t.brokerHint}>
        <TextInput mono value={broker} onChange={setBroker} suggestions={[...new Set(rows.map((it) => it.broker))]} />
      </Field>
    </Dialog>
  );
}
