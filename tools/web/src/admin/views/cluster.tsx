// Nodes, the moves of replicas between them, standalone gateways, shards and their splits.

import { formatSize } from "../../i18n/format.ts";
import { call } from "../api.ts";
import { formatCount } from "../format.ts";
import { Status, Table } from "../parts.tsx";
import { useQuery } from "../query.tsx";
import type { ClusterReport, Membership, NodeReport, Replica } from "../replies.ts";

const REFRESH_MS = 2_000;

/** A shard, with the replicas that answered. */
interface Shard {
  number: number;
  replicas: (Replica & { node: number })[];
  leader?: Replica & { node: number };
  /** The nodes that should have a replica. */
  nodes: number[];
}

export function ClusterScreen() {
  const { data, status } = useQuery(() => call("admin.look_at_cluster"), REFRESH_MS);
  return (
    <>
      {status}
      {data?.notices.map((text) => (
        <p class="muted prose">Note: {text}</p>
      ))}
      {data && <Nodes nodes={data.nodes} />}
      {data && <Moves memberships={data.nodes.flatMap((node) => node.membership ?? [])} />}
      {data && (data.splits.length > 0 || data.rebalance_pending) && <Splits splits={data.splits} />}
      {data && data.gateways.length > 0 && <Gateways gateways={data.gateways} />}
      {data && <Shards shards={collectShards(data)} />}
    </>
  );
}

function Nodes({ nodes }: { nodes: NodeReport[] }) {
  const ifReachable = (read: (node: NodeReport) => string) => (node: NodeReport) =>
    node.unreachable ? "–" : read(node);
  return (
    <Table
      title="Nodes"
      rows={nodes}
      columns={{
        Node: (node) => node.node,
        Status: (node) => <NodeStatus node={node} />,
        Membership: (node) => describeMembership(node.membership),
        Address: (node) => node.address || "–",
        Zone: (node) => node.zone || "–",
        Roles: (node) => node.roles.join(", "),
        Version: (node) => node.version,
        Level: ifReachable((node) => `${node.level}`),
        Leads: ifReachable(({ shards }) => `${shards.filter((shard) => shard.leading).length} of ${shards.length}`),
        Connections: ifReachable((node) => formatCount(node.connections)),
        "Free disk": (node) => (node.disk_free_bytes ? formatSize(node.disk_free_bytes) : "–"),
      }}
    />
  );
}

function NodeStatus({ node }: { node: NodeReport }) {
  const problems = node.unreachable ? [node.unreachable] : (node.health?.problems ?? []);
  if (problems.length === 0) return <Status tone="good">up</Status>;
  return (
    <>
      {node.unreachable ? <Status tone="bad">unreachable</Status> : <Status tone="warning">unhealthy</Status>}
      {problems.map((text) => (
        <p class="muted prose">{text}</p>
      ))}
    </>
  );
}

function describeMembership(membership?: Membership): string {
  if (!membership) return "–";
  return `${membership.state}, ${membership.voters.includes(membership.node) ? "voter" : "learner"}`;
}

function Moves({ memberships }: { memberships: Membership[] }) {
  if (memberships.length === 0) return null;
  return (
    <Table
      title="Moves"
      rows={memberships.filter((membership) => !membership.finished)}
      empty="No node is joining, draining or leaving."
      columns={{
        Node: (move) => move.node,
        State: (move) => <Status tone="warning">{move.state}</Status>,
        Stage: (move) => <p class="prose">{move.stage}</p>,
        "Shards done": (move) => `${move.shards_done} of ${move.shards}`,
      }}
    />
  );
}

function Splits({ splits }: Pick<ClusterReport, "splits">) {
  return (
    <Table
      title="Splits"
      rows={splits}
      empty="The splits have ended. A rebalance follows once all nodes answer."
      columns={{
        Shard: (split) => split.shard,
        "Splits into": (split) => split.children.join(", "),
        Stage: (split) => <Status tone={split.waiting_for ? "bad" : "warning"}>{split.stage}</Status>,
        "Replicas ready": (split) => (split.replicas > 0 ? `${split.replicas_ready} of ${split.replicas}` : "–"),
        "Waiting for": (split) => <p class="prose">{split.waiting_for || "–"}</p>,
      }}
    />
  );
}

function Gateways({ gateways }: Pick<ClusterReport, "gateways">) {
  return (
    <Table
      title="Standalone gateways"
      rows={gateways}
      columns={{
        Address: (gateway) => gateway.address,
        Version: (gateway) => gateway.version,
        "Core node": (gateway) => gateway.node,
        Connections: (gateway) => formatCount(gateway.connections),
        "Messages per second": (gateway) => formatCount(gateway.messages_per_second),
      }}
    />
  );
}

function Shards({ shards }: { shards: Shard[] }) {
  const ofLeader = (read: (leader: Replica) => number) => (shard: Shard) =>
    shard.leader ? formatCount(read(shard.leader)) : "–";
  return (
    <Table
      title="Shards"
      rows={shards}
      columns={{
        Shard: (shard) => shard.number,
        Status: (shard) => <ShardStatus shard={shard} />,
        Leader: ({ leader }) => (leader ? `node ${leader.node}` : "–"),
        Replicas: (shard) => `${shard.replicas.length} of ${shard.nodes.length}`,
        Nodes: (shard) => shard.nodes.join(", "),
        Term: ofLeader((leader) => leader.term),
        "Applied entries": ofLeader((leader) => leader.applied_index),
        "Largest lag": ({ replicas }) => {
          const applied = replicas.map((replica) => replica.applied_index);
          return applied.length > 0 ? formatCount(Math.max(...applied) - Math.min(...applied)) : "–";
        },
        Conversations: ofLeader((leader) => leader.conversations),
        "Unsealed records": ofLeader((leader) => leader.unsealed_records),
      }}
    />
  );
}

function ShardStatus({ shard }: { shard: Shard }) {
  const troubles = shard.replicas.flatMap(({ node, troubles }) => troubles.map((text) => `node ${node}: ${text}`));
  const isDegraded = troubles.length > 0 || shard.replicas.length < shard.nodes.length;
  return (
    <>
      {!shard.leader && <Status tone="bad">no leader</Status>}
      {shard.leader && (isDegraded ? <Status tone="warning">degraded</Status> : <Status tone="good">ok</Status>)}
      {troubles.map((text) => (
        <p class="muted prose">{text}</p>
      ))}
    </>
  );
}

function collectShards({ nodes, placement }: ClusterReport): Shard[] {
  const placed = new Map(placement.map((one) => [one.shard, one.nodes]));
  const everyNode = nodes.map(({ node }) => node);
  const all = nodes.flatMap(({ node, shards }) => shards.map((replica) => ({ ...replica, node })));
  const numbers = [...new Set([...placed.keys(), ...all.map((replica) => replica.shard)])].sort((a, b) => a - b);
  return numbers.map((number) => {
    // A deposed leader may not know it yet, so the highest term decides.
    const replicas = all.filter((replica) => replica.shard === number).sort((a, b) => b.term - a.term);
    const leader = replicas.find((replica) => replica.leading);
    return { number, replicas, nodes: placed.get(number) ?? everyNode, leader };
  });
}
