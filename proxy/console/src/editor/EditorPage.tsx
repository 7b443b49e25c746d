// The frame of the editors for rules and flows: the heading, the JSON view, and the bar with the button that saves.

import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { Button, Card, Command, CopyButton, common, ErrorNote, Notice, Page, type Permission, Segments } from "../kit";
import { translated } from "../texts/reports";
import { type Draft, DraftForm, useDraft } from "./draft";
import { Code } from "./inputs";
import { firstInvalid, Invalid, isObject, type Json, type Mistake } from "./json";
import { json } from "./notations";
import { t } from "./texts";
import { Warnings } from "./Warnings";

interface Props {
  title: string;
  parent: { label: string; href: string };
  note: string;
  draft: Draft;
  mistake: Mistake | undefined;
  /** The likely mistakes that do not prevent saving. */
  warnings?: string[];
  /** Whether the user has tried to save. */
  strict: boolean;
  /** Whether the results belong to an earlier state of the draft. */
  isPending: boolean;
  command: string;
  action: string;
  needs: Permission;
  busy: boolean;
  error: unknown;
  onSave: () => void;
  cancelHref: string;
  /** Buttons before the one that saves. */
  tools?: ComponentChildren;
  children: ComponentChildren;
}

export function EditorPage({ draft, mistake, strict, ...props }: Props) {
  const [view, setView] = useState<"form" | "json">("form");
  const [jsonMistake, setJsonMistake] = useState<string>();
  const [wasRestored, setRestored] = useState(draft.isChanged);
  // The forms keep some state of their own, which must not outlive a discarded draft.
  const [generation, setGeneration] = useState(0);
  const discard = () => {
    draft.discard();
    setRestored(false);
    setJsonMistake(undefined);
    setGeneration(generation + 1);
  };
  const unfinished = view === "form" ? firstInvalid(draft.root) : undefined;
  const [isBlocked, setBlocked] = useState(false);
  const switchTo = (next: typeof view) => {
    // An input without a JSON value would be lost in the other view.
    setBlocked(Boolean(unfinished || jsonMistake));
    if (!unfinished && !jsonMistake) setView(next);
  };
  const views = (
    <Segments
      label={t.view}
      value={view}
      options={[
        ["form", t.form],
        ["json", "JSON"],
      ]}
      onChange={switchTo}
    />
  );
  const shown =
    jsonMistake ??
    (mistake && (strict || isBlocked || view === "json")
      ? [view === "json" && mistake.field, translated(mistake.reason)].filter(Boolean).join(": ")
      : undefined);
  return (
    <Page title={props.title} parent={props.parent} note={props.note} actions={views}>
      {wasRestored && draft.isChanged && (
        <Notice
          action={
            <Button compact onClick={discard}>
              {t.discard}
            </Button>
          }
        >
          {t.restored}
        </Notice>
      )}
      <div key={generation} class="editor" aria-busy={props.isPending}>
        {view === "form" ? (
          <DraftForm draft={draft} mistake={mistake} strict={strict}>
            {props.children}
          </DraftForm>
        ) : (
          <JsonView draft={draft} onMistake={setJsonMistake} />
        )}
      </div>
      <Command text={props.command} />
      <div class="editor-bar">
        <Warnings warnings={props.warnings} />
        <ErrorNote error={mistake ? undefined : props.error} />
        <div class="row wrap">
          <p class="grow bad small" role="alert" translate={false}>
            {shown}
          </p>
          <CopyButton kind="link" text={props.command}>
            {common.copyCommand}
          </CopyButton>
          {props.tools}
          <Button href={props.cancelHref} onClick={draft.forget}>
            {common.cancel}
          </Button>
          <Button kind="primary" needs={props.needs} busy={props.busy} disabled={jsonMistake} onClick={props.onSave}>
            {props.action}
          </Button>
        </div>
      </div>
    </Page>
  );
}

/** The whole definition as text. The draft follows the text whenever the text is a JSON object. */
function JsonView({ draft, onMistake }: { draft: Draft; onMistake: (reason: string | undefined) => void }) {
  const [initial] = useState({ definition: draft.root });
  const own = useDraft(initial);
  const set = (_: unknown, value: Json | undefined) => {
    own.set(["definition"], value);
    onMistake(isObject(value) ? undefined : value instanceof Invalid ? value.reason : t.notObject);
    if (isObject(value)) draft.set([], value);
  };
  return (
    <Card padded>
      <DraftForm draft={{ ...own, set }}>
        <Code name="definition" language="json" label={t.definition} notation={json} />
      </DraftForm>
    </Card>
  );
}

/** Brings the first wrong input into view, once it is rendered. */
export function showMistake() {
  setTimeout(() => {
    const wrong = document.querySelector<HTMLElement>(
      '.editor :is([aria-invalid="true"], [data-wrong], .stage-mistake)',
    );
    wrong?.scrollIntoView({ block: "center" });
    (wrong?.shadowRoot?.querySelector<HTMLElement>(".cm-content") ?? wrong?.querySelector("input") ?? wrong)?.focus();
  });
}
