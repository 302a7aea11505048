// The incoming calls. They do not take the focus, so that a key meant for a message cannot answer one.

import { Phone, PhoneOff, Video } from "lucide-preact";
import { toHex, type Call } from "skein-client";
import { isolate } from "../../i18n/format.ts";
import { t } from "../../i18n/index.ts";
import { IconButton } from "../../ui/button.tsx";
import { reportFailure } from "../../ui/toast.tsx";
import { UserAvatar } from "../avatar.tsx";
import { useAccount } from "../context.ts";

export function Rings() {
  return (
    <>
      {useAccount().calls.ringing.value.map((call) => (
        <Ring key={`${toHex(call.conversation)}/${call.seqId}`} call={call} />
      ))}
    </>
  );
}

function Ring({ call }: { call: Call }) {
  const { calls, people } = useAccount();
  const name = people.displayName(call.caller);
  const answer = (video: boolean) => ({
    class: "accept",
    disabled: calls.isJoining.value,
    onClick: () => reportFailure(calls.answer(call, video)),
  });
  return (
    <section class="ring" aria-label={t().callFrom(isolate(name))}>
      <UserAvatar user={call.caller} />
      <div class="call-title" role="alert">
        <strong class="truncate" dir="auto">
          {name}
        </strong>
        <p>{t().incomingCall(call.video)}</p>
        {calls.active.value && <p>{t().answeringEndsCall}</p>}
      </div>
      <IconButton icon={PhoneOff} label={t().declineCall} class="hang-up" onClick={() => reportFailure(call.end())} />
      <IconButton icon={Phone} label={call.video ? t().answerWithoutVideo : t().answerCall} {...answer(false)} />
      {call.video && <IconButton icon={Video} label={t().answerCall} {...answer(true)} />}
    </section>
  );
}
