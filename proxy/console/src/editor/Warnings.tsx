// Shows the likely mistakes that the proxy has found in a draft.

import { format, Notice } from "../kit";
import { reportText } from "../texts/reports";

export function Warnings({ warnings = [] }: { warnings?: string[] }) {
  return (
    <>
      {warnings.map((warning) => (
        <Notice key={warning} tone="warn">
          <span translate={false}>{format.sentence(reportText(warning))}</span>
        </Notice>
      ))}
    </>
  );
}
