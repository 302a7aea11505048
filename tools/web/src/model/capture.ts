// Opens the microphone, the camera or the screen for a call, and explains a failure in the user's language.

import { UserError } from "../errors.ts";
import { t } from "../i18n/index.ts";

const CAMERA: MediaTrackConstraints = { facingMode: "user" };

/** Phones' browsers cannot. */
export const canShareScreen = isSecureContext && "getDisplayMedia" in navigator.mediaDevices;

/** If only the camera fails, the stream has no video. */
export async function openDevices(video: boolean): Promise<MediaStream> {
  if (!isSecureContext) throw new UserError(t().callsNeedHttps);
  if (!("RTCPeerConnection" in window)) throw new UserError(t().callsUnsupported);
  const open = (video: MediaTrackConstraints | false) => navigator.mediaDevices.getUserMedia({ audio: true, video });
  try {
    return await (video ? open(CAMERA).catch(() => open(false)) : open(false));
  } catch (error) {
    throw new UserError(isRefusal(error) ? t().microphoneRefused : t().microphoneMissing);
  }
}

export async function openCamera(): Promise<MediaStreamTrack | undefined> {
  const refuse = () => Promise.reject(new UserError(t().noCamera));
  return (await navigator.mediaDevices.getUserMedia({ video: CAMERA }).catch(refuse)).getVideoTracks()[0];
}

/** Returns undefined if the user chooses nothing. */
export async function openScreen(): Promise<MediaStreamTrack | undefined> {
  try {
    return (await navigator.mediaDevices.getDisplayMedia({ video: true })).getVideoTracks()[0];
  } catch (error) {
    if (isRefusal(error)) return undefined;
    throw error;
  }
}

function isRefusal(error: unknown): boolean {
  return error instanceof DOMException && ["NotAllowedError", "SecurityError"].includes(error.name);
}
