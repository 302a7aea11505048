// The client for Skein. Start with `login` and `Session.open`.

import "./platform/utf8.js";

export { callAnonymously, login, register } from "./account.js";
export { type ErrorCode, SkeinError } from "./error.js";
export { foldText } from "./fold.js";
export { createMatcher, type Matcher } from "./match.js";
export * as proto from "./generated/client_pb.js";
export { fromHex, toHex, uuid7 } from "./ids.js";
export { type ListOptions, type ListedGateway, listGateways } from "./ipconf.js";
export type { Operation, Reply, Request } from "./operations.js";
export type { CancelSignal } from "./platform/cancel.js";
export type { HttpRequest, HttpResponse, PlatformOptions, Socket, SocketListener } from "./platform/platform.js";
export { Kind, isImported, isMessage, targetOf, textOf, threadOf } from "./records.js";
export type { PendingFile, PendingMessage } from "./replica/pending.js";
export type { HistoryPage, HistoryQuery, SearchQuery } from "./replica/queries.js";
export type { RecordRange, RecordsAfterGap } from "./replica/conversation.js";
export { applyChange } from "./replica/rules.js";
export type { SearchHit, SearchPage, ServerSearchOptions, StringRange } from "./search.js";
export { storedTokens } from "./session/credentials.js";
export { type DeviceConnection, connectDevice } from "./session/device.js";
export { type Unsent, storedUnsent } from "./session/ending.js";
export type { SessionEvents, Status } from "./session/events.js";
export type { SessionOptions } from "./session/options.js";
export type { NewFile, NewMessage } from "./session/outgoing.js";
export type { PendingOutcome } from "./session/sender.js";
export { Session } from "./session/session.js";
export type { ThreadPage, ThreadQuery } from "./session/thread.js";
export type { PresentUser, TokensJson } from "./session/tokens.js";
export { IndexedDbStore } from "./store/indexeddb.js";
export { MemoryStore } from "./store/memory.js";
export type { KeyRange, ScanOptions, Store, Transaction, TransactionOptions } from "./store/store.js";
export { type StreamSnapshot, type StreamState, streamStateOf } from "./stream/state.js";
export type { StreamOptions, StreamWriter } from "./stream/writer.js";
export type { DownloadOptions, TransferProgress, UploadOptions } from "./transfer.js";
export { create, fromBinary, fromJson, toBinary, toJson } from "@bufbuild/protobuf";
