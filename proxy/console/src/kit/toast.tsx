// Short notices about a finished action.
import { signal } from "@preact/signals";
import { CircleAlert, CircleCheck, X } from "lucide-preact";
import { useEffect, useRef } from "preact/hooks";
import { withShownNames } from "../api/names";
import { t } from "../texts";

interface Notice {
  text: string;
  tone?: "good" | "warn" | "bad";
  /** A follow-up, such as "Show it". It must also be possible without the notice, which disappears. */
  action?: { label: string; run: () => void };
}

const SHOWN_MS = 6000;
const WITH_ACTION_MS = 12_000;
const notices = signal<Notice[]>([]);

export function toast(text: string, options: Omit<Notice, "text"> = {}) {
  const notice = { text, ...options };
  notices.value = [...notices.value.filter((other) => other.text !== text).slice(-2), notice];
  setTimeout(() => expire(notice), notice.action ? WITH_ACTION_MS : SHOWN_MS);
}

/** A notice does not disappear while the pointer or the keyboard is on its way to the button. */
function expire(notice: Notice) {
  const isInUse = notice.action && document.querySelector(".toast:is(:hover, :focus-within)");
  if (isInUse) setTimeout(() => expire(notice), 1000);
  else dismiss(notice);
}

function dismiss(notice: Notice) {
  notices.value = notices.value.filter((other) => other !== notice);
}

export function Toasts() {
  const area = useRef<HTMLDivElement>(null);
  // Opening the popover again places it above a dialog that was opened later.
  useEffect(() => {
    if (area.current?.matches(":popover-open") && document.querySelector("dialog[open]")) area.current.hidePopover();
    area.current?.togglePopover(true);
  }, [notices.value]);
  return (
    <div ref={area} class="toasts" popover="manual" role="status">
      {notices.value.map((notice) => {
        const { text, tone = "good", action } = notice;
        const Icon = tone === "good" ? CircleCheck : CircleAlert;
        const follow = () => {
          dismiss(notice);
          action?.run();
        };
        return (
          <div key={text} class="toast row">
            <Icon class={`icon ${tone}`} aria-hidden="true" />
            <span class="grow">{withShownNames(text)}</span>
            {action && (
              <button type="button" class="button compact" onClick={follow}>
                {action.label}
              </button>
            )}
            {action && (
              <button type="button" class="button quiet" aria-label={t.close} onClick={() => dismiss(notice)}>
                <X class="icon" aria-hidden="true" />
              </button>
            )}
          </div>
        );
      })}
    </div>
  );
}
