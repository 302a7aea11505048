// Tells the user of a ring: with a tone, and with a system notification while they are elsewhere.
//
// Invariant: a ring in a muted conversation does neither.

import { computed, effect } from "@preact/signals";
import { toHex, type Call } from "skein-client";
import { isMuted } from "skein-client/view";
import { t } from "../../i18n/index.ts";
import type { Account } from "../../model/account.ts";
import { notificationsOn } from "../../model/permission.ts";
import { playTone, type Tone } from "../../model/tones.ts";
import { closeRing, showRing } from "../../ring-notifications.ts";
import { withWorker } from "../alerts.ts";
import { pageInUse } from "../attention.ts";

/** Returns a function that stops the alerts. */
export function startCallAlerts(account: Account): () => void {
  const tone = computed(() => chooseTone(account));
  const stopTones = effect(() => tone.value && playTone(tone.value));
  const stopNotifications = effect(() => {
    if (pageInUse.value || !notificationsOn()) return;
    for (const call of listAudible(account)) if (account.people.knowsName(call.caller)) notify(account, call);
  });
  // This also closes the notification of a push.
  const stopClosing = account.session.on("call", (call) => {
    if (call.isIncoming && !call.state.isRinging) withWorker((worker) => closeRing(worker, identify(call)));
  });
  return () => [stopTones, stopNotifications, stopClosing].forEach((stop) => stop());
}

function chooseTone(account: Account): Tone | undefined {
  const active = account.calls.active.value;
  if (listAudible(account).length > 0) return active ? "waiting" : "ring";
  return active?.state.value.status === "waiting" ? "ringback" : undefined;
}

function listAudible({ calls, conversations }: Account): Call[] {
  return calls.ringing.value.filter((call) => {
    const row = conversations.row(toHex(call.conversation));
    return !row || !isMuted(row);
  });
}

function notify({ people }: Account, call: Call): void {
  const ring = { ...identify(call), title: people.displayName(call.caller), body: t().incomingCall(call.video) };
  withWorker(async (worker) => (call.state.isRinging ? showRing(worker, ring) : undefined));
}

function identify({ conversation, seqId }: Call) {
  return { conversation: toHex(conversation), seq: seqId };
}
