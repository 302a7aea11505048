// A line chart of the last few minutes.

/** The time that a chart spans. */
export const WINDOW_MS = 120_000;

const WIDTH = 400;
const HEIGHT = 120;

export interface Series {
  label: string;
  /** Oldest first. An undefined value leaves a gap. */
  points: { timeMs: number; value?: number }[];
}

interface ChartProps {
  title: string;
  series: Series[];
  format: (value: number) => string;
}

export function Chart({ title, series, format }: ChartProps) {
  const points = series.flatMap((line) => line.points);
  const top = roundUp(Math.max(...points.map((point) => point.value ?? 0)));
  const endMs = Math.max(...points.map((point) => point.timeMs));
  return (
    <figure class="card chart" aria-label={title}>
      <figcaption>
        <h2>{title}</h2>
        {series.map(({ label, points }, index) => {
          const latest = points.at(-1)?.value;
          return (
            <span class={`legend series-${index}`}>
              {label} <strong>{latest === undefined ? "–" : format(latest)}</strong>
            </span>
          );
        })}
      </figcaption>
      <span class="axis">{format(top)}</span>
      <svg viewBox={`0 0 ${WIDTH} ${HEIGHT}`} preserveAspectRatio="none" aria-hidden="true">
        <path class="grid" d={[0, HEIGHT / 2, HEIGHT].map((y) => `M0 ${y}H${WIDTH}`).join("")} />
        {series.map((line, index) => (
          <path class={`series-${index}`} d={tracePath(line, endMs, top)} />
        ))}
      </svg>
      <span class="axis">
        <span>{WINDOW_MS / 60_000} minutes ago</span>
        <span>now</span>
      </span>
    </figure>
  );
}

function tracePath({ points }: Series, endMs: number, top: number): string {
  const segments = points.map(({ timeMs, value }, index) => {
    if (value === undefined) return "";
    const position = `${WIDTH * (1 - (endMs - timeMs) / WINDOW_MS)} ${HEIGHT * (1 - value / top)}`;
    // A point between two gaps is a line of length zero, which its round cap shows as a dot.
    return points[index - 1]?.value === undefined ? `M${position}h0` : `L${position}`;
  });
  return segments.join("");
}

/** The next number of the form 1, 2 or 5 times a power of ten. */
function roundUp(value: number): number {
  if (value <= 0) return 1;
  const power = 10 ** Math.floor(Math.log10(value));
  return power * ([1, 2, 5].find((step) => step * power >= value) ?? 10);
}
