// Records a voice note. The microphone is on only from `start` until `finish` or `cancel`.

import { UserError } from "../errors.ts";
import { t } from "../i18n/index.ts";

/** Browsers offer the microphone only on HTTPS and loopback addresses. */
export const canRecord = isSecureContext && "MediaRecorder" in window;

/** At the bit rate below, a recording of this length has about 4 MB. */
const RECORDING_MS_MAX = 15 * 60_000;
const BITS_PER_SECOND = 32_000;
const TYPES = ["audio/webm;codecs=opus", "audio/mp4"];

export class Recorder {
  private readonly startedAtMs = performance.now();
  private stoppedAtMs?: number;
  /** Settles when the recording stops, also at its limit or because the microphone is gone. */
  private readonly recorded: Promise<Blob>;

  static async start(): Promise<Recorder> {
    const refuse = () => Promise.reject(new UserError(t().noMicrophone));
    const stream = await navigator.mediaDevices.getUserMedia({ audio: true }).catch(refuse);
    try {
      const mimeType = TYPES.find((type) => MediaRecorder.isTypeSupported(type));
      return new Recorder(new MediaRecorder(stream, { mimeType, audioBitsPerSecond: BITS_PER_SECOND }));
    } catch (error) {
      release(stream);
      throw error;
    }
  }

  private constructor(private readonly recorder: MediaRecorder) {
    recorder.start();
    const limit = setTimeout(() => this.cancel(), RECORDING_MS_MAX);
    this.recorded = new Promise((resolve) => {
      recorder.ondataavailable = ({ data }) => {
        this.stoppedAtMs = performance.now();
        clearTimeout(limit);
        release(recorder.stream);
        resolve(data);
      };
    });
  }

  get elapsedMs(): number {
    return (this.stoppedAtMs ?? performance.now()) - this.startedAtMs;
  }

  /** A voice note is an audio file without a name. */
  async finish(): Promise<File> {
    this.cancel();
    const data = await this.recorded;
    if (data.size === 0) throw new UserError(t().nothingRecorded);
    return new File([data], "", { type: data.type });
  }

  cancel(): void {
    if (this.recorder.state !== "inactive") this.recorder.stop();
  }
}

function release(stream: MediaStream): void {
  for (const track of stream.getTracks()) track.stop();
}
