// The side bar: the search button, the pages with their counts, and the user. On a narrow screen it is a menu.
import { Eye, LogIn, LogOut, Menu, Search, ShieldOff, X } from "lucide-preact";
import { Fragment } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { Button, classes, format, href, route, type Schema, session, useGet } from "../kit";
import { overviewCounts } from "../overview/counts";
import { openSearch } from "../search/Search";
import { t } from "../texts";
import { Clusters } from "./Clusters";
import { type PageEntry, pages } from "./pages";
import { signInPrompt, signOut } from "./SignIn";
import { Switches } from "./Switches";

const COUNTS_REFRESH_MS = 15_000;

export function SideBar({ current, onSkip }: { current: string; onSkip: () => void }) {
  const [open, setOpen] = useState(false);
  useEffect(() => setOpen(false), [route.value]);
  // In a low window, the list of pages scrolls.
  const list = useRef<HTMLDivElement>(null);
  useEffect(() => {
    const [frame, link] = [list.current, list.current?.querySelector<HTMLElement>("[aria-current]")];
    if (!frame || !link) return;
    const lowest = link.offsetTop + link.offsetHeight + 2 - frame.clientHeight;
    frame.scrollTop = Math.min(Math.max(frame.scrollTop, lowest), link.offsetTop - 2);
  }, [current, open]);
  const own = useGet("/v1/overview", current === "overview" ? null : { query: { period: "1m" } }, {
    refreshMs: COUNTS_REFRESH_MS,
  });
  useEffect(() => {
    if (own.data) overviewCounts.value = own.data.counts;
  }, [own.data]);
  useEffect(
    () => () => {
      overviewCounts.value = undefined;
    },
    [],
  );
  return (
    <nav class={classes("side", open && "open")} aria-label={t.navigation}>
      <Button class="skip" onClick={onSkip}>
        {t.skip}
      </Button>
      <div class="row cluster">
        <a class="row grow" href={href([])} translate={false} title={`FerroMQ ${session.value?.version}`}>
          <span class="logo">Fe</span>
          <div class="grow">
            <b>FerroMQ</b>
            <p class="muted small clip">{session.value?.cluster}</p>
          </div>
        </a>
        <Clusters />
        <Button class="narrow-only" icon={Search} label={t.search} onClick={openSearch} />
        <Button
          class="narrow-only"
          icon={open ? X : Menu}
          label={t.menu}
          pressed={open}
          onClick={() => setOpen(!open)}
        />
      </div>
      <Button class="search" icon={Search} onClick={openSearch}>
        {t.searchShort}
        <kbd class="end">{/Mac|iPhone|iPad/.test(navigator.userAgent) ? "⌘ K" : "Ctrl K"}</kbd>
      </Button>
      <div ref={list} class="side-pages">
        {pages.map((page, index) => (
          <Fragment key={page.id}>
            {page.section && page.section !== pages[index - 1]?.section && <p>{t.sections[page.section]}</p>}
            <a
              href={href([page.id])}
              aria-current={page.id === current ? "page" : undefined}
              onClick={() => setOpen(false)}
            >
              <page.icon class="icon" aria-hidden="true" />
              {t.pages[page.id]}
              <Count id={page.id} counts={overviewCounts.value} />
            </a>
          </Fragment>
        ))}
      </div>
      <User />
    </nav>
  );
}

function Count({ id, counts }: { id: PageEntry["id"]; counts: Schema<"OverviewCounts"> | undefined }) {
  const count = counts?.[(id === "dead-letters" ? "deadLetters" : id) as keyof typeof counts];
  if (!count) return null;
  // The link keeps a constant name; the page itself states the number.
  return (
    <span class={id === "dead-letters" ? "end badge bad" : "end muted small"} aria-hidden="true">
      {count < 10_000 ? format.count(count) : format.compact(count)}
    </span>
  );
}

function User() {
  const { accessControl, signedIn, readOnly } = session.value ?? {};
  const user = session.value?.user?.replace(/^sso:/, "");
  const signIn = () => {
    signInPrompt.value = "chosen";
  };
  return (
    <div class="side-foot">
      {readOnly && (
        <p class="row muted small" title={t.readOnlyReason}>
          <Eye class="icon" aria-hidden="true" />
          {t.readOnly}
        </p>
      )}
      {!accessControl && (
        <a class="row muted small" href={href(["users"])} title={t.noAccessControlText}>
          <ShieldOff class="icon" aria-hidden="true" />
          {t.noAccessControl}
        </a>
      )}
      <div class="row user">
        {signedIn && (
          <span class="row grow" translate={false} title={user ?? ""}>
            <span class="avatar" aria-hidden="true">
              {[...(user ?? "")].slice(0, 2).join("").toUpperCase()}
            </span>
            <span class="clip">{user}</span>
          </span>
        )}
        {accessControl && !signedIn && (
          <Button compact icon={LogIn} onClick={signIn}>
            {t.signIn}
          </Button>
        )}
        {!signedIn && <span class="grow muted small clip">{!accessControl && `v${session.value?.version}`}</span>}
        <Switches />
        {signedIn && <Button kind="quiet" icon={LogOut} label={t.signOut} onClick={signOut} />}
      </div>
    </div>
  );
}
