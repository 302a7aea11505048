// The replies that the admin page reads, in the JSON mapping of `client.proto`. Ids are strings, and "0" means none.

export interface Replies {
  "account.disable": unknown;
  "admin.end_sessions": unknown;
  "admin.explain_message": Explanation;
  "admin.find_users": { users: { user: string; name: string }[] };
  "admin.inspect_user": UserDetails;
  "admin.list_audit": { entries: AuditEntry[]; next_before: number; needs_upgrade: boolean; stale: boolean };
  "admin.list_groups": { groups: Group[]; next_conversation: string };
  "admin.list_members": { members: Member[]; next_after: string };
  "admin.list_users": { users: Account[]; next_after: string };
  "admin.look_at_cluster": ClusterReport;
  "moderation.remove": unknown;
  "report.get": {
    report: Report;
    reported: ReportedItem[];
    current: ReportedItem[];
    files: ReportedFile[];
    conversation_name: string;
    context: { seq_id: number; message: MessageCopy }[];
  };
  "report.list": { reports: Report[]; next_after: number; open: number };
  "report.resolve": unknown;
  "service_key.list": { keys: ServiceKey[] };
  "service_key.revoke": unknown;
  "webhook.list": { webhooks: Webhook[] };
}

export interface ClusterReport {
  nodes: NodeReport[];
  gateways: { address: string; version: string; node: number; connections: number; messages_per_second: number }[];
  /** The nodes of each shard. Empty if every node has every shard. */
  placement: { shard: number; nodes: number[] }[];
  /** The splits that have not finished. */
  splits: Split[];
  rebalance_pending: boolean;
  notices: string[];
}

export interface Split {
  shard: number;
  children: number[];
  stage: string;
  replicas_ready: number;
  replicas: number;
  waiting_for: string;
}

export interface NodeReport {
  node: number;
  address: string;
  unreachable: string;
  zone: string;
  roles: string[];
  version: string;
  level: number;
  disk_free_bytes: number;
  connections: number;
  shards: Replica[];
  /** Absent on a standalone node. */
  membership?: Membership;
  health?: { problems: string[] };
}

export interface Membership {
  node: number;
  state: string;
  stage: string;
  finished: boolean;
  shards_done: number;
  shards: number;
  voters: number[];
}

export interface Replica {
  shard: number;
  leading: boolean;
  term: number;
  applied_index: number;
  unsealed_records: number;
  conversations: number;
  troubles: string[];
}

export interface Account {
  user: string;
  name: string;
  nickname: string;
  created_ms: number;
  disabled: boolean;
  bot_of: string;
}

export interface UserDetails {
  account: Account;
  sessions: { session: string; expires_ms: number }[];
  devices: {
    devices: { name: string; client: string; since_ms: number; background: boolean }[];
    woken: { name: string; provider: string; since_ms: number }[];
  };
}

export interface Group {
  conversation: string;
  name: string;
  owner: string;
  member_count: number;
  head_seq: number;
  active_ms: number;
  dissolved: boolean;
}

export interface Member {
  user: string;
  role: number;
  join_seq: number;
  nickname: string;
}

export interface Webhook {
  name: string;
  url: string;
  messages: boolean;
  groups: boolean;
  presence: boolean;
  reports: boolean;
  positions: string[];
  disabled: boolean;
}

export interface ServiceKey {
  name: string;
  scopes: string[];
  created_ms: number;
}

export interface AuditEntry {
  number: number;
  time_ms: number;
  actor: string;
  operation: string;
  details: { name: string; value: string }[];
  outcome: string;
  node: number;
}

export type ReportStatus = "open" | "actioned" | "dismissed";

export interface Report {
  report: number;
  kind: "message" | "user" | "group";
  reason: string;
  text: string;
  reporter: string;
  user: string;
  conversation: string;
  seq_id: number;
  filed_ms: number;
  status: ReportStatus;
  note: string;
}

export interface ReportedItem {
  field: string;
  text: string;
  message?: MessageCopy;
  media: string[];
  decrypted?: { verified: boolean; files: DisclosedFile[] };
}

/** A file of an encrypted message, with the key that the reporter has disclosed. */
export interface DisclosedFile {
  media: string;
  secret: string;
  name: string;
  type: string;
  size: number;
}

export interface MessageCopy {
  kind: number;
  sender: string;
  sent_at_ms: number;
  preview: string;
  extra: string;
  content?: string;
  content_base64?: string;
  forwarded?: { messages: MessageCopy[] };
}

export interface ReportedFile {
  media: string;
  type: string;
  size: number;
  name: string;
  request: { url: string };
}

export interface Explanation {
  conversation: string;
  seq_id: number;
  head_seq: number;
  state: string;
  sender: string;
  sender_name: string;
  time_ms: number;
  expires_ms: number;
  shard: number;
  log_index: number;
  segment: string;
  replicas: { node: number; leading: boolean; has_message: boolean; unreachable: string }[];
  recipients: Recipient[];
  next_after: string;
  stale: boolean;
}

export interface Recipient {
  user: string;
  name: string;
  may_see: boolean;
  delivered: boolean;
  read: boolean;
  pushed: boolean;
  findings: { code: string; text: string }[];
}
