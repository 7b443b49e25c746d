// The filter of messages or dead letters. Enter turns the typed text into terms, which can be edited and removed.
import { CircleHelp, Search, X } from "lucide-preact";
import { useRef, useState } from "preact/hooks";
import { Button, Dialog } from "../kit";
import { splitTerms } from "./terms";
import { t } from "./texts";

interface Props {
  q: string;
  onChange: (q: string) => void;
  /** Enter was pressed without a new term. */
  onRepeat: () => void;
  /** A further condition, which is shown before the terms. */
  place?: { text: string; remove: () => void };
  label?: string;
}

export function FilterBox({ q, onChange, onRepeat, place, label }: Props) {
  const [draft, setDraft] = useState("");
  const [help, setHelp] = useState(false);
  const input = useRef<HTMLInputElement>(null);
  const terms = splitTerms(q);
  const keep = (kept: string[]) => {
    onChange(kept.join(" "));
    input.current?.focus();
  };
  const edit = (index: number) => {
    setDraft([terms[index], draft].filter(Boolean).join(" "));
    keep(terms.toSpliced(index, 1));
  };
  const press = (event: KeyboardEvent) => {
    // Enter also confirms the characters of an input method.
    if (event.isComposing) return;
    if (event.key === "Enter") {
      const all = [...new Set([...terms, ...splitTerms(draft)])];
      setDraft("");
      if (all.join(" ") === q) onRepeat();
      else keep(all);
    } else if (event.key === "Backspace" && !event.repeat && draft === "" && terms.length > 0) {
      event.preventDefault();
      edit(terms.length - 1);
    }
  };
  const remove = (text: string, onClick: () => void) => (
    <button type="button" aria-label={t.removeTerm(text)} onClick={onClick}>
      <X class="icon" aria-hidden="true" />
    </button>
  );
  return (
    <div class="row wrap filter terms">
      <Search class="icon muted" aria-hidden="true" />
      {place?.text && (
        <span class="chip">
          <span class="small">{place.text}</span>
          {remove(place.text, place.remove)}
        </span>
      )}
      {terms.map((term, index) => (
        <span key={index} class="chip">
          <button type="button" class="mono clip" title={t.editTerm} onClick={() => edit(index)}>
            {term}
          </button>
          {remove(term, () => keep(terms.toSpliced(index, 1)))}
        </span>
      ))}
      <input
        ref={input}
        type="search"
        aria-label={label ?? t.filter}
        placeholder={t.filterHint}
        value={draft}
        spellcheck={false}
        autocapitalize="off"
        enterkeyhint="search"
        onInput={(event) => setDraft(event.currentTarget.value)}
        onKeyDown={press}
      />
      {draft && <kbd>↵</kbd>}
      <Button kind="quiet" icon={CircleHelp} label={t.filterHelp} onClick={() => setHelp(true)} />
      {help && <FilterHelp onClose={() => setHelp(false)} />}
    </div>
  );
}

const EXAMPLES = {
  text: "timeout",
  phrase: '"card declined"',
  tag: "tag:paid||new",
  key: "key:order-17",
  id: "id:0A00000748D2…",
  property: "region=eu-west",
  compare: "$.total > 900",
  equal: '$.items[0].sku = "LAMP"',
  contains: "$.city ~ West",
  exists: "$.coupon",
  not: "-tag:test",
};

function FilterHelp({ onClose }: { onClose: () => void }) {
  return (
    <Dialog title={t.filterHelp} onClose={onClose}>
      <p>{t.filterRule}</p>
      <dl class="facts examples">
        {Object.entries(EXAMPLES).map(([name, example]) => (
          <>
            <dt>
              <code class="chip">{example}</code>
            </dt>
            <dd>{t.examples[name as keyof typeof EXAMPLES]}</dd>
          </>
        ))}
      </dl>
      <p class="muted">{t.filterTip}</p>
    </Dialog>
  );
}
