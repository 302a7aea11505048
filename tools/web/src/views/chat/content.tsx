// What a message says: its quote, attachments and text.

import { AtSign, Forward, MapPin, MessagesSquare } from "lucide-preact";
import { fromBinary, Kind, proto, threadOf } from "skein-client";
import { readText, type Content } from "skein-client/view";
import { t } from "../../i18n/index.ts";
import { parseObject } from "../../model/json.ts";
import type { Attached } from "../../model/media.ts";
import type { Origin } from "../../model/saved-pictures.ts";
import { showMessage, showThread } from "../../route.ts";
import { openDialog } from "../../ui/dialog.tsx";
import { RichText } from "../../ui/text.tsx";
import { useAccount } from "../context.ts";
import { describeSender, summarize } from "../describe.ts";
import { Attachments } from "./attachment.tsx";
import type { ChatState } from "./state.ts";
import { useMessage } from "./use-message.ts";
import { ChatPictures } from "./viewer.tsx";

interface Props {
  chat: ChatState;
  message: Content;
  sender: bigint;
  /** A message in the offline queue has none yet. */
  origin?: Origin;
}

export function MessageContent({ chat, message, sender, origin }: Props) {
  const { kind, extras } = message;
  const root = threadOf(message);
  // For older apps, the server makes a reply quote its root.
  const quote = extras?.replyTo?.seqId === root ? undefined : extras?.replyTo;
  return (
    <>
      {(kind === Kind.Forward || kind === Kind.MergedForward) && (
        <span class="label">
          <Forward size={14} />
          {t().forwarded}
        </span>
      )}
      {extras?.mentionsAll && (
        <span class="label mention">
          <AtSign size={14} />
          {t().everyone}
        </span>
      )}
      {root !== undefined && !chat.thread && <RootQuote chat={chat} root={root} />}
      {quote && <Quote chat={chat} quote={quote} />}
      {kind === Kind.MergedForward ? (
        <MergedForward chat={chat} content={message.content} origin={origin} />
      ) : (
        <Body {...{ chat, message, sender, origin }} />
      )}
    </>
  );
}

function Body({ chat, message, sender, origin }: Props) {
  const { people } = useAccount();
  const text = readText(message);
  const media = message.extras?.media ?? [];
  const mentions = (message.extras?.mentions ?? []).flatMap((user) => people.profile(user)?.name ?? []);
  const isLocation = message.kind === Kind.Location;
  const open = (file: Attached) => openDialog(<ChatPictures chat={chat} first={{ ...file, origin }} />);
  return (
    <>
      {media.length > 0 && <Attachments message={message} origin={origin} onOpen={open} />}
      {isLocation && <Location content={message.content} />}
      {text && <RichText text={text} mentions={mentions} isMarkdown={people.isBot(sender)} />}
      {!text && media.length === 0 && !isLocation && <p class="text muted">{t().unsupportedMessage}</p>}
    </>
  );
}

/** The protocol leaves a location's content to the app. JSON with `latitude` and `longitude` gets a link to a map. */
function Location({ content }: { content: Uint8Array }) {
  const { latitude, longitude } = parseObject(new TextDecoder().decode(content));
  const isWithin = (degrees: unknown, most: number): degrees is number =>
    typeof degrees === "number" && Math.abs(degrees) <= most;
  const isKnown = isWithin(latitude, 90) && isWithin(longitude, 180);
  return (
    <div class="file location">
      <MapPin size={20} />
      <span class="row-text">
        <span class="row-title">{t().location}</span>
        {isKnown && (
          <a
            class="link row-note"
            href={`https://www.openstreetmap.org/?mlat=${latitude}&mlon=${longitude}`}
            target="_blank"
            rel="noopener noreferrer"
          >
            {latitude.toFixed(3)}, {longitude.toFixed(3)} (openstreetmap.org)
          </a>
        )}
      </span>
    </div>
  );
}

/** Shows the quoted message itself if the user can see it, since a quote has no text for a file or in an encrypted chat. */
function Quote({ chat, quote }: { chat: ChatState; quote: proto.Quote }) {
  const account = useAccount();
  const original = useMessage(chat, quote.seqId);
  const sender = original?.sender ?? quote.sender;
  const isHere = !chat.thread || (original && threadOf(original) === chat.thread);
  const show = () => (isHere ? chat.show(quote.seqId, { highlight: true }) : showMessage(chat.id, quote.seqId));
  return (
    <button class="quote" onClick={show}>
      {sender !== 0n && (
        <strong class="truncate" dir="auto">
          {describeSender(account, sender, chat.conversation)}
        </strong>
      )}
      <span class="truncate" dir="auto">
        {original ? summarize(account, original) : quote.preview || t().earlierMessage}
      </span>
    </button>
  );
}

/** A reply stays in its conversation's timeline, where it is read like any message. This leads to its thread. */
function RootQuote({ chat, root }: { chat: ChatState; root: bigint }) {
  const account = useAccount();
  const original = useMessage(chat, root);
  return (
    <button class="label root" onClick={() => showThread(chat.id, root)}>
      <MessagesSquare size={14} />
      <span class="truncate" dir="auto">
        {t().labelled(t().thread, original ? summarize(account, original) : t().earlierMessage)}
      </span>
    </button>
  );
}

/** The server builds this content, so it always decodes. */
function MergedForward({ chat, content, origin }: { chat: ChatState; content: Uint8Array; origin?: Origin }) {
  const { people } = useAccount();
  return (
    <>
      {fromBinary(proto.ForwardedSchema, content).messages.map(({ sender, kind, content, preview, media }, index) => (
        <blockquote key={index} class="quote">
          <strong class="truncate" dir="auto">
            {people.displayName(sender)}
          </strong>
          <Body chat={chat} sender={sender} message={{ kind, content, extras: { preview, media } }} origin={origin} />
        </blockquote>
      ))}
    </>
  );
}
