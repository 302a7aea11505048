// The sounds of a call that is not yet answered. They are synthesized, so the app needs no sound file.

import { storeName } from "../base.ts";

const TONES = {
  ring: { hertz: [660, 880, 660, 880], noteSeconds: 0.22, volume: 0.25 },
  /** A second ring, during a call. */
  waiting: { hertz: [440], noteSeconds: 0.2, volume: 0.08 },
  /** What the caller hears. */
  ringback: { hertz: [425], noteSeconds: 1, volume: 0.08 },
};
const PERIOD_SECONDS = 3;

export type Tone = keyof typeof TONES;

/**
 * Repeats a tone until the returned function is called. Only one tab plays it, and a tab does not compete for that until
 * the browser lets it make sound, which may need a click.
 */
export function playTone(tone: Tone): () => void {
  const context = new AudioContext();
  const stop = new AbortController();
  const { signal } = stop;
  const play = () => {
    if (signal.aborted) return;
    startLoop(context, tone);
    return new Promise((resolve) => signal.addEventListener("abort", resolve));
  };
  const playInOneTab = () =>
    "locks" in navigator ? navigator.locks.request(`${storeName}/tone/${tone}`, { signal }, play) : play();
  context.resume().then(playInOneTab).catch(console.debug);
  addEventListener("click", () => void context.resume(), { signal });
  return () => {
    stop.abort();
    context.close().catch(console.debug);
  };
}

/** A looped buffer keeps its rhythm in a hidden tab, whose timers are slowed. */
function startLoop(context: AudioContext, tone: Tone): void {
  const { hertz, noteSeconds, volume } = TONES[tone];
  const { sampleRate } = context;
  const buffer = context.createBuffer(1, PERIOD_SECONDS * sampleRate, sampleRate);
  const samples = buffer.getChannelData(0);
  const length = Math.floor(noteSeconds * sampleRate);
  hertz.forEach((pitch, note) => {
    for (let index = 0; index < length; index++) {
      const envelope = Math.sin((Math.PI * index) / length);
      samples[note * length + index] = volume * envelope * Math.sin((2 * Math.PI * pitch * index) / sampleRate);
    }
  });
  const source = new AudioBufferSourceNode(context, { buffer, loop: true });
  source.connect(context.destination);
  source.start();
}
