// The user's calls, as this tab sees them: those that ring, and the one that it takes part in.
//
// Invariants: the microphone is open before anybody is rung or answered, and is released if that fails. A tab takes
// part in one call at most, so joining another hangs up the first.

import { signal } from "@preact/signals";
import type { Call, Session } from "skein-client";
import { hasCode, UserError } from "../errors.ts";
import { t } from "../i18n/index.ts";
import { reportFailure, showToast } from "../ui/toast.tsx";
import { ActiveCall } from "./active-call.ts";
import { openDevices } from "./capture.ts";

export class Calls {
  /** The incoming calls, oldest first. */
  readonly ringing = signal<Call[]>([]);
  readonly active = signal<ActiveCall>();
  /** Set while the server is asked to start or answer a call. */
  readonly isJoining = signal(false);
  /** Counts the user's attempts to join, because the browser's prompt for the microphone may stay unanswered. */
  private attempts = 0;

  constructor(private readonly session: Session) {
    const listRinging = () => {
      this.ringing.value = session.calls.list().filter((call) => call.isIncoming && call.state.isRinging);
    };
    session.on("call", listRinging);
    session.on("status", listRinging);
  }

  start(conversation: Uint8Array, video: boolean): Promise<void> {
    return this.join(video, () => this.session.calls.start(conversation, { video }));
  }

  answer(call: Call, video: boolean): Promise<void> {
    const explain = (error: unknown) => {
      throw hasCode(error, "not_allowed", "bad_range") ? new UserError(t().callIsOver) : error;
    };
    return this.join(video, () => call.answer().then(() => call, explain));
  }

  private async join(video: boolean, enter: () => Promise<Call>): Promise<void> {
    if (this.isJoining.value) return;
    if (this.session.status.state === "offline") throw new UserError(t().unreachable);
    const attempt = ++this.attempts;
    const stream = await openDevices(video);
    const release = () => stream.getTracks().forEach((track) => track.stop());
    if (attempt !== this.attempts) return release();
    this.isJoining.value = true;
    try {
      if (video && stream.getVideoTracks().length === 0) showToast(t().continuesWithoutCamera);
      this.activate(new ActiveCall(await enter(), stream, reportFailure));
    } catch (error) {
      release();
      throw error;
    } finally {
      this.isJoining.value = false;
    }
  }

  private activate(active: ActiveCall): void {
    this.active.value?.peer.hangUp().catch(console.debug);
    this.active.value = active;
    active.state.subscribe(({ status, error }) => {
      if (status !== "closed" || this.active.peek() !== active) return;
      this.active.value = undefined;
      if (error) console.debug(error);
      showToast(describeEnd(active, error));
    });
  }
}

function describeEnd({ call, connectedAtMs }: ActiveCall, error: Error | undefined): string {
  if (error) return connectedAtMs === undefined ? t().callCannotConnect : t().callWasLost;
  if (call.state.status === "declined") return t().callDeclined;
  return call.state.status === "missed" ? t().callNotAnswered : t().callEnded;
}
