// Who is online and who is typing. Both are best effort, and neither is stored.

import { signal } from "@preact/signals-core";
import type * as proto from "../generated/client_pb.js";
import { toHex } from "../ids.js";
import type { Session } from "../session/session.js";
import { ignore } from "./ignore.js";
import { isGroup } from "./records.js";

export const Standing = { OFFLINE: 0, AWAY: 1, ONLINE: 2 } as const;

const TYPING_REPEAT_MS = 3_000;
/** Longer than the repeat interval, so that the indicator does not flicker. */
const TYPING_SHOWN_MS = 5_000;

interface Typist {
  conversation: string;
  user: bigint;
}

export class Activity {
  private readonly presences = signal(new Map<bigint, proto.Presence>());
  private readonly typists = signal<Typist[]>([]);
  /** The senders whose presence has been asked for again, because a first message reveals it. */
  private readonly askedAgain = new Set<bigint>();
  private lastTyping = { conversation: "", atMs: 0 };

  constructor(private readonly session: Session) {
    session.on("presence", (presence) => this.putPresences([presence]));
    session.on("typing", ({ conversation, user }) => {
      if (user !== session.user.id) this.addTypist({ conversation: toHex(conversation), user });
    });
    session.on("message", ({ conversation, sender }) => {
      this.removeTypist({ conversation: toHex(conversation), user: sender });
      if (sender === session.user.id) this.lastTyping.atMs = 0;
      else if (!isGroup(conversation)) this.askAgainIfHidden(sender);
    });
    session.on("status", ({ state }) => {
      if (state === "offline") this.presences.value = new Map();
    });
  }

  presence(user: bigint): proto.Presence | undefined {
    return this.presences.value.get(user);
  }

  listTypists(conversation: string): bigint[] {
    return this.typists.value.filter((typist) => typist.conversation === conversation).map((typist) => typist.user);
  }

  /** The server ends a watch after five minutes, so repeat this call before then. */
  watchUsers(users: bigint[]): void {
    this.session.call("presence.watch", { users }).then(({ presences }) => this.putPresences(presences), ignore);
  }

  reportBackground(background: boolean): void {
    this.session.call("presence.set", { background }).catch(ignore);
  }

  /** Call this on every keystroke. It limits its own rate. */
  reportTyping(conversation: Uint8Array): void {
    const typing = { conversation: toHex(conversation), atMs: Date.now() };
    const repeated =
      typing.conversation === this.lastTyping.conversation && typing.atMs - this.lastTyping.atMs < TYPING_REPEAT_MS;
    if (repeated || this.session.status.state !== "online") return;
    this.lastTyping = typing;
    this.session.call("conversation.typing", { conversation }).catch(ignore);
  }

  private askAgainIfHidden(user: bigint): void {
    const known = this.presences.peek().get(user);
    if (known?.standing !== Standing.OFFLINE || known.lastSeenMs > 0n || this.askedAgain.has(user)) return;
    this.askedAgain.add(user);
    this.watchUsers([user]);
  }

  private putPresences(presences: proto.Presence[]): void {
    this.presences.value = new Map([...this.presences.value, ...presences.map((p) => [p.user, p] as const)]);
  }

  private addTypist(typist: Typist): void {
    this.removeTypist(typist);
    this.typists.value = [...this.typists.value, typist];
    setTimeout(() => {
      if (this.typists.value.includes(typist)) this.removeTypist(typist);
    }, TYPING_SHOWN_MS);
  }

  private removeTypist({ conversation, user }: Typist): void {
    const others = this.typists.value.filter((typist) => typist.conversation !== conversation || typist.user !== user);
    if (others.length < this.typists.value.length) this.typists.value = others;
  }
}
