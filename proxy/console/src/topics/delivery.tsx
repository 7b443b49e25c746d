// Shows and changes a topic's deduplication window, and whether it records its deliveries.
import { durationProblem } from "../groups/settings";
import { Checkbox, type Fact, Field, format, TextInput } from "../kit";
import { exactTime } from "./retention";
import { t } from "./texts";

type Attributes = Record<string, string>;

const [WINDOW_MS, KEY, RECORDS] = ["dedup.window.ms", "dedup.key", "record.deliveries"];
/** The attributes that the fields stand for. */
export const DELIVERY_ATTRIBUTES = [WINDOW_MS, KEY, RECORDS];

/** The values of the fields. An empty window is off, and an empty key is the message id. */
interface Delivery {
  window: string;
  key: string;
  records: boolean;
}

export const hasWindow = (attributes: Attributes) => WINDOW_MS in attributes;

export const deliveryOf = (attributes: Attributes): Delivery => ({
  window: hasWindow(attributes) ? exactTime(Number(attributes[WINDOW_MS])) : "",
  key: attributes[KEY] ?? "",
  records: attributes[RECORDS]?.toLowerCase() === "true",
});

/** The changed values as fields of a request and as flags of a command, and the reason why they are invalid. */
export function deliveryChange(before: Delivery, after: Delivery) {
  const [window, key] = [after.window.trim(), after.key.trim()];
  const dedupWindow = window === before.window ? undefined : window || "off";
  // The server removes the key together with the window.
  const dedupKey = key === before.key || !window ? undefined : key;
  const recordDeliveries = after.records === before.records ? undefined : after.records;
  return {
    body: { dedupWindow, dedupKey, recordDeliveries },
    flags: { "dedup-window": dedupWindow, "dedup-key": dedupKey, "record-deliveries": recordDeliveries },
    // A command omits an empty flag.
    attributes: dedupKey === "" ? { [KEY]: "" } : {},
    problem: durationProblem(window),
  };
}

export function DeliveryFields(props: { value: Delivery; onChange: (value: Delivery) => void; compacted: boolean }) {
  const { value, onChange } = props;
  return (
    <>
      {!props.compacted && (
        <div class="fields">
          <Field label={t.dedupWindow} hint={t.dedupWindowHint} error={durationProblem(value.window.trim())}>
            <TextInput
              mono
              placeholder={t.off}
              value={value.window}
              onChange={(window) => onChange({ ...value, window })}
            />
          </Field>
          {value.window.trim() && (
            <Field label={t.dedupKey} hint={t.dedupKeyHint}>
              <TextInput
                mono
                placeholder={t.messageId}
                suggestions={["KEYS"]}
                value={value.key}
                onChange={(key) => onChange({ ...value, key })}
              />
            </Field>
          )}
        </div>
      )}
      <div class="field">
        <Checkbox
          label={t.recordDeliveries}
          value={value.records}
          onChange={(records) => onChange({ ...value, records })}
        />
        <p class="muted small">{t.recordDeliveriesHint}</p>
      </div>
    </>
  );
}

export function deliveryFacts(attributes: Attributes): (Fact | false)[] {
  const { window, key, records } = deliveryOf(attributes);
  return [
    [t.dedupWindow, window ? format.duration(Number(attributes[WINDOW_MS])) : t.off],
    window !== "" && [t.dedupKey, key ? <code>{key}</code> : t.messageId],
    [t.recordDeliveries, records ? t.on : t.off],
  ];
}
