// A signed-in device. This file connects the parts of a session, and is their interface to the app.
//
//     Link ──▶ Receiver ──▶ Inbox ──▶ Replica ──▶ events
//       ▲         ▲                      │
//       │         └─ acks ─ Sender ◀─────┤ the offline queue, and its Uploader
//       └────────────────── Housekeeper ◀┘ receipts, missing rows and profiles
//
// In the background, the Auditor looks for removed text, and two Chores verify records and find lost own messages.
//
// Invariants: an event is emitted only after the store has committed what it reports. No event follows the status
// `closed`.

import { clone } from "@bufbuild/protobuf";
import { checkBytes, checkConversation, checkType, isSet, toUint64, wrongArgument } from "../arguments.js";
import type { Calls } from "../call/call.js";
import { SessionCalls, chooseEndpoint, findCallRefusal } from "../call/calls.js";
import { DEFAULT_TIMEOUT_MS } from "../connection.js";
import type { Encryption } from "../encryption/encryption.js";
import { type SavedEncryption, SessionEncryption, readSavedEncryption } from "../encryption/session-encryption.js";
import { SkeinError } from "../error.js";
import * as proto from "../generated/client_pb.js";
import { toHex, uuid7 } from "../ids.js";
import { type Operation, type Push, type Reply, type Request, toRequest } from "../operations.js";
import { Canceller } from "../platform/cancel.js";
import { describeRuntime } from "../platform/describe.js";
import { openChannel, watchNetwork } from "../platform/page.js";
import { type Platform, resolvePlatform } from "../platform/platform.js";
import type { Change } from "../replica/batch.js";
import type { RecordRange } from "../replica/conversation.js";
import type { PendingMessage } from "../replica/pending.js";
import { type HistoryPage, type HistoryQuery, type SearchQuery, listRows, search } from "../replica/queries.js";
import { type Commit, Replica } from "../replica/replica.js";
import { type Owner, type Span, cursors, profiles, receipts, rows, spans } from "../replica/tables.js";
import { transactOrRebuild } from "../replica/wipe.js";
import { Poster } from "../room/poster.js";
import type { Room } from "../room/room.js";
import { Rooms } from "../room/rooms.js";
import { findRoomRefusal } from "../room/watch.js";
import { type SearchPage, type ServerSearchOptions, toSearchPage, toSearchRequest } from "../search.js";
import type { Transaction } from "../store/store.js";
import type { StreamSnapshot } from "../stream/state.js";
import { type StreamOptions, type StreamWriter, Writer } from "../stream/writer.js";
import { Alarm, ServerClock } from "../timing.js";
import { type DownloadOptions, Transfers, type UploadOptions, isBlob } from "../transfer.js";
import { socketUrls } from "../url.js";
import { Auditor } from "./auditor.js";
import { Chore } from "./chore.js";
import { Credentials, type SignIn, claimStore, findSignIn } from "./credentials.js";
import { Ending } from "./ending.js";
import { type SessionEvents, type Status, createSessionEmitter } from "./events.js";
import { GatewayChooser } from "./gateways.js";
import { readHistory } from "./history.js";
import { Housekeeper } from "./housekeeper.js";
import { Inbox } from "./inbox.js";
import { Link } from "./link.js";
import { type SessionOptions, checkOptions } from "./options.js";
import type { NewMessage } from "./outgoing.js";
import { Profiles, findUnknownPeers } from "./profiles.js";
import { Receiver } from "./receiver.js";
import { lostMessageSearch } from "./restore.js";
import { type PendingOutcome, Sender } from "./sender.js";
import { isSessionOver } from "./sign-out.js";
import { WatchedStreams } from "./streams.js";
import { type ThreadPage, type ThreadQuery, findThreadRefusal, readThread } from "./thread.js";
import { type TokenProvider, withTimeLimit } from "./tokens.js";
import { verification } from "./verify.js";

