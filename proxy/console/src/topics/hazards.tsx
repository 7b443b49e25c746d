// Shows the hazards of a dry run, and asks for the consent that `force` stands for.
import { useState } from "preact/hooks";
import { Checkbox, Notice, type Schema } from "../kit";
import { reportText } from "../texts/reports";
import { t } from "./texts";

type Preview = { plan: { hazards?: Schema<"Hazard">[] } };

const needsForce = ({ plan }: Preview) => plan.hazards?.some(({ severity }) => severity === "confirmation") ?? false;

export function useHazards() {
  const [accepted, setAccepted] = useState(false);
  return {
    force: accepted || undefined,
    refuses: (preview: Preview) => needsForce(preview) && !accepted,
    show: (preview: Preview) => (
      <>
        {preview.plan.hazards?.map(({ effect }) => (
          <Notice key={effect} tone="warn">
            <span translate={false}>{t.would(reportText(effect))}</span>
          </Notice>
        ))}
        {needsForce(preview) && <Checkbox label={t.acceptHazards} value={accepted} onChange={setAccepted} />}
      </>
    ),
  };
}
