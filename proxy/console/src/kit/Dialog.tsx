// Modal dialogs. A dialog is open while it is rendered.
import { X } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { useId, useLayoutEffect, useRef, useState } from "preact/hooks";
import { ApiError } from "../api/http";
import { withShownNames } from "../api/names";
import { useAction, useQuery } from "../api/query";
import { ANY_VERSION, basisOf, expecting, type Seen, type Version } from "../api/versions";
import type { Permission } from "../frame/session";
import { t } from "../texts";
import { Button, classes } from "./Button";
import { Command } from "./Command";
import { Conflict, conflictOf } from "./Conflict";
import { Field, TextInput } from "./fields";
import { ErrorNote, Loaded } from "./states";

/** Opens a `<dialog>` while the component exists, and returns the focus afterwards. */
export function useModal() {
  const dialog = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => {
    const [element, opener] = [dialog.current, document.activeElement as HTMLElement | null];
    element?.showModal();
    if (!element?.querySelector("[autofocus]")) element?.querySelector<HTMLElement>(".input:enabled")?.focus();
    return () => queueMicrotask(() => document.activeElement === document.body && opener?.focus());
  }, []);
  return dialog;
}

interface DialogProps {
  title: string;
  onClose: () => void;
  wide?: boolean;
  children?: ComponentChildren;
}

interface FormDialogProps extends Omit<DialogProps, "onClose"> {
  /** Without it, the dialog has no button to close it, and ignores Escape. */
  onClose?: () => void;
  /** What the user must see before submitting. It stays in view while the children scroll. */
  outcome?: ComponentChildren;
  footer?: ComponentChildren;
  onSubmit?: () => void;
  onInput?: () => void;
}

export function Dialog(props: FormDialogProps) {
  const id = useId();
  const dialog = useModal();
  const stays = !props.onClose;
  useLayoutEffect(() => {
    if (!stays) return;
    // Keys that were meant for the page must not press the first button.
    if (!dialog.current?.querySelector(".input:enabled")) dialog.current?.querySelector("h2")?.focus();

    // A browser allows no veto on `cancel` twice in a row, and may close the dialogs below together with this one.
    const ignoreEscape = (event: KeyboardEvent) => {
      if (event.key !== "Escape") return;
      event.preventDefault();
      event.stopPropagation();
    };
    addEventListener("keydown", ignoreEscape, true);
    return () => removeEventListener("keydown", ignoreEscape, true);
  }, [stays]);
  const submit = (event: Event) => {
    event.preventDefault();
    event.stopPropagation();
    props.onSubmit?.();
  };
  return (
    <dialog
      ref={dialog}
      class={classes("dialog", props.wide && "wide")}
      aria-labelledby={id}
      onClose={props.onClose ?? (() => dialog.current?.showModal())}
    >
      <form onSubmit={submit} onInput={props.onInput}>
        <div class="row dialog-head">
          <h2 id={id} class="grow" tabIndex={stays ? -1 : undefined}>
            {withShownNames(props.title)}
          </h2>
          {!stays && <Button kind="quiet" icon={X} label={t.close} onClick={props.onClose} />}
        </div>
        <div class="stack dialog-body">{props.children}</div>
        <div class="stack dialog-outcome">{props.outcome}</div>
        {props.footer && <div class="row wrap dialog-foot">{props.footer}</div>}
      </form>
    </dialog>
  );
}

export interface DryRun<Preview> {
  /** The dry run is repeated when this value changes. With null, the form is incomplete and cannot be submitted. */
  key: unknown;
  load: (signal: AbortSignal) => Promise<Preview>;
  /** Says what the change would do: "Skips 41,286 messages in 12 queues." */
  show: (preview: Preview) => ComponentChildren;
  /** Whether the preview shows that the change would fail. */
  refuses?: (preview: Preview) => boolean;
}

interface ActionDialogProps<Result, Preview> extends DialogProps {
  /** The label of the button that makes the change. */
  action: string;
  run: () => Promise<Result>;
  /** Is called after a successful change, when the dialog has closed. */
  onDone?: (result: Result) => void;
  /** The equivalent command; see `shell` and `curl`. */
  command?: string;
  /** The change can be made only after its dry run has been shown. */
  dryRun?: DryRun<Preview>;
  /** The version of the object with which the form began; see `versionOf`. The change fails if it has another one. */
  basis?: Version;
  /** Is called when the user chooses to apply the input to an object that has changed. */
  onContinue?: () => void;
  /** A name that the user must type, for a deletion. */
  confirmName?: string;
  danger?: boolean;
  needs?: Permission;
  disabled?: boolean | string;
}

