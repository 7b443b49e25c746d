// Signing in through the identity provider, which sends the browser back to the console's own address.
import { signal } from "@preact/signals";
import { go, post, put, save, saved } from "../kit";
import { t } from "../texts";

const PENDING = "ferromq.signIn";
const redirectUri = new URL(".", location.href).href;

/** The reason why the last return from the provider gave no sign-in. */
export const singleSignOnError = signal<unknown>(undefined);

/** Without this, the next person at this browser would enter with the session that the provider still has. */
export const promptNextTime = () => save("prompt", "true");

export async function startSingleSignOn() {
  singleSignOnError.value = undefined;
  const body = { redirectUri, prompt: Boolean(saved("prompt")) };
  const { url, verifier } = await post("/v1/sign-in/browser", { body });
  sessionStorage.setItem(PENDING, JSON.stringify({ verifier, address: location.hash }));
  location.assign(url);
}

/** Does nothing unless the address has a response of the provider. */
export async function finishSingleSignOn() {
  const { state, code, error, error_description } = Object.fromEntries(new URLSearchParams(location.search));
  if (!state) return;
  history.replaceState(null, "", location.pathname);
  try {
    const pending: { verifier: string; address: string } | null = JSON.parse(sessionStorage.getItem(PENDING) ?? "null");
    sessionStorage.removeItem(PENDING);
    if (!pending) throw new Error(t.notStartedHere);
    go(pending.address || "#/", { replace: true });
    if (!code) throw new Error(t.providerRefused(error_description ?? error ?? ""));
    await put("/v1/sign-in", { body: { redirectUri, verifier: pending.verifier, code, state } });
    save("prompt", "");
  } catch (failure) {
    promptNextTime();
    singleSignOnError.value = failure;
  }
}
