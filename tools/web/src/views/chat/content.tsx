// What a message says: its quote, attachments and text.

import { Forward } from "lucide-preact";
import { fromBinary, Kind, proto } from "skein-client";
import { t } from "../../i18n/index.ts";
import { readText, type Content } from "../../model/records.ts";
import type { Origin } from "../../model/saved-pictures.ts";
import { RichText } from "../../ui/text.tsx";
import { useAccount } from "../context.ts";
import { describeSender, summarize } from "../describe.ts";
import { Attachments } from "./attachment.tsx";
import type { ChatState } from "./state.ts";
import { useMessage } from "./use-message.ts";

/** A message in the offline queue has no `origin` yet. */
export function MessageContent({ chat, message, origin }: { chat: ChatState; message: Content; origin?: Origin }) {
  const { kind, extras } = message;
  return (
    <>
      {(kind === Kind.Forward || kind === Kind.MergedForward) && (
        <span class="label">
          <Forward size={14} />
          {t().forwarded}
        </span>
      )}
      {extras?.replyTo && <Quote chat={chat} quote={extras.replyTo} />}
      {kind === Kind.MergedForward ? (
        <MergedForward content={message.content} origin={origin} />
      ) : (
        <Body message={message} origin={origin} />
      )}
    </>
  );
}

function Body({ message, origin }: { message: Content; origin?: Origin }) {
  const { people } = useAccount();
  const text = readText(message);
  const media = message.extras?.media ?? [];
  const mentions = (message.extras?.mentions ?? []).flatMap((user) => people.profile(user)?.name ?? []);
  return (
    <>
      {media.length > 0 && <Attachments ids={media} kind={message.kind} origin={origin} />}
      {text && <RichText text={text} mentions={mentions} />}
      {!text && media.length === 0 && <p class="text muted">{t().unsupportedMessage}</p>}
    </>
  );
}

/** Shows the quoted message as it is now if the user can see it, since the reply's own copy may be stale or forged. */
function Quote({ chat, quote }: { chat: ChatState; quote: proto.Quote }) {
  const account = useAccount();
  const original = useMessage(chat, quote.seqId);
  const sender = original?.sender ?? quote.sender;
  return (
    <button class="quote" onClick={() => chat.show(quote.seqId, { highlight: true })}>
      {sender !== 0n && (
        <strong class="truncate" dir="auto">
          {describeSender(account, sender)}
        </strong>
      )}
      <span class="truncate" dir="auto">
        {original ? summarize(account, original) : quote.preview || t().earlierMessage}
      </span>
    </button>
  );
}

/** The server builds this content, so it always decodes. */
function MergedForward({ content, origin }: { content: Uint8Array; origin?: Origin }) {
  const { people } = useAccount();
  return (
    <>
      {fromBinary(proto.ForwardedSchema, content).messages.map(({ sender, kind, content, preview, media }, index) => (
        <blockquote key={index} class="quote">
          <strong class="truncate" dir="auto">
            {people.displayName(sender)}
          </strong>
          <Body message={{ kind, content, extras: { preview, media } }} origin={origin} />
        </blockquote>
      ))}
    </>
  );
}
