// `skein-client/react`: hooks for the session, the conversation list, a timeline and a room. REACT.md has the manual.

"use client";

export { type ConversationItem, type ConversationsState, useConversations } from "./conversations.js";
export type { MessageItem } from "./messages.js";
export { type RoomItem, type UseRoomOptions, type UseRoomState, useRoom } from "./room.js";
export { type ProviderOptions, type SessionState, SkeinProvider, useSession } from "./session.js";
export { type TimelineOptions, type TimelineState, useTimeline } from "./timeline.js";
export { useTracked } from "./tracked.js";
