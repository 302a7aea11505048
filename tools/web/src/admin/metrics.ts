// Reads the Prometheus text format, and computes rates and quantiles between two readings.

export interface Reading {
  timeMs: number;
  /** Each metric's value, summed over its labels. */
  totals: Map<string, number>;
  /** Each histogram's cumulative counts by upper bound, summed over its other labels. */
  buckets: Map<string, Map<number, number>>;
}

export function parseMetrics(text: string, timeMs: number): Reading {
  const reading: Reading = { timeMs, totals: new Map(), buckets: new Map() };
  for (const [, name = "", labels = "", value] of text.matchAll(/^(\w+)(\{.*\})? (\S+)$/gm)) {
    const bound = /[{,]le="([^"]+)"/.exec(labels)?.[1];
    if (bound === undefined) {
      add(reading.totals, name, Number(value));
      continue;
    }
    const histogram = name.replace(/_bucket$/, "");
    const counts = reading.buckets.get(histogram) ?? new Map<number, number>();
    reading.buckets.set(histogram, counts);
    add(counts, bound === "+Inf" ? Infinity : Number(bound), Number(value));
  }
  return reading;
}

/** A counter's increase per second. It is undefined across a restart, which resets the counter. */
export function computeRate(name: string, before: Reading, after: Reading): number | undefined {
  const increase = (after.totals.get(name) ?? 0) - (before.totals.get(name) ?? 0);
  return increase < 0 ? undefined : (increase * 1000) / (after.timeMs - before.timeMs);
}

/** A quantile of the samples between two readings, interpolated within its bucket. Undefined without samples. */
export function computeQuantile(name: string, quantile: number, before: Reading, after: Reading): number | undefined {
  const buckets = [...(after.buckets.get(name) ?? [])]
    .map(([bound, count]) => ({ bound, count: count - (before.buckets.get(name)?.get(bound) ?? 0) }))
    .sort((a, b) => a.bound - b.bound);
  const rank = quantile * (buckets.at(-1)?.count ?? 0);
  const index = buckets.findIndex(({ count }) => count >= rank);
  const [lower = { bound: 0, count: 0 }, upper] = [buckets[index - 1], buckets[index]];
  if (rank <= 0 || !upper) return undefined;
  if (upper.bound === Infinity) return lower.bound;
  return lower.bound + ((upper.bound - lower.bound) * (rank - lower.count)) / (upper.count - lower.count);
}

function add<Key>(sums: Map<Key, number>, key: Key, value: number): void {
  sums.set(key, (sums.get(key) ?? 0) + value);
}