const DEFAULT_PENDING_MAX = 4096;
const DEFAULT_PENDING_BYTES_MAX = 256 << 20;

/** What a session reads from its store when it opens. */
interface SavedState {
  owner: Owner;
  isNewOwner: boolean;
  cursor: proto.Cursor | undefined;
  spans: Span[];
  /** The conversations that have records but no row. */
  staleRows: Set<string>;
  unknownPeers: bigint[];
  encryption: SavedEncryption;
}

/** What a tab tells the others that share its store. They hear everything else from the server. */
type Notice =
  | { type: "queue"; discardedId: number | undefined }
  | { type: "expired"; ranges: RecordRange[] }
  | { type: "opened"; messages: proto.Record[] }
  | { type: "owner" | "keys" };

/** A device that is signed in. It stays connected, keeps its store in sync, and sends the offline queue. */
export class Session {
  readonly #events = createSessionEmitter();
  readonly #clock: ServerClock;
  readonly #expiry = new Alarm(() => void this.#replica.submit([{ type: "expire" }]));
  /** Removes the listeners for the browser's network events, and stops the stream writers. */
  readonly #closed = new Canceller();
  readonly #replica: Replica;
  readonly #credentials: Credentials;
  readonly #link: Link;
  readonly #receiver: Receiver;
  readonly #transfers: Transfers;
  readonly #sender: Sender;
  readonly #rooms: Rooms;
  readonly #calls: SessionCalls;
  readonly #encryption: SessionEncryption;
  readonly #housekeeper: Housekeeper;
  readonly #auditor: Auditor;
  readonly #verifier: Chore;
  readonly #lostMessages: Chore;
  readonly #ending: Ending;
  readonly #streams = new WatchedStreams(() => this.#link.connection);
  readonly #tabs: BroadcastChannel | undefined;
  /** The records of the messages whose removal from the offline queue is being committed, by pending id. */
  readonly #acked = new Map<number, proto.Record>();
  #status: Status = { state: "connecting" };
  #hello: proto.HelloReply | undefined;
  #closing: Promise<void> | undefined;
  /** Whether the server has confirmed a sign-out. */
  #isSignedOut = false;

  /** Opens a session. It waits for no server and at most for `fetchTokens`, so it also works offline. */
  static async open(options: SessionOptions): Promise<Session> {
    checkOptions(options);
    const platform = resolvePlatform(options);
    const urls = socketUrls(options.url);
    const { store, fetchTokens } = options;
    const timeoutMs = isSet(options.fetchTokensTimeoutMs) ? options.fetchTokensTimeoutMs : undefined;
    const provider = fetchTokens ? withTimeLimit(fetchTokens, timeoutMs) : undefined;
    const signIn = await findSignIn(options, provider);
    const deviceId = uuid7(Date.now(), platform.randomBytes);
    const saved = await transactOrRebuild(store, "readwrite", (writer) => readSavedState(writer, signIn, deviceId));
    if (saved.isNewOwner) await store.deleteSetAside?.();
    const user = { id: signIn.tokens.user, name: signIn.tokens.name };
    const session = new Session(user, options, platform, urls, saved, signIn, provider);
    await session.#replica.submit([{ type: "expire" }]);
    await session.#sender.reload();
    session.#start();
    return session;
  }

