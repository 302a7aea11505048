// The reactions under a message, and who gave them. The server is asked for the names only when the user wants them.

import { useSignal } from "@preact/signals";
import { X } from "lucide-preact";
import { useEffect } from "preact/hooks";
import type { proto } from "skein-client";
import { t } from "../../i18n/index.ts";
import type { Account } from "../../model/account.ts";
import { closeDialog, Dialog } from "../../ui/dialog.tsx";
import { FormError } from "../../ui/form.tsx";
import { Spinner } from "../../ui/layout.tsx";
import { reportFailure } from "../../ui/toast.tsx";
import { useAccount } from "../context.ts";
import { listNames, NAMES_MAX } from "../describe.ts";
import { Person } from "../person.tsx";

const PAGE_REACTORS = 100;

export function Reactions({ message }: { message: proto.Record }) {
  const reactions = message.changes?.reactions ?? [];
  if (reactions.length === 0) return null;
  return (
    <div class="reactions">
      {reactions.map((count) => (
        <Reaction key={count.reaction} message={message} count={count} />
      ))}
    </div>
  );
}

export function toggleReaction({ session }: Account, message: proto.Record, reaction: string): void {
  const remove = message.changes?.reactions.some((count) => count.reaction === reaction && count.mine) ?? false;
  const { conversation, seqId } = message;
  reportFailure(session.call("message.react", { conversation, seqId, reaction, remove }));
}

/** A user who `moderates` the group can remove each reaction. */
export function ReactorsDialog({ message, moderates }: { message: proto.Record; moderates: boolean }) {
  const { conversation, seqId } = message;
  const { session, people } = useAccount();
  const pages = useSignal<proto.ReactorList[]>([]);
  const error = useSignal<unknown>();
  const after = pages.value.at(-1)?.nextAfter;

  function loadPage() {
    const earlier = pages.value;
    error.value = undefined;
    session.call("message.reactors", { conversation, seqId, after, limit: PAGE_REACTORS }).then(
      (page) => (pages.value = [...earlier, page]),
      (cause: unknown) => (error.value = cause),
    );
  }

  async function remove(user: bigint, reaction: string) {
    await session.call("group.remove_content", { field: "message.reaction", conversation, seqId, user, reaction });
    closeDialog();
  }

  useEffect(loadPage, []);
  return (
    <Dialog title={t().whoReacted}>
      <ul class="dialog-list whole" aria-label={t().whoReacted}>
        {pages.value
          .flatMap((page) => page.reactors)
          .map(({ user, reactions }) => (
            <li key={user} class="row">
              <Person user={user} conversation={conversation} />
              {moderates ? (
                <span class="reactions">
                  {reactions.map((reaction) => (
                    <button
                      key={reaction}
                      aria-label={t().removeReaction(reaction, people.displayName(user, conversation))}
                      onClick={() => void remove(user, reaction).catch((cause: unknown) => (error.value = cause))}
                    >
                      <bdi>{reaction}</bdi> <X size={12} />
                    </button>
                  ))}
                </span>
              ) : (
                <bdi>{reactions.join(" ")}</bdi>
              )}
            </li>
          ))}
      </ul>
      {error.value !== undefined ? <FormError error={error.value} /> : after === undefined && <Spinner />}
      {Boolean(after) && (
        <button class="button small" onClick={loadPage}>
          {t().showMore}
        </button>
      )}
    </Dialog>
  );
}

function Reaction({
  message,
  count: { reaction, count, mine },
}: {
  message: proto.Record;
  count: proto.ReactionCount;
}) {
  const account = useAccount();
  const { conversation, seqId } = message;
  const pointedAt = useSignal(false);
  const users = useSignal<bigint[]>([]);
  useEffect(() => {
    if (!pointedAt.value) return;
    account.session
      .call("message.reactors", { conversation, seqId, reaction, limit: NAMES_MAX })
      .then(({ reactors }) => (users.value = reactors.map(({ user }) => user)), console.debug);
  }, [pointedAt.value, count]);
  return (
    <button
      aria-pressed={mine}
      title={users.value.length > 0 ? listNames(account, users.value, conversation, count) : undefined}
      onPointerEnter={() => (pointedAt.value = true)}
      onPointerLeave={() => (pointedAt.value = false)}
      onClick={() => toggleReaction(account, message, reaction)}
    >
      <bdi>{reaction}</bdi> {count}
    </button>
  );
}
