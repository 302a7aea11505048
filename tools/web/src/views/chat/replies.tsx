// The line under the root of a thread.

import { MessagesSquare } from "lucide-preact";
import type { proto } from "skein-client";
import { formatRecent } from "../../i18n/format.ts";
import { t } from "../../i18n/index.ts";
import { showThread } from "../../route.ts";
import { useAccount } from "../context.ts";
import { describeSender, summarize } from "../describe.ts";
import type { ChatState } from "./state.ts";
import { useMessage } from "./use-message.ts";

/** Shows the number of replies and the newest one, and opens the thread. */
export function Replies({ chat, root, summary }: { chat: ChatState; root: bigint; summary: proto.ThreadSummary }) {
  const account = useAccount();
  const newest = useMessage(chat, summary.newestSeq);
  const sender = describeSender(account, summary.newestSender, chat.conversation);
  return (
    <button class="replies" onClick={() => showThread(chat.id, root)}>
      <span class="label">
        <MessagesSquare size={14} />
        <strong>{t().replyCount(summary.count)}</strong>
        <time>{formatRecent(Number(summary.newestAtMs))}</time>
      </span>
      <span class="truncate" dir="auto">
        {newest ? t().labelled(sender, summarize(account, newest)) : sender}
      </span>
    </button>
  );
}
