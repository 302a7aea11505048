import { SkeinError } from "skein-client";
import { t } from "./i18n/index.ts";

/** An error whose message is already in the user's language. */
export class UserError extends Error {}

/** Explains an error in the user's language. A refusal without a translation shows the server's own message. */
export function describeError(error: unknown): string {
  if (error instanceof UserError) return error.message;
  if (isUnreachable(error)) return t().unreachable;
  // These refusals share their code with many others.
  if (hasCode(error, "not_allowed") && /has not set up encryption/.test(String(error)))
    return t().membersNeedEncryption;
  if (needsConsent(error)) return t().checkSafetyNumberFirst;
  const refusals: Partial<Record<string, string>> = t().refusals;
  const translation = error instanceof SkeinError ? refusals[error.code] : undefined;
  return translation ?? t().failed(error instanceof Error ? error.message : String(error));
}

/** Whether a message was held back because the keys of a verified member have changed. */
export function needsConsent(error: unknown): boolean {
  return hasCode(error, "not_allowed") && /safety number/.test(String(error));
}

export function isUnreachable(error: unknown): boolean {
  return hasCode(error, "disconnected", "timeout", "unavailable", "draining");
}

export function hasCode(error: unknown, ...codes: SkeinError["code"][]): boolean {
  return error instanceof SkeinError && codes.includes(error.code);
}
