// What happened to one message.

import { UserError } from "../../errors.ts";
import { call } from "../api.ts";
import { formatTimestamp } from "../format.ts";
import { Facts, ParameterForm, Status, Table, UserLink, Warning } from "../parts.tsx";
import { usePages } from "../query.tsx";
import type { Explanation, Recipient } from "../replies.ts";
import { readParameter } from "../route.ts";

const FIELDS = {
  conversation: "Conversation id",
  first: "Or the 1:1 of this user",
  second: "and this user",
  seq: "Message seq_id (default: newest)",
  user: "Only this user (optional)",
};

export function ExplainScreen() {
  const hasConversation = ["conversation", "first", "second"].some(readParameter);
  return (
    <>
      <ParameterForm fields={FIELDS} action="Explain" />
      {hasConversation && <Result />}
    </>
  );
}

function Result() {
  const { pages, status } = usePages(loadExplanation, (page) => page.next_after !== "0");
  const mark = (flag: keyof Recipient) => (recipient: Recipient) =>
    recipient[flag] ? <Status tone="good">yes</Status> : <span class="muted">no</span>;
  return (
    <>
      {pages?.[0] && <Summary message={pages[0]} />}
      <Table
        title="Recipients"
        rows={pages?.flatMap((page) => page.recipients)}
        columns={{
          User: ({ user, name }) => <UserLink user={user} name={name} />,
          "May see": mark("may_see"),
          Delivered: mark("delivered"),
          Read: mark("read"),
          Pushed: mark("pushed"),
          Why: ({ findings }) => findings.map(({ text }) => <p class="prose">{text}</p>),
        }}
      />
      {status}
    </>
  );
}

function Summary({ message }: { message: Explanation }) {
  const exists = message.state !== "trimmed";
  const sender = message.sender === "0" ? "the system" : <UserLink user={message.sender} name={message.sender_name} />;
  return (
    <>
      {message.stale && <Warning>This node cannot reach the shard's leader, so recent changes may be missing.</Warning>}
      <Facts
        facts={{
          Message: [`${message.seq_id} of ${message.head_seq} in `, <code>{message.conversation}</code>],
          State: <Status tone={message.state === "stored" ? "good" : "warning"}>{message.state}</Status>,
          Sent: exists && [`${formatTimestamp(message.time_ms)} by `, sender],
          Expires: message.expires_ms !== 0 && formatTimestamp(message.expires_ms),
          Stored:
            exists && `shard ${message.shard}, log entry ${message.log_index}, in ${message.segment || "the journal"}`,
          Replicas: exists && message.replicas.map((replica) => <p>{describeReplica(replica)}</p>),
        }}
      />
    </>
  );
}

function describeReplica({ node, leading, has_message, unreachable }: Explanation["replicas"][number]): string {
  const state = has_message ? "has the message" : "has not applied the message yet";
  return `node ${node}${leading ? " (leader)" : ""}: ${unreachable ? `unknown: ${unreachable}` : state}`;
}

async function loadExplanation(previous?: Explanation): Promise<Explanation> {
  if (previous) {
    const { conversation, seq_id, next_after: after } = previous;
    return call("admin.explain_message", { conversation, seq_id, after });
  }
  const [seq, name] = [readParameter("seq"), readParameter("user")];
  if (!/^\d*$/.test(seq)) throw new UserError("The seq_id must be a number.");
  const conversation = readParameter("conversation") || (await findDirectConversation());
  const user = name ? `${await findUser(name)}` : undefined;
  return call("admin.explain_message", { conversation, seq_id: Number(seq), user });
}

/** Computes the id of a 1:1 conversation: 1 in the top two bits, then the lower and the higher user id. */
async function findDirectConversation(): Promise<string> {
  const [first, second] = [readParameter("first"), readParameter("second")];
  if (!first || !second) throw new UserError("A 1:1 conversation needs the names of both users.");
  const [one, other] = await Promise.all([findUser(first), findUser(second)]);
  const [low, high] = one < other ? [one, other] : [other, one];
  return ((1n << 126n) | (low << 64n) | high).toString(16);
}

async function findUser(name: string): Promise<bigint> {
  return BigInt((await call("admin.inspect_user", { name })).account.user);
}
