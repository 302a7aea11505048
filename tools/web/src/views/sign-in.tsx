import { useSignal } from "@preact/signals";
import { login, register, type PendingMessage, type proto } from "skein-client";
import { baseUrl } from "../base.ts";
import { hasCode } from "../errors.ts";
import { isolate } from "../i18n/format.ts";
import { t } from "../i18n/index.ts";
import { Field, Form } from "../ui/form.tsx";
import { LanguageChoice } from "./language.tsx";
import { UnsentMessages } from "./unsent.tsx";

/** A session that the server has ended. */
export interface EndedSession {
  name: string;
  unsent: PendingMessage[];
  /** The drafts that were deleted with the account. */
  drafts: string[];
  /** Whether the account is gone, so that the messages can never be sent. */
  isDeleted: boolean;
}

interface SignInProps {
  ended?: EndedSession;
  onTokens: (tokens: proto.Tokens) => Promise<void>;
  onBackToRoom?: () => void;
}

export function SignIn({ ended, onTokens, onBackToRoom }: SignInProps) {
  const registering = useSignal(false);
  // The server does not announce that it needs an invite code, so the field appears after its first refusal.
  const needsInvite = useSignal(false);
  const unsentCount = ended ? ended.unsent.length + ended.drafts.length : 0;

  async function submit(read: (field: string) => string) {
    const credentials = { name: read("name").trim(), password: read("password") };
    if (!registering.value) return onTokens(await login(baseUrl, credentials));
    try {
      await onTokens(await register(baseUrl, { ...credentials, invite: read("invite") }));
    } catch (error) {
      if (hasCode(error, "bad_invite")) needsInvite.value = true;
      throw error;
    }
  }

  const buttons = (busy: boolean) => (
    <>
      <button type="submit" class="button primary" aria-disabled={busy}>
        {registering.value ? t().register : t().signIn}
      </button>
      <p class="muted">
        {registering.value ? t().haveAccount : t().noAccount}{" "}
        <button type="button" class="link" onClick={() => (registering.value = !registering.value)}>
          {registering.value ? t().signIn : t().register}
        </button>
      </p>
    </>
  );

  return (
    <main class="sign-in">
      <Form key={registering.value} onSubmit={submit} buttons={buttons} takesFocus>
        <img src="./icon.svg" alt="" width={56} height={56} />
        <h1>{registering.value ? t().registerTitle : t().signInTitle}</h1>
        {ended && !registering.value && <p class="muted">{t().sessionEnded}</p>}
        {ended && unsentCount > 0 && (
          <UnsentMessages
            heading={
              ended.isDeleted ? t().unsentAreLost(unsentCount) : t().unsentAreKept(unsentCount, isolate(ended.name))
            }
            messages={ended.unsent}
            drafts={ended.drafts}
          />
        )}
        <Field label={t().username} name="name" autocomplete="username" required />
        <Field
          label={t().password}
          name="password"
          autocomplete={registering.value ? "new-password" : "current-password"}
          required
        />
        {registering.value && needsInvite.value && <Field label={t().inviteCode} name="invite" required />}
      </Form>
      {onBackToRoom && (
        <button class="button" onClick={onBackToRoom}>
          {t().backToRoom}
        </button>
      )}
      <LanguageChoice />
    </main>
  );
}
