// Chooses between the sign-in screen, a room for guests and the app, and owns the session's lifetime.

import { signal, useSignal } from "@preact/signals";
import { Session, finishSignOut, storedTokens, storedUnsent, type proto } from "skein-client";
import { baseUrl, storeName } from "../base.ts";
import { hasCode } from "../errors.ts";
import { Account } from "../model/account.ts";
import { listDraftTexts } from "../model/drafts.ts";
import { loadKeys } from "../model/encryption.ts";
import { rewriteUrl } from "../model/media.ts";
import { unsubscribeFromPush } from "../model/push.ts";
import { navigate, route } from "../route.ts";
import { openStore } from "../store.ts";
import { AccountContext } from "./context.ts";
import { GuestRoom } from "./room/page.tsx";
import { Shell } from "./shell.tsx";
import { SignIn, type EndedSession } from "./sign-in.tsx";

type Screen = { name: "starting" } | { name: "signIn"; ended?: EndedSession } | { name: "app"; account: Account };

const screen = signal<Screen>({ name: "starting" });

// A sign-in holds for all tabs, as a sign-out does.
const signIns = new BroadcastChannel(`${storeName}/sign-ins`);
signIns.onmessage = () => screen.value.name === "signIn" && resumeSession();
window.addEventListener("online", tellServerOfSignOut);

export function App() {
  switch (screen.value.name) {
    case "starting":
      return null;
    case "signIn":
      return <SignedOut key={route.value.room} room={route.value.room} ended={screen.value.ended} />;
    case "app":
      return (
        <AccountContext value={screen.value.account}>
          <Shell />
        </AccountContext>
      );
  }
}

/** Signing in leaves the route as it is, and so leads back to the room. */
function SignedOut({ room, ended }: { room?: string; ended?: EndedSession }) {
  const signingIn = useSignal(false);
  if (room && !signingIn.value) return <GuestRoom id={room} onSignIn={() => (signingIn.value = true)} />;
  const back = room === undefined ? undefined : () => (signingIn.value = false);
  return <SignIn ended={ended} onTokens={openSession} onBackToRoom={back} />;
}

/** Opens the stored session, which needs no connection, or else asks the user to sign in. */
export async function resumeSession(): Promise<void> {
  let ended: EndedSession | undefined;
  try {
    const store = await openStore();
    if (await storedTokens(store)) return await openSession();
    const left = await storedUnsent(store);
    ended = left && { name: left.user.name, unsent: left.pending, drafts: [], isDeleted: false };
  } catch (error) {
    console.error("cannot open the stored session", error);
  }
  unsubscribeFromPush();
  tellServerOfSignOut();
  screen.value = { name: "signIn", ended };
}

/** Finishes a sign-out that happened while the server could not be reached. */
function tellServerOfSignOut(): void {
  openStore().then(finishSignOut).catch(console.debug);
}

async function openSession(tokens?: proto.Tokens): Promise<void> {
  const store = await openStore();
  const session = await Session.open({ url: baseUrl, store, tokens, rewriteUrl, encryption: loadKeys });
  if (tokens) signIns.postMessage(undefined);
  const account = new Account(session, store);
  session.on("status", (status) => {
    if (status.state !== "closed" || hasCode(status.error, "limit_reached", "store_failed")) return;
    navigate({});
    unsubscribeFromPush();
    const ended = {
      name: session.user.name,
      unsent: session.pending(),
      drafts: listDraftTexts(session.deletedDrafts()),
      isDeleted: hasCode(status.error, "no_such_user") || status.error?.accountDeleted === true,
    };
    screen.value = { name: "signIn", ended: status.error && ended };
  });
  await account.load();
  if (session.status.state !== "closed") screen.value = { name: "app", account };
}
