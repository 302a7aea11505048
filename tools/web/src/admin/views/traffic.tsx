// Live charts of the metrics of the process that serves the page.

import { fetchMetrics } from "../api.ts";
import { Chart, WINDOW_MS, type Series } from "../chart.tsx";
import { formatRate, formatSeconds } from "../format.ts";
import { computeQuantile, computeRate, parseMetrics, type Reading } from "../metrics.ts";
import { useQuery } from "../query.tsx";

const REFRESH_MS = 2_000;

/** The latency charts, by their histogram. A histogram that the process does not have gets no chart. */
const LATENCIES = {
  skein_send_to_durable_seconds: "Send to durable",
  skein_commit_to_delivery_seconds: "Commit to delivery",
  skein_request_duration_seconds: "Other requests",
  skein_journal_sync_seconds: "Journal fsync",
};

export function TrafficScreen() {
  const { data: readings = [], status } = useQuery(appendReading, REFRESH_MS);
  const trace = (label: string, compute: (before: Reading, after: Reading) => number | undefined): Series => ({
    label,
    points: readings.map((after, index) => ({
      timeMs: after.timeMs,
      value: compute(readings[index - 1] ?? after, after),
    })),
  });
  const rate = (label: string, name: string) =>
    trace(label, (before, after) => (before === after ? undefined : computeRate(name, before, after)));
  const quantiles = (name: string) =>
    [50, 99].map((rank) => trace(`p${rank}`, (before, after) => computeQuantile(name, rank / 100, before, after)));
  const messages = [rate("sent", "skein_messages_sent_total"), rate("delivered", "skein_deliveries_total")];
  const refusals = [rate("all", "skein_requests_refused_total"), rate("admin", "skein_admin_requests_refused_total")];
  const connections = [trace("open", (_, after) => after.totals.get("skein_connections"))];
  const latencies = Object.entries(LATENCIES).filter(([name]) => readings.at(-1)?.buckets.has(name));
  return (
    <>
      <p class="muted">The process at {location.host}, since this screen was opened.</p>
      {status}
      {readings.length > 0 && (
        <div class="charts">
          <Chart title="Messages per second" series={messages} format={formatRate} />
          {latencies.map(([name, title]) => (
            <Chart title={title} series={quantiles(name)} format={formatSeconds} />
          ))}
          <Chart title="Connections" series={connections} format={formatRate} />
          <Chart title="Refusals per second" series={refusals} format={formatRate} />
        </div>
      )}
    </>
  );
}

async function appendReading(readings: Reading[] = []): Promise<Reading[]> {
  const latest = parseMetrics(await fetchMetrics(), performance.now());
  return [...readings.filter(({ timeMs }) => latest.timeMs - timeMs <= WINDOW_MS), latest];
}
