// The frame: the sign-in, the side bar and the page that the address names.
import { useEffect, useErrorBoundary, useLayoutEffect, useRef } from "preact/hooks";
import { Button, Card, Empty, ErrorNote, get, Page, refusals, Skeleton, Tabs, useQuery } from "../kit";
import { Toasts } from "../kit/toast";
import { shownCount } from "../overview/counts";
import { Search } from "../search/Search";
import { t } from "../texts";
import { type MenuEntry, menu, type PageEntry } from "./pages";
import { href, route } from "./router";
import { SideBar } from "./SideBar";
import { SignInDialog, SignInPage, signInPrompt } from "./SignIn";
import { session } from "./session";
import { singleSignOnError } from "./singleSignOn";

const SESSION_REFRESH_MS = 10_000;

export function App() {
  const check = useQuery(refusals.value, (signal) => get("/v1/sign-in", { signal }), {
    refreshMs: SESSION_REFRESH_MS,
  });
  useLayoutEffect(() => {
    if (!check.data) return;
    // When a sign-in ends by itself, the page stays, so that an open form keeps its input.
    if (session.value?.signedIn && !check.data.signedIn) signInPrompt.value = "expired";
    else if (JSON.stringify(check.data) !== JSON.stringify(session.value)) session.value = check.data;
    if (check.data.signedIn) signInPrompt.value = undefined;
  }, [check.data]);

  const current = session.value;
  if (!current)
    return <main>{check.error ? <ErrorNote error={check.error} retry={check.reload} /> : <Skeleton />}</main>;
  if (current.signInRequired && !current.signedIn) return <SignInPage />;
  return <Screen key={current.user} />;
}

function Screen() {
  const [id = "overview", ...path] = route.value.path;
  const entry = menu.find(({ pages }) => pages.some((page) => page.id === id));
  const page = entry?.pages.find((page) => page.id === id);
  const main = useRef<HTMLElement>(null);
  const opened = useRef(false);
  // A new page starts at its top, and the keyboard continues there instead of in the side bar. A tab keeps the focus.
  useLayoutEffect(() => {
    if (opened.current) {
      scrollTo(0, 0);
      if (!document.activeElement?.closest(".page-tabs")) main.current?.focus({ preventScroll: true });
    }
    opened.current = true;
  }, [id, path[0]]);
  useEffect(() => {
    // In permissive mode, the console opens although the sign-in has failed.
    if (singleSignOnError.value && !session.value?.signedIn) signInPrompt.value = "chosen";
    document.addEventListener("keydown", focusFilter);
    return () => document.removeEventListener("keydown", focusFilter);
  }, []);
  return (
    <div class="screen">
      <SideBar current={entry} onSkip={() => main.current?.focus()} />
      <main ref={main} tabIndex={-1}>
        {entry && entry.pages.length > 1 && path.length === 0 && (
          <PageTabs key={`${entry.id} tabs`} entry={entry} current={id} />
        )}
        {page ? <CurrentPage key={id} entry={page} path={path} /> : <NotFound />}
      </main>
      <Search />
      {signInPrompt.value && <SignInDialog />}
      <Toasts />
    </div>
  );
}

/** The pages of an entry of the menu. The page of one object has its own tabs instead. */
function PageTabs({ entry, current }: { entry: MenuEntry; current: string }) {
  const tabs = entry.pages.map(({ id }) => ({ id, label: t.pages[id], href: href([id]), count: shownCount(id) }));
  return <Tabs class="page-tabs" label={t.entries[entry.id]} tabs={tabs} current={current} />;
}

function focusFilter(event: KeyboardEvent) {
  const typing = (event.composedPath()[0] as Element).closest?.("input, textarea, select, [contenteditable], dialog");
  const filter = document.querySelector<HTMLElement>("main .filter input");
  if (event.key !== "/" || event.ctrlKey || event.metaKey || typing || !filter) return;
  event.preventDefault();
  filter.focus();
}

function CurrentPage({ entry, path }: { entry: PageEntry; path: string[] }) {
  const code = useQuery(entry.id, async () => (await entry.load()).default, { refreshMs: 0 });
  const [crash, recover] = useErrorBoundary((error) => reportError(error));
  useEffect(() => crash && recover(), [route.value]);
  if (crash || code.error) {
    return (
      <Page title={t.pages[entry.id]}>
        <ErrorNote error={crash ? t.pageFailed(String(crash)) : t.pageNotLoaded} retry={() => location.reload()} />
      </Page>
    );
  }
  return code.data ? <code.data path={path} /> : <Skeleton />;
}

function NotFound() {
  return (
    <Page title={t.notFound}>
      <Card>
        <Empty action={<Button href={href([])}>{t.pages.overview}</Button>}>{t.notFoundText}</Empty>
      </Card>
    </Page>
  );
}
