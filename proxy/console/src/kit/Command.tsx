// The command line that is equivalent to an action, and copying to the clipboard.
import { Check, Copy } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { apiUrl, type Method, type RequestOptions } from "../api/http";
import { shownName } from "../api/names";
import { session } from "../frame/session";
import { t } from "../texts";
import { Button, type ButtonProps } from "./Button";
import { toast } from "./toast";

type Word = string | number | false | null | undefined | readonly Word[];

/** Builds a shell command and quotes its words: `shell("ferromq", "topic", "create", name, fifo && ["--type", "fifo"])`. */
export function shell(...words: Word[]): string {
  const quote = (word: string) => (/^[\w%+,./:=@-]+$/.test(word) ? word : `'${word.replaceAll("'", `'\\''`)}'`);
  return words
    .map((word) => (Array.isArray(word) ? shell(...word) : word === false || word == null ? "" : quote(String(word))))
    .filter(Boolean)
    .join(" ");
}

type Flag = string | number | boolean | null | undefined;

const flagOf = (name: string) => (name.length === 1 ? `-${name}` : `--${name}`);

const shownValue = <Value,>(key: string, value: Value) =>
  typeof value === "string" && (key === "topic" || key === "group") ? shownName(value) : value;

const shownValues = <Value,>(values: Record<string, Value> = {}) =>
  Object.fromEntries(Object.entries(values).map(([key, value]) => [key, shownValue(key, value)]));

/**
 * Builds a `ferromq` command whose words may begin with a hyphen: `ferromq("topic update", [name], { queues: 4 })`.
 * A flag without a value is omitted, and a list repeats its flag.
 */
export function ferromq(command: string, given: string[], flags: Record<string, Flag | Flag[]> = {}): string {
  const namesFirst = /^(topic|group|message(?! timer| transaction)|pub|sub)\b/.test(command);
  const operands = given.map((word, at) => (namesFirst && at === 0 ? shownName(word) : word));
  const options = Object.entries(flags).flatMap(([name, values]) =>
    [values]
      .flat()
      .map((value) => String(shownValue(name, value) ?? ""))
      .map((text) => (text.startsWith("-") ? `${flagOf(name)}=${text}` : text !== "" && [flagOf(name), text])),
  );
  const hyphen = operands.some((word) => word.startsWith("-"));
  return shell("ferromq", command.split(" "), hyphen ? [options, "--", operands] : [operands, options]);
}

/** Builds the `curl` command for a request. With access control, curl asks for the user's password. */
export function curl(method: Method, route: string, options: RequestOptions = {}): string {
  const user = session.value?.user;
  const json = options.body !== undefined;
  const body = json ? JSON.stringify(options.body) : typeof options.raw === "string" && options.raw;
  const headers = Object.entries({ ...(json && { "content-type": "application/json" }), ...options.headers });
  return shell(
    "curl",
    user?.startsWith("sso:") ? ["--oauth2-bearer", "TOKEN"] : user ? ["-u", user] : null,
    method !== "GET" && ["-X", method],
    apiUrl(route, { path: shownValues(options.path), query: shownValues(options.query) }),
    headers.map(([name, value]) => ["-H", `${name}: ${value}`]),
    body !== false && ["--data-raw", body],
  );
}

/** Prevents a line break after the hyphens of a flag. */
const keepFlags = (text: string) =>
  text.split(/(?<= )(--?[a-zA-Z][\w-]{0,24})/).map((part, at) => (at % 2 ? <span key={at}>{part}</span> : part));

export function Command({ text, bare }: { text: string; bare?: boolean }) {
  return (
    <div class="command">
      {!bare && <p class="muted small">{t.command}</p>}
      <div>
        <code tabIndex={text.length > 200 ? 0 : undefined}>{keepFlags(text)}</code>
        <CopyButton text={text} label={t.copyCommand} />
      </div>
    </div>
  );
}

/** Copies a text. Without children, the button shows only an icon. */
export function CopyButton(props: {
  text: string | (() => string);
  label?: string;
  kind?: ButtonProps["kind"];
  children?: ComponentChildren;
}) {
  const [done, setDone] = useState(false);
  const run = async () => {
    if (!(await copy(typeof props.text === "string" ? props.text : props.text()))) return;
    if (props.children) return toast(t.copied);
    setDone(true);
    setTimeout(() => setDone(false), 1500);
  };
  return props.children ? (
    <Button compact kind={props.kind} onClick={run}>
      {props.children}
    </Button>
  ) : (
    <Button kind="quiet" icon={done ? Check : Copy} label={done ? t.copied : (props.label ?? t.copy)} onClick={run} />
  );
}

/** Copies a text to the clipboard, and reports a failure to the user. */
export async function copy(text: string): Promise<boolean> {
  try {
    await navigator.clipboard.writeText(text);
    return true;
  } catch {
    // Pages that are served over plain HTTP have no navigator.clipboard.
    const fill = (event: ClipboardEvent) => {
      event.clipboardData?.setData("text/plain", text);
      event.preventDefault();
    };
    document.addEventListener("copy", fill);
    const copied = document.execCommand("copy");
    document.removeEventListener("copy", fill);
    if (!copied) toast(t.copyFailed, { tone: "warn" });
    return copied;
  }
}
