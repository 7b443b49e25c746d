// One search box for pages, names, keys and ids. Ctrl K opens it.
import "./search.css";
import { signal } from "@preact/signals";
import { Search as SearchIcon, X } from "lucide-preact";
import { useEffect, useState } from "preact/hooks";
import { Button, classes, common, ErrorNote, format, go, isLimited, MissingBrokers, Notice, useModal } from "../kit";
import { type Result, t, useResults } from "./results";

const shown = signal(false);

export function openSearch() {
  shown.value = true;
}

function close() {
  shown.value = false;
}

export function Search() {
  useEffect(() => {
    const toggle = (event: KeyboardEvent) => {
      if (event.key?.toLowerCase() !== "k" || !(event.ctrlKey || event.metaKey) || event.shiftKey) return;
      event.preventDefault();
      shown.value = !shown.value;
    };
    document.addEventListener("keydown", toggle);
    return () => document.removeEventListener("keydown", toggle);
  }, []);
  return shown.value ? <SearchDialog /> : null;
}

function choose(result: Result) {
  close();
  go(result.href);
}

/** Several sends of one message id have the same address. */
const keyOf = (result: Result | undefined) => result && `${result.href} ${result.kind === "message" && result.note}`;

function SearchDialog() {
  const [text, setText] = useState("");
  // The selection is a result, not a position, so results that arrive later do not change it.
  const [selected, setSelected] = useState<string | undefined>(undefined);
  const [entered, setEntered] = useState(false);
  const q = text.trim();
  const { results, pending, settled, error, retry, missing, notSearched, failed } = useResults(q);
  const index = Math.max(
    0,
    results.findIndex((result) => keyOf(result) === selected),
  );
  const active = results[index];

  // Enter right after pasting an id opens the message as soon as it is found.
  useEffect(() => {
    if (!entered || !(settled || selected)) return;
    setEntered(false);
    if (active) choose(active);
  }, [entered, settled]);
  useEffect(() => void document.getElementById(`result-${index}`)?.scrollIntoView({ block: "nearest" }), [index]);

  const type = (event: { currentTarget: HTMLInputElement }) => {
    setText(event.currentTarget.value);
    setSelected(undefined);
    setEntered(false);
  };
  const key = (event: KeyboardEvent) => {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (event.isComposing || (!step && event.key !== "Enter")) return;
    event.preventDefault();
    if (step) setSelected(keyOf(results.at((index + step) % results.length)));
    else setEntered(true);
  };
  return (
    // biome-ignore lint/a11y/useKeyWithClickEvents: a click on the backdrop does the same as Escape
    <dialog
      ref={useModal()}
      class="finder"
      aria-label={common.search}
      onClose={close}
      onClick={(event) => event.target === event.currentTarget && close()}
    >
      <div class="row finder-box">
        {pending ? <span class="spinner muted" /> : <SearchIcon class="icon muted" aria-hidden="true" />}
        <input
          autofocus
          role="combobox"
          aria-label={common.search}
          aria-expanded={results.length > 0}
          aria-controls="results"
          aria-activedescendant={active && `result-${index}`}
          placeholder={t.placeholder}
          maxLength={512}
          spellcheck={false}
          value={text}
          onInput={type}
          onKeyDown={key}
        />
        <Button kind="quiet" icon={X} label={common.close} onClick={close} />
      </div>
      <div id="results" class="finder-results" role="listbox" aria-label={t.results} hidden={results.length === 0}>
        {results.map((result, at) => (
          <Option
            key={`${at} ${result.href}`}
            result={result}
            at={at}
            active={at === index}
            onPoint={() => setSelected(keyOf(result))}
          />
        ))}
      </div>
      <div role="status">
        {results.length === 0 && !error && failed.length === 0 && (
          <p class="muted finder-none">{pending ? t.searching : isLimited() ? t.nothingPermitted(q) : t.nothing(q)}</p>
        )}
        <ErrorNote error={error} retry={retry} />
        <MissingBrokers missing={missing} />
        {failed.length > 0 && <Notice tone="warn">{t.failed(format.list(failed.map((kind) => t.kinds[kind])))}</Notice>}
        {notSearched > 0 && <Notice>{t.notSearched(notSearched)}</Notice>}
      </div>
      <p class="row wrap muted small finder-keys">
        <kbd>↑ ↓</kbd> {t.move} <kbd>↵</kbd> {t.open} <span class="end">{t.hint}</span>
      </p>
    </dialog>
  );
}

function Option({ result, at, active, onPoint }: { result: Result; at: number; active: boolean; onPoint: () => void }) {
  return (
    // biome-ignore lint/a11y/useKeyWithClickEvents: the search box handles the keys
    <div
      id={`result-${at}`}
      class="row"
      role="option"
      tabIndex={-1}
      aria-selected={active}
      onPointerMove={onPoint}
      onClick={() => choose(result)}
    >
      <result.icon class="icon muted" aria-hidden="true" />
      <span class={classes("clip finder-name", result.system && "muted")} translate={result.kind === "page"}>
        {result.name}
      </span>
      <span class="grow clip muted small">{result.note}</span>
      <span class="muted small">{t.kinds[result.kind]}</span>
    </div>
  );
}
