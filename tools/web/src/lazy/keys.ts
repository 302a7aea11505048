// The JavaScript that the WebAssembly module of end-to-end encryption needs.

export { loadKeys } from "skein-client/encryption";
