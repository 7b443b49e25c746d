// Says that a change was not made, because its object or its effect is no longer what the user saw.
import { ApiError } from "../api/http";
import { t } from "../texts";
import { Button } from "./Button";
import { Checkbox } from "./fields";
import { Notice } from "./states";

const CODES = ["changed", "deleted", "effectChanged"] as const;
export type ConflictCode = (typeof CODES)[number];

export const conflictOf = (error: unknown) => CODES.find((code) => error instanceof ApiError && error.code === code);

export function Conflict(props: {
  code: ConflictCode;
  /** Whether the dialog has loaded its preview again. */
  hasPreview: boolean;
  /** Lets the input of a form apply to the changed object. */
  onContinue?: () => void;
  acceptsAnyEffect: boolean;
  onAcceptAnyEffect: (accepts: boolean) => void;
}) {
  const { code, onContinue } = props;
  const canContinue = code === "changed" && onContinue;
  const advice = canContinue ? t.conflict.replaces : props.hasPreview ? t.conflict.review : t.conflict.reopen;
  const action = canContinue && (
    <Button compact onClick={onContinue}>
      {t.conflict.proceed}
    </Button>
  );
  return (
    <Notice tone="bad" action={action}>
      <p>
        <b>{t.conflict[code]}</b> {code === "deleted" ? t.conflict.inputKept : advice}
      </p>
      {code === "effectChanged" && (
        <Checkbox label={t.conflict.anyEffect} value={props.acceptsAnyEffect} onChange={props.onAcceptAnyEffect} />
      )}
    </Notice>
  );
}
