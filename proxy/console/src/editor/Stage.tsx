// One part of an editor: its form, and beside it the result on real messages.

import { ArrowDown, ArrowUp, type LucideIcon, Trash2 } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { useId } from "preact/hooks";
import { Button, Notice } from "../kit";
import { translated } from "../texts/reports";
import { Scope, useForm } from "./draft";
import type { SampleField } from "./events";
import { isWithin, type Place } from "./json";
import { t } from "./texts";

interface Props {
  icon: LucideIcon;
  title: string;
  note?: string;
  at: Place;
  /** The places whose mistakes belong to this stage, if they are not all in `at`. */
  owns?: readonly Place[];
  fields?: readonly SampleField[];
  result: ComponentChildren;
  /** Moves the stage by one place. An absent function disables its button. */
  move?: { up?: () => void; down?: () => void };
  onRemove?: () => void;
  children: ComponentChildren;
}

export function Stage({ icon: Icon, title, move, onRemove, ...props }: Props) {
  const id = useId();
  const { mistake, strict } = useForm();
  const own = mistake && (props.owns ?? [props.at]).some((place) => isWithin(mistake.field, place)) && mistake;
  return (
    <section class="card stage" aria-labelledby={id}>
      <div class="stage-form">
        <header class="row">
          <Icon class="icon" aria-hidden="true" />
          <h2 id={id} tabIndex={-1}>
            {title}
          </h2>
          <span class="muted small grow clip">{props.note}</span>
          {move && <Button kind="quiet" icon={ArrowUp} label={t.moveUp(title)} disabled={!move.up} onClick={move.up} />}
          {move && (
            <Button kind="quiet" icon={ArrowDown} label={t.moveDown(title)} disabled={!move.down} onClick={move.down} />
          )}
          {onRemove && <Button kind="quiet" icon={Trash2} label={t.remove(title)} onClick={onRemove} />}
        </header>
        <Scope at={props.at} fields={props.fields}>
          {props.children}
        </Scope>
      </div>
      <div class="stage-result">
        <div>
          {own ? (
            <>
              <div class="stage-mistake">
                <Notice tone={strict ? "bad" : undefined}>
                  {!own.unfinished && <code>{`${own.field}: `}</code>}
                  {translated(own.reason)}
                </Notice>
              </div>
              <Hint>{t.resultNeedsFix}</Hint>
            </>
          ) : (
            props.result
          )}
        </div>
      </div>
    </section>
  );
}

/** A sentence in the place of a result. */
export function Hint({ children, action }: { children: ComponentChildren; action?: ComponentChildren }) {
  return (
    <div class="stage-hint">
      <p class="muted">{children}</p>
      {action}
    </div>
  );
}

/** Moves the focus to the stage that a change has added or moved, once it is rendered. */
export function focusStage(index: number) {
  setTimeout(() => {
    const stage = [...document.querySelectorAll(".stage")].at(index);
    stage?.querySelector("h2")?.focus({ preventScroll: true });
    stage?.scrollIntoView({ block: "nearest" });
  });
}
