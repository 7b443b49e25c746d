// Shows the hazards of a dry run, and asks for the consent that `force` stands for.
import { useState } from "preact/hooks";
import { Checkbox, Notice, type Schema } from "../kit";
import { reportText } from "../texts/reports";
import { t } from "./texts";

type Preview = { plan: { hazards?: Schema<"Hazard">[] } };

const needsForce = ({ plan }: Preview) => plan.hazards?.some(({ severity }) => severity === "confirmation") ?? false;

/** The consent holds only for the `change` for which it was given. */
export function useHazards(change: unknown = null) {
  const key = JSON.stringify(change);
  const [acceptedKey, setAcceptedKey] = useState<string>();
  const accepted = acceptedKey === key;
  const consent = (
    <Checkbox label={t.acceptHazards} value={accepted} onChange={(yes) => setAcceptedKey(yes ? key : undefined)} />
  );
  return {
    consent,
    force: accepted || undefined,
    refuses: (preview: Preview) => needsForce(preview) && !accepted,
    show: (preview: Preview) => (
      <>
        {preview.plan.hazards?.map(({ effect }) => (
          <Notice key={effect} tone="warn">
            <span translate={false}>{t.would(reportText(effect))}</span>
          </Notice>
        ))}
        {needsForce(preview) && consent}
      </>
    ),
  };
}
