// The side bar: the search button, the entries of the menu with their counts, and the user. On a narrow screen it is a menu.
import { Eye, LogIn, LogOut, Menu, Search, ShieldOff, X } from "lucide-preact";
import { useEffect, useState } from "preact/hooks";
import { Button, classes, href, route, session, useGet } from "../kit";
import { overviewCounts, shownCount } from "../overview/counts";
import { openSearch } from "../search/Search";
import { t } from "../texts";
import { Clusters } from "./Clusters";
import { firstPage, type MenuEntry, menu } from "./pages";
import { signInPrompt, signOut } from "./SignIn";
import { Switches } from "./Switches";

const COUNTS_REFRESH_MS = 15_000;

export function SideBar({ current, onSkip }: { current: MenuEntry | undefined; onSkip: () => void }) {
  const [open, setOpen] = useState(false);
  useEffect(() => setOpen(false), [route.value]);
  const own = useGet("/v1/overview", current?.id === "overview" ? null : { query: { period: "1m" } }, {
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
      <div class="side-pages">
        {menu.map((entry) => (
          <a
            key={entry.id}
            href={href([firstPage(entry).id])}
            aria-current={entry === current ? "page" : undefined}
            onClick={() => setOpen(false)}
          >
            <entry.icon class="icon" aria-hidden="true" />
            {t.entries[entry.id]}
            <Count id={entry.id} />
          </a>
        ))}
      </div>
      <User />
    </nav>
  );
}

function Count({ id }: { id: MenuEntry["id"] }) {
  const count = shownCount(id);
  if (!count) return null;
  // The link keeps a constant name; the page itself states the number.
  return (
    <span class={id === "dead-letters" ? "end badge bad" : "end muted small"} aria-hidden="true">
      {count}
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
