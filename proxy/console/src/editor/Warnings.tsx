// Shows the likely mistakes that the proxy has found in a draft.

import { format, Notice } from "../kit";
import { reportText } from "../texts/reports";
import { t } from "./texts";

export function Warnings({ warnings = [] }: { warnings?: string[] }) {
  if (warnings.length === 0) return null;
  return (
    <section class="warnings" aria-label={t.warnings} tabIndex={0}>
      {warnings.map((warning) => (
        <Notice key={warning} tone="warn">
          <span translate={false}>{format.sentence(reportText(warning))}</span>
        </Notice>
      ))}
    </section>
  );
}
