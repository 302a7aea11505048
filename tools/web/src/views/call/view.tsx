// The call in which this tab takes part: a bar above the chats, or expanded in their place.

import { useSignal } from "@preact/signals";
import {
  Maximize2,
  Mic,
  MicOff,
  Minimize2,
  PhoneOff,
  ScreenShare,
  ScreenShareOff,
  Video,
  VideoOff,
} from "lucide-preact";
import { useEffect, useLayoutEffect, useRef } from "preact/hooks";
import { toHex } from "skein-client";
import { formatDuration, isolate } from "../../i18n/format.ts";
import { t } from "../../i18n/index.ts";
import type { ActiveCall } from "../../model/active-call.ts";
import { canShareScreen } from "../../model/capture.ts";
import { route } from "../../route.ts";
import { IconButton } from "../../ui/button.tsx";
import { reportFailure } from "../../ui/toast.tsx";
import { chatsHidden } from "../attention.ts";
import { UserAvatar } from "../avatar.tsx";
import { useAccount } from "../context.ts";

const TICK_MS = 500;

export function CallHost() {
  const active = useAccount().calls.active.value;
  return active && <CallView key={active} active={active} />;
}

function CallView({ active }: { active: ActiveCall }) {
  const { conversations, people } = useAccount();
  const { call, state, isExpanded, videoSource } = active;
  const { remoteAudio, remoteVideo, localVideo } = state.value;
  const user = call.isIncoming ? call.caller : (conversations.row(toHex(call.conversation))?.peer ?? 0n);
  const name = people.displayName(user);
  const Heading = isExpanded.value ? "h1" : "strong";
  const element = useScreen(active);
  return (
    <section
      ref={element}
      class={isExpanded.value ? "call expanded" : "call"}
      aria-label={t().callWith(isolate(name))}
      tabIndex={-1}
    >
      <audio ref={useStream<HTMLAudioElement>(remoteAudio)} autoplay />
      <div class="call-stage">
        {remoteVideo ? (
          <Picture stream={remoteVideo} label={t().videoOf(isolate(name))} class="remote" />
        ) : (
          <UserAvatar user={user} size={isExpanded.value ? "large" : "small"} />
        )}
        {localVideo && <Picture stream={localVideo} label={t().yourVideo} class={`local ${videoSource.value}`} />}
      </div>
      <div class="call-title">
        <Heading class="truncate" dir="auto">
          {name}
        </Heading>
        <Progress active={active} />
      </div>
      <Controls active={active} />
    </section>
  );
}

/** Takes the focus from the button that began the call, and gives way to a chat that the user opens. */
function useScreen({ isExpanded }: ActiveCall) {
  const element = useRef<HTMLElement>(null);
  useEffect(() => {
    element.current?.focus();
    const first = route.peek();
    const stopRoute = route.subscribe((now) => now !== first && (isExpanded.value = false));
    const stopHiding = isExpanded.subscribe((expanded) => (chatsHidden.value = expanded));
    return () => {
      stopRoute();
      stopHiding();
      chatsHidden.value = false;
    };
  }, []);
  return element;
}

function Picture({ stream, label, class: extraClass }: { stream: MediaStream; label: string; class: string }) {
  const element = useStream<HTMLVideoElement>(stream);
  return <video ref={element} class={extraClass} aria-label={label} autoplay muted playsinline />;
}

function useStream<E extends HTMLMediaElement>(stream: MediaStream | undefined) {
  const element = useRef<E>(null);
  useLayoutEffect(() => void (element.current!.srcObject = stream ?? null), [stream]);
  return element;
}

/** A screen reader announces the status, but not each second of the duration. */
function Progress({ active }: { active: ActiveCall }) {
  const { status, isRemoteMuted } = active.state.value;
  const texts = {
    waiting: t().calling,
    connecting: t().callConnecting,
    connected: isRemoteMuted ? t().theyAreMuted : "",
    reconnecting: t().callReconnecting,
    closed: "",
  };
  return (
    <p class="call-progress">
      {active.connectedAtMs !== undefined && <Duration sinceMs={active.connectedAtMs} />}
      <span class="truncate" role="status">
        {texts[status]}
      </span>
    </p>
  );
}

function Duration({ sinceMs }: { sinceMs: number }) {
  const text = useSignal(formatDuration(0));
  useEffect(() => {
    const timer = setInterval(() => (text.value = formatDuration(performance.now() - sinceMs)), TICK_MS);
    return () => clearInterval(timer);
  }, []);
  return <span role="timer">{text}</span>;
}

function Controls({ active }: { active: ActiveCall }) {
  const { peer, state, videoSource, isExpanded } = active;
  const { isMuted } = state.value;
  const [isFilming, isSharing] = [videoSource.value === "camera", videoSource.value === "screen"];
  // The button appears where Answer was, so it must ignore the rest of a double click.
  const hangUp = ({ detail }: MouseEvent) => void (detail <= 1 && peer.hangUp().catch(console.debug));
  return (
    <div class="call-controls">
      <IconButton
        icon={isMuted ? MicOff : Mic}
        label={isMuted ? t().unmuteMicrophone : t().muteMicrophone}
        class={isMuted ? "lit" : ""}
        onClick={() => peer.setMuted(!isMuted)}
      />
      <IconButton
        icon={isFilming ? Video : VideoOff}
        label={isFilming ? t().turnCameraOff : t().turnCameraOn}
        class={isFilming ? "lit" : ""}
        onClick={() => reportFailure(active.setCamera(!isFilming))}
      />
      {canShareScreen && (
        <IconButton
          icon={isSharing ? ScreenShareOff : ScreenShare}
          label={isSharing ? t().stopSharing : t().shareScreen}
          class={isSharing ? "lit" : "share"}
          onClick={() => reportFailure(active.setSharing(!isSharing))}
        />
      )}
      <IconButton
        icon={isExpanded.value ? Minimize2 : Maximize2}
        label={isExpanded.value ? t().minimizeCall : t().expandCall}
        onClick={() => (isExpanded.value = !isExpanded.value)}
      />
      <IconButton icon={PhoneOff} label={t().hangUp} class="hang-up" onClick={hangUp} />
    </div>
  );
}
