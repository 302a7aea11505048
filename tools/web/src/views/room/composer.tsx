// The field in which a watcher writes. A room has no offline queue, so the text stays here until the server has it.

import { useSignal } from "@preact/signals";
import { SendHorizontal } from "lucide-preact";
import { useLayoutEffect, useRef } from "preact/hooks";
import type { Room } from "skein-client";
import { t } from "../../i18n/index.ts";
import { IconButton } from "../../ui/button.tsx";
import { FormError } from "../../ui/form.tsx";
import { isComposing, usesTouch } from "../../ui/keyboard.ts";
import { fitHeight } from "../chat/composer.tsx";

export function RoomComposer({ room }: { room: Room }) {
  const field = useRef<HTMLTextAreaElement>(null);
  const text = useSignal("");
  const sending = useSignal(false);
  const error = useSignal<unknown>();
  useLayoutEffect(() => fitHeight(field.current!), [text.value]);

  async function submit() {
    const typed = text.value;
    if (sending.value || typed.trim() === "") return;
    field.current?.focus();
    sending.value = true;
    error.value = undefined;
    try {
      await room.post(typed.trim());
      // The user may have gone on typing.
      if (text.value.startsWith(typed)) text.value = text.value.slice(typed.length);
    } catch (cause) {
      error.value = cause;
    } finally {
      sending.value = false;
    }
  }

  function onKeyDown(event: KeyboardEvent) {
    if (event.key !== "Enter" || event.shiftKey || usesTouch() || isComposing(event)) return;
    event.preventDefault();
    void submit();
  }

  return (
    <div class="composer">
      {error.value !== undefined && <FormError error={error.value} />}
      <div class="composer-box">
        <div class="composer-input">
          <textarea
            ref={field}
            rows={1}
            dir="auto"
            aria-label={t().message}
            placeholder={t().message}
            value={text.value}
            onInput={(event) => (text.value = event.currentTarget.value)}
            onKeyDown={onKeyDown}
          />
          <IconButton
            icon={SendHorizontal}
            label={sending.value ? t().sending : t().send}
            class="primary"
            disabled={sending.value || text.value.trim() === ""}
            onClick={() => void submit()}
          />
        </div>
      </div>
    </div>
  );
}
