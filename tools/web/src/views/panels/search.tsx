// The search in one conversation.

import type { Signal } from "@preact/signals";
import { Search } from "lucide-preact";
import { t } from "../../i18n/index.ts";
import { SearchField } from "../../ui/form.tsx";
import { moveFocus } from "../../ui/keyboard.ts";
import { EmptyState } from "../../ui/layout.tsx";
import { FoundMessages } from "../found-messages.tsx";

export function ChatSearch({ conversation, typed }: { conversation: Uint8Array; typed: Signal<string> }) {
  const query = typed.value.trim();
  return (
    <>
      <SearchField label={t().search} text={typed} />
      <div class="pane-body" onKeyDown={(event) => moveFocus(event, ".row")}>
        {query ? (
          <FoundMessages conversation={conversation} query={query} />
        ) : (
          <EmptyState icon={Search} title={t().searchTitle} text={t().searchText} />
        )}
      </div>
    </>
  );
}
