// Signing in through the identity provider, which sends the browser back to the console's own address.
import { signal } from "@preact/signals";
import { go, post, put, refreshAll, save, saved } from "../kit";
import { t } from "../texts";

const PENDING = "ferromq.signIn";
/** The query of a tab that signs in for another tab, and closes afterwards. */
const RENEWAL = "?renew-sign-in";
const redirectUri = new URL(".", location.href).href;

interface Pending {
  verifier: string;
  address: string;
  renews: boolean;
}

let renews = location.search === RENEWAL;

/** Tells the other tabs that the cookie is valid again. */
const signIns = new BroadcastChannel(PENDING);
signIns.addEventListener("message", refreshAll);

/** The reason why the last return from the provider gave no sign-in. */
export const singleSignOnError = signal<unknown>(undefined);

/** Without this, the next person at this browser would enter with the session that the provider still has. */
export const promptNextTime = () => save("prompt", "true");

export async function startSingleSignOn() {
  singleSignOnError.value = undefined;
  const body = { redirectUri, prompt: Boolean(saved("prompt")) };
  const { url, verifier } = await post("/v1/sign-in/browser", { body });
  sessionStorage.setItem(PENDING, JSON.stringify({ verifier, address: location.hash, renews } satisfies Pending));
  location.assign(url);
}

/** Signs in with a new tab, because leaving this page would discard its input. */
export async function renewSingleSignOn() {
  const tab = window.open(redirectUri + RENEWAL);
  if (!tab) throw new Error(t.newTabRefused);
  // The provider's pages must not be able to navigate this tab.
  tab.opener = null;
}

/** Takes the step of a sign-in that the address asks for, if any. */
export async function continueSingleSignOn() {
  try {
    if (location.search === RENEWAL) {
      history.replaceState(null, "", location.pathname);
      await startSingleSignOn();
    } else {
      await finishSingleSignOn();
    }
  } catch (failure) {
    promptNextTime();
    singleSignOnError.value = failure;
  }
}

async function finishSingleSignOn() {
  const { state, code, error, error_description } = Object.fromEntries(new URLSearchParams(location.search));
  if (!state) return;
  history.replaceState(null, "", location.pathname);
  const pending: Pending | null = JSON.parse(sessionStorage.getItem(PENDING) ?? "null");
  sessionStorage.removeItem(PENDING);
  if (!pending) throw new Error(t.notStartedHere);
  renews = pending.renews;
  go(pending.address || "#/", { replace: true });
  if (!code) throw new Error(t.providerRefused(error_description ?? error ?? ""));

  await put("/v1/sign-in", { body: { redirectUri, verifier: pending.verifier, code, state } });
  save("prompt", "");
  signIns.postMessage(null);
  if (renews) window.close();
  renews = false;
}
