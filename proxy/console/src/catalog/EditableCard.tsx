// A card whose content is replaced by a form while the user edits a part of a declaration.
import { ChevronRight, Pencil } from "lucide-preact";
import type { ComponentChildren, ComponentType } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { type JsonObject, stringify, textOf } from "../editor/json";
import { Button, Card, Command, common, ErrorNote, Notice, toast, useAction } from "../kit";
import { type DeclarationList, declare, declareCommand, declaring } from "./model";
import { t } from "./texts";

export interface FormProps {
  /** Wraps the inputs. `changes` are the fields of the declaration that they stand for. */
  wrap: (changes: JsonObject, inputs: ComponentChildren, mistake?: string | false) => ComponentChildren;
}

interface Props<Subject> {
  title: string;
  /** The name of the button for screen readers. */
  editLabel: string;
  list: DeclarationList;
  stored: JsonObject;
  subject: Subject;
  form: ComponentType<FormProps & { subject: Subject }>;
  children: ComponentChildren;
}

export function EditableCard<Subject>({ form: Form, subject, list, stored, ...props }: Props<Subject>) {
  const [isEditing, setEditing] = useState(false);
  const card = useRef<HTMLDivElement>(null);
  const isUsed = useRef(false);
  useLayoutEffect(() => {
    if (isUsed.current) card.current?.querySelector<HTMLElement>(isEditing ? ".input" : "header .button")?.focus();
    isUsed.current = true;
  }, [isEditing]);
  const edit = (
    <Button
      compact
      icon={Pencil}
      label={props.editLabel}
      {...declaring(textOf(stored.channel))}
      onClick={() => setEditing(true)}
    >
      {t.edit}
    </Button>
  );
  const wrap: FormProps["wrap"] = (changes, inputs, mistake) => (
    <Saving list={list} stored={stored} changes={changes} mistake={mistake} onClose={() => setEditing(false)}>
      {inputs}
    </Saving>
  );
  return (
    <div ref={card} class="contents">
      <Card title={props.title} actions={!isEditing && edit} padded>
        {isEditing ? <Form subject={subject} wrap={wrap} /> : props.children}
      </Card>
    </div>
  );
}

function Saving(props: {
  list: DeclarationList;
  stored: JsonObject;
  changes: JsonObject;
  mistake?: string | false;
  onClose: () => void;
  children: ComponentChildren;
}) {
  const { list, stored, changes } = props;
  // Another user's change of other fields is kept. A change of the edited fields is replaced only on request.
  const [opened] = useState(stored);
  const isOutdated = Object.keys(changes).some(
    (key) => stringify(comparable(stored, key)) !== stringify(comparable(opened, key)),
  );
  const declaration = { ...stored, ...changes };
  const save = useAction(async () => {
    await declare(list, declaration);
    toast(t.saved);
    props.onClose();
  });
  const submit = (event: Event) => {
    event.preventDefault();
    if (!props.mistake) save.run();
  };
  return (
    <form class="stack" onSubmit={submit}>
      {props.children}
      <details class="more">
        <summary class="small">
          <ChevronRight class="icon" aria-hidden="true" />
          {common.command}
        </summary>
        <Command bare text={declareCommand(list, declaration)} />
      </details>
      {isOutdated ? <Notice tone="warn">{t.changedMeanwhile}</Notice> : null}
      <ErrorNote error={save.error} />
      <div class="row wrap">
        <Button submit disabled={props.mistake} busy={save.busy}>
          {isOutdated ? t.replace : t.save}
        </Button>
        <Button kind="link" onClick={props.onClose}>
          {common.cancel}
        </Button>
      </div>
    </form>
  );
}

/** A missing `state` counts as "active", the default, so that declaring a type does not look like a change of its state. */
const comparable = (declaration: JsonObject, key: string) => declaration[key] ?? (key === "state" ? "active" : null);