/**
 * A form for one change. Its children are the fields. After an error, the form keeps its input.
 *
 * The change applies to the state that its `basis` and its dry run showed, or the dialog reports a conflict.
 */
export function ActionDialog<Result, Preview = never>(props: ActionDialogProps<Result, Preview>) {
  const { dryRun, confirmName } = props;
  const [typed, setTyped] = useState("");
  const [seen] = useState<Seen>(() => ({ basis: basisOf(props.basis), dryRuns: new Map() }));
  useLayoutEffect(() => expecting(seen), []);
  const [acceptsAnyEffect, setAcceptsAnyEffect] = useState(false);
  seen.acceptsAnyEffect = acceptsAnyEffect;
  // After a conflict, the dry run shows the current state.
  const [round, setRound] = useState(0);
  const preview = useQuery(
    dryRun && dryRun.key !== null ? [dryRun.key, round] : null,
    async (signal) => ({ value: (await dryRun?.load(signal)) as Preview }),
    { refreshMs: 0, delayMs: 150 },
  );
  const change = useAction(async () => {
    const result = await props.run().catch((error) => {
      // A refused change can leave a new version too: a flow is paused and resumed while its deletion is tried.
      if (conflictOf(error) || (error instanceof ApiError && error.status === 409)) setRound((count) => count + 1);
      throw error;
    });
    props.onClose();
    props.onDone?.(result);
  });
  // An error is about the input that was submitted, so it disappears when the input changes.
  const [outdated, setOutdated] = useState<unknown>(undefined);
  const [settled, setSettled] = useState<unknown>(undefined);
  const conflict = conflictOf(preview.error) ?? (change.error === settled ? undefined : conflictOf(change.error));
  // A preview that grows must not cover the input in which the user types.
  useLayoutEffect(() => {
    document.querySelector(".dialog-body .input:focus")?.scrollIntoView({ block: "nearest" });
  }, [preview.data, preview.error]);
  const hasBasis = (seen.basis && seen.basis.tag !== ANY_VERSION) || props.onContinue;
  const proceed = () => {
    seen.basis &&= { ...seen.basis, tag: ANY_VERSION };
    props.onContinue?.();
    setSettled(change.error);
    setRound(round + 1);
  };
  const unchecked = dryRun && (!preview.data || dryRun.refuses?.(preview.data.value));
  // In a long form, the warnings of a dry run and their consent would be below the fold.
  const effects = useRef<HTMLDivElement>(null);
  const warns = preview.data !== undefined && Boolean(unchecked || props.danger);
  useLayoutEffect(() => {
    if (warns) effects.current?.scrollIntoView({ block: "nearest" });
  }, [warns]);
  const blocked = unchecked || (confirmName !== undefined && typed.trim() !== confirmName);
  const footer = (
    <>
      <Button onClick={props.onClose}>{t.cancel}</Button>
      <Button
        submit
        kind={props.danger || confirmName !== undefined ? "danger" : "primary"}
        needs={props.needs}
        disabled={props.disabled || blocked}
        busy={change.busy}
      >
        {props.action}
      </Button>
    </>
  );
  const outcome = (
    <>
      {dryRun && dryRun.key !== null && !conflictOf(preview.error) && (
        <div ref={effects} class="dry-run" aria-live="polite" tabIndex={0}>
          <p class="muted small">{t.dryRun}</p>
          <Loaded query={preview} rows={1}>
            {({ value }) => <div>{dryRun.show(value)}</div>}
          </Loaded>
        </div>
      )}
      {confirmName !== undefined && (
        <Field label={t.typeName(confirmName)}>
          <TextInput mono value={typed} onChange={setTyped} />
        </Field>
      )}
      {conflict && (
        <Conflict
          code={conflict}
          hasPreview={Boolean(dryRun)}
          onContinue={hasBasis ? proceed : undefined}
          acceptsAnyEffect={acceptsAnyEffect}
          onAcceptAnyEffect={setAcceptsAnyEffect}
        />
      )}
      {change.error !== outdated && !conflictOf(change.error) && <ErrorNote error={change.error} />}
    </>
  );
  return (
    <Dialog
      outcome={outcome}
      title={props.title}
      wide={props.wide}
      onClose={props.onClose}
      onSubmit={change.run}
      onInput={() => setOutdated(change.error)}
      footer={footer}
    >
      {props.children}
      {props.command && <Command text={props.command} />}
    </Dialog>
  );
}
