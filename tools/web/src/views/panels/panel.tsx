// The pane beside a conversation. On a narrow screen it covers the conversation.

import type { Signal } from "@preact/signals";
import { X } from "lucide-preact";
import { useLayoutEffect, useRef } from "preact/hooks";
import { toHex, type proto } from "skein-client";
import { t } from "../../i18n/index.ts";
import { navigate, parseThread, type Panel } from "../../route.ts";
import { IconButton } from "../../ui/button.tsx";
import { Thread } from "../chat/chat.tsx";
import { Details } from "./details.tsx";
import { ChatSearch } from "./search.tsx";

export function SidePanel({ row, panel, query }: { row: proto.Conversation; panel: Panel; query: Signal<string> }) {
  const element = useRef<HTMLElement>(null);
  useLayoutEffect(() => {
    const opener = document.activeElement as HTMLElement | null;
    const field = element.current?.querySelector<HTMLInputElement>("[type=search]");
    field?.select();
    (field ?? element.current?.querySelector("button"))?.focus();
    // On a narrow screen, the opener can take the focus only once the panel no longer covers it.
    return () => queueMicrotask(() => document.activeElement === document.body && opener?.focus());
  }, []);
  const root = parseThread(panel);
  const title = root ? t().thread : panel === "details" ? t().details : t().searchInChat;
  return (
    <section ref={element} class="pane side-panel" aria-label={title}>
      <div class="pane-header">
        <h1>{title}</h1>
        <IconButton icon={X} label={t().close} onClick={() => navigate({ conversation: toHex(row.conversation) })} />
      </div>
      {root !== undefined && <Thread row={row} root={root} />}
      {panel === "details" && <Details row={row} />}
      {panel === "search" && <ChatSearch conversation={row.conversation} typed={query} />}
    </section>
  );
}
