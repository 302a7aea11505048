// Numbers and times. Times are in UTC, as in the server's log.

const numbers = new Intl.NumberFormat("en", { maximumSignificantDigits: 3 });

export function formatTimestamp(timeMs: number): string {
  const time = new Date(timeMs);
  return Number.isNaN(time.getTime()) ? "never" : `${time.toISOString().slice(0, 19).replace("T", " ")} UTC`;
}

export function formatCount(count: number): string {
  return count.toLocaleString("en");
}

export function formatRate(value: number): string {
  return numbers.format(value);
}

export function formatSeconds(seconds: number): string {
  return seconds < 1 ? `${numbers.format(seconds * 1000)} ms` : `${numbers.format(seconds)} s`;
}
