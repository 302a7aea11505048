// The audio and video of a call, for runtimes with WebRTC. The main entry point imports none of this.

export { CallPeer, type PeerEvents, type PeerOptions, type PeerState, type PeerStatus } from "./peer.js";
