// The call in which this tab takes part: its state as signals, and what it sends.
//
// Invariant: it sends one video at most, from the camera or the screen.

import { signal, type Signal } from "@preact/signals";
import type { Call } from "skein-client";
import { CallPeer, type PeerState } from "skein-client/webrtc";
import { openCamera, openDevices, openScreen } from "./capture.ts";

export class ActiveCall {
  readonly peer: CallPeer;
  readonly state: Signal<PeerState>;
  readonly videoSource = signal<"camera" | "screen">();
  /** Whether the call takes the place of the chats. */
  readonly isExpanded: Signal<boolean>;
  /** When the devices first connected, by `performance.now`. */
  connectedAtMs: number | undefined;
  private resumesCamera = false;
  /** Counts the user's choices of video, because a device may open only after the next. */
  private choices = 0;

  constructor(
    readonly call: Call,
    stream: MediaStream,
    private readonly reportFailure: (action: Promise<unknown>) => void,
  ) {
    this.peer = new CallPeer(call, stream);
    this.state = signal(this.peer.state);
    this.isExpanded = signal(call.video);
    this.peer.on("change", (state) => {
      if (state.status === "connected") this.connectedAtMs ??= performance.now();
      this.state.value = state;
    });
    this.watchMicrophone(stream.getAudioTracks()[0]);
    this.watchVideo("camera", stream.getVideoTracks()[0]);
  }

  setCamera(isOn: boolean): Promise<void> {
    return this.sendVideo("camera", isOn ? openCamera() : undefined);
  }

  async setSharing(isOn: boolean): Promise<void> {
    if (!isOn) {
      await this.sendVideo("screen", undefined);
      return this.resumesCamera ? this.setCamera(true) : undefined;
    }
    const screen = await openScreen();
    if (!screen) return;
    this.resumesCamera = this.videoSource.value === "camera";
    await this.sendVideo("screen", screen);
  }

  private async sendVideo(
    source: "camera" | "screen",
    opening: Promise<MediaStreamTrack | undefined> | MediaStreamTrack | undefined,
  ): Promise<void> {
    const choice = ++this.choices;
    const track = await opening;
    if (choice !== this.choices) return track?.stop();
    this.watchVideo(source, track);
    await this.peer.setTrack("video", track);
  }

  /** A track ends by itself when its device is unplugged, or the user stops sharing with the browser's own button. */
  private watchVideo(source: "camera" | "screen", track: MediaStreamTrack | undefined): void {
    this.videoSource.value = track && source;
    const turnOff = () => (source === "screen" ? this.setSharing(false) : this.setCamera(false));
    track?.addEventListener("ended", () => this.reportFailure(turnOff()));
  }

  /** The call goes on with the system's next microphone when a headset is unplugged. */
  private watchMicrophone(track: MediaStreamTrack | undefined): void {
    const replace = async () => {
      const [next] = (await openDevices(false)).getAudioTracks();
      this.watchMicrophone(next);
      await this.peer.setTrack("audio", next);
    };
    track?.addEventListener("ended", () => this.reportFailure(replace()));
  }
}
