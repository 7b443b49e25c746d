// Signing in and out with the cluster's users, or through the identity provider.
import { signal } from "@preact/signals";
import { useEffect, useRef, useState } from "preact/hooks";
import {
  Button,
  Dialog,
  del,
  ErrorNote,
  errorText,
  Field,
  get,
  post,
  refreshAll,
  TextInput,
  toast,
  useAction,
} from "../kit";
import { t } from "../texts";
import { Switches } from "./Switches";
import { session } from "./session";
import { promptNextTime, renewSingleSignOn, singleSignOnError, startSingleSignOn } from "./singleSignOn";

/** The reason why the sign-in dialog is open. A user can choose to sign in when the cluster does not require it. */
export const signInPrompt = signal<"expired" | "chosen" | undefined>(undefined);

export async function signOut() {
  try {
    await del("/v1/sign-in");
    promptNextTime();
    session.value = await get("/v1/sign-in");
    signInPrompt.value = undefined;
    refreshAll();
  } catch (error) {
    toast(errorText(error), { tone: "bad" });
  }
}

function useSignIn() {
  const known = session.value?.user?.replace(/^sso:.*/, "") ?? "";
  const [user, setUser] = useState(known);
  const [byProvider, setByProvider] = useState(Boolean(session.value?.singleSignOn) && !known);
  const redirect = useAction(signInPrompt.value === "expired" ? renewSingleSignOn : startSingleSignOn);
  const [password, setPassword] = useState("");
  const action = useAction(async () => {
    await post("/v1/sign-in", { body: { user: user.trim(), password } });
    const current = await get("/v1/sign-in");
    if (!current.signedIn) throw new Error(t.cookieRefused);
    session.value = current;
    singleSignOnError.value = undefined;
    signInPrompt.value = undefined;
  });
  const switcher = session.value?.singleSignOn && (
    <Button kind="quiet" onClick={() => setByProvider(!byProvider)}>
      {byProvider ? t.withPassword : t.useSingleSignOn}
    </Button>
  );
  const fields = byProvider ? (
    <ErrorNote error={redirect.error ?? singleSignOnError.value} />
  ) : (
    <>
      <Field label={t.user}>
        <TextInput required autoComplete="username" value={user} onChange={setUser} />
      </Field>
      <Field label={t.password}>
        <TextInput required type="password" autoComplete="current-password" value={password} onChange={setPassword} />
      </Field>
      <ErrorNote error={action.error} />
    </>
  );
  const button = (
    <Button submit kind="primary" busy={action.busy || redirect.busy}>
      {byProvider ? t.withSingleSignOn : t.signIn}
    </Button>
  );
  const text = byProvider ? t.singleSignOnText : t.signInText;
  return { fields, button, switcher, text, byProvider, run: byProvider ? redirect.run : action.run };
}

export function SignInPage() {
  const { fields, button, switcher, text, byProvider, run } = useSignIn();
  const form = useRef<HTMLFormElement>(null);
  useEffect(() => {
    document.title = `${t.signIn} · FerroMQ`;
  }, [t.signIn]);
  useEffect(() => form.current?.querySelector<HTMLElement>("input, button")?.focus(), [byProvider]);
  const submit = (event: Event) => {
    event.preventDefault();
    run();
  };
  return (
    <main class="sign-in">
      <form ref={form} class="card stack" onSubmit={submit}>
        <span class="logo" translate={false}>
          Fe
        </span>
        <div>
          <h1>{t.signInTitle}</h1>
          <p class="muted">{text}</p>
        </div>
        {fields}
        {button}
        {switcher}
      </form>
      {!byProvider && <p class="muted small">{t.firstUser}</p>}
      <div class="row">
        <Switches />
      </div>
    </main>
  );
}

export function SignInDialog() {
  const { fields, button, switcher, text, run } = useSignIn();
  const expired = signInPrompt.value === "expired";
  const close = () => {
    signInPrompt.value = undefined;
  };
  return (
    <Dialog
      title={t.signInTitle}
      // The user may be typing when this dialog opens, so no key may close it or the page behind it.
      onClose={expired ? undefined : close}
      onSubmit={run}
      footer={
        <>
          {expired && (
            <Button kind="quiet" onClick={signOut}>
              {t.signOut}
            </Button>
          )}
          {switcher}
          {button}
        </>
      }
    >
      <p class="muted">{expired ? t.signInEnded : text}</p>
      {fields}
    </Dialog>
  );
}