  private constructor(
    /** The signed-in user. */
    readonly user: { readonly id: bigint; readonly name: string },
    options: SessionOptions,
    platform: Platform,
    urls: string[],
    saved: SavedState,
    signIn: SignIn,
    provider: TokenProvider | undefined,
  ) {
    this.#clock = new ServerClock(platform.randomBytes);
    const history = toHex(saved.cursor?.history ?? new Uint8Array());
    this.#replica = new Replica(options.store, saved.owner, history, this.#clock, {
      committed: (commit) => this.#handleCommit(commit),
      rebuilt: () => this.#startOver(),
      failed: (error) => void this.#end(error),
    });
    this.#credentials = new Credentials(this.#replica, provider, signIn.source !== "unconfirmed", this.#closed);
    const timeoutMs = options.requestTimeoutMs ?? DEFAULT_TIMEOUT_MS;
    const route = { urls, openSocket: platform.openSocket, timeoutMs, provider };
    this.#ending = new Ending(this.#replica, this.#credentials, route);
    const names = new Profiles(this.#replica);
    this.#housekeeper = new Housekeeper(this.#replica, options.deliveryReceipts ?? true, saved.staleRows, names);
    this.#housekeeper.needProfiles(saved.unknownPeers);
    this.#auditor = new Auditor(this.#replica, history === "", (users) => this.#housekeeper.needProfiles(users));
    this.#verifier = new Chore(verification(this.#replica));
    this.#lostMessages = new Chore(lostMessageSearch(this.#replica, this.#clock, () => this.#reloadQueue()));
    const inbox = new Inbox(user.id, options.backlog ?? "newest", saved.cursor, saved.spans);
    this.#receiver = new Receiver(inbox, this.#replica, {
      received: (records) => this.#dequeueOwn(records),
      caughtUp: () => this.#handleCaughtUp(),
      resetBegan: () => [this.#auditor, this.#verifier].forEach((part) => part.disconnected()),
    });
    const caller = { newId: () => this.#clock.newId(), call: this.call.bind(this) };
    this.#encryption = new SessionEncryption(this.#replica, saved.encryption, options.encryption, {
      changed: (state, isOwn) => {
        this.#emit("encryption", state);
        if (isOwn) this.#notifyTabs({ type: "keys" });
      },
      awaitConnection: () => this.call("ping", {}),
    });
    this.#transfers = new Transfers(caller, platform.http, options.rewriteUrl, this.#encryption.files);
    const limits = {
      messages: options.pendingMax ?? DEFAULT_PENDING_MAX,
      fileBytes: options.pendingBytesMax ?? DEFAULT_PENDING_BYTES_MAX,
    };
    this.#sender = new Sender(this.#replica, this.#clock, this.#transfers, limits, {
      acked: (id, record) => {
        this.#receiver.acked(record);
        this.#dequeue(id, record);
      },
      changed: (discardedId) => this.#announceQueue(discardedId),
      uploadProgressed: (id, progress) => this.#emit("upload", { id, ...progress }),
    });
    const poster = new Poster(user, this.#clock, this.#transfers, this.#sender, (record) =>
      this.#storeIfMember(record),
    );
    this.#rooms = new Rooms(this.#clock, poster);
    this.#link = this.#createLink(urls, saved.owner.device, options, platform);
    const device = { link: this.#link, user: user.id, endpoint: chooseEndpoint(platform.randomBytes) };
    this.#calls = new SessionCalls(device, {
      checkSupport: () => this.#checkSupport(findCallRefusal),
      changed: (call) => this.#emit("call", call),
    });
    this.#tabs = openChannel(options.store.channel);
  }

  get status(): Status {
    return this.#status;
  }

  /** The name of this installation in `hello`. Pass it to `device.register`. */
  get device(): string {
    return this.#replica.owner.device;
  }

  /** The server's Web Push provider and key. Undefined before the first connection, and if the server has none. */
  get webPush(): proto.WebPush | undefined {
    return this.#hello?.webPush;
  }

  /** Starts and finds audio and video calls. Incoming ones arrive as `call` events. */
  get calls(): Calls {
    return this.#calls;
  }

  /** End-to-end encryption. It needs the option `encryption`. */
  get encryption(): Encryption {
    return this.#encryption;
  }

  /** The server's time in milliseconds since 1970. Before the first connection, this device's time. */
  now(): number {
    return this.#clock.now();
  }

  /** Adds a listener, and returns a function that removes it. */
  on<E extends keyof SessionEvents>(event: E, listener: (value: SessionEvents[E]) => void): () => void {
    return this.#events.on(event, listener);
  }

  /**
   * Runs an operation. Fills in an empty `requestId`, waits for a connection, and repeats an idempotent operation after
   * a temporary failure, for up to `requestTimeoutMs`. To send messages, use `send` instead.
   */
  async call<O extends Operation>(operation: O, request: Request<O>): Promise<Reply<O>> {
    const checked = toRequest(operation, request);
    const set = operation === "group.set" ? (checked as proto.SetGroup).set : undefined;
    if (isSet(set?.watching ?? set?.watchersPost)) await this.#checkSupport(findRoomRefusal);
    const reply = await this.#link.call(operation, checked);
    // A new 1:1 has no record yet that would bring its row.
    if (operation === "conversation.open") {
      await this.#replica.submit([{ type: "row", row: clone(proto.ConversationSchema, reply as proto.Conversation) }]);
    }
    return reply;
  }

  /** Queues a message, and resolves with its record once the server has stored it, however long that takes. */
  send(conversation: Uint8Array, message: NewMessage): Promise<proto.Record> {
    return new Promise((resolve, reject) => {
      this.#sender.enqueue(conversation, message, { resolve, reject }).catch(reject);
    });
  }

  /** Like `send`, but resolves once the message is in the offline queue. Follow it with the `pending` event. */
  enqueue(conversation: Uint8Array, message: NewMessage): Promise<PendingMessage> {
    return this.#sender.enqueue(conversation, message);
  }

  /** Starts a text message whose content follows in pieces. It needs a connection, and the session of a bot. */
  async openStream(conversation: Uint8Array, options: StreamOptions = {}): Promise<StreamWriter> {
    checkConversation(conversation);
    checkType(options, "object", "`options`");
    if (options.extras?.thread) await this.#checkSupport(findThreadRefusal);
    const { seqId, idleMs } = await this.call("message.stream_open", { conversation, extras: options.extras });
    const limits = { idleMs: Number(idleMs), textBytes: this.#hello?.textBytesMax ?? 0 };
    return new Writer(this.#link, conversation, seqId, limits, this.#closed);
  }

  /**
   * Follows a message whose `streamStateOf` is `open`. The listener gets the whole text whenever that has grown, and
   * a last time when the stream has ended. Returns a function that removes the listener.
   */
  watchStream(
    message: { conversation: Uint8Array; seqId: bigint },
    listener: (snapshot: StreamSnapshot) => void,
  ): () => void {
    return this.#streams.watch(message, listener);
  }

  /** Watches a group that is open to users, without joining it. Nothing of it reaches the store. */
  openRoom(conversation: Uint8Array): Room {
    return this.#rooms.open(conversation);
  }

  /** The offline queue, oldest first. After the server has ended the session, these are the unsent messages. */
  pending(): PendingMessage[] {
    return this.#sender.list();
  }

  /** The content of `files[index]` of a message in the offline queue. It can also be read from a closed session. */
  pendingFile(id: number, index: number): Promise<Uint8Array | undefined> {
    return this.#ending.readFile(id, index);
  }

  /** The entries that were under `app/draft/`, once the session has closed because its account no longer exists. */
  deletedDrafts(): ReadonlyMap<string, Uint8Array> {
    return this.#ending.drafts;
  }

  /**
   * Replaces the given fields of a message that is `editable`; a string is its content. A waiting message keeps its id
   * and place. A refused one is sent again from the end of the queue.
   */
  editPending(id: number, message: NewMessage): Promise<PendingOutcome> {
    return this.#sender.edit(id, message);
  }

  /** Removes a message that is `editable`. After `done`, nobody ever receives it. */
  cancelPending(id: number): Promise<PendingOutcome> {
    return this.#sender.cancel(id);
  }

  /** Sends a refused message again, from the end of the queue. */
  retry(id: number): Promise<void> {
    return this.#sender.retry(id);
  }

  /** Removes a message from the offline queue. If it was already on its way, it may still arrive. */
  discard(id: number): Promise<void> {
    return this.#sender.discard(id);
  }

  /** The stored rows, pinned first and then newest first. They include conversations that the user has left. */
  conversations(): Promise<proto.Conversation[]> {
    return this.#replica.read(listRows);
  }

  async conversation(id: Uint8Array): Promise<proto.Conversation | undefined> {
    checkBytes(id, "a conversation id");
    return this.#replica.read((transaction) => rows.get(transaction, [toHex(id)]));
  }

  /** The stored profile of a sender, or of a row's `peer`. `profile.get` asks the server, about any user. */
  async profile(user: bigint): Promise<proto.Profile | undefined> {
    const id = toUint64(user, "`user`");
    const profile = await this.#replica.read((transaction) => profiles.get(transaction, [id]));
    if (profile) this.#housekeeper.needProfiles([id]);
    return profile;
  }

  /** A page of records of all kinds: from the store and, while connected, from the server where the store ends. */
  async history(conversation: Uint8Array, query: HistoryQuery = {}): Promise<HistoryPage> {
    checkBytes(conversation, "a conversation id");
    this.#receiver.prefer(conversation);
    return readHistory(this.#replica, this.#link.connection, conversation, query);
  }

  /** A page of the replies to `root`, from the store or the server. To reply, send a message with `extras.thread`. */
  async thread(conversation: Uint8Array, root: bigint, query: ThreadQuery = {}): Promise<ThreadPage> {
    checkConversation(conversation);
    return readThread(this.#replica, this.#link.connection, conversation, root, query);
  }

  /** The stored messages whose text or preview contains `text`, newest first. Case, accents and width are ignored. */
  search(text: string, query: SearchQuery = {}): Promise<proto.Record[]> {
    return search(this.#replica, text, query);
  }

  /** Asks the server for a page of the messages that contain every word of `query`, from the user's whole history. */
  async searchServer(query: string, options: ServerSearchOptions = {}): Promise<SearchPage> {
    return toSearchPage(await this.call("message.search", toSearchRequest(query, options)));
  }

  /** Marks a conversation as read up to `seqId`, or entirely. The server is told as soon as it can be reached. */
  async markRead(conversation: Uint8Array, seqId?: bigint): Promise<void> {
    checkConversation(conversation);
    const upTo = isSet(seqId) ? toUint64(seqId, "`seqId`") : undefined;
    return this.#replica.submit([{ type: "read", conversation, seqId: upTo }]);
  }

  /** The other members' cursors, as far as this device has seen them move. `receipt.who` asks the server. */
  async receipts(conversation: Uint8Array): Promise<proto.Receipt[]> {
    checkBytes(conversation, "a conversation id");
    return this.#replica.read((transaction) => receipts.scan(transaction, receipts.under([toHex(conversation)])));
  }

  /** Uploads a file, and returns the media id for a message's `extras.media` or for an avatar. */
  async upload(file: Blob, options: UploadOptions = {}): Promise<bigint> {
    if (!isBlob(file)) throw wrongArgument("the file", "a readable Blob (`uploadBytes` takes bytes)", file);
    return this.#transfers.upload(file, options);
  }

  /** Like `upload`, for runtimes without `Blob`. */
  async uploadBytes(bytes: Uint8Array, options: UploadOptions = {}): Promise<bigint> {
    if (!(bytes instanceof Uint8Array)) throw wrongArgument("the file", "a Uint8Array", bytes);
    return this.#transfers.upload(new Uint8Array(bytes), options);
  }

  async download(media: bigint, options: DownloadOptions = {}): Promise<Blob> {
    if (typeof Blob === "undefined") throw new TypeError("this runtime has no Blob: use `downloadBytes`");
    const { bytes, type } = await this.#transfers.download(media, options);
    return new Blob([bytes], { type });
  }

  /** Like `download`, for runtimes without `Blob`. */
  async downloadBytes(media: bigint, options: DownloadOptions = {}): Promise<Uint8Array> {
    return (await this.#transfers.download(media, options)).bytes;
  }

  /** Tries to connect now instead of after the current delay. */
  reconnect(): void {
    this.#link.skipDelay();
  }

  /** Disconnects, and resolves once the store is no longer in use. Queued messages stay for the next session. */
  close(): Promise<void> {
    return this.#end();
  }

  /**
   * Empties the store, closes the sessions of all tabs, and ends the session on the server, also without a connection.
   * Resolves with false if the server could not be told. `finishSignOut` or the store's next session then does that.
   */
  async signOut(): Promise<boolean> {
    const signOut = () =>
      this.#link.connection?.call("account.signout", {}).then(
        () => (this.#isSignedOut = true),
        () => undefined,
      );
    // The server would refuse a hang-up after the sign-out.
    const hangUps = this.#calls.stop();
    const signedOut = hangUps.length > 0 ? Promise.all(hangUps).then(signOut) : signOut();
    this.#closing ??= this.#shutDown(undefined, signedOut);
    await this.#closing;
    this.#isSignedOut ||= this.#status.state === "closed" && isSessionOver(this.#status.error);
    const mustTellServer = await this.#ending.signOut(this.#isSignedOut);
    this.#sender.clear();
    this.#announceSignOut();
    if (mustTellServer) this.#isSignedOut = await this.#ending.tellServer();
    return this.#isSignedOut;
  }

  async #checkSupport(findRefusal: (hello: proto.HelloReply) => SkeinError | undefined): Promise<void> {
    if (!this.#hello) await this.call("ping", {});
    const refusal = this.#hello && findRefusal(this.#hello);
    if (refusal) throw refusal;
  }

  #announceSignOut(): void {
    const tabs = openChannel(this.#replica.store.channel);
    tabs?.postMessage({ type: "owner" } satisfies Notice);
    tabs?.close();
  }

  #createLink(urls: string[], device: string, options: SessionOptions, platform: Platform): Link {
    const timeoutMs = options.requestTimeoutMs ?? DEFAULT_TIMEOUT_MS;
    const chooser = options.ipconf
      ? new GatewayChooser(urls, options.zone, timeoutMs, platform, this.#replica)
      : undefined;
    const { openSocket } = platform;
    const client = options.client ?? describeRuntime();
    return new Link({ urls, openSocket, chooser, device, client, timeoutMs }, this.#credentials, this.#clock, {
      cursor: () => this.#receiver.cursor(),
      connected: (connection, hello) => {
        this.#encryption.connected(connection, hello.history);
        this.#receiver.connected(connection, hello);
        this.#sender.connected(connection, hello.batchMessagesMax);
        for (const part of [this.#housekeeper, this.#lostMessages]) part.connected(connection);
        this.#streams.connected();
        // After a failure, the next connection tries again.
        this.#ending.tellServer().catch(() => undefined);
        this.#rooms.connected(connection, hello);
        this.#calls.connected(hello.history);
        this.#hello = hello;
        // The clock has just been corrected.
        this.#expiry.set(0);
        this.#setStatus({ state: "syncing" });
      },
      pushed: (push) => this.#encryption.pushed(push, (opened) => this.#handlePush(opened)),
      disconnected: () => this.#disconnectParts(),
      statusChanged: (status) => {
        if (status.state === "offline") this.#rooms.disconnected(status.error);
        this.#setStatus(status);
      },
      failed: (error) => void this.#end(error),
    });
  }

  #start(): void {
    if (this.#tabs) this.#tabs.onmessage = (event: MessageEvent<Notice>) => this.#handleNotice(event.data);
    this.#notifyTabs({ type: "owner" });
    watchNetwork("online", () => this.reconnect(), this.#closed);
    watchNetwork("offline", () => this.#link.drop("the network is down"), this.#closed);
    void this.#link.run();
  }

  #handleCaughtUp(): void {
    const { connection } = this.#link;
    if (connection) this.#auditor.start(connection);
    // Until now, the server might have had other records at the stored positions.
    if (connection) this.#verifier.connected(connection);
    this.#setStatus({ state: "online" });
  }

  /** Fills a store again that was damaged. The next connection begins with a `reset` event. */
  #startOver(): void {
    if (this.#closing) return;
    this.#link.drop("the store was damaged, and is filled again");
    this.#receiver.startOver();
    // Only the store can fail here, and that ends the session.
    this.#reloadQueue().catch(() => undefined);
  }

  #handlePush(push: Push): void {
    if (push.name === "push.typing") this.#emit("typing", push.body);
    else if (push.name === "push.presence") for (const user of push.body.presences) this.#emit("presence", user);
    else if (push.name === "push.redacted") this.#followRedaction(push.body);
    else if (push.name === "push.stream") this.#streams.pushed(push.body);
    else if (push.name === "push.watched") this.#rooms.pushed(push.body);
    else if (push.name === "push.call") this.#calls.pushed(push.body);
    else if (push.name === "push.call_signal") this.#calls.signalled(push.body);
    else this.#receiver.pushed(push);
  }

  #followRedaction(notice: proto.Redacted): void {
    // Only the store can fail here, and that ends the session.
    this.#replica.submit([{ type: "redacted", notice }]).catch(() => undefined);
    this.#emit("redacted", notice);
  }

  /** The server does not deliver a message to the connection that sent it, so a member's post comes from its ack. */
  #storeIfMember(record: proto.Record): void {
    const store = (row?: proto.Conversation) => row?.active && !this.#closing && this.#receiver.acked(record);
    // Only the store can fail here, and that ends the session.
    this.conversation(record.conversation).then(store, () => undefined);
  }

  #dequeueOwn(records: proto.Record[]): void {
    for (const record of records) {
      const id = this.#sender.find(record);
      if (id !== undefined) this.#dequeue(id, record);
    }
  }

  /** Removes a message from the offline queue, in the transaction that stores its record. */
  #dequeue(id: number, record: proto.Record): void {
    this.#acked.set(id, record);
    void this.#replica.submit([{ type: "sent", id }]);
  }

  #handleCommit(commit: Commit): void {
    const { changes, effects, nextExpiryMs } = commit;
    const queueChanged = this.#settleSent(changes);
    this.#expiry.set(nextExpiryMs === undefined || this.#closing ? undefined : nextExpiryMs - this.now());
    this.#housekeeper.committed(commit);
    if (commit.hasUnverified) this.#verifier.wake();
    if (changes.some(({ type }) => type === "history")) this.#lostMessages.wake();
    // A restore changes the queued edits. Only the store can fail here, and that ends the session.
    const mayChangeEdits = effects.some(([event]) => event === "reset") && this.pending().some(({ editOf }) => editOf);
    if (mayChangeEdits) this.#reloadQueue().catch(() => undefined);
    for (const [event, value] of effects) this.#emit(event, value);
    this.#streams.committed(effects);
    this.#encryption.committed(commit);
    if (queueChanged) this.#announceQueue();
    if (changes.some(({ type }) => type === "opened")) {
      const messages = effects.flatMap(([event, message]) => (event === "update" ? [message] : []));
      this.#notifyTabs({ type: "opened", messages });
    }
    if (!changes.some(({ type }) => type === "expire")) return;
    const ranges = effects.flatMap(([event, range]) => (event === "remove" ? [range] : []));
    if (ranges.length > 0) this.#notifyTabs({ type: "expired", ranges });
  }

  /** Returns whether the changes removed a message from the offline queue. */
  #settleSent(changes: Change[]): boolean {
    const sent = changes.filter((change) => change.type === "sent");
    for (const { id } of sent) {
      const record = this.#acked.get(id);
      if (record) this.#sender.settle(id, record);
      this.#acked.delete(id);
    }
    return sent.length > 0;
  }

  async #reloadQueue(): Promise<void> {
    await this.#sender.reload();
    this.#announceQueue();
  }

  #announceQueue(discardedId?: number): void {
    this.#emit("pending", this.pending());
    this.#notifyTabs({ type: "queue", discardedId });
  }

  #notifyTabs(notice: Notice): void {
    if (!this.#closing) this.#tabs?.postMessage(notice);
  }

  #handleNotice(notice: Notice): void {
    const handle = async () => {
      if (notice.type === "expired") return this.#reportExpired(notice.ranges);
      if (notice.type === "opened") return this.#reportOpened(notice.messages);
      if (notice.type === "keys") return this.#encryption.stateChanged(false);
      // Any read also finds out whether the store has a new owner, and then ends the session.
      await this.#sender.reload(notice.type === "queue" ? notice.discardedId : undefined);
      this.#emit("pending", this.pending());
    };
    handle().catch(() => undefined);
  }

  async #reportExpired(ranges: RecordRange[]): Promise<void> {
    for (const range of ranges) this.#emit("remove", range);
    await this.#reportRows(ranges);
  }

  async #reportOpened(messages: proto.Record[]): Promise<void> {
    for (const message of messages) this.#emit("update", message);
    await this.#reportRows(messages);
  }

  async #reportRows(changed: { conversation: Uint8Array }[]): Promise<void> {
    for (const id of new Map(changed.map(({ conversation }) => [toHex(conversation), conversation])).values()) {
      const row = await this.conversation(id);
      if (row) this.#emit("conversation", row);
    }
  }

  #emit<E extends keyof SessionEvents>(event: E, value: SessionEvents[E]): void {
    if (this.#status.state !== "closed") this.#events.emit(event, value);
  }

  #setStatus(status: Status): void {
    if (this.#closing) return;
    this.#status = status;
    this.#events.emit("status", status);
  }

  #disconnectParts(): void {
    const background = [this.#housekeeper, this.#auditor, this.#verifier, this.#lostMessages];
    for (const part of [this.#encryption, this.#receiver, this.#sender, this.#rooms, ...background])
      part.disconnected();
  }

  #end(error?: SkeinError): Promise<void> {
    return (this.#closing ??= this.#shutDown(error));
  }

  /** Stops all parts, after waiting for `lastRequest` if there is one. */
  async #shutDown(error: SkeinError | undefined, lastRequest?: Promise<unknown>): Promise<void> {
    const uploadsStopped = this.#sender.stopUploads();
    const hangUps = this.#calls.stop();
    if (hangUps.length > 0) await Promise.all(hangUps);
    if (lastRequest) await lastRequest.catch(() => undefined);
    const reason = error ?? new SkeinError("closed", "the session is closed");
    this.#link.stop(reason);
    this.#rooms.stop(error);
    this.#disconnectParts();
    this.#streams.stop();
    this.#expiry.set();
    this.#closed.abort();
    this.#tabs?.close();
    await this.#replica.submit([]);
    await Promise.all([this.#sender.stop(reason), uploadsStopped]);
    if (error && (await this.#ending.afterError(error).catch(() => true))) this.#announceSignOut();
    this.#status = { state: "closed", error };
    this.#events.emit("status", this.#status);
  }
}

/** Claims the store for the user who signs in, and reads what their session begins with. */
async function readSavedState(transaction: Transaction, signIn: SignIn, deviceId: Uint8Array): Promise<SavedState> {
  const claim = await claimStore(transaction, signIn, deviceId);
  const [stored, listed] = await Promise.all([spans.scan(transaction), rows.scan(transaction)]);
  const staleRows = new Set(stored.map((span) => span.conversation));
  for (const row of listed) staleRows.delete(toHex(row.conversation));
  const unknownPeers = await findUnknownPeers(transaction, listed);
  const [cursor, encryption] = await Promise.all([
    cursors.get(transaction, ["session"]),
    readSavedEncryption(transaction),
  ]);
  return { ...claim, cursor, spans: stored, staleRows, unknownPeers, encryption };
}
